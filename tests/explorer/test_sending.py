"""Signing in the explorer: a transfer, a vote, a bond and the way out, and no key on a page from another machine."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from solvent.client import Client
from solvent.node.config import development_genesis
from solvent.rpc.transport.settings import RpcSettings
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import balances, democracy, system, workers
from solvent.runtime.pallets.democracy import SetParameters
from solvent.runtime.pallets.governance import Change
from tests.explorer.browser import HOST_NAME, PHONE, Browser
from tests.explorer.page_checks import fill, wait_for_text
from tests.explorer.relay import Relay, relaying
from tests.support.node import running_node

LOWER_FEE = SetParameters("fees", (Change("base", 50_000),))
ALICE, BOB = public_key(derive_seed("//Alice")), public_key(derive_seed("//Bob"))


@pytest.fixture
def client(window: Browser, tmp_path: Path) -> Iterator[Client]:
    """A client of a new chain, with the browser looking at its explorer."""
    # Empty blocks are so rare that no referendum ends within the test's timeout.
    with running_node(tmp_path, seal_seconds=3.0) as (_, client):
        window.base = client.url
        yield client
        window.driver.get("about:blank")  # a node takes seconds to stop while a page is subscribed


@pytest.fixture
def relay(window: Browser, tmp_path: Path) -> Iterator[tuple[Relay, Client]]:
    """A relay to a new chain's node, and a client. The browser shows Alice's transfer to Bob through the relay."""
    with running_node(tmp_path, seal_seconds=0.2) as (node, client), relaying(node.rpc_port) as relay:
        client.submit_and_wait(derive_seed("//Charlie"), "system", system.Remark(b"a block"))
        window.base = relay.url
        window.open(f"send/transfer/{to_ss58(BOB)}")
        fill(window, "key", secret="//Alice")
        yield relay, client
        window.driver.get("about:blank")


def go_to(window: Browser, path: str) -> None:
    """Follow a link, which keeps the key."""
    window.script("location.hash = arguments[0]", f"#/{path}")


def confirm(window: Browser, form: str) -> None:
    """Send what was checked, and wait for its block."""
    window.one(f"#{form} button.main").click()
    wait_for_text(window, f"#{form} .form-status", "Included in block")


def free(client: Client, account: bytes) -> int:
    found = client.read(balances.ACCOUNTS, account)
    return 0 if found is None else int(found.free)


def test_a_reader_sends_tokens_votes_and_bonds(client: Client, window: Browser) -> None:
    alice = derive_seed("//Alice")
    assert client.submit_and_wait(alice, "workers", workers.Register("solver", 5000 * 10**9, 1, 1)).ok
    window.open(f"send/transfer/{to_ss58(BOB)}")
    fill(window, "key", secret="Alise of mine")
    wait_for_text(window, "#key ~ .form-status", "a mnemonic of 12 to 24 words")
    fill(window, "key", secret="//Alice")
    window.wait_for("Signing as", "//Alice")
    before = free(client, BOB)
    for amount, words in {
        "1,5": "at most 9 decimals",
        "999999999": "999 SOLV are needed",
        "1.25": "fee of",
    }.items():
        fill(window, "send-transfer", amount=amount)
        wait_for_text(window, "#send-transfer .form-status", words)
    assert free(client, BOB) == before, "nothing is sent before the reader says so"
    confirm(window, "send-transfer")
    assert free(client, BOB) == before + 1_250_000_000
    fill(window, "send-bond", role="validator", amount="5000")
    wait_for_text(window, "#send-bond .form-status", "one block author")
    fill(window, "send-bond", role="solver", amount="500")
    confirm(window, "send-bond")
    assert client.read(workers.WORKERS, (ALICE, "solver")).bond == 5500 * 10**9

    wait_for_text(window, "#send-vote", "No open referenda")
    assert client.submit_and_wait(alice, "democracy", democracy.Propose(LOWER_FEE, 10**13)).ok
    while client.read(democracy.REFERENDA, 0) is None:
        client.submit_and_wait(alice, "system", system.Remark(b"a block"))
    wait_for_text(window, "#send-vote", "Conviction")
    window.open("referendum/0")
    window.one(".page-head a").click()
    fill(window, "key", secret="//Alice")
    fill(window, "send-vote", aye="no", amount="7", conviction="6")
    wait_for_text(window, "#send-vote .form-status", "more if your side wins")
    (referendum,) = client.call("governance_referenda")["items"]
    assert int(referendum["lockBlocks"][6]) == 32 * client.read(democracy.REFERENDA, 0).period
    fill(window, "send-transfer", to=to_ss58(BOB), amount="1")
    window.one("#send-transfer button.main")  # both are checked before either is sent
    confirm(window, "send-vote")
    confirm(window, "send-transfer")
    assert free(client, BOB) == before + 2_250_000_000
    [cast] = client.read(democracy.VOTERS, ALICE).votes
    assert (cast.referendum, cast.aye, cast.amount) == (0, False, 7 * 10**9)
    assert window.errors() == []


def test_a_transfer_whose_answer_is_lost_is_paid_once_and_shown(relay: tuple[Relay, Client], window: Browser) -> None:
    link, client = relay
    before, turn = free(client, BOB), threading.Lock()

    def has_node_accepted() -> bool:
        with turn:
            return bool(client.call("system_accountNextIndex", to_ss58(ALICE)))

    fill(window, "send-transfer", amount="10")
    send = window.one("#send-transfer button.main")
    link.is_cut = has_node_accepted
    send.click()
    wait_for_text(window, "#send-transfer .form-status", "may still be executed")
    assert window.one("#send-transfer [name=amount]").get_property("value") == ""
    assert [button.is_enabled() for button in window.all("#send-transfer button")] == [False]
    go_to(window, "blocks")
    link.is_cut = lambda: False
    window.wait_for("Newest first")
    go_to(window, "send")
    wait_for_text(window, "#send-transfer .form-status", "Included in block")
    assert free(client, BOB) == before + 10 * 10**9
    window.one("#send-transfer [name=amount]").send_keys("5")
    assert window.one("#send-transfer .form-status").text == "", "the outcome is not that of the new amount"


def test_only_what_the_form_shows_can_be_sent(relay: tuple[Relay, Client], window: Browser) -> None:
    link, client = relay
    before, amount = free(client, BOB), window.one("#send-transfer [name=amount]")
    link.flowing.clear()
    fill(window, "send-transfer", amount="1000")
    wait_for_text(window, "#send-transfer .form-status", "Dry run")
    amount.send_keys(Keys.BACKSPACE * 2)
    link.flowing.set()
    fill(window, "send-bond", amount="1")  # its answer follows the cancelled one
    wait_for_text(window, "#send-bond .form-status", "failed")
    assert window.all("#send-transfer button.main") == []

    fill(window, "send-transfer")
    send = window.one("#send-transfer button.main")
    window.script("arguments[0].value = '11'", amount)  # without an event, as some extensions do
    send.click()
    wait_for_text(window, "#send-transfer .form-status", "The form has changed")
    assert free(client, BOB) == before

    go_to(window, f"send/transfer/{to_ss58(ALICE)}")
    window.wait(lambda: window.one("#send-transfer [name=to]").get_property("value") == to_ss58(ALICE))


def test_a_worker_leaves_step_by_step_and_has_its_bond_back(window: Browser, tmp_path: Path) -> None:
    genesis, alice, role = development_genesis(), derive_seed("//Alice"), (ALICE, "verifier")
    genesis["parameters"] = {"market": {"unbonding_blocks": 30}}
    with running_node(tmp_path, seal_seconds=0.2, genesis=genesis) as (_, client):
        window.base = client.url
        assert client.submit_and_wait(alice, "workers", workers.Register("verifier", 500 * 10**9, 3, 4)).ok
        window.open(f"worker/{to_ss58(ALICE)}")
        window.one("#main a[href='#/send/leave']").click()
        fill(window, "key", secret="//Alice")
        wait_for_text(window, "#send-leave", "Next step as a verifier: stop accepting tasks.")

        def go(offered: str, next_one: str) -> None:
            fill(window, "send-leave", role="verifier")
            wait_for_text(window, "#send-leave .form-status", offered)
            confirm(window, "send-leave")
            wait_for_text(window, "#send-leave", next_one)

        go("Stop accepting tasks as a verifier, for a fee of", "Next step as a verifier: unbond 500")
        assert client.read(workers.WORKERS, role).capacity == 0
        go("SOLV as a verifier, for a fee of", "of the verifier's bond can be withdrawn after 20")
        (chunk,) = client.read(workers.UNBONDING, role)
        fill(window, "send-leave", role="verifier")
        wait_for_text(window, "#send-leave .form-status", "No step is possible yet")

        while client.read(system.CLOCK) < chunk.release:
            client.submit_and_wait(alice, "system", system.Remark(b"a block"))
        window.one("#main .aside button").click()
        fill(window, "key", secret="//Alice")
        go("Withdraw the verifier's unbonded funds", "neither a solver nor a verifier")
        assert client.read(workers.WORKERS, role) is None
        window.driver.get("about:blank")
    assert window.errors() == []


def test_a_page_from_another_machine_takes_no_key_and_gives_the_command(window: Browser, tmp_path: Path) -> None:
    with running_node(tmp_path, rpc=RpcSettings(origins=("all",))) as (node, _):
        window.base = f"http://{HOST_NAME}:{node.rpc_port}"
        window.open("send")
        window.wait_for(
            "Signing is disabled",
            f"served by {HOST_NAME}",
            "solvent tx transfer 5",
            "solvent worker leave",
            window.base,
        )
        assert window.all("#main input") == []
        window.resize(PHONE)
        assert window.overflow() <= 0
        window.driver.get("about:blank")
