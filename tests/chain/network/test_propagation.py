"""How extrinsics spread: in batches, to those who join late, and without trust in who hands them over."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.chain.consensus.keyring import Keyring
from solvent.chain.consensus.slot_author import SlotAuthor
from solvent.chain.effects import Ask, Effect, Publish, Punish
from solvent.chain.network import propagation
from solvent.chain.network.messages import (
    EXTRINSICS,
    MAX_BATCH,
    POOL,
    Extrinsics,
    MalformedMessage,
    PoolRequest,
    PoolResponse,
    decode_message,
    encode_message,
)
from solvent.chain.network.propagation import ANSWER_SECONDS, ASK_SECONDS, BATCH_BYTES, BATCH_SECONDS, Propagation
from solvent.chain.network.requests import Requests
from solvent.chain.network_node import ChainNode
from solvent.chain.pool import Pool
from solvent.node.keystore import SeedSigner
from solvent.runtime.block import (
    IMMORTAL,
    Call,
    Extrinsic,
    decode_extrinsic,
    extrinsic_hash,
    mortal_era,
    sign_extrinsic,
)
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, system
from tests.support.passive_network import PassiveNetwork

PARTIES = ("Alice", "Bob")


@pytest.fixture
def network(tmp_path: Path) -> Iterator[PassiveNetwork]:
    with PassiveNetwork(tmp_path, PARTIES) as network:
        yield network


def transfer(chain: ChainNode, nonce: int, sender: str = "Charlie") -> bytes:
    call = Call("balances", "transfer", encode(balances.Transfer(public_key(derive_seed("//Dave")), 10**9 + nonce)))
    genesis = chain.ledger.genesis_hash
    return encode(
        sign_extrinsic(derive_seed(f"//{sender}"), call, nonce, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION)
    )


def frames(effects: list[Effect]) -> list[tuple[bytes, ...]]:
    return [decode_message(Extrinsics, effect.data).items for effect in effects if isinstance(effect, Publish)]


def asks(effects: list[Effect]) -> list[str]:
    return [effect.peer for effect in effects if isinstance(effect, Ask) and effect.protocol == POOL]


@pytest.fixture
def sender(network: PassiveNetwork) -> Propagation:
    chain = network.nodes["Alice"].chain
    return Propagation(chain.ledger, Pool(chain.ledger.validate), Requests())


def test_the_first_extrinsic_is_sent_at_once_and_later_ones_in_a_batch(sender: Propagation) -> None:
    assert frames(sender.send(b"first", 10.0)) == [(b"first",)]
    assert sender.wake_at() == float("inf")
    assert sender.send(b"second", 10.01) == []
    assert sender.send(b"third", 10.02) == []
    assert sender.wake_at() == 10.0 + BATCH_SECONDS
    assert sender.on_time(10.05, ()) == []
    assert frames(sender.on_time(10.0 + BATCH_SECONDS, ())) == [(b"second", b"third")]
    assert sender.on_time(99.0, ()) == []


def test_a_full_batch_is_sent_early_and_nothing_is_lost(sender: Propagation) -> None:
    items = [bytes([number]) * (BATCH_BYTES // 3) for number in range(10)] + [b"s"] * (MAX_BATCH + 5) + [bytes(10**6)]
    sent = [frame for item in items for frame in frames(sender.send(item, 10.0))]
    sent += frames(sender.on_time(11.0, ()))
    assert [item for frame in sent for item in frame] == items
    assert all(len(frame) <= MAX_BATCH for frame in sent)
    assert all(sum(map(len, frame)) <= BATCH_BYTES or len(frame) == 1 for frame in sent)


def test_peers_are_asked_in_turn(sender: Propagation) -> None:
    asked = [asks(sender.on_time(ASK_SECONDS * turn, ["a", "b", "c"])) for turn in range(1, 5)]
    assert sorted(peer for turn in asked[:3] for peer in turn) == ["a", "b", "c"]
    assert asked[3] == asked[0]
    assert asks(sender.on_time(ASK_SECONDS * 4 + 1, ["a", "b", "c"])) == []


def stop_authoring(chain: ChainNode) -> None:
    """Make a validator's node author nothing more."""
    chain.author = SlotAuthor(chain.ledger, chain.pool, chain.clock, Keyring([]), chain.evidence)


def test_a_node_that_joins_late_learns_the_pending_extrinsics(network: PassiveNetwork) -> None:
    network.run(4)
    alice = network.nodes["Alice"].chain
    network.cut = lambda source, target: "Bob" in (source, target)  # alone, Alice makes blocks that hold few
    stop_authoring(alice)
    raws = [transfer(alice, nonce) for nonce in range(2 * MAX_BATCH + 10)]
    for raw in raws:
        alice.pool.submit(raw, alice.ledger.head_number, network.now)
    late = network.add("Late")
    network.run(4)
    assert len(late.chain.pool) == len(raws)
    assert late.punished == []


