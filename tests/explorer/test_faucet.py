"""The faucet's page, and the page that a join URL opens."""

from __future__ import annotations

from pathlib import Path

from solvent.node.config import FAUCET_AMOUNT, FaucetConfig
from solvent.node.keystore import development_signer
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances
from tests.explorer.browser import PHONE, Browser
from tests.explorer.page_checks import fill, wait_for_text
from tests.support.node import running_node

NEWCOMER = development_signer("Newcomer").public


def test_a_newcomer_gets_tokens_once(window: Browser, tmp_path: Path) -> None:
    with running_node(tmp_path, faucet=FaucetConfig(development_signer("Ferdie"))) as (_, client):
        window.base = client.url
        window.open("faucet")
        window.wait(lambda: window.one("#nav a[aria-current]").text == "Faucet")
        for account, words in (("5nobody", "account"), (to_ss58(NEWCOMER), "arrived"), (to_ss58(NEWCOMER), "retry in")):
            fill(window, "faucet", account=account)
            wait_for_text(window, "#faucet + .form-status", words)
        assert client.read(balances.ACCOUNTS, NEWCOMER).free == FAUCET_AMOUNT
        window.resize(PHONE)
        assert window.overflow() <= 0
        assert not window.errors()


def test_a_node_without_a_faucet_refers_to_another_and_shows_how_to_join(window: Browser, tmp_path: Path) -> None:
    with running_node(tmp_path, faucet_url="http://founder.example:9944") as (_, client):
        window.base, path = client.url, f"join/0x{client.genesis_hash().hex()}"
        window.open("faucet")
        assert window.one("main .notice a").get_attribute("href") == "http://founder.example:9944/#/faucet"
        assert not window.one("#nav a[data-section=faucet]").is_displayed()
        window.open(path)
        window.wait_for(f"solvent node --join {client.url}/#/{path}")
        window.resize(PHONE)
        assert window.overflow() <= 0
        window.open("join/0x" + "00" * 32)
        window.wait_for("on another network")
        assert not window.errors()
