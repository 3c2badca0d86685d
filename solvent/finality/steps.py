"""Verification of one step of a finality proof: a justification by the trusted set, or a `Skip` to a later set.

docs/design/finality.md, "Skipping sets", has the safety argument. The records are part of the certificate format, and
never change.

A skip needs all three of its conditions there. Without the first, a forger could present a block that honest members of
the trusted set precommitted as a minority, on a fork that was then abandoned. Without the second, it could present a
set of its own. Without the third, it could pair that abandoned block with an invented or abandoned set change that
gives those members a quorum.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from itertools import pairwise
from typing import Annotated, NamedTuple

from solvent.runtime import merkle
from solvent.runtime.block import Header, NextAuthorities, header_hash
from solvent.runtime.codec import Bounds, Record, decode, encode
from solvent.runtime.finality import InvalidJustification, Justification, TrustedSet, follow_step
from solvent.runtime.pallets import system
from solvent.runtime.voters import VoterSet

MAX_SKIP_BYTES = 2 * 2**20
MAX_DESCENDANTS = 8
MAX_PATH_HEADERS = 4096


class Step(NamedTuple):
    """A header, and the encoded `Justification` or `Skip` that shows it to be final."""

    header: Header
    proof: bytes


class HeaderPath(Record):
    """Proof of ancestry: the headers between two blocks, in ascending order."""

    headers: Annotated[tuple[Header, ...], Bounds(max_length=MAX_PATH_HEADERS)]


class StoredHash(Record):
    """Proof of ancestry: the page of `system.LINKS` with the earlier block's hash, from the later block's state."""

    page: tuple[system.Link, ...]
    proof: merkle.Proof


class Descendant(Record):
    """A justified block. ``ancestry`` ties it to the one before it in a `Skip`, or the first to the set change."""

    header: Header
    justification: Justification
    ancestry: HeaderPath | StoredHash


class Skip(Record):
    """Proof that a set change is final: blocks above it that the new set finalized, and trusted validators signed.

    A justification has little more than a quorum. So once stakes have drifted, it takes the signers of several.
    """

    descendants: Annotated[tuple[Descendant, ...], Bounds(min_length=1, max_length=MAX_DESCENDANTS)]


_SKIP_TAG = encode(Skip(())).removesuffix(encode(()))


def is_skip(proof: bytes) -> bool:
    """Return whether a step's proof claims to be a `Skip`."""
    return proof.startswith(_SKIP_TAG)


def verify_step(trusted: TrustedSet, header: Header, proof: bytes, genesis_hash: bytes) -> TrustedSet:
    """Return the validator set after a block, once ``proof`` shows the block to be final. Raises `SolventError`."""
    if is_skip(proof):
        return _verify_skip(trusted, header, decode(proof, Skip, MAX_SKIP_BYTES), genesis_hash)
    return follow_step(trusted, header, proof, genesis_hash)


def _verify_skip(trusted: TrustedSet, change: Header, skip: Skip, genesis_hash: bytes) -> TrustedSet:
    announced = read_announced_set(change)
    if announced.set_id <= trusted.set_id or change.number <= trusted.number:
        raise InvalidJustification(
            f"the skip to set {announced.set_id} in block {change.number} does not lead beyond set {trusted.set_id} "
            f"and block {trusted.number}"
        )
    signers = {key for descendant in skip.descendants for key in list_signers(descendant.justification)}
    if not has_quorum(trusted, signers):
        raise InvalidJustification(
            f"the skip to block {change.number} is not signed by over two thirds of the weight of set {trusted.set_id}"
        )
    ancestor = change
    for descendant in skip.descendants:
        header = descendant.header
        follow_step(announced, header, encode(descendant.justification), genesis_hash)
        if not proves_ancestry(descendant.ancestry, ancestor, header):
            raise InvalidJustification(f"block {header.number} is not shown to descend from block {ancestor.number}")
        ancestor = header
    return announced


def proves_ancestry(ancestry: HeaderPath | StoredHash, ancestor: Header, header: Header) -> bool:
    """Return whether ``header`` descends from ``ancestor``, provided that it is the header of a valid block."""
    if isinstance(ancestry, HeaderPath):
        path = (ancestor, *ancestry.headers, header)
        return all(child.parent == header_hash(parent) for parent, child in pairwise(path))
    page_number, position = divmod(ancestor.number, system.PAGE_LINKS)
    if position >= len(ancestry.page) or ancestry.page[position].parent != header_hash(ancestor):
        return False
    entries = {system.LINKS.key(page_number): encode(ancestry.page)}
    return merkle.verify_multiproof(header.state_root, entries, ancestry.proof)


def list_signers(justification: Justification) -> set[bytes]:
    """Return the voters that vouch for a justification's block. An equivocator's votes may be for any blocks."""
    votes = Counter(signed.voter for signed in justification.precommits)
    return {voter for voter, count in votes.items() if count == 1}


def has_quorum(trusted: TrustedSet, signers: Collection[bytes]) -> bool:
    """Return whether these keys have over two thirds of a set's weight."""
    voters = VoterSet(trusted.authorities)
    return sum(member.weight for member in voters.authorities if member.key in signers) >= voters.quorum


def changes_validators(header: Header) -> bool:
    """Return whether a block names the next validator set."""
    return any(isinstance(item, NextAuthorities) for item in header.digest)


def read_announced_set(header: Header) -> TrustedSet:
    """Return the set that a block names, without verifying the block. Raises `InvalidJustification`."""
    changes = [item for item in header.digest if isinstance(item, NextAuthorities)]
    if len(changes) != 1:
        raise InvalidJustification(f"block {header.number} announces {len(changes)} validator sets instead of one")
    return TrustedSet(header.number, header_hash(header), changes[0].set_id, changes[0].authorities)
