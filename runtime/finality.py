"""Verification of GRANDPA justifications from an authority set alone, for light clients, warp sync and voters.

A *justification* holds the precommits of a supermajority of the set for a block. It needs no block tree: headers in it
show that precommits for later blocks are precommits for its target. A block that ends its set names the next one in its
header, so from a set that one trusts a chain of *steps*, one a change, leads to the present one (`follow_step`).
"""

from __future__ import annotations

from solvent.runtime import crypto
from solvent.runtime.block import Authority, Header, NextAuthorities, header_hash
from solvent.runtime.codec import U63, Hash, Record, decode
from solvent.runtime.crypto import Verify
from solvent.runtime.errors import SolventError
from solvent.runtime.voters import VoterSet
from solvent.runtime.votes import SignedVote, vote_message

MAX_JUSTIFICATION_BYTES = 2 * 1024 * 1024
"""Size of a justification of the largest set, with its headers."""
MAX_ANCESTRY = 1024
"""Headers that a justification may carry to show that precommits for later blocks count for its target."""


class InvalidJustification(SolventError):
    """The justification is not valid for this authority set."""


class Justification(Record):
    """Precommits of one round with a supermajority for the target: it is final. Also gossiped, as a *commit*."""

    set_id: U63
    """The authority set that voted."""
    round: U63
    """The GRANDPA round of the precommits."""
    target_hash: Hash
    """The finalized block's hash."""
    target_number: U63
    """The finalized block's height."""
    precommits: tuple[SignedVote, ...]
    """The votes, sorted by (voter, target hash). An equivocator has two."""
    ancestry: tuple[Header, ...]
    """The headers between the target and later blocks that were voted for, sorted by (number, hash)."""


class TrustedSet(Record):
    """An authority set that can be relied on: the one that votes on the blocks after a final block."""

    number: U63
    """The final block's height."""
    hash: Hash
    """The final block's hash."""
    set_id: U63
    """The set's number."""
    authorities: tuple[Authority, ...]
    """The set's members."""


def decode_justification(data: bytes) -> Justification:
    """Decode a stored or fetched justification. Raises `CodecError`."""
    return decode(data, Justification, MAX_JUSTIFICATION_BYTES)


def verify_justification(
    justification: Justification, voters: VoterSet, set_id: int, genesis_hash: bytes, verify: Verify = crypto.verify
) -> None:
    """Check that the precommits are a supermajority of the set for the target. Raises `InvalidJustification`.

    Everything cheap comes before the first signature. Each vote and each header must serve the proof, and both are
    sorted, so that nobody can inflate a justification or make a second one of the same votes.
    """
    votes = justification.precommits
    if justification.set_id != set_id:
        raise InvalidJustification(f"the justification is for authority set {justification.set_id}, not {set_id}")
    if len(votes) > 2 * len(voters):
        raise InvalidJustification(f"too many precommits: {len(votes)} for {len(voters)} voters")
    keys = [(signed.voter, signed.vote.target_hash) for signed in votes]
    if keys != sorted(set(keys)):
        raise InvalidJustification("precommits are not sorted by voter and target")
    _require_weight(justification, voters)
    for signed in votes:
        if not verify(signed.voter, signed.signature, vote_message(genesis_hash, signed.vote)):
            raise InvalidJustification(f"the signature of 0x{signed.voter.hex()} is wrong")


def _require_weight(justification: Justification, voters: VoterSet) -> None:
    """Require a quorum. A voter counts if it voted for the target or a descendant, or equivocated."""
    parents, used = _index(justification.ancestry), set[bytes]()
    by_voter: dict[bytes, list[SignedVote]] = {}
    for signed in justification.precommits:
        by_voter.setdefault(signed.voter, []).append(signed)
    weight = 0
    for voter, votes in by_voter.items():
        if voter not in voters:
            raise InvalidJustification(f"0x{voter.hex()} is not in the authority set")
        if len(votes) > 2:
            raise InvalidJustification(f"voter 0x{voter.hex()} has {len(votes)} votes; at most 2 are allowed")
        for signed in votes:
            _require_precommit(signed, justification)
        if len(votes) == 1:
            used |= _climb(votes[0], justification, parents)
        weight += voters.weight(voter)
    if weight < voters.quorum:
        raise InvalidJustification(
            f"the precommits have a weight of {weight}; the quorum is {voters.quorum} of {voters.total}"
        )
    if len(used) != len(parents):
        raise InvalidJustification(f"the ancestry has {len(parents) - len(used)} unused headers")


def _require_precommit(signed: SignedVote, justification: Justification) -> None:
    vote = signed.vote
    if (vote.stage, vote.set_id, vote.round) != ("precommit", justification.set_id, justification.round):
        raise InvalidJustification(
            f"the justification has an unexpected {vote.stage} of round {vote.round}, set {vote.set_id}"
        )


def _index(ancestry: tuple[Header, ...]) -> dict[bytes, Header]:
    if len(ancestry) > MAX_ANCESTRY:
        raise InvalidJustification(f"the ancestry has {len(ancestry)} headers; at most {MAX_ANCESTRY} are allowed")
    headers = {header_hash(header): header for header in ancestry}
    if [(header.number, hash_) for hash_, header in headers.items()] != sorted(
        (header.number, header_hash(header)) for header in ancestry
    ):
        raise InvalidJustification("headers are not sorted by number and hash")
    return headers


def _climb(signed: SignedVote, justification: Justification, headers: dict[bytes, Header]) -> set[bytes]:
    """Return the hashes of the headers between a vote's block and the target, checking both block numbers."""
    block, number, used = signed.vote.target_hash, signed.vote.target_number, set[bytes]()
    while block != justification.target_hash:
        header = headers.get(block)
        if header is None or header.number != number or number <= justification.target_number:
            raise InvalidJustification(
                f"the precommit of 0x{signed.voter.hex()} is not for the target or a proven descendant"
            )
        used.add(block)
        block, number = header.parent, number - 1
    if number != justification.target_number:
        raise InvalidJustification(
            f"a precommit gives the target the block number {number}, not {justification.target_number}"
        )
    return used


def follow_step(
    trusted: TrustedSet, header: Header, data: bytes, genesis_hash: bytes, verify: Verify = crypto.verify
) -> TrustedSet:
    """Return the authority set after ``header``, once the encoded justification ``data`` proves the header final.

    Raises `InvalidJustification`, `solvent.runtime.voters.InvalidAuthorities` or `CodecError`.
    """
    justification, hash_ = decode_justification(data), header_hash(header)
    named = (justification.target_hash, justification.target_number)
    if named != (hash_, header.number) or header.number <= trusted.number:
        raise InvalidJustification(
            f"the justification is not for block {header.number}, or that block is not after {trusted.number}"
        )
    verify_justification(justification, VoterSet(trusted.authorities), trusted.set_id, genesis_hash, verify)
    changes = [item for item in header.digest if isinstance(item, NextAuthorities)]
    if not changes:
        return TrustedSet(header.number, hash_, trusted.set_id, trusted.authorities)
    following = changes[0]
    VoterSet(following.authorities)
    if len(changes) != 1 or following.set_id != trusted.set_id + 1:
        raise InvalidJustification(f"block {header.number} announces authority set {following.set_id} out of order")
    return TrustedSet(header.number, hash_, following.set_id, following.authorities)