def test_a_clock_that_is_corrected_backwards_stops_neither_gossip_nor_authoring(network: PassiveNetwork) -> None:
    alice, bob = network.nodes["Alice"].chain, network.nodes["Bob"].chain
    late = network.add("Late")
    late.chain.clock.offset = 3600.0
    network.run(4)
    raws = [transfer(alice, nonce) for nonce in range(2)]
    network.carry_out(late, late.chain.submit(raws[0], network.now)[1])
    late.chain.clock.offset = 0.0
    network.carry_out(late, late.chain.submit(raws[1], network.now)[1])
    assert late.chain.propagation.wake_at() <= network.now + BATCH_SECONDS

    stop_authoring(bob)
    keys, alice.author._keys = alice.author._keys, Keyring([SeedSigner(derive_seed("//Nobody"))])
    alice.author.on_time(network.now + 3600)  # a slot that it sees pass, and does not sign
    alice.author._keys = keys
    network.run(21)
    assert late.chain.ledger.head == alice.ledger.head
    included = [alice.ledger.block(alice.ledger.hash_at(number)) for number in range(alice.ledger.head_number + 1)]
    assert set(raws) <= {raw for block in included if block for raw in block.body}


def test_extrinsics_lost_in_gossip_arrive_by_request(network: PassiveNetwork) -> None:
    network.run(4)
    alice, bob = network.nodes["Alice"].chain, network.nodes["Bob"].chain
    stop_authoring(alice)
    stop_authoring(bob)
    raw = transfer(alice, 0)
    _, effects = alice.submit(raw, network.now)
    assert [effect.topic for effect in effects if isinstance(effect, Publish)] == [EXTRINSICS]
    network.run(ASK_SECONDS + 3)  # the effects were not carried out
    assert extrinsic_hash(raw) in bob.pool


def test_a_response_holds_what_the_requester_lacks_up_to_the_limit(network: PassiveNetwork) -> None:
    chain = network.nodes["Alice"].chain
    raws = [transfer(chain, nonce) for nonce in range(MAX_BATCH + 3)]
    for raw in raws:
        chain.pool.submit(raw, 0, network.now)
    known = b"".join(extrinsic_hash(raw)[:8] for raw in raws[:2])

    def ask(known: bytes, now: float) -> tuple[bytes, ...] | None:
        answer, effects = chain.on_request("Bob", POOL, encode_message(PoolRequest(known)), now)
        assert effects == []
        return None if answer is None else decode_message(PoolResponse, answer).items

    assert ask(known, 1.0) == tuple(raws[2 : 2 + MAX_BATCH])
    known += b"".join(extrinsic_hash(raw)[:8] for raw in raws[2:-1])
    assert ask(known, 1.0) == (raws[-1],)
    assert ask(known, 1.5) is None
    assert ask(known, 1.0 + ANSWER_SECONDS) == (raws[-1],)


def test_a_response_stops_at_its_byte_limit(network: PassiveNetwork, monkeypatch: pytest.MonkeyPatch) -> None:
    chain = network.nodes["Alice"].chain
    raws = [transfer(chain, nonce) for nonce in range(3)]
    for raw in raws:
        chain.pool.submit(raw, 0, network.now)
    monkeypatch.setattr(propagation, "ANSWER_BYTES", len(raws[0]) - 1)
    answer, _ = chain.on_request("Bob", POOL, encode_message(PoolRequest(b"")), 1.0)
    assert answer is not None
    assert decode_message(PoolResponse, answer).items == (raws[0],)


@pytest.mark.parametrize("lie", ["junk", "forged", "too many"])
def test_a_peer_that_sends_invalid_extrinsics_is_penalized_and_none_is_accepted(
    network: PassiveNetwork, lie: str
) -> None:
    network.run(2)
    chain = network.nodes["Alice"].chain
    stop_authoring(chain)
    raw = transfer(chain, 0)
    answers = {
        "junk": b"junk",
        "forged": encode_message(PoolResponse((raw[:-1] + bytes([raw[-1] ^ 1]),))),
        "too many": encode_message(PoolResponse((raw,) * (MAX_BATCH + 1))),
    }
    [ask] = [effect for effect in chain.propagation.ask("Bob", network.now) if isinstance(effect, Ask)]
    effects = chain.on_response(ask.ticket, answers[lie], network.now)
    assert [effect.points for effect in effects if isinstance(effect, Punish)] == [50]
    assert len(chain.pool) == 0


def test_a_peer_that_sends_extrinsics_signed_for_another_fork_is_not_penalized(network: PassiveNetwork) -> None:
    """Else whoever signs for a block that only some have would make honest nodes ban each other."""
    network.run(6)
    chain = network.nodes["Alice"].chain
    stop_authoring(chain)
    good = transfer(chain, 0)
    item, genesis = decode_extrinsic(good), chain.ledger.genesis_hash
    assert isinstance(item, Extrinsic)
    era = mortal_era(64, chain.ledger.head_number)
    other = sign_extrinsic(derive_seed("//Charlie"), item.call, 0, 9, era, genesis, b"f" * 32, system.SPEC_VERSION)
    [ask] = [effect for effect in chain.propagation.ask("Bob", network.now) if isinstance(effect, Ask)]
    effects = chain.on_response(ask.ticket, encode_message(PoolResponse((encode(other), good))), network.now)
    assert [effect for effect in effects if isinstance(effect, Punish)] == []
    assert [entry.raw for entry in chain.pool] == [good]


def test_a_malformed_request_is_refused_and_punished(network: PassiveNetwork) -> None:
    chain = network.nodes["Alice"].chain
    for question in (b"junk", encode_message(PoolRequest(bytes(8 * 9000)))):
        answer, effects = chain.on_request("Bob", POOL, question, 1.0)
        assert answer is None
        assert [type(effect) for effect in effects] == [Punish]
        with pytest.raises(MalformedMessage):
            chain.propagation.answer("Bob", question, 1.0)
