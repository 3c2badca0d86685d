"""Council pallet: an elected body that starts referenda and approves treasury payments.

`storage` defines the terms, `elections` fills the seats, and `motions` handles the council's votes.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.council.elections import (
    Elect, Retire, Stand, rank, support_of, was_counted, weight_per_name,
)
from solvent.runtime.pallets.council.motions import Move, Speak, needed_ayes
from solvent.runtime.pallets.council.storage import (
    BALLOTS, CANDIDATES, MAXIMUM_NAMES, MEMBERS, MOTIONS, PALLET, RUNNERS_UP, SEATS, SUPPORT, TERM_END, Action,
    ApprovePayment, Ballot, Motion, PutToVote, RejectPayment,
)
