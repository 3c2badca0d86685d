"""Whole nodes that pass messages by hand: following, catching up, forks, restarts, and peers that lie."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import pytest

from solvent.chain.consensus.slots import slot_of_header
from solvent.chain.effects import Ask, Judge, Leave, Publish
from solvent.chain.importer import Equivocation
from solvent.chain.network.clock_drift import ClockDriftDetector
from solvent.chain.network.messages import (
    BLOCK_RANGE,
    BLOCKS,
    EXTRINSICS,
    MAX_RANGE,
    STATE,
    STATUS,
    WARP,
    Announce,
    BlockRequest,
    BlockResponse,
    FromHash,
    FromNumber,
    Status,
    WarpRequest,
    WarpResponse,
    decode_message,
    encode_message,
)
from solvent.chain.network.peer_status import MAX_UNANSWERED, STATUS_SECONDS
from solvent.chain.network.serve import build_status
from solvent.chain.sync.block_sync import RANGES_PER_PEER
from solvent.runtime.block import IMMORTAL, Block, Call, sign_extrinsic, slot_of
from solvent.runtime.codec import encode, replace
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, system
from tests.support.passive_network import PassiveNetwork, PassiveNode
from tests.support.validators import START, session_signer


@pytest.fixture
def network(tmp_path: Path) -> Iterator[PassiveNetwork]:
    with PassiveNetwork(tmp_path) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def history(tmp_path_factory: pytest.TempPathFactory) -> Callable[[int], Path]:
    """A function that returns the databases of a network that has run for so many seconds."""

    @cache
    def grow(seconds: int) -> Path:
        folder = tmp_path_factory.mktemp("history")
        with PassiveNetwork(folder) as nodes:
            nodes.run(seconds)
        return folder

    return grow


@pytest.fixture
def resume(tmp_path: Path, history: Callable[[int], Path]) -> Iterator[Callable[[int], PassiveNetwork]]:
    """A function that starts a network from a copy of the history of so many seconds."""
    with ExitStack() as stack:

        def start(seconds: int) -> PassiveNetwork:
            folder = shutil.copytree(history(seconds), tmp_path / "nodes")
            nodes = stack.enter_context(PassiveNetwork(folder, now=START + seconds))
            nodes.run(6)
            return nodes

        yield start


def agree(network: PassiveNetwork) -> bool:
    """Whether finality is close behind everybody's head, and the same for all at the lowest finalized height."""
    lowest = min(network.finalized_numbers())
    hashes = {node.chain.ledger.hash_at(lowest) for node in network.nodes.values() if node.online}
    heads = [node.chain.ledger.head_number for node in network.nodes.values() if node.online]
    return len(hashes) == 1 and max(heads) - lowest <= 3


def punished(node: PassiveNode) -> Counter[str]:
    points: Counter[str] = Counter()
    for effect in node.punished:
        points[effect.peer] += effect.points
    return points


def blamed(network: PassiveNetwork) -> list[str]:
    return [effect.reason for node in network.nodes.values() for effect in node.punished]


@pytest.mark.extended
def test_validators_make_and_finalize_a_block_in_almost_every_slot(network: PassiveNetwork) -> None:
    network.run(60)
    assert min(network.finalized_numbers()) >= 25
    assert agree(network)
    assert blamed(network) == []
    ledger = network.nodes["Alice"].chain.ledger
    headers = [ledger.header(ledger.hash_at(number) or b"") for number in range(1, ledger.finalized_number + 1)]
    authors = {slot_of(header.digest).author for header in headers if header}
    assert authors == {session_signer(name).public for name in network.nodes}


def test_a_transfer_given_to_one_node_is_in_the_state_of_all(network: PassiveNetwork) -> None:
    network.run(4)
    node = network.nodes["Alice"]
    ledger, bob = node.chain.ledger, public_key(derive_seed("//Bob"))
    before = balances.free(ledger.state(), bob)
    call = Call("balances", "transfer", encode(balances.Transfer(bob, 5 * 10**9)))
    seed, genesis = derive_seed("//Charlie"), ledger.genesis_hash
    raw = encode(sign_extrinsic(seed, call, 0, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION))
    _, effects = node.chain.submit(raw, network.now)
    assert [effect.topic for effect in effects if isinstance(effect, Publish)] == [EXTRINSICS]
    network.carry_out(node, effects)
    network.run(12)
    for other in network.nodes.values():
        assert balances.free(other.chain.ledger.state(), bob) >= before + 5 * 10**9
        assert len(other.chain.pool) == 0


