"""Construction of a minimal GRANDPA justification from the votes of a round."""

from __future__ import annotations

from solvent.chain.grandpa.round import Round
from solvent.chain.grandpa.tree import BlockTree
from solvent.runtime.block import Header
from solvent.runtime.finality import MAX_ANCESTRY, Justification
from solvent.runtime.voters import VoterSet
from solvent.runtime.votes import SignedVote


def build_justification(round_: Round, target: bytes, voters: VoterSet, tree: BlockTree) -> Justification | None:
    """Build a justification of the target from precommits; None if the connecting headers are missing or too many.

    Voters closest above the target come first, so that usually no header is needed.
    """
    target_number = tree.number_of(target)
    if target_number is None:
        return None
    chosen: list[SignedVote] = []
    headers: dict[bytes, Header] = {}
    weight = 0
    for _, voter in sorted(_candidates(round_, target, target_number, tree)):
        if weight >= voters.quorum:
            break
        votes = round_.precommits.votes_of(voter)
        path = _headers_above(target, votes[0].vote.target_hash, tree) if len(votes) == 1 else {}
        if path is None or len(headers.keys() | path.keys()) > MAX_ANCESTRY:
            continue
        headers |= path
        chosen += votes
        weight += voters.weight(voter)
    if weight < voters.quorum:
        return None
    precommits = tuple(sorted(chosen, key=lambda signed: (signed.voter, signed.vote.target_hash)))
    ancestry = tuple(header for _, header in sorted(headers.items(), key=lambda item: (item[1].number, item[0])))
    return Justification(round_.set_id, round_.number, target, target_number, precommits, ancestry)


def _candidates(round_: Round, target: bytes, target_number: int, tree: BlockTree) -> set[tuple[int, bytes]]:
    """List (blocks above the target, voter) of all voters that count for it. Equivocators need no header."""
    candidates = set()
    for signed in round_.precommits:
        if len(round_.precommits.votes_of(signed.voter)) == 2:
            candidates.add((0, signed.voter))
        elif tree.is_descendant(target, signed.vote.target_hash):
            candidates.add((signed.vote.target_number - target_number, signed.voter))
    return candidates


def _headers_above(target: bytes, block: bytes, tree: BlockTree) -> dict[bytes, Header] | None:
    """Return the headers from ``block`` down to the child of ``target``; None if any is missing, or too many."""
    headers: dict[bytes, Header] = {}
    while block != target:
        header = tree.header_of(block)
        if header is None or len(headers) == MAX_ANCESTRY:
            return None
        headers[block] = header
        block = header.parent
    return headers
