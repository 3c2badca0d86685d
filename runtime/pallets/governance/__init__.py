"""Governance pallet: governance parameters, the bounds on what referenda may change, and voters' locks.

Storage: the governance parameters (``figures``), the `quorum`, and each account's `LOCKS`.

There are no calls. The pallet serves three others: `democracy` has the referenda, `council` the council, and `payments`
the treasury's spending.

A lock lasts as long as its purpose, such as a vote or a candidacy. A vote that won with conviction, an ended delegation
with conviction, or a ballot that was counted then leaves a lock with an expiry. ``democracy.unlock`` releases expired
locks.

Start at `bounds` for what a referendum may change, and at `locks` for what backs a vote. `storage` has the
declarations.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.governance.bounds import Bound, Change, apply_changes, bounds_for
from solvent.runtime.pallets.governance.locks import backing, largest, lock_until, locks_of, refresh, set_lock
from solvent.runtime.pallets.governance.quorum import compute_quorum
from solvent.runtime.pallets.governance.storage import (
    FIGURES, LOCKS, PALLET, REASON, Lock, NoChange, OutOfBounds, UnknownParameter, parameters,
)
