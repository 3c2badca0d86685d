"""A client resumes after its node has restarted, and reports what it missed."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client
from solvent.errors import NodeUnreachable, SubscriptionEnded, WaitTimedOut
from tests.support.node import running_node


@pytest.mark.extended
def test_calls_and_subscriptions_resume_after_a_restart_and_report_what_was_missed(tmp_path: Path) -> None:
    port = reserve_port()
    settings = {"seal_seconds": 0.1, "rpc_port": port}
    with Client(f"http://127.0.0.1:{port}", patience=60.0) as client:
        with running_node(tmp_path, **settings):
            heads = client.subscribe("chain_subscribeNewHeads", reconnect=True)
            plain = client.subscribe("chain_subscribeNewHeads")
            last = [int(heads.next_within(10)["number"], 16) for _ in range(3)][-1]
            assert heads.missed is None
        with pytest.raises((SubscriptionEnded, NodeUnreachable)):
            for _ in plain:
                pass
        plain.close()
        for _ in range(50):  # what had arrived before the node stopped is told first
            try:
                last = int(heads.next_within(0.2)["number"], 16)
            except WaitTimedOut:
                break
        answers: list[str] = []
        asking = threading.Thread(target=lambda: answers.append(client.call("system_name")))
        asking.start()
        with running_node(tmp_path, **settings):
            head = int(heads.next_within(60)["number"], 16)
            assert heads.missed is not None
            assert heads.missed.seconds > 0
            assert heads.missed.blocks == range(min(last + 1, head), head)
            heads.next_within(10)
            assert heads.missed is None
            asking.join()
            assert answers == ["solvent"]
            heads.close()


@pytest.mark.thorough
@pytest.mark.extended
def test_a_subscription_gives_up_when_the_node_stays_down(tmp_path: Path) -> None:
    with running_node(tmp_path, seal_seconds=0.1, rpc_port=reserve_port()) as (node, _):
        client = Client(f"http://127.0.0.1:{node.rpc_port}", patience=0.3)
        heads = client.subscribe("chain_subscribeNewHeads", reconnect=True)
    with pytest.raises(NodeUnreachable, match=r"after 0\.3 seconds"):
        for _ in heads:
            pass
    client.close()
