"""Governance: what votes go by, what they may change, and the tokens that voters lock.

`storage` has the figures and errors; `bounds` is the closed list of parameters that a vote may change; `locks` are
those on voters' and candidates' tokens. The votes themselves are in `democracy`, the council's in `council`, and what
the treasury pays in `payments`.
"""

from solvent.runtime.pallets.governance.bounds import Bound, Change, apply_changes, bounds_for
from solvent.runtime.pallets.governance.locks import backing, largest, locks_of, refresh, serve, set_lock
from solvent.runtime.pallets.governance.storage import (
    FIGURES,
    LOCKS,
    PALLET,
    REASON,
    Lock,
    NoChange,
    OutOfBounds,
    UnknownParameter,
    figures,
)

__all__ = [
    "FIGURES",
    "LOCKS",
    "PALLET",
    "REASON",
    "Bound",
    "Change",
    "Lock",
    "NoChange",
    "OutOfBounds",
    "UnknownParameter",
    "apply_changes",
    "backing",
    "bounds_for",
    "figures",
    "largest",
    "locks_of",
    "refresh",
    "serve",
    "set_lock",
]
