"""What the search for a proof's verifiers remembers: its age, and the verifiers that may return.

A verifier that declined or missed a deadline is *absent* from the proof. It is drawn again only if nobody else
qualifies (`appointments`), and only after those that left before it. So leaving an audit that it dislikes gives a
verifier no new draw while another one can take it. A refuted verifier never returns.

An absent verifier does not use up the board. It returns to its own place, and on a full board others take that place.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.proofs.storage import PALLET, REPLACED, Audit, Board
from solvent.runtime.state import Map, State

MAXIMUM_BOARD = 64
"""The most audits on a board, including replaced ones."""
MOST_ABSENT = 256
"""The most absent verifiers that a search remembers. One that left earlier is drawn like anybody else."""


class Search(Record):
    """The search for one proof's verifiers, over all its draws."""

    begun: U63
    """The block in which the proof was registered, or its latest verifier was slashed. For a proof from before runtime
    version 8, it begins as that of the upgrade."""
    absent: tuple[AccountId, ...]
    """The verifiers that may return, in the order in which they left."""
    next_return: U63
    """The clock height from which one of them may be drawn; 0 until one has returned."""
    overwritten: U32
    """The number of replaced audits whose places were taken again."""
    overwritten_opened: U32
    """How many of those had been opened."""
    unstaked: U63
    """The clock height at which the solver's stake was unlocked (`overdue`); 0 while it is locked."""

    @classmethod
    def new(cls, begun: int) -> Search:
        """Return the record of a search that begins at this clock height."""
        return cls(begun=begun, absent=(), next_return=0, overwritten=0, overwritten_opened=0, unstaked=0)


SEARCH_RECORDS: Map[bytes, Search] = PALLET.map("search_records", Hash, Search)
"""Task -> the search of its latest proof."""


def search_of(state: State, task_id: bytes, board: Board) -> Search:
    """Return the search of a live proof. One from before runtime version 8 has no record at first."""
    return SEARCH_RECORDS.get(state, task_id) or Search.new(board.begun)


def is_unstaked(state: State, task_id: bytes) -> bool:
    """Return whether the solver of a live proof has its stake back."""
    search = SEARCH_RECORDS.get(state, task_id)
    return search is not None and search.unstaked > 0


def restart_week(ctx: Context, task_id: bytes, board: Board) -> None:
    """Let a solver's stake wait for another week, since a verifier was slashed.

    Otherwise a cheat's accomplice could pass the proof, and use up the week in a dispute about its own witness.
    """
    search = search_of(ctx.state, task_id, board)
    if not search.unstaked:
        SEARCH_RECORDS.put(ctx.state, task_id, replace(search, begun=ctx.clock))


def note_absent(state: State, task_id: bytes, board: Board, verifier: bytes) -> None:
    """Let a verifier that leaves a proof return after those that have left before."""
    search = search_of(state, task_id, board)
    SEARCH_RECORDS.put(state, task_id, replace(search, absent=(*search.absent, verifier)[-MOST_ABSENT:]))


def list_vacant_places(search: Search, board: Board) -> list[int]:
    """Return the indices that new audits can have: the unused ones, and then those of absent verifiers."""
    absent = frozenset(search.absent)
    vacated = (place for place, audit in enumerate(board.audits) if audit.verifier in absent)
    return [*range(len(board.audits), MAXIMUM_BOARD), *vacated]


def note_overwritten(search: Search, audit: Audit) -> Search:
    """Return the search with one more replaced audit that the board no longer shows."""
    opened = search.overwritten_opened + bool(audit.beacon)
    return replace(search, overwritten=search.overwritten + 1, overwritten_opened=opened)


def count_opened_before(state: State, task_id: bytes, board: Board, place: int) -> int:
    """Return how many audits of a proof were opened that were drawn before the one at index ``place``."""
    accepted = board.audits[place].accepted
    # A place that is taken again can precede those of verifiers that have left already.
    left_before = (audit for audit in board.audits[place + 1 :] if audit.status == REPLACED)
    earlier = (*board.audits[:place], *(audit for audit in left_before if audit.accepted < accepted))
    return sum(bool(audit.beacon) for audit in earlier) + search_of(state, task_id, board).overwritten_opened


def _prune(state: State, task_id: bytes, task: tasks.Task) -> None:
    SEARCH_RECORDS.delete(state, task_id)


tasks.PRUNERS.append(_prune)
