"""A node with a checkpoint among peers that serve other histories, signed with the validators' own keys."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.bench.network.producer import Producer
from solvent.chain.consensus.finality import FinalityBroken
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import (
    BLOCK_RANGE,
    VOTES,
    WARP,
    Votes,
    WarpRequest,
    WarpResponse,
    encode_message,
)
from solvent.chain.network.serve import answer_warp
from solvent.chain.sync.warp import WarpOptions
from solvent.runtime.codec import encode
from tests.support.passive_network import PassiveNetwork, PassiveNode
from tests.support.validators import FIRST_SLOT, NAMES, START, network_genesis, session_signer

pytestmark = pytest.mark.extended

ERA = 16
HEIGHT = 70
CHECKPOINT = 68
ANCHOR = 57
"""The last set change before the checkpoint."""


@pytest.fixture
def network(tmp_path: Path) -> Iterator[PassiveNetwork]:
    """Full nodes of which only Late hears the others."""
    genesis = {**network_genesis(NAMES), "parameters": {"consensus": {"epoch_slots": ERA // 2, "era_sessions": 2}}}
    with PassiveNetwork(tmp_path, names=(), genesis=genesis, now=START + 1000) as nodes:
        nodes.cut = lambda source, target: "Late" not in (source, target)
        yield nodes


def produce(node: PassiveNode, height: int, fork: int | None = None) -> Producer:
    """Author a history up to ``height``. It leaves the true one after block ``fork``, by skipping a slot."""
    producer = Producer(node.chain.ledger, node.database, [session_signer(name) for name in NAMES], FIRST_SLOT)
    for number in range(height):
        producer.slot += number == fork
        producer.grow()
    return producer


def add_peer(network: PassiveNetwork, name: str, height: int = HEIGHT, fork: int | None = None) -> Ledger:
    """Add a disconnected node that has finalized such a history."""
    node = network.add(name)
    network.disconnect(name)
    produce(node, height, fork).finalize()
    network.restart(name)
    return node.chain.ledger


def add_joiner(network: PassiveNetwork, honest: Ledger, mode: str) -> PassiveNode:
    late = network.add("Late", warp=WarpOptions(least_gap=20, is_invited=True) if mode == "warp" else None)
    late.chain.trust(honest.hash_at(CHECKPOINT) or b"")
    return late


def assert_true_history(late: PassiveNode, honest: Ledger) -> None:
    ledger = late.chain.ledger
    assert ledger.finalized == honest.finalized
    for number in range(1, HEIGHT + 1):
        assert ledger.hash_at(number) == honest.hash_at(number)
        assert ledger.store.justification(number) in (None, honest.store.justification(number))
    assert "Honest" not in {effect.peer for effect in late.punished}
    assert not [effect for effect in late.effects if isinstance(effect, FinalityBroken)]


def find_checkpoint(network: PassiveNetwork) -> None:
    """Let the joiner get the checkpoint and its ancestors from Honest, which then leaves."""
    late = network.nodes["Late"]
    network.connect("Honest")
    warp = late.chain.warp
    deadline = network.now + 30
    while warp.stage == "checkpoint" if warp else late.chain.seeks_checkpoint:
        assert network.now < deadline
        network.run(0.01)
    network.disconnect("Honest")


FORGERIES = {
    "early-short": (40, 5),
    "early-long": (120, 5),
    "late-short": (CHECKPOINT - 1, ANCHOR + 2),
    "late-level": (CHECKPOINT, ANCHOR + 2),
    "late-long": (CHECKPOINT + 4, ANCHOR + 2),
    "late-with-new-sets": (120, ANCHOR + 2),
}
"""The forged history's height, and the last block that it shares with the true one."""


@pytest.mark.thorough(except_cases=["early-short-warp"])
@pytest.mark.parametrize("mode", ["warp", "full"])
@pytest.mark.parametrize("forgery", FORGERIES)
def test_no_forged_block_is_finalized_and_the_honest_peer_is_not_blamed(
    network: PassiveNetwork, forgery: str, mode: str
) -> None:
    height, fork = FORGERIES[forgery]
    honest = add_peer(network, "Honest")
    assert [step.header.number for step in answer_warp(honest, WarpRequest(ANCHOR - 1)).steps] == [ANCHOR, HEIGHT]
    add_peer(network, "Forger", height, fork)
    late = add_joiner(network, honest, mode)
    network.connect("Forger")
    network.run(15)
    assert late.chain.unserved_checkpoint == honest.hash_at(CHECKPOINT)
    assert late.chain.ledger.head_number == 0

    network.disconnect("Forger")
    find_checkpoint(network)
    network.connect("Forger")
    network.run(30)
    ledger = late.chain.ledger
    assert ledger.head_number <= fork
    assert late.chain.sync_state.is_syncing

    network.connect("Honest")
    network.run(40)
    assert_true_history(late, honest)
    assert (ledger.outcome(ledger.finalized) is None) == (mode == "warp")


