"""The open disputes of each task, as a linked list.

Joining and leaving take constant time. Only the bonds limit its length: with a fixed limit, a solver could fill it with
sham challengers and keep honest ones out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from solvent.runtime.codec import replace
from solvent.runtime.pallets.disputes.storage import LINES, LINKS, Line, Link
from solvent.runtime.state import State

END = 2**63 - 1
"""The number that stands for no dispute, at either end of a list."""


def join(state: State, task: bytes, number: int) -> None:
    """Append a dispute to its task's list of open disputes."""
    line = LINES.get(state, task)
    if line is None:
        LINES.put(state, task, Line(first=number, last=number))
        LINKS.put(state, number, Link(before=END, after=END))
        return
    LINKS.put(state, line.last, replace(_link(state, line.last), after=number))
    LINKS.put(state, number, Link(before=line.last, after=END))
    LINES.put(state, task, replace(line, last=number))


def leave(state: State, task: bytes, number: int) -> None:
    """Remove a dispute from its list of open disputes, and delete the list if it is then empty."""
    line = LINES.get(state, task)
    link = _link(state, number)
    assert line is not None
    LINKS.delete(state, number)
    if link.before == link.after == END:
        LINES.delete(state, task)
        return
    if link.before != END:
        LINKS.put(state, link.before, replace(_link(state, link.before), after=link.after))
    if link.after != END:
        LINKS.put(state, link.after, replace(_link(state, link.after), before=link.before))
    first = link.after if link.before == END else line.first
    last = link.before if link.after == END else line.last
    LINES.put(state, task, replace(line, first=first, last=last))


def walk(line: Line | None, link_of: Callable[[int], Link | None]) -> Iterator[int]:
    """Yield the open disputes, oldest first. Clients may read links of different blocks, so a gap ends the walk."""
    number = END if line is None else line.first
    while number != END:
        link = link_of(number)
        yield number
        number = END if link is None else link.after


def _link(state: State, number: int) -> Link:
    link = LINKS.get(state, number)
    assert link is not None
    return link
