"""A validator's session keys: changed while it runs, remembered apart, and never used by two nodes for long."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.chain.consensus.keyring import KeyInUse
from solvent.chain.consensus.signing_memory import MemoryRefused, export_memory, import_memory, signing_memory
from solvent.chain.consensus.slot_author import AUTHORED
from solvent.chain.consensus.slots import is_primary, slot_of_header
from solvent.chain.consensus.vote_memory import VOTE, Signed, VoteMemory, forget_before, signed_in
from solvent.chain.effects import Commit
from solvent.chain.grandpa.memory import Grounds
from solvent.chain.grandpa.messages import CatchUp, decode_gossip
from solvent.chain.ledger import open_ledger
from solvent.chain.network.messages import BLOCKS, VOTES, Announce, Votes, decode_message, encode_message
from solvent.chain.storage.db import Database
from solvent.node.keystore import SeedSigner
from solvent.runtime.block import IMMORTAL, Call, Header, Seal, Slot, header_hash, seal_message, sign_extrinsic, slot_of
from solvent.runtime.codec import encode, replace
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import session, system
from solvent.runtime.state import State
from solvent.runtime.votes import SignedVote, Vote, sign_vote
from tests.support.passive_network import PassiveNetwork, PassiveNode
from tests.support.validators import CLOCK, network_genesis, session_signer

OLD, NEW = session_signer("Alice"), SeedSigner(derive_seed("//Alice//another"))
SESSION_SLOTS = 6
SESSION = SESSION_SLOTS * CLOCK.slot_milliseconds / 1000
"""Seconds."""


class SignatureRecorder:
    """Hears everything that is signed with Alice's keys, from whichever machine. Mutable."""

    def __init__(self, network: PassiveNetwork) -> None:
        self.voters: dict[int, set[bytes]] = defaultdict(set)
        self.votes: dict[tuple[object, ...], set[Vote]] = defaultdict(set)
        self.blocks: dict[int, set[tuple[bytes, bytes]]] = defaultdict(set)
        gossip = network.gossip

        def listen(source: str, topic: str, data: bytes) -> None:
            if topic == BLOCKS:
                self._hear_block(data)
            elif topic == VOTES:
                self._hear_vote(data)
            gossip(source, topic, data)

        network.gossip = listen  # type: ignore[method-assign]

    def _hear_block(self, data: bytes) -> None:
        header = decode_message(Announce, data).header
        author = slot_of(header.digest).author
        if author in (OLD.public, NEW.public):
            self.blocks[slot_of_header(header)].add((author, header_hash(header)))

    def _hear_vote(self, data: bytes) -> None:
        message = decode_gossip(decode_message(Votes, data).data)
        if isinstance(message, SignedVote) and message.voter in (OLD.public, NEW.public):
            vote = message.vote
            self.voters[vote.set_id].add(message.voter)
            self.votes[vote.set_id, vote.round, vote.stage].add(vote)

    def assert_consistent(self) -> None:
        assert all(len(voters) == 1 for voters in self.voters.values()), "two keys voted in one set"
        assert all(len(votes) == 1 for votes in self.votes.values()), "two votes in one stage"
        assert all(len(blocks) == 1 for blocks in self.blocks.values()), "two blocks in one slot"


@pytest.fixture
def network(tmp_path: Path) -> Iterator[PassiveNetwork]:
    genesis = network_genesis()
    genesis["parameters"] = {"consensus": {"epoch_slots": SESSION_SLOTS, "era_sessions": 4}}
    with PassiveNetwork(tmp_path, genesis=genesis) as nodes:
        nodes.run(10)
        yield nodes


def announce(network: PassiveNetwork, key: SeedSigner) -> None:
    """What `solvent validator rotate-key` does, apart from the making of the key."""
    node = network.nodes["Bob"]
    ledger, seed = node.chain.ledger, derive_seed("//Alice")
    account = SeedSigner(seed).public
    genesis = ledger.genesis_hash
    args = session.SetKeys(key.public, key.sign(session.possession_message(genesis, account)))
    call = Call("session", "set_keys", encode(args))
    nonce = system.nonce(ledger.state(), account)
    raw = encode(sign_extrinsic(seed, call, nonce, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION))
    network.carry_out(node, node.chain.submit(raw, network.now)[1])


