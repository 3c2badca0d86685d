"""The explorer behind ``deploy/nginx.conf``, over TLS and under a host name."""

from __future__ import annotations

import socket
from ipaddress import ip_network
from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.node.config import FAUCET_AMOUNT, FaucetConfig
from solvent.node.keystore import development_signer
from solvent.rpc.transport.settings import RpcSettings
from solvent.runtime.crypto import derive_seed, to_ss58
from solvent.runtime.pallets import balances, system
from tests.explorer.browser import HOST_NAME, Browser
from tests.explorer.page_checks import fill, wait_for_text
from tests.support.nginx import NGINX, SHIPPED, running_nginx
from tests.support.node import running_node

pytestmark = pytest.mark.skipif(not NGINX, reason="needs nginx")

NEWCOMER = development_signer("Newcomer").public
FETCH_BYTES = (
    "return fetch(arguments[0]).then((answer) => answer.arrayBuffer()).then((all) => [...new Uint8Array(all)])"
)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def test_a_visitor_follows_the_chain_uses_the_faucet_and_outlasts_a_restart(window: Browser, tmp_path: Path) -> None:
    port, node_port = reserve_port(), reserve_port()
    window.base = f"https://{HOST_NAME}:{port}"
    as_the_file_says = RpcSettings(origins=(window.base,), trusted_proxies=(ip_network("127.0.0.1"),))
    settings = {"rpc_port": node_port, "rpc": as_the_file_says, "faucet": FaucetConfig(development_signer("Ferdie"))}

    def wait_for_connection(is_live: bool) -> None:
        window.wait(lambda: (window.one(".connection-word").text == "live") == is_live, f"live: {is_live}")

    with running_nginx(SHIPPED, tmp_path, port, node_port):
        with running_node(tmp_path / "node", **settings) as (_, client):
            window.wait(lambda: is_listening(port), "nginx")
            window.open("faucet")
            wait_for_connection(True)
            fill(window, "faucet", account=to_ss58(NEWCOMER))
            wait_for_text(window, "#faucet + .form-status", "arrived")
            assert client.read(balances.ACCOUNTS, NEWCOMER).free == FAUCET_AMOUNT

            root = client.put_blob(b"losses", derive_seed("//Alice"))
            assert bytes(window.script(FETCH_BYTES, f"blobs/0x{root.hex()}")) == b"losses"
            join_path = f"join/0x{client.genesis_hash().hex()}"
            window.open(join_path)
            window.wait_for(f"solvent node --join {window.base}/#/{join_path}")
            window.open("send")
            window.wait_for("Signing is disabled")
            assert window.all("#key") == []

            window.open("extrinsics")
            wait_for_connection(True)
            client.submit_and_wait(derive_seed("//Charlie"), "system", system.Remark(b"before"))
            window.wait_for("//Charlie")
            assert window.errors() == []

        wait_for_connection(False)  # nginx answers for the node, with its own error page
        assert "<html" not in window.one("body").text
        with running_node(tmp_path / "node", **settings) as (_, client):
            client.submit_and_wait(derive_seed("//Dave"), "system", system.Remark(b"after"))
            window.wait_for("//Dave")
            wait_for_connection(True)
            window.driver.get("about:blank")
