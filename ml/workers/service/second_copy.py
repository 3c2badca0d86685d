"""Detection of two workers with one key and role in different folders, which overwrite each other's offer for fees.

One changed offer proves nothing: a reorganization, a lagging node or the account's owner can cause it. So a worker
restores its offer a few times. Then the copy that came later stops, since the other has the files of the open tasks.
"""

from __future__ import annotations

import math
import time

from solvent.runtime.errors import SolventError

WINDOW_SECONDS = 900.0
"""How long an overwritten offer counts."""
NEWCOMER_LIMIT = 3
"""How often a worker overwrites an offer that was active when it started."""
IDLE_LIMIT = 10
"""How often any worker without jobs does, since two copies may start at once."""


class SecondCopy(SolventError):
    """Another worker with the same key and role keeps changing this one's offer on chain."""


class OfferWatch:
    """Counts how often a worker has replaced an active offer that was not its own. Mutable."""

    def __init__(self) -> None:
        self._stated: object = None
        self._overwrites: list[float] = []
        self._intruded_at = -math.inf

    def is_foreign(self, own: object, on_chain: object) -> bool:
        """Return whether an active offer differs from this worker's, and not because its own has changed."""
        return on_chain != own and self._stated in (None, own)

    def validate_overwrite(self, address: str, role: str, has_jobs: bool) -> None:
        """Raise `SecondCopy` if this worker must give way, instead of replacing a foreign offer once more."""
        since = time.monotonic() - WINDOW_SECONDS
        self._overwrites = [moment for moment in self._overwrites if moment > since]
        count = len(self._overwrites)
        if (self._intruded_at > since and count >= NEWCOMER_LIMIT) or (not has_jobs and count >= IDLE_LIMIT):
            raise SecondCopy(
                f"another {role} seems to run with the account {address}: this one has stated its offer {count} "
                "times, and each time it was changed on chain. Stop the other, or give this one a key of its own"
            )

    def on_stated(self, own: object, has_overwritten: bool) -> None:
        """Note that the chain has this worker's offer."""
        if has_overwritten:
            self._overwrites.append(time.monotonic())
            if self._stated is None:
                self._intruded_at = time.monotonic()
        self._stated = own