@pytest.mark.thorough
def test_a_forger_that_hides_its_fork_does_not_hold_up_a_warp(network: PassiveNetwork) -> None:
    honest = add_peer(network, "Honest")
    add_peer(network, "Forger", CHECKPOINT + 4, ANCHOR + 2)
    network.answer = lambda peer, asker, protocol, data: None if (peer, protocol) == ("Forger", BLOCK_RANGE) else data
    late = add_joiner(network, honest, "warp")
    for name in ("Forger", "Honest"):
        network.connect(name)
    network.run(10)
    assert next(ask.peer for _, ask in network.asked if ask.protocol == WARP) == "Forger"
    assert late.chain.ledger.finalized == honest.finalized


@pytest.mark.thorough
def test_a_restarted_warp_drops_the_forged_steps_that_it_has_stored(network: PassiveNetwork) -> None:
    honest = add_peer(network, "Honest")
    forged = add_peer(network, "Forger", 40, 5)
    late = add_joiner(network, honest, "warp")
    find_checkpoint(network)
    network.connect("Forger")
    network.run(15)
    assert late.chain.ledger.store.next_justification(1) == forged.store.next_justification(1)
    for name in ("Forger", "Late"):
        network.disconnect(name)
    network.restart("Late")
    late.chain.trust(honest.hash_at(CHECKPOINT) or b"")
    for name in ("Late", "Honest"):
        network.connect(name)
    network.run(10)
    assert_true_history(late, honest)


@pytest.mark.thorough
def test_forged_steps_that_lead_to_the_true_anchor_are_deleted_and_not_passed_on(network: PassiveNetwork) -> None:
    honest = add_peer(network, "Honest")
    forged = add_peer(network, "Forger", fork=5)
    true_steps = answer_warp(honest, WarpRequest(0)).steps
    spliced = WarpResponse((*answer_warp(forged, WarpRequest(0)).steps[:2], *true_steps[2:]), complete=True)
    network.answer = lambda peer, asker, protocol, data: encode_message(spliced) if protocol == WARP else data
    late = add_joiner(network, honest, "warp")
    network.connect("Honest")
    network.run(10)
    assert_true_history(late, honest)
    ledger = late.chain.ledger
    assert ledger.header(forged.hash_at(spliced.steps[0].header.number) or b"") is None
    assert answer_warp(ledger, WarpRequest(0)).steps == ()
    assert answer_warp(ledger, WarpRequest(true_steps[1].header.number)).steps == true_steps[2:]


@pytest.mark.thorough
def test_a_forged_commit_below_the_checkpoint_does_not_stop_a_full_sync(network: PassiveNetwork) -> None:
    honest = add_peer(network, "Honest")
    forged = add_peer(network, "Forger", 8, 5)
    add_peer(network, "Lagging", 10)
    late = add_joiner(network, honest, "full")
    find_checkpoint(network)
    network.connect("Lagging")
    network.run(10)
    assert late.chain.ledger.finalized_number == 10
    network.gossip("Forger", VOTES, encode_message(Votes(forged.store.justification(8) or b"", 0)))
    network.connect("Honest")
    network.run(15)
    assert_true_history(late, honest)


@pytest.mark.thorough
def test_a_peer_on_an_unfinalized_fork_below_the_checkpoint_is_not_blamed(network: PassiveNetwork) -> None:
    honest = add_peer(network, "Honest")
    produce(network.add("Lagging"), CHECKPOINT, CHECKPOINT - 1)
    network.disconnect("Lagging")
    late = add_joiner(network, honest, "full")
    find_checkpoint(network)
    network.connect("Lagging")
    network.run(15)
    network.connect("Honest")
    network.run(15)
    assert_true_history(late, honest)
    assert late.punished == []


@pytest.mark.thorough(except_cases=["7"])
@pytest.mark.parametrize("height", [4, 5, 7])
def test_a_new_checkpoint_drops_the_unfinalized_blocks_that_it_rules_out(network: PassiveNetwork, height: int) -> None:
    honest = add_peer(network, "Honest", 5)
    late = network.add("Late")
    producer = produce(late, height, 0)
    misled_head, commit = late.chain.ledger.head, producer._justify()
    late.chain.trust(honest.finalized)
    network.gossip("Forger", VOTES, encode_message(Votes(encode(commit), 0)))
    network.run(5)
    assert late.chain.ledger.finalized_number == 0
    find_checkpoint(network)
    assert late.chain.ledger.header(misled_head) is None
    network.connect("Honest")
    network.run(15)
    assert late.chain.ledger.finalized == late.chain.ledger.head == honest.finalized