@pytest.mark.thorough
@pytest.mark.extended
def test_a_new_node_downloads_history_from_several_peers_at_once(resume: Callable[[int], PassiveNetwork]) -> None:
    network = resume(280)
    height = network.nodes["Alice"].chain.ledger.finalized_number
    assert height > 2 * MAX_RANGE - 10
    late = network.add("Late")
    network.run(12)
    assert late.chain.ledger.finalized_number >= height
    assert agree(network)
    ranges = [ask.peer for name, ask in network.asked if name == "Late" and is_range(ask)]
    assert len(set(ranges)) >= 2
    assert len(ranges) <= height // MAX_RANGE + 2
    assert blamed(network) == []


@pytest.mark.extended
@pytest.mark.thorough
def test_when_a_peer_leaves_only_its_pending_requests_are_repeated(resume: Callable[[int], PassiveNetwork]) -> None:
    network = resume(280)
    late = network.add("Late")
    network.run(0.12)
    asked = {start_of(ask): ask.peer for name, ask in network.asked if name == "Late" and is_range(ask)}
    owed = [start for start, peer in asked.items() if peer == "Alice"]
    assert 0 < len(owed) < len(asked)
    network.carry_out(late, late.chain.on_peer_disconnected("Alice", network.now))
    network.run(12)
    assert agree(network)
    starts = Counter(start_of(ask) for name, ask in network.asked if name == "Late" and is_range(ask))
    assert [start for start, count in starts.items() if count > 1] == owed


@pytest.mark.extended
def test_many_lying_peers_do_not_keep_an_up_to_date_validator_from_authoring_blocks(network: PassiveNetwork) -> None:
    network.run(40)
    chain = network.nodes["Alice"].chain
    lie = replace(build_status(chain.ledger), best_number=chain.ledger.head_number + 1_000, best_hash=bytes(32))
    for number in range(50):
        chain.sync.on_status(f"liar {number}", lie, network.now)
    chain.on_time(network.now)
    assert chain.sync.target == lie.best_number
    assert not chain.sync.is_behind


def is_range(ask: Ask) -> bool:
    return ask.protocol == BLOCK_RANGE and isinstance(decode_message(BlockRequest, ask.data).start, FromNumber)


def start_of(ask: Ask) -> int:
    start = decode_message(BlockRequest, ask.data).start
    assert isinstance(start, FromNumber)
    return start.number


@pytest.mark.extended
def test_a_new_node_that_is_only_a_little_behind_follows_too(network: PassiveNetwork) -> None:
    network.run(30)
    late = network.add("Late")
    network.run(8)
    assert late.chain.ledger.finalized_number >= 13
    assert agree(network)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_node_that_was_offline_catches_up_after_a_restart(network: PassiveNetwork) -> None:
    network.run(20)
    network.disconnect("Dave")
    network.run(100)
    network.restart("Dave")
    assert network.nodes["Dave"].chain.ledger.head_number < 15
    network.connect("Dave")
    network.run(14)
    assert agree(network)
    assert blamed(network) == []


@pytest.mark.extended
def test_without_a_quorum_nothing_is_final_and_when_it_returns_everything_is(network: PassiveNetwork) -> None:
    network.run(20)
    final = max(network.finalized_numbers())
    halves = ({"Alice", "Bob"}, {"Charlie", "Dave"})
    network.cut = lambda source, target: not any({source, target} <= half for half in halves)
    network.run(40)
    assert max(network.finalized_numbers()) <= final + 3
    assert len(network.heads()) >= 2
    network.cut = lambda source, target: False
    network.run(40)
    assert agree(network)
    assert min(network.finalized_numbers()) > final + 20


@pytest.mark.extended
@pytest.mark.thorough
def test_a_long_partition_with_deep_forks_heals(network: PassiveNetwork) -> None:
    network.run(10)
    network.cut = lambda source, target: "Dave" in (source, target)
    network.run(150)
    network.cut = lambda source, target: False
    network.run(30)
    assert agree(network)


@pytest.mark.extended
def test_a_validator_that_signed_with_a_wrong_clock_is_silent_and_knows_until_when(network: PassiveNetwork) -> None:
    right_time = network.now - 3600
    network.run(20)
    network.disconnect("Alice")
    network.restart("Alice")
    author = network.nodes["Alice"].chain.author
    until = author.silent_until(right_time)
    assert until is not None
    assert right_time + 3600 < until <= network.now + 2
    for second in range(1, 30):
        author.on_time(until - second)
        assert not author.has_work
    assert author.silent_until(until) is None