def signing_history(node: PassiveNode) -> tuple[Signed, ...]:
    return tuple(signed for _, signed in signed_in(node.database))


def state_of(node: PassiveNode) -> State:
    return State(node.chain.ledger.state_at(node.chain.ledger.finalized))


def members(node: PassiveNode) -> set[bytes]:
    return {member.key for member in session.MEMBERS.get(state_of(node))}


def run_until_active(network: PassiveNetwork, key: SeedSigner) -> None:
    for _ in range(6 * SESSION_SLOTS):
        if key.public in members(network.nodes["Bob"]):
            return
        network.run(2)
    raise AssertionError("the new key did not come into office")


def assert_it_works_with(network: PassiveNetwork, recorder: SignatureRecorder, key: SeedSigner) -> None:
    """The validator makes blocks and votes with that key, finality goes on, and nobody broke a rule."""
    since = CLOCK.slot_at(network.now)
    network.run(2 * SESSION)
    authors = {author for slot, blocks in recorder.blocks.items() if slot > since for author, _ in blocks}
    assert authors == {key.public}
    assert recorder.voters[max(recorder.voters)] == {key.public}
    recorder.assert_consistent()
    for node in network.nodes.values():
        assert node.chain.ledger.head_number - node.chain.ledger.finalized_number <= 4
        assert len(node.chain.evidence) == 0


@pytest.mark.extended
def test_a_new_key_takes_over_while_the_node_runs(network: PassiveNetwork) -> None:
    recorder = SignatureRecorder(network)
    network.nodes["Alice"].chain.keys.add(NEW)
    announce(network, NEW)
    network.run(SESSION)
    assert recorder.voters[max(recorder.voters)] == {OLD.public}
    run_until_active(network, NEW)
    assert OLD.public not in members(network.nodes["Bob"])
    assert_it_works_with(network, recorder, NEW)
    assert {OLD.public, NEW.public} == set.union(*recorder.voters.values())


@pytest.mark.extended
def test_crashes_before_and_after_the_new_key_becomes_active_change_nothing(network: PassiveNetwork) -> None:
    recorder, alice = SignatureRecorder(network), network.nodes["Alice"]
    alice.signers.append(NEW)  # it is on the disk
    announce(network, NEW)
    network.disconnect("Alice")
    network.restart("Alice")
    network.connect("Alice")
    assert alice.chain.keys.public_keys == (OLD.public, NEW.public)
    run_until_active(network, NEW)
    for pause in (0.3, 1.1, 2.7):
        network.run(pause)
        network.disconnect("Alice")
        network.restart("Alice")
        network.connect("Alice")
    assert_it_works_with(network, recorder, NEW)


@pytest.mark.extended
def test_a_key_that_was_never_announced_signs_nothing(network: PassiveNetwork) -> None:
    stranger = network.add("Stranger", [NEW])
    recorder = SignatureRecorder(network)
    network.run(SESSION)
    assert stranger.chain.ledger.finalized_number >= 5
    assert NEW.public not in set.union(*recorder.voters.values())
    assert not any(author == NEW.public for blocks in recorder.blocks.values() for author, _ in blocks)


@pytest.mark.extended
def test_a_second_machine_with_the_same_key_detects_the_first_before_it_signs(network: PassiveNetwork) -> None:
    recorder = SignatureRecorder(network)
    twin = network.add("Twin", [OLD], quiet_slots=3)
    network.run(SESSION)
    assert any(isinstance(effect, KeyInUse) and effect.key == OLD.public for effect in twin.effects)
    assert twin.chain.keys.public_keys == ()
    assert network.nodes["Alice"].chain.keys.public_keys == (OLD.public,)
    assert_it_works_with(network, recorder, OLD)
    assert twin.chain.ledger.finalized_number >= 10


@pytest.mark.extended
def test_a_validator_whose_key_signs_elsewhere_stops_signing(network: PassiveNetwork) -> None:
    alice = network.nodes["Alice"]
    network.add("Twin", [OLD])
    network.run(SESSION)
    assert any(isinstance(effect, KeyInUse) for node in network.nodes.values() for effect in node.effects)
    silent = [name for name in ("Alice", "Twin") if not network.nodes[name].chain.keys]
    assert silent
    network.run(SESSION)
    assert alice.chain.ledger.finalized_number >= 10


