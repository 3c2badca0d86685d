"""A runtime bug does not stop the chain, and the node logs its location."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.chain.effects import ReportDefect
from solvent.node.config import NodeConfig
from solvent.node.network_service import NetworkNode
from solvent.node.networks import NetworkConfig
from solvent.runtime.block import IMMORTAL, extrinsic_hash, header_hash, sign_extrinsic
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import newest_version
from tests.support import probe
from tests.support.chain import build_call
from tests.support.node import running_node
from tests.support.passive_network import PassiveNetwork
from tests.support.validators import network_genesis

ALICE = derive_seed("//Alice")
MISTAKE = probe.Write((b"a",), "mistake")


@pytest.fixture(autouse=True)
def probed() -> Iterator[None]:
    with probe.registered():
        yield


def logged_errors(caplog: pytest.LogCaptureFixture) -> list[logging.LogRecord]:
    return [record for record in caplog.records if record.levelno >= logging.ERROR]


def test_a_node_logs_the_traceback_of_a_bug_once_with_the_call_and_its_extrinsic(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with running_node(tmp_path, seal_seconds=3600.0) as (node, client):
        outcome = client.submit_and_wait(ALICE, "probe", MISTAKE)
        assert not outcome.ok
        assert client.submit_and_wait(ALICE, "probe", probe.Write((b"a",), "refuse")).ok is False
        block = node.ledger.block(outcome.block_hash)
        assert node.ledger._layers == {}, "nothing holds on to what the execution knew"
    assert block is not None
    (record,) = logged_errors(caplog)
    message = record.getMessage()
    assert "probe.write" in message
    assert f"extrinsic 0x{extrinsic_hash(block.body[-1]).hex()} of block {outcome.block_number}" in message
    assert record.exc_info is not None
    assert isinstance(record.exc_info[1], KeyError)
    assert 'raise KeyError("what nobody thought of")' in caplog.text


def test_among_several_validators_each_node_reports_a_bug_once_for_every_block_that_it_executes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    names = ("Alice", "Bob")
    today = {**network_genesis(names), "upgrades": {str(newest_version()): 1}}
    with PassiveNetwork(tmp_path, names, genesis=today) as network:
        node = network.nodes["Alice"]
        genesis = node.chain.ledger.genesis_hash
        call = build_call(MISTAKE)
        raw = encode(sign_extrinsic(ALICE, call, 0, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION))
        network.carry_out(node, node.chain.submit(raw, network.now)[1])
        network.run(20)
        for one in network.nodes.values():
            reports = [effect for effect in one.effects if isinstance(effect, ReportDefect)]
            blocks = [header_hash(report.block.header) for report in reports]
            assert blocks
            assert len(set(blocks)) == len(blocks)
            assert all(report.block.body[report.defect.extrinsic] == raw for report in reports)

    config = NodeConfig(tmp_path / "sockets", network_genesis(("Alice", "Bob")), rpc_port=0, index=False)
    pump = NetworkNode(NetworkConfig(config, listen="/ip4/127.0.0.1/tcp/0"))
    pump._dispatch(reports[:1])
    pump._listener.close()
    pump._database.close()
    (record,) = logged_errors(caplog)
    assert f"0x{extrinsic_hash(raw).hex()} of block {reports[0].block.header.number}" in record.getMessage()
