"""A skip proves only what is final: not a forger's block, nor one that honest validators voted for and abandoned."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

import pytest

from solvent.finality.steps import MAX_DESCENDANTS, Descendant, HeaderPath, Skip, verify_step
from solvent.runtime.block import Header, NextAuthorities, header_hash
from solvent.runtime.codec import encode, replace
from solvent.runtime.errors import CodecError, SolventError
from solvent.runtime.finality import InvalidJustification, TrustedSet
from tests.solvent.finality.histories import GENESIS, Stakes, build_header, justify, list_authorities, store_hash

OLD = {1: 10, 2: 10, 3: 10}
NEWCOMER = 4
SET_ID = 500
TRUSTED = TrustedSet(100, bytes(32), 7, list_authorities(OLD))


def announce(stakes: Stakes, set_id: int = SET_ID, number: int = 9000) -> Header:
    return build_header(number, bytes(32), NextAuthorities(set_id, list_authorities(stakes)))


CHANGE = announce(OLD | {NEWCOMER: 100})
EVERYBODY = (*OLD, NEWCOMER)


def descend(ancestor: Header, signers: Iterable[int], by: str = "headers", set_id: int = SET_ID) -> Descendant:
    between = build_header(ancestor.number + 1, header_hash(ancestor))
    root, stored = store_hash(ancestor)
    header = build_header(ancestor.number + 2, header_hash(between), root=root)
    return Descendant(header, justify(header, set_id, signers), stored if by == "state" else HeaderPath((between,)))


def skip(change: Header, *descendants: Descendant) -> TrustedSet:
    return verify_step(TRUSTED, change, encode(Skip(descendants)), GENESIS)


@pytest.mark.parametrize("by", ["headers", "state"])
def test_the_signers_of_several_linked_blocks_add_up(by: str) -> None:
    first = descend(CHANGE, (1, 2, NEWCOMER), by)
    second = descend(first.header, (3, NEWCOMER), by)
    expected = TrustedSet(CHANGE.number, header_hash(CHANGE), SET_ID, list_authorities(OLD | {NEWCOMER: 100}))
    assert skip(CHANGE, first, second) == expected


def test_exactly_two_thirds_forge_nothing_however_often_they_sign() -> None:
    forged = announce({1: 1000, 2: 1000, 3: 1})
    first = descend(forged, (1, 2))
    with pytest.raises(InvalidJustification, match="over two thirds"):
        skip(forged, first, descend(first.header, (1, 2)))


@pytest.mark.parametrize("by", ["headers", "state"])
def test_honest_precommits_on_an_abandoned_fork_finalize_nothing(by: str) -> None:
    abandoned = descend(CHANGE, OLD, by)
    with pytest.raises(InvalidJustification, match="the quorum is"):
        skip(CHANGE, abandoned)

    # They would be a quorum of this set, whether a forger made it up or another fork announced it.
    sibling = announce(OLD)
    for ancestry in (abandoned.ancestry, descend(sibling, OLD, by).ancestry, HeaderPath(())):
        with pytest.raises(InvalidJustification, match="not shown to descend"):
            skip(sibling, replace(abandoned, ancestry=ancestry))


def test_an_earlier_set_of_the_same_chain_cannot_stand_in_for_the_one_that_voted() -> None:
    earlier = announce(OLD, SET_ID - 1)
    with pytest.raises(InvalidJustification, match="for authority set 500, not 499"):
        skip(earlier, descend(earlier, OLD, "state"))


def test_honest_votes_cannot_be_appended_to_a_forged_block() -> None:
    forged = announce(OLD | {NEWCOMER: 101})
    with pytest.raises(InvalidJustification, match="not shown to descend"):
        skip(forged, descend(forged, [NEWCOMER]), descend(CHANGE, EVERYBODY))


def test_equivocations_elsewhere_do_not_vouch_for_a_block() -> None:
    own = descend(CHANGE, [NEWCOMER])
    votes = list(own.justification.precommits)
    for number in (1, 2):
        votes += justify(build_header(number, bytes(32)), SET_ID, OLD).precommits
    votes.sort(key=lambda signed: (signed.voter, signed.vote.target_hash))
    with pytest.raises(InvalidJustification, match="over two thirds"):
        skip(CHANGE, replace(own, justification=replace(own.justification, precommits=tuple(votes))))


def test_votes_of_another_network_do_not_count() -> None:
    honest = descend(CHANGE, EVERYBODY)
    with pytest.raises(InvalidJustification, match="signature"):
        skip(CHANGE, replace(honest, justification=justify(honest.header, SET_ID, EVERYBODY, bytes(32))))


def test_a_skip_leads_forward_to_a_set_change() -> None:
    for set_id, number in ((TRUSTED.set_id, 9000), (SET_ID, TRUSTED.number)):
        change = announce(OLD, set_id, number)
        with pytest.raises(InvalidJustification, match="does not lead beyond"):
            skip(change, descend(change, OLD, set_id=set_id))
    plain = build_header(9000, bytes(32))
    with pytest.raises(InvalidJustification, match="announces 0 validator sets"):
        skip(plain, descend(plain, OLD))


@pytest.mark.parametrize("count", [0, MAX_DESCENDANTS + 1])
def test_the_number_of_blocks_is_bounded(count: int) -> None:
    with pytest.raises(CodecError):
        skip(CHANGE, *[descend(CHANGE, EVERYBODY)] * count)


@pytest.mark.extended
def test_every_changed_byte_of_a_skip_is_refused() -> None:
    first = descend(CHANGE, (1, 2, NEWCOMER))
    proof = encode(Skip((first, descend(first.header, (3, NEWCOMER), "state"))))
    random = Random(0)
    for position, byte in enumerate(proof):
        before = proof[:position]
        after = proof[position + 1 :]
        for damaged in (before, before + after, before + bytes([byte ^ random.randrange(1, 256)]) + after):
            with pytest.raises(SolventError):
                verify_step(TRUSTED, CHANGE, damaged, GENESIS)