@pytest.mark.extended
def test_a_quiet_validator_signs_if_no_other_signer_was_detected(network: PassiveNetwork) -> None:
    network.disconnect("Alice")
    network.run(4)
    alice = network.nodes["Alice"]
    alice.quiet_slots = 6
    network.restart("Alice")
    signed_before = {signed.vote for signed in signing_history(alice) if isinstance(signed, SignedVote)}
    recorder = SignatureRecorder(network)
    network.connect("Alice")
    began = network.now
    network.run(10)
    assert not recorder.blocks
    assert set().union(*recorder.votes.values()) <= signed_before
    network.run(SESSION)
    assert recorder.votes
    assert min(recorder.blocks) >= CLOCK.slot_at(began) + 6
    assert not any(isinstance(effect, KeyInUse) for effect in alice.effects)


@pytest.mark.parametrize("names", [("Alice",), ("Alice", "Bob")])
def test_an_isolated_validator_stays_quiet_unless_it_is_the_only_one(tmp_path: Path, names: tuple[str, ...]) -> None:
    with PassiveNetwork(tmp_path, genesis=network_genesis(names), names=()) as network:
        alone = network.add("Alice", [OLD], quiet_slots=2)
        network.run(20)
        assert (alone.chain.ledger.finalized_number > 5) == (len(names) == 1)
        assert alone.chain.is_quiet == (len(names) > 1)


@pytest.mark.parametrize("kind", ["foreign", "forged", "past"])
def test_a_block_under_an_own_key_is_foreign_if_it_is_sealed_and_newer_than_the_last_own_one(
    network: PassiveNetwork, kind: str
) -> None:
    chain = network.nodes["Alice"].chain
    while (last := slot_of(chain.ledger.head_header().digest)).author != OLD.public:
        network.run(0.5)
    bare = Header(bytes(32), 9, bytes(32), bytes(32), (Slot(last.slot + (kind != "past"), OLD.public),))
    sealer = NEW if kind == "forged" else OLD
    seal = Seal(sealer.sign(seal_message(bare, chain.ledger.genesis_hash)))
    data = encode_message(Announce(replace(bare, digest=(*bare.digest, seal))))
    effects = chain.on_gossip(BLOCKS, data, "Bob", bytes(20), network.now)
    assert (KeyInUse(OLD.public, "block 9") in effects) == (kind == "foreign")


@pytest.mark.extended
def test_a_node_whose_blocks_were_purged_does_not_vote_again_while_it_catches_up(
    network: PassiveNetwork, tmp_path: Path
) -> None:
    network.nodes["Alice"].chain.keys.add(NEW)
    announce(network, NEW)
    run_until_active(network, NEW)
    recorder, alice = SignatureRecorder(network), network.nodes["Alice"]
    network.run(SESSION)
    reached = alice.chain.finality.set_id
    assert reached >= 1
    network.disconnect("Alice")
    memory = signing_memory(alice.database)
    alice.close()
    alice.folder, alice.signers = tmp_path / "fresh", [OLD, NEW]
    with Database(alice.folder) as fresh:
        fresh.write(memory, sync=True)
        open_ledger(fresh, alice.genesis, None, is_primary)
    alice.open()
    assert alice.chain.finality.set_id == 0
    network.cut = lambda source, target: "Alice" in (source, target)
    network.connect("Alice")
    network.run(10)  # long enough for a vote in the first set, where nobody contradicts
    network.cut = lambda source, target: False
    network.disconnect("Alice")
    network.connect("Alice")
    vote_count = len(recorder.votes)
    assert_it_works_with(network, recorder, NEW)
    assert len(recorder.votes) > vote_count
    assert min(set_id for set_id, *_ in recorder.votes) >= reached


