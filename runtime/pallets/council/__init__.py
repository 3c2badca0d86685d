"""Council: people elected to look after the network between referenda.

`storage` explains the vocabulary; `elections` is how somebody gets in, and `motions` what the council decides.
"""

from solvent.runtime.pallets.council.elections import (
    Elect,
    Retire,
    Stand,
    rank,
    support_of,
    was_counted,
    weight_per_name,
)
from solvent.runtime.pallets.council.motions import Move, Speak, needed_ayes
from solvent.runtime.pallets.council.storage import (
    BALLOTS,
    CANDIDATES,
    MAXIMUM_NAMES,
    MEMBERS,
    MOTIONS,
    PALLET,
    RUNNERS_UP,
    SEATS,
    SUPPORT,
    TERM_END,
    Action,
    ApprovePayment,
    Ballot,
    Motion,
    PutToVote,
    RejectPayment,
)

__all__ = [
    "BALLOTS",
    "CANDIDATES",
    "MAXIMUM_NAMES",
    "MEMBERS",
    "MOTIONS",
    "PALLET",
    "RUNNERS_UP",
    "SEATS",
    "SUPPORT",
    "TERM_END",
    "Action",
    "ApprovePayment",
    "Ballot",
    "Elect",
    "Motion",
    "Move",
    "PutToVote",
    "RejectPayment",
    "Retire",
    "Speak",
    "Stand",
    "needed_ayes",
    "rank",
    "support_of",
    "was_counted",
    "weight_per_name",
]
