"""Justifications, judged without a block tree: what proves, and everything that almost does."""

from __future__ import annotations

import random

import pytest

from solvent.chain.grandpa.justify import build_justification
from solvent.chain.grandpa.messages import MAX_GOSSIP_BYTES, decode_gossip
from solvent.chain.grandpa.round import Round
from solvent.runtime import crypto
from solvent.runtime.block import Authority
from solvent.runtime.codec import encode, replace
from solvent.runtime.errors import CodecError
from solvent.runtime.finality import InvalidJustification, Justification, decode_justification, verify_justification
from solvent.runtime.voters import VoterSet
from solvent.runtime.votes import Vote, sign_vote, verify_vote
from tests.chain.grandpa.world import GENESIS_HASH, Blocks, KnownTree, authorities, key, verify_hash, vote

VOTERS = VoterSet(authorities(1, 1, 1, 1))


class EquivocationScenario:
    """Four voters on a chain of five blocks: two precommitted the third, one the fifth, one equivocated."""

    def __init__(self) -> None:
        self.blocks = Blocks()
        self.chain = self.blocks.grow(self.blocks.genesis, 5)
        self.fork = self.blocks.extend(self.chain[0], 9)
        self.tree = KnownTree.of_all(self.blocks)

    def round(self, *targets: tuple[int, bytes]) -> Round:
        round_ = Round(4, 0, VOTERS, self.blocks.genesis, 0)
        for voter, target in targets:
            number = self.blocks.headers[target].number
            round_.add(vote(voter, "precommit", 4, target, number), self.tree)
        return round_

    def justify(self, *targets: tuple[int, bytes]) -> Justification:
        justification = build_justification(self.round(*targets), self.chain[2], VOTERS, self.tree)
        assert justification is not None
        return justification


@pytest.fixture
def scenario() -> EquivocationScenario:
    return EquivocationScenario()


def judge(justification: Justification) -> None:
    verify_justification(justification, VOTERS, 0, GENESIS_HASH, verify_hash)


def test_a_quorum_for_one_block_needs_no_headers(scenario: EquivocationScenario) -> None:
    justification = scenario.justify(*[(voter, scenario.chain[2]) for voter in range(4)])
    assert len(justification.precommits) == 3
    assert justification.ancestry == ()
    judge(justification)
    assert decode_justification(encode(justification)) == justification
    assert decode_gossip(encode(justification)) == justification


def test_precommits_for_later_blocks_count_by_their_headers(scenario: EquivocationScenario) -> None:
    justification = scenario.justify((0, scenario.chain[2]), (1, scenario.chain[4]), (2, scenario.chain[3]))
    assert [header.number for header in justification.ancestry] == [4, 5]
    judge(justification)


def test_an_equivocator_counts_for_every_block(scenario: EquivocationScenario) -> None:
    justification = scenario.justify(
        (0, scenario.chain[2]), (1, scenario.chain[2]), (3, scenario.fork), (3, scenario.chain[0])
    )
    assert len(justification.precommits) == 4
    judge(justification)


def test_less_than_a_quorum_builds_and_proves_nothing(scenario: EquivocationScenario) -> None:
    few = scenario.round((0, scenario.chain[2]), (1, scenario.chain[2]), (2, scenario.fork))
    assert build_justification(few, scenario.chain[2], VOTERS, scenario.tree) is None
    whole = scenario.justify(*[(voter, scenario.chain[2]) for voter in range(3)])
    with pytest.raises(InvalidJustification, match="quorum"):
        judge(replace(whole, precommits=whole.precommits[:2]))


