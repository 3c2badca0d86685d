"""The explorer under a host name, and under a proxy's path."""

from __future__ import annotations

import struct
from pathlib import Path

from solvent.cli.ports import reserve_port
from solvent.rpc.transport.settings import RpcSettings
from tests.explorer.browser import HOST_NAME, NO_SOCKET, Browser
from tests.explorer.recorded import RecordedNode
from tests.support.node import running_node


def test_under_a_host_name_the_page_names_the_option_that_makes_it_work(window: Browser, tmp_path: Path) -> None:
    port = reserve_port()
    window.base = f"http://{HOST_NAME}:{port}"
    with running_node(tmp_path, rpc_port=port) as (_, client):
        join_url = f"{window.base}/#/join/0x{client.genesis_hash().hex()}"
        window.driver.get(join_url)
        window.wait_for(f"--rpc-cors {window.base}", f"solvent node --join {join_url}")
        assert not window.one("#banner").is_displayed()
        window.driver.get("about:blank")
    with running_node(tmp_path, rpc_port=port, rpc=RpcSettings(origins=(window.base,))):
        window.open()
        window.wait_for("Best block")
        window.wait(lambda: window.one(".connection-word").text == "live")


def test_under_a_path_all_requests_and_commands_have_that_path(window: Browser) -> None:
    losses = "0x" + "ab" * 32
    with RecordedNode("/chains/solvent") as node:
        window.base = node.url
        node.answers["tasks_get"]["losses"] = losses
        node.answers["chain_getBlockHash"] = losses
        node.blobs[losses] = struct.pack("<40f", *range(1, 41))
        window.open("task/0x00")
        window.wait_for(f"--url {node.url}")
        assert str(window.all("#loss-curve .line")[-1].get_attribute("d")).count("L") == 39
        window.open(f"join/{losses}")
        window.wait_for(f"--join {node.url}/#/join/")
        assert window.errors(NO_SOCKET) == []

        window.driver.get(node.url)
        assert "end that path with a slash" in window.one("body").text
