"""Governance pallet: governance parameters, the bounds on what referenda may change, and voters' locks.

`storage` has the parameters and errors, `bounds` the parameters that a referendum may change, and `locks` the locks on
voters' and candidates' tokens. Referenda are in `democracy`, the council in `council`, and treasury spending in
`payments`.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.governance.bounds import Bound, Change, apply_changes, bounds_for
from solvent.runtime.pallets.governance.locks import backing, largest, locks_of, refresh, serve, set_lock
from solvent.runtime.pallets.governance.storage import (
    FIGURES, LOCKS, PALLET, REASON, Lock, NoChange, OutOfBounds, UnknownParameter, figures,
)