@pytest.mark.extended
def test_signing_history_that_moves_with_the_keys_is_neither_contradicted_nor_loosened(
    network: PassiveNetwork, tmp_path: Path
) -> None:
    alice = network.nodes["Alice"]
    genesis = alice.chain.ledger.genesis_hash
    network.run(2 * SESSION)
    document = json.loads(json.dumps(export_memory(alice.database, genesis)))
    with Database(tmp_path / "new") as new:
        batch, keys = import_memory(new, document, genesis)
        assert keys == {OLD.public}
        assert batch == signing_memory(alice.database)
        new.write(batch)
        assert AUTHORED in batch
        assert AUTHORED not in import_memory(new, {**document, "lastSlot": 1}, genesis)[0]
        signed = document["signed"][0]
        for broken in (
            {**document, "genesis": "0x" + "00" * 32},
            {**document, "signed": ["0x00"]},
            {**document, "signed": [signed[:-1] + ("1" if signed[-1] == "0" else "0")]},
            {**document, "grounds": [{}]},
            {"format": "keys"},
            [],
        ):
            with pytest.raises(MemoryRefused):
                import_memory(new, broken, genesis)
    mine = next(signed for signed in signing_history(alice) if isinstance(signed, SignedVote))
    other = sign_vote(OLD.seed, genesis, replace(mine.vote, target_hash=bytes(32)))
    with Database(tmp_path / "other") as contradicting:
        contradicting.write(VoteMemory(contradicting, mine.vote.set_id, OLD.public).record(other))
        with pytest.raises(MemoryRefused, match="conflicting message"):
            import_memory(contradicting, document, genesis)


# --- the memory on the disk


def vote(key: SeedSigner, set_id: int, round_: int) -> SignedVote:
    return sign_vote(key.seed, bytes(32), Vote("prevote", set_id, round_, bytes(32), 7))


def test_two_keys_in_one_database_have_separate_signing_histories(tmp_path: Path) -> None:
    with Database(tmp_path / "db") as database:
        old, new = VoteMemory(database, 3, OLD.public), VoteMemory(database, 3, NEW.public)
        for round_ in (1, 2, 3):
            database.write({**old.record(vote(OLD, 3, round_)), **new.record(vote(NEW, 3, round_))})
        grounds = Grounds(CatchUp(3, 2, (), ()), bytes(32), bytes(32), CatchUp(3, 3, (), ()))
        database.write(new.record_grounds(grounds))
        assert {signed.vote.round for signed in old.recall().signed if isinstance(signed, SignedVote)} == {1, 2, 3}
        assert {signed.vote.round for signed in new.recall().signed if isinstance(signed, SignedVote)} == {2, 3}
        assert old.recall().grounds is None
        assert new.recall().grounds == grounds


def test_a_signing_record_of_an_earlier_release_without_the_voter_in_its_key_counts(tmp_path: Path) -> None:
    with Database(tmp_path / "db") as database:
        mine, other = vote(OLD, 3, 1), vote(NEW, 3, 2)
        for signed in (mine, other):
            place = signed.vote.set_id.to_bytes(8, "big") + signed.vote.round.to_bytes(8, "big")
            database.write({VOTE + place + b"prevote": encode(signed)})
        assert VoteMemory(database, 3, OLD.public).recall().signed == (mine,)
        assert VoteMemory(database, 2, OLD.public).is_over
        database.write(forget_before(database, 4))
        assert not VoteMemory(database, 2, OLD.public).is_over


def test_a_key_that_signed_in_a_later_set_does_not_sign_in_an_earlier_one(tmp_path: Path) -> None:
    with Database(tmp_path / "db") as database:
        database.write(VoteMemory(database, 3, OLD.public).record(vote(OLD, 3, 1)))
        assert VoteMemory(database, 2, OLD.public).is_over
        assert not VoteMemory(database, 3, OLD.public).is_over
        assert VoteMemory(database, 2, NEW.public).is_over
        assert forget_before(database, 3) == {}
        database.write(forget_before(database, 4))
        assert not VoteMemory(database, 2, OLD.public).is_over


def test_the_last_votes_outlive_their_set_so_that_a_purged_node_signs_in_no_earlier_one(tmp_path: Path) -> None:
    with PassiveNetwork(tmp_path, names=("Alice",)) as network, Database(tmp_path / "purged") as purged:
        alice = network.nodes["Alice"]
        for set_id in (2, 3):
            alice.database.write(VoteMemory(alice.database, set_id, OLD.public).record(vote(OLD, set_id, 1)))
        current = session.current(alice.chain.ledger.state())
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(session, "current", lambda state: replace(current, set_id=5))
            effects = alice.chain.finality.restart(network.now)
        (commit,) = (effect for effect in effects if isinstance(effect, Commit))
        alice.database.write(commit.batch)
        purged.write(signing_memory(alice.database))
        assert VoteMemory(purged, 2, OLD.public).is_over
        assert [signed for _, signed in signed_in(purged)] == [vote(OLD, 3, 1)]
