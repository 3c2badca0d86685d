"""Send a call after a dry run on the node, so that a mistake costs no fee. All commands and workers send this way.

A call can still fail and pay its fee if another call overtakes it, or if the node skips the dry run. Nodes
rate-limit dry runs for untrusted clients.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Protocol, TypeVar

from solvent.errors import ExtrinsicUsurped, WouldFail
from solvent.outcomes import Outcome, describe_failure
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.executive import Failure

T = TypeVar("T")
MAX_USURPATIONS = 32
"""How often a call is signed again because another program's call, sent to another node, was given its nonce."""


class Sender(Protocol):
    """Anything that signs and submits extrinsics, such as ``solvent.Client``."""

    def foresee(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = ...) -> Failure | None: ...
    def submit(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = ...) -> Any: ...
    def wait(self, submitted: Any, timeout: float = ...) -> Outcome: ...


def send(
    line: Sender,
    seed: bytes,
    pallet: str,
    args: Record,
    *,
    tip: int = 0,
    anchor: Header | None = None,
    is_routine: bool = False,
) -> Any:
    """Dry-run a call, submit it, and return the handle for `Sender.wait`.

    Raises `WouldFail`, and submits nothing, if the dry run fails. ``is_routine`` skips the dry run.
    """
    tipped = {"tip": tip} if tip else {}
    refusal = None if is_routine else line.foresee(seed, pallet, args, anchor=anchor, **tipped)
    if refusal is not None:
        raise WouldFail(refusal, describe_failure(refusal))
    return line.submit(seed, pallet, args, anchor=anchor, **tipped)


def send_and_wait(line: Sender, seed: bytes, pallet: str, args: Record) -> Outcome:
    """Send a call with `send` and wait for its block.

    If the call or its dry run fails, the `Outcome` has ``ok`` False. After a failed dry run it has no block and no fee.
    """
    return resend_if_usurped(lambda: send_all(line, seed, pallet, (args,))[0])


def resend_if_usurped(send_and_await: Callable[[], T]) -> T:
    """Repeat sending a call while it loses its nonce. That is safe: the finalized chain can never include the loser."""
    for _ in range(MAX_USURPATIONS):
        with suppress(ExtrinsicUsurped):
            return send_and_await()
    return send_and_await()


def send_all(line: Sender, seed: bytes, pallet: str, calls: Sequence[Record]) -> list[Outcome]:
    """Send several calls, which may share a block, and wait for them. Stops at the first whose dry run fails."""
    sent, unsent = [], []
    try:
        for args in calls:
            sent.append(send(line, seed, pallet, args))
    except WouldFail as error:
        unsent.append(Outcome(0, b"", 0, False, error.failure, 0, []))
    return [*map(line.wait, sent), *unsent]


def describe_refusal(outcome: Outcome) -> str:
    """Format a failed call's error for display, noting if it was not sent and so paid no fee."""
    return describe_failure(outcome.error) + ("" if outcome.fee else " (not sent, no fee paid)")
