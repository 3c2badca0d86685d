"""Validators of a version-1 chain exchange their readiness for the next runtime, but only while an upgrade is
pending."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.chain.network.messages import (
    READINESS,
    ReadinessRequest,
    ReadinessResponse,
    RulesStatement,
    decode_message,
    encode_message,
)
from solvent.chain.network_node import ChainNode
from solvent.chain.runtime_upgrades.readiness import ASK_SECONDS, REFUSED_SECONDS, VALID_SECONDS, statement_message
from solvent.chain.runtime_upgrades.schedule import readiness
from solvent.runtime.codec import replace
from solvent.runtime.releases.versions import newest_sealed
from tests.support.passive_network import PassiveNetwork
from tests.support.validators import CLOCK, NAMES, STAKE, network_genesis, session_signer

FAR = 100_000
KEYS = {name: session_signer(name).public for name in NAMES}


@pytest.fixture
def network(tmp_path: Path) -> Iterator[PassiveNetwork]:
    """Four validators of a chain that changes its rules in some days."""
    with PassiveNetwork(tmp_path, genesis=network_genesis() | {"upgrades": {"2": FAR}}) as network:
        yield network


def ready_validators(network: PassiveNetwork, name: str) -> set[str]:
    """Whom a node holds for ready."""
    versions = network.nodes[name].chain.readiness.heard(network.now)
    assert set(versions.values()) <= {newest_sealed()}
    return {name for name, key in KEYS.items() if key in versions}


def asked(network: PassiveNetwork) -> int:
    return sum(ask.protocol == READINESS for _, ask in network.asked)


def statement(chain: ChainNode, name: str, height: int, slot: int) -> RulesStatement:
    signature = session_signer(name).sign(statement_message(chain.ledger.genesis_hash, newest_sealed(), height, slot))
    return RulesStatement(KEYS[name], newest_sealed(), height, slot, signature)


def answer_with(network: PassiveNetwork, name: str, *statements: RulesStatement) -> None:
    """Whoever is asked next answers with this."""
    chain, before = network.nodes[name].chain, asked(network)
    answer = encode_message(ReadinessResponse(statements))
    network.answer = lambda peer, asker, protocol, data: answer if (asker, protocol) == (name, READINESS) else data
    network.run(ASK_SECONDS + 5)
    assert asked(network) > before
    assert chain is network.nodes[name].chain


@pytest.mark.extended
def test_every_node_learns_which_validators_are_ready(network: PassiveNetwork) -> None:
    full = network.add("Full")
    network.run(5 * ASK_SECONDS)
    for name in (*NAMES, "Full"):
        assert ready_validators(network, name) == set(NAMES)
        assert network.nodes[name].punished == []
    ledger = full.chain.ledger
    assert readiness(ledger.state(), 2, full.chain.readiness.heard(network.now)) == (4 * STAKE, 4 * STAKE)


@pytest.mark.extended
def test_a_validator_that_plans_another_height_is_not_ready(tmp_path: Path) -> None:
    with PassiveNetwork(tmp_path, NAMES[:2], network_genesis(NAMES[:2]) | {"upgrades": {"2": FAR}}) as network:
        network.genesis = network.genesis | {"upgrades": {"2": FAR + 1}}
        network.nodes["Bob"].genesis = network.genesis
        network.disconnect("Bob")
        network.restart("Bob")
        network.connect("Bob")
        network.run(4 * ASK_SECONDS)
        assert ready_validators(network, "Alice") == {"Alice"}
        assert ready_validators(network, "Bob") == {"Bob"}


@pytest.mark.extended
@pytest.mark.thorough
def test_readiness_is_not_exchanged_without_a_pending_upgrade_in_the_genesis_file(tmp_path: Path) -> None:
    for upgrades in ({}, {"2": 1}):
        genesis = network_genesis(NAMES[:2]) | {"upgrades": upgrades}
        with PassiveNetwork(tmp_path / str(len(upgrades)), NAMES[:2], genesis) as network:
            network.run(10)
            before = asked(network)
            network.run(3 * ASK_SECONDS)
            assert asked(network) == before
            chain = network.nodes["Alice"].chain
            assert chain.on_request("Bob", READINESS, encode_message(ReadinessRequest()), network.now) == (None, [])


@pytest.mark.extended
@pytest.mark.thorough
def test_a_peer_that_refuses_is_not_penalized_and_asked_again_an_hour_later(network: PassiveNetwork) -> None:
    network.answer = lambda peer, asker, protocol, data: None if protocol == READINESS else data
    network.run(10 * ASK_SECONDS)
    assert asked(network) == 4 * 3
    assert all(node.punished == [] for node in network.nodes.values())
    assert ready_validators(network, "Alice") == {"Alice"}
    alice = network.nodes["Alice"].chain.readiness
    later = network.now + REFUSED_SECONDS
    assert len(alice.on_time(later, ["Bob"], may_sign=False)) == 1
    alice.on_peer_connected("Charlie")  # perhaps with a newer release
    assert len(alice.on_time(later + ASK_SECONDS, ["Charlie"], may_sign=False)) == 1


@pytest.mark.extended
@pytest.mark.thorough
def test_received_statements_survive_a_restart_for_a_day(network: PassiveNetwork) -> None:
    network.run(5 * ASK_SECONDS)
    network.disconnect("Dave")
    network.restart("Dave")
    dave = network.nodes["Dave"].chain.readiness
    assert set(dave.heard(network.now)) == set(KEYS.values())
    assert dave.heard(network.now + VALID_SECONDS) == {}


def test_a_later_statement_replaces_an_earlier_one_and_never_the_other_way_round(network: PassiveNetwork) -> None:
    network.cut = lambda source, target: "Bob" in (source, target)
    network.run(2)
    alice = network.nodes["Alice"].chain
    slot = CLOCK.slot_at(network.now)
    answer_with(network, "Alice", statement(alice, "Bob", FAR + 1, slot), statement(alice, "Bob", FAR, slot - 1))
    assert "Bob" not in ready_validators(network, "Alice")
    answer_with(network, "Alice", statement(alice, "Bob", FAR, slot + 1))
    assert "Bob" in ready_validators(network, "Alice")
    assert network.nodes["Alice"].punished == []


@pytest.mark.extended
def test_false_statements_are_rejected(network: PassiveNetwork) -> None:
    network.cut = lambda source, target: "Bob" in (source, target)
    network.run(2)
    node = network.nodes["Alice"]
    slot = CLOCK.slot_at(network.now)
    true = statement(node.chain, "Bob", FAR, slot)
    stranger = session_signer("Stranger")
    ahead = statement(node.chain, "Bob", FAR, slot + 1000)
    answer_with(network, "Alice", replace(true, key=stranger.public), ahead)
    assert node.punished == []  # its head may be another one, and its clock
    answer_with(network, "Alice", replace(true, height=FAR + 1))
    assert [(fault.points, fault.reason) for fault in node.punished] == [
        (50, "a readiness statement with an invalid signature")
    ]
    assert "Bob" not in ready_validators(network, "Alice")
    known = node.chain.on_request("Bob", READINESS, encode_message(ReadinessRequest()), network.now)[0]
    assert known is not None
    assert KEYS["Bob"] not in {versions.key for versions in decode_message(ReadinessResponse, known).statements}
