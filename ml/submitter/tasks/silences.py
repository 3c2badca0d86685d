"""`Silence`: a worker that is absent from a task. The node decides its outlook; this formats it."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.text.times import show_estimate, show_moment


@dataclass(frozen=True)
class Silence:
    """An item of the RPC method ``tasks_silences``."""

    account: str
    role: str
    since_block: int
    since_time: int | None
    """In milliseconds since 1970; None if the node lacks that block."""
    outlook: str
    seconds_left: int
    """Until it is replaced, if that is the outlook; otherwise until its deadline."""

    def __str__(self) -> str:
        absent = f"{self.role} absent (last seen: {show_moment(self.since_block, self.since_time)})"
        time_left = show_estimate(self.seconds_left)
        if self.outlook == "replacement":
            when = f"in {time_left}" if self.seconds_left else "at the chain's next check"
            return f"{absent}; replaced {when} if another is online"
        if self.outlook == "no_other":
            return f"{absent}; no other {self.role} can take over now, and its deadline is in {time_left}"
        return f"{absent}; it has until its deadline, in {time_left}"


def fetch_silences(client: Client, task_id: bytes) -> tuple[Silence, ...]:
    """Return a task's silent workers; none if the node does not report them, which must not end a run."""
    try:
        items = client.call("tasks_silences", f"0x{task_id.hex()}")
    except RpcFailed:
        return ()
    return tuple(
        Silence(
            account=item["account"],
            role=item["role"],
            since_block=int(item["since"]["block"], 16),
            since_time=item["since"]["time"],
            outlook=item["outlook"],
            seconds_left=item["secondsLeft"],
        )
        for item in items
    )