@pytest.mark.extended
def test_a_restarted_author_never_seals_a_second_block_for_a_slot(network: PassiveNetwork) -> None:
    for _ in range(12):
        network.run(2)
        for name in list(network.nodes):
            network.disconnect(name)
            network.restart(name)
            network.connect(name)
    network.run(20)
    assert agree(network)
    seen = [effect for node in network.nodes.values() for effect in node.effects]
    assert not any(isinstance(effect, Equivocation) for effect in seen)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["forged", "silence"])
@pytest.mark.parametrize("lie", ["garbage", "nothing", "shuffled", "forged", "silence", "other blocks"])
def test_a_lying_peer_is_punished_a_useless_one_is_not_and_a_new_node_syncs_anyway(
    resume: Callable[[int], PassiveNetwork], lie: str
) -> None:
    network = resume(100)

    def answer(peer: str, asker: str, protocol: str, data: bytes | None) -> bytes | None:
        if (peer, asker, protocol) != ("Alice", "Late", BLOCK_RANGE) or data is None:
            return data
        return distort(data, lie)

    network.answer = answer
    late = network.add("Late")
    network.run(30)
    assert agree(network)
    if lie in ("nothing", "silence"):
        assert blamed(network) == [], "an honest peer may have nothing, or be slow"
    else:
        assert punished(late)["Alice"] >= 50
        assert set(punished(late)) == {"Alice"}


def distort(data: bytes, lie: str) -> bytes | None:
    blocks = decode_message(BlockResponse, data).blocks
    match lie:
        case "garbage":
            return b"\xc1" + data
        case "nothing":
            return encode_message(BlockResponse(()))
        case "shuffled":
            return encode_message(BlockResponse((*blocks[1:], *blocks[:1])))
        case "forged":
            last = blocks[-1]
            forged = Block(replace(last.block.header, state_root=bytes(32)), last.block.body)
            return encode_message(BlockResponse((*blocks[:-1], replace(last, block=forged))))
        case "other blocks":
            return encode_message(BlockResponse(blocks[1:])) if len(blocks) > 1 else b""
        case _:
            return None


@pytest.mark.extended
def test_a_peer_that_overstates_its_height_does_not_stop_authors(network: PassiveNetwork) -> None:
    network.run(10)
    genesis = network.nodes["Alice"].chain.ledger.genesis_hash
    boast = encode_message(Status(genesis, bytes(32), 10**9, bytes(32), 10**9, 1))
    network.answer = lambda peer, asker, protocol, data: boast if (peer, protocol) == ("Dave", STATUS) else data
    before = min(network.finalized_numbers())
    network.run(60)
    assert min(network.finalized_numbers()) >= before + 20


def test_a_peer_of_another_chain_is_banned_at_once(network: PassiveNetwork) -> None:
    node = network.nodes["Alice"]
    stranger = encode_message(Status(bytes(32), bytes(32), 0, bytes(32), 0, 1))
    _, effects = node.chain.on_request("Mallory", STATUS, stranger, network.now)
    network.carry_out(node, effects)
    assert punished(node)["Mallory"] == 100


@pytest.mark.parametrize("protocol", [STATUS, BLOCK_RANGE, STATE, WARP, "finality/1", "catch-up/1"])
def test_a_malformed_request_is_refused_and_lowers_the_peer_score(network: PassiveNetwork, protocol: str) -> None:
    node = network.nodes["Alice"]
    answer, effects = node.chain.on_request("Mallory", protocol, b"\xc1", network.now)
    network.carry_out(node, effects)
    assert punished(node)["Mallory"] == 50
    assert protocol == STATUS or answer is None


def test_an_unknown_protocol_is_refused(network: PassiveNetwork) -> None:
    assert network.nodes["Alice"].chain.on_request("Bob", "gold/1", b"", network.now) == (None, [])


@pytest.mark.parametrize("topic", [BLOCKS, EXTRINSICS, "votes"])
def test_garbage_in_gossip_is_rejected(network: PassiveNetwork, topic: str) -> None:
    node = network.nodes["Alice"]
    effects = node.chain.on_gossip(topic, b"\xc1", "Mallory", b"id", network.now)
    assert Judge(b"id", "reject") in effects


