"""The line that a running node prints every few seconds."""

from __future__ import annotations

import time

from solvent.chain.sync.block_sync import SyncState
from solvent.cli.output import say
from solvent.text.times import show_duration

STATUS_SECONDS = 5.0


class StatusLines:
    """Prints a node's heights and sync progress, at most every `STATUS_SECONDS`. Mutable."""

    def __init__(self) -> None:
        self._next = 0.0
        self.progress = ""
        """What the last line said of the sync."""

    @property
    def is_due(self) -> bool:
        """Whether the last line was printed long enough ago."""
        return time.monotonic() >= self._next

    def show(self, number: int, best: int, peers: int, progress: str = "") -> None:
        """Print, unless a line was printed a moment ago. ``number`` is the finalized height."""
        if not self.is_due:
            return
        self._next = time.monotonic() + STATUS_SECONDS
        self.progress = progress
        line = f"{time.strftime('%H:%M:%S')}  best #{best}, final #{number}, {peers} peer{'' if peers == 1 else 's'}"
        say(f"{line}; {progress}" if progress else line)


def describe_sync(state: SyncState) -> str:
    """Describe what a node still has to download, or return "" if nothing."""
    stages = {
        "synced": f"synced, {state.missing} older blocks still to download" if state.missing else "",
        "connecting": "not synced, waiting for peers",
        "checkpoint": f"syncing to #{state.highest}: looking for the checkpoint and its ancestors",
        "proofs": f"warp syncing to #{state.highest}: validator sets verified up to #{state.proved}",
        "state": f"warp syncing to #{state.highest}: {state.downloaded or 0:.0%} of the state downloaded",
        "blocks": f"syncing to #{state.highest}",
    }
    if state.remaining_seconds is None:
        return stages[state.stage]
    scope = "" if state.stage == "blocks" else " in this stage"
    return f"{stages[state.stage]}, about {show_duration(max(state.remaining_seconds, 1))} left{scope}"
