"""The one way by which commands and workers send a call: the node tries it out first, so that a mistake costs no fee.

What can still fail, and cost its fee, is a call that another one overtakes, and one that the node does not try: nodes
of release 0.1.0 do not, and any other spends only a part of its time on strangers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from solvent.errors import WouldFail
from solvent.outcomes import Outcome, describe_failure
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.executive import Failure


class Line(Protocol):
    """What signs and hands in, such as ``solvent.Client``."""

    def foresee(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = ...) -> Failure | None: ...
    def submit(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = ...) -> Any: ...
    def wait(self, submitted: Any, timeout: float = ...) -> Outcome: ...


def send(
    line: Line, seed: bytes, pallet: str, args: Record, *, tip: int = 0, anchor: Header | None = None,
    is_routine: bool = False,
) -> Any:  # fmt: skip
    """Hand in a call, and return what `Line.wait` takes. Raises `WouldFail` instead where the chain would refuse it;
    one that ``is_routine`` is not tried."""
    tipped = {"tip": tip} if tip else {}
    refusal = None if is_routine else line.foresee(seed, pallet, args, anchor=anchor, **tipped)
    if refusal is not None:
        raise WouldFail(refusal, describe_failure(refusal))
    return line.submit(seed, pallet, args, anchor=anchor, **tipped)


def send_and_wait(line: Line, seed: bytes, pallet: str, args: Record) -> Outcome:
    """`send`, and wait for the block. A call that the chain refuses, or would, is an `Outcome` with ``ok`` False; one
    that was not sent has no block and no fee."""
    return send_all(line, seed, pallet, (args,))[0]


def send_all(line: Line, seed: bytes, pallet: str, calls: Sequence[Record]) -> list[Outcome]:
    """The same of several calls that may share a block. The outcomes end with the first that would fail."""
    sent, unsent = [], []
    try:
        for args in calls:
            sent.append(send(line, seed, pallet, args))
    except WouldFail as error:
        unsent.append(Outcome(0, b"", 0, False, error.failure, 0, []))
    return [*map(line.wait, sent), *unsent]


def describe_refusal(outcome: Outcome) -> str:
    """Why a call has failed, for people, and whether that was found out for nothing."""
    return describe_failure(outcome.error) + ("" if outcome.fee else " (not sent, no fee paid)")