def test_every_tampered_justification_is_refused(scenario: EquivocationScenario) -> None:
    whole = scenario.justify((0, scenario.chain[2]), (1, scenario.chain[4]), (2, scenario.chain[3]))
    votes, headers = whole.precommits, whole.ancestry
    stranger = replace(votes[0], voter=key(9))
    forged = replace(votes[0], signature=bytes(64))
    other_round = vote(0, "precommit", 5, scenario.chain[2], 3)
    prevote = vote(0, "prevote", 4, scenario.chain[2], 3)
    wrong_number = vote(0, "precommit", 4, scenario.chain[2], 4)
    astray = vote(0, "precommit", 4, scenario.fork, 2)
    bends = {
        "set 1": replace(whole, set_id=1),
        "not sorted": replace(whole, precommits=votes[::-1]),
        "not sorted by voter": replace(whole, precommits=(votes[0], *votes)),
        "not in the authority set": replace(whole, precommits=(*votes[1:], stranger)),
        "signature": replace(whole, precommits=(forged, *votes[1:])),
        "round 5": replace(whole, precommits=(other_round, *votes[1:])),
        "unexpected prevote": replace(whole, precommits=(prevote, *votes[1:])),
        "block number": replace(whole, precommits=(wrong_number, *votes[1:])),
        "descendant": replace(whole, precommits=(astray, *votes[1:])),
        "proven descendant": replace(whole, ancestry=headers[:1]),
        "unused headers": replace(whole, ancestry=(scenario.blocks.headers[scenario.chain[0]], *headers)),
        "number and hash": replace(whole, ancestry=headers[::-1]),
        "sorted by number": replace(whole, ancestry=(*headers, headers[1])),
        "not for the target": replace(whole, target_hash=scenario.fork),
        "block number .*, not 2": replace(whole, target_number=2),
        "for 4 voters": replace(whole, precommits=votes * 3),
        "headers; at most": replace(whole, ancestry=headers * 513),
    }
    for message, bent in bends.items():
        with pytest.raises(InvalidJustification, match=message):
            judge(bent)
    judge(whole)


def test_a_justification_is_of_one_chain_and_one_set_of_keys(scenario: EquivocationScenario) -> None:
    whole = scenario.justify(*[(voter, scenario.chain[2]) for voter in range(3)])
    with pytest.raises(InvalidJustification, match="signature"):
        verify_justification(whole, VOTERS, 0, b"h" * 32, verify_hash)
    with pytest.raises(InvalidJustification, match="quorum"):
        verify_justification(whole, VoterSet(authorities(1, 1, 1, 9)), 0, GENESIS_HASH, verify_hash)


def test_damaged_bytes_never_make_another_justification(scenario: EquivocationScenario) -> None:
    whole = scenario.justify((0, scenario.chain[2]), (1, scenario.chain[4]), (2, scenario.chain[3]))
    data, source = encode(whole), random.Random(5)
    for _ in range(400):
        damaged = bytearray(data)
        damaged[source.randrange(len(data))] ^= 1 << source.randrange(8)
        try:
            bent = decode_justification(bytes(damaged))
        except CodecError:
            continue
        with pytest.raises(InvalidJustification):
            judge(bent)


def test_an_oversized_message_is_refused_before_it_is_parsed() -> None:
    with pytest.raises(CodecError, match="at most"):
        decode_gossip(bytes(MAX_GOSSIP_BYTES + 1))


def test_real_signatures_verify_too() -> None:
    seeds = [crypto.derive_seed(name) for name in ("//Alice", "//Bob", "//Charlie", "//Dave")]
    voters = VoterSet([Authority(crypto.public_key(seed), 1) for seed in seeds])
    what = Vote("precommit", 7, 2, b"t" * 32, 12)
    votes = sorted((sign_vote(seed, GENESIS_HASH, what) for seed in seeds[:3]), key=lambda signed: signed.voter)
    assert all(verify_vote(GENESIS_HASH, signed) for signed in votes)
    justification = Justification(7, 2, b"t" * 32, 12, tuple(votes), ())
    verify_justification(justification, voters, 7, GENESIS_HASH)
    swapped = replace(votes[0], signature=votes[1].signature)
    with pytest.raises(InvalidJustification, match="signature"):
        verify_justification(replace(justification, precommits=(swapped, *votes[1:])), voters, 7, GENESIS_HASH)
