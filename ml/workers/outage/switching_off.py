"""Whether a worker's machine may be switched off now, what is at stake, and by when it must be back."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from solvent.amounts import show_amount
from solvent.client import PAGE, Client
from solvent.ml.workers.outage.obligations import WHISTLEBLOWER, Obligation, list_obligations
from solvent.runtime.pallets import system, timestamp, workers
from solvent.runtime.pallets.workers import presence
from solvent.runtime.state import State
from solvent.text.times import show_duration

ROLES = (*workers.ROLES, WHISTLEBLOWER)
STALE_SECONDS = 120.0
"""A node whose best block is older than this may not know all of a worker's jobs."""


@dataclass(frozen=True)
class Outlook:
    """What an outage that begins now would mean for some roles of an account. Times are seconds since 1970."""

    obligations: tuple[Obligation, ...]
    """The nearest deadline first."""
    open_asks: tuple[str, ...]
    """The roles in which it can still be drawn."""
    block: int
    clock: int
    block_time: float
    slot_seconds: float | None
    """None on a development chain, whose blocks keep no pace."""
    now: float

    @property
    def is_stale(self) -> bool:
        return self.slot_seconds is not None and self.now - self.block_time > STALE_SECONDS

    @property
    def is_safe(self) -> bool:
        """Whether nothing is open but resting tasks. The asks must still be paused, which stopping a worker does."""
        return all(obligation.is_resting for obligation in self.obligations) and not self.is_stale

    @property
    def at_stake(self) -> int:
        """The most units that these obligations can cost, besides the pay of their jobs."""
        stakes: dict[bytes, int] = {}
        for obligation in self.obligations:
            stakes[obligation.task] = max(stakes.get(obligation.task, 0), obligation.stake)
        return sum(stakes.values()) + sum(obligation.bond for obligation in self.obligations)

    def count_blocks(self, obligation: Obligation) -> int:
        """Return the fewest blocks until a deadline. A clock that lags behind the blocks can catch up."""
        return max(obligation.deadline - self.block, (obligation.deadline - self.clock) // system.FASTEST, 0)

    def find_time(self, obligation: Obligation) -> float | None:
        """Return the earliest time of a deadline, which holds if every slot has a block."""
        if self.slot_seconds is None:
            return None
        return self.block_time + self.count_blocks(obligation) * self.slot_seconds

    def document(self, stopped: Collection[str] = ()) -> dict[str, Any]:
        """Return it as JSON, with amounts in units. ``stopped`` is as in `describe`."""
        listed = [
            {
                "task": "0x" + obligation.task.hex(),
                "role": obligation.role,
                "duty": obligation.duty,
                "blocks": self.count_blocks(obligation),
                "backBy": self._format_date(obligation),
                "atStake": str(obligation.stake + obligation.bond),
            }
            for obligation in self.obligations
        ]
        return {
            "safe": self.is_safe,
            "stale": self.is_stale,
            "openAsks": list(self.open_asks),
            "atStake": str(self.at_stake),
            "backBy": listed[0]["backBy"] if listed else None,
            "obligations": listed,
            "text": list(self.describe(stopped=stopped)),
        }

    def describe(self, subject: str = "this account's workers", stopped: Collection[str] = ()) -> Iterator[str]:
        """Yield the answer, and then a line for each obligation. The workers of the ``stopped`` roles do not run."""
        if self.is_stale:
            age = show_duration(self.now - self.block_time)
            yield f"Cannot tell whether it is safe to switch off: the node's latest block is {age} old."
        elif not self.obligations:
            if self.open_asks:
                yield "No job, dispute or bet is open, so it is safe to switch off once no ask is open either."
            else:
                yield f"It is safe to switch off {subject}: no job, dispute or bet is open."
        if self.obligations and self.is_safe:
            once = " once no ask is open" if self.open_asks else ""
            yield (
                f"No stake is at risk, so it is safe to switch off {subject}{once}. The tasks below have waited over a "
                "week for verifiers, and may never end. A challenge that goes unanswered can cost their pay."
            )
        elif self.obligations:
            first = self.obligations[0]
            must = f"The machine must be {'on' if self._is_due(first) else 'back'} {self._when(first)}"
            loss = f"up to {show_amount(self.at_stake, 'up')}, and " if self.at_stake else ""
            yield f"{must}, or {subject} can lose {loss}the pay for the open work."
        for obligation in self.obligations:
            amount = obligation.stake + obligation.bond
            cost = f"up to {show_amount(amount, 'up')}" if amount else "its pay"
            yield (
                f"  Task {obligation.task.hex()[:12]}: the {obligation.role} must {obligation.duty}; "
                f"{self._when(obligation)}; {cost}."
            )
        for role in self.open_asks:
            is_stopped = role in stopped
            remedy = "Start it, and stop it while it reaches a node" if is_stopped else "Stop it with Ctrl-C or SIGTERM"
            yield f"The {role}'s ask is open, so it can be drawn and fined for a missed job. {remedy} to pause the ask."

    def _is_due(self, obligation: Obligation) -> bool:
        moment = self.find_time(obligation)
        return not self.count_blocks(obligation) or (moment is not None and moment <= self.now)

    def _when(self, obligation: Obligation) -> str:
        moment = self.find_time(obligation)
        if self._is_due(obligation):
            return "now"
        if moment is None:
            return f"within {self.count_blocks(obligation):,} blocks"
        date = datetime.fromtimestamp(moment).astimezone()
        return f"by {date:%Y-%m-%d %H:%M %Z} (in {show_duration(moment - self.now)})"

    def _format_date(self, obligation: Obligation) -> str | None:
        moment = self.find_time(obligation)
        return None if moment is None else datetime.fromtimestamp(moment).astimezone().isoformat(timespec="seconds")


def build_outlook(state: State, account: bytes, now: float, roles: Collection[str] = ROLES) -> Outlook:
    """Return the outlook of an account's roles in a state."""
    block = system.parameters(state).block
    records = (workers.WORKERS.get(state, (account, role)) for role in workers.ROLES if role in roles)
    return Outlook(
        obligations=tuple(obligation for obligation in list_obligations(state, account) if obligation.role in roles),
        open_asks=tuple(record.role for record in records if record and _can_be_drawn(state, record)),
        block=system.NUMBER.get(state),
        clock=system.CLOCK.get(state),
        block_time=timestamp.NOW.get(state) / 1000,
        slot_seconds=None if block.instant_finality else block.slot_milliseconds / 1000,
        now=now,
    )


def _can_be_drawn(state: State, worker: workers.Worker) -> bool:
    if not worker.bond or not worker.capacity:
        return False
    skips_absent = system.RUNTIME_VERSION.get(state) >= presence.ABSENCE_SINCE
    return not (skips_absent and presence.is_overdue(state, worker.account, worker.role))


def fetch_outlook(client: Client, account: bytes, roles: Collection[str] = ROLES) -> Outlook:
    """Return the outlook of an account's roles at a node's best block."""
    return build_outlook(State(_NodeBackend(client)), account, time.time(), roles)


class _NodeBackend:
    """The storage of a node's best block. Mutable: it asks for each key once."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._block = client.call("chain_getBlockHash")
        self._values: dict[bytes, bytes | None] = {}

    def get(self, key: bytes, /) -> bytes | None:
        if key not in self._values:
            value = self._client.call("state_getStorage", "0x" + key.hex(), self._block)
            self._values[key] = None if value is None else bytes.fromhex(value[2:])
        return self._values[key]

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        start = "0x" + after.hex() if after else None
        while True:
            page = self._client.call("state_getKeysPaged", "0x" + prefix.hex(), PAGE, start, self._block)
            yield from (bytes.fromhex(key[2:]) for key in page)
            if len(page) < PAGE:
                return
            start = page[-1]