def test_announcements_are_relayed_only_when_they_are_verified(network: PassiveNetwork) -> None:
    network.run(20)
    node = network.nodes["Alice"]
    head = node.chain.ledger.head_header()

    def verdict(data: bytes) -> Judge:
        effects = node.chain.on_gossip(BLOCKS, data, "Bob", b"id", network.now)
        return next(effect for effect in effects if isinstance(effect, Judge))

    assert verdict(encode_message(Announce(head))).verdict == "accept"
    forged = replace(head, state_root=bytes(32))
    assert verdict(encode_message(Announce(forged))).verdict == "reject"
    genesis = node.chain.ledger.header(node.chain.ledger.genesis_hash)
    assert genesis is not None
    assert verdict(encode_message(Announce(genesis))).verdict == "ignore"


@pytest.mark.extended
def test_responses_hold_the_requested_blocks_in_order(network: PassiveNetwork) -> None:
    network.run(60)
    chain = network.nodes["Alice"].chain
    ledger = chain.ledger

    def blocks(request: BlockRequest) -> list[int]:
        answer, _ = chain.on_request("Bob", BLOCK_RANGE, encode_message(request), network.now)
        assert answer is not None
        return [item.block.header.number for item in decode_message(BlockResponse, answer).blocks]

    assert blocks(BlockRequest(FromNumber(3), 4)) == [3, 4, 5, 6]
    assert blocks(BlockRequest(FromNumber(ledger.head_number), 4)) == [ledger.head_number]
    assert blocks(BlockRequest(FromNumber(10**6), 4)) == []
    fifth = ledger.hash_at(5)
    assert fifth is not None
    assert blocks(BlockRequest(FromHash(fifth), 3)) == [3, 4, 5]
    assert blocks(BlockRequest(FromHash(fifth), 64)) == [1, 2, 3, 4, 5]
    assert blocks(BlockRequest(FromHash(bytes(32)), 3)) == []


@pytest.mark.extended
def test_a_warp_answer_ends_with_the_latest_justification(network: PassiveNetwork) -> None:
    network.run(30)
    chain = network.nodes["Alice"].chain
    answer, _ = chain.on_request("Bob", WARP, encode_message(WarpRequest(0)), network.now)
    assert answer is not None
    proof = decode_message(WarpResponse, answer)
    assert proof.complete
    assert proof.steps[-1].header.number == chain.ledger.finalized_number


@pytest.mark.extended
@pytest.mark.thorough
def test_a_new_node_limits_its_pending_requests_to_each_peer(resume: Callable[[int], PassiveNetwork]) -> None:
    network = resume(280)
    late = network.add("Late")
    most = 0
    for _ in range(200):
        network.run(0.02)
        owed = Counter(state.ranges for state in late.chain.sync.peers.values())
        most = max(most, *owed, 0)
    assert 0 < most <= RANGES_PER_PEER
    network.run(10)
    assert agree(network)


def test_a_peer_that_never_sends_its_status_is_replaced_by_others(network: PassiveNetwork) -> None:
    """As a node of another chain does, which knows none of this one's protocols."""
    chain, now = network.nodes["Alice"].chain, network.now
    effects = chain.on_peer_connected("Mallory", now)
    for _ in range(2 * MAX_UNANSWERED):  # between the questions she also makes blocks
        assert Leave not in map(type, effects)
        asked = [one for one in effects if isinstance(one, Ask) and (one.peer, one.protocol) == ("Mallory", STATUS)]
        if any(isinstance(one, Leave) for ask in asked for one in chain.on_response(ask.ticket, None, now)):
            return
        now += STATUS_SECONDS / 2
        effects = chain.on_time(now)
    raise AssertionError("Mallory stays for ever")


@pytest.mark.parametrize(("shift", "expected"), [(0, ""), (-600, "600 seconds behind"), (600, "seconds ahead of")])
def test_clock_drift_is_detected_from_peers_announcements(network: PassiveNetwork, shift: int, expected: str) -> None:
    network.run(20)
    alice, bob = (network.nodes[name].chain for name in ("Alice", "Bob"))
    watch, header = ClockDriftDetector(alice.clock), bob.ledger.header(bob.ledger.head)
    assert header is not None
    made = alice.clock.start_of(slot_of_header(header))
    watch.note("slow", header, made + 10**6)
    for peer in ("Bob", "Charlie"):
        watch.note(peer, header, made + 0.1 + shift)
    assert expected in watch.describe()
    assert watch.is_behind() == (shift < 0)
    assert bool(expected) == bool(watch.describe())
    assert not alice.clock_watch.describe(), "the clocks of this network are right"
