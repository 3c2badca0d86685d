"""Disputes pallet: runs the interactive fraud proof (`solvent.runtime.dispute`), with its clocks and penalties.

A *challenger* opens a dispute about one segment of a proof and posts a *bond*; the solver is the *defender*. They move
in turn. Each has a *clock*: a budget of blocks, which is paused until the party has had time for its replays. A party
whose clock runs out loses. If a challenger wins, the proof is doomed, and once all its disputes have ended, the winners
share what the defender loses. A losing challenger pays its bond, mostly to the defender, and others can still dispute
the segment.

A *demand* makes a solver place a withheld state with holders, or go unpaid.

`storage` has the records, and `open_disputes` lists the open disputes. `opening` starts a dispute, `calls` plays it,
`clocks` keeps time, and `outcome` ends it. `demands` handles withheld states, `encrypted_states` those of private
tasks, `pruning` prunes, and `migration` takes over the disputes of runtime version 5.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.disputes.calls import Play, is_turn_of
# Hooks run in the order of their import: those of `pruning` before those of `opening` and `demands`.
from solvent.runtime.pallets.disputes.pruning import forget_disputes
from solvent.runtime.pallets.disputes.demands import (
    DemandState, PlaceState, allows_demands, compute_delivery_price, demand_reason, process_demands,
)
from solvent.runtime.pallets.disputes.open_disputes import walk
from solvent.runtime.pallets.disputes.migration import reschedule_disputes
from solvent.runtime.pallets.disputes.opening import (
    HEARINGS, Commit, Open, Reveal, commitment_of, compute_bond, end_commitment, hold_commitment, may_reveal,
    process_commitments, require_commitment, start,
)
from solvent.runtime.pallets.disputes.outcome import OWNERS, process_timeouts, require_open
from solvent.runtime.pallets.disputes.encrypted_states import Part, PlaceSealed, RejectState
from solvent.runtime.pallets.disputes.storage import (
    BEFORE_ANY, CHALLENGER_WON, COMMITMENTS, DEFENDER_WON, DEMANDS, DEMANDS_SINCE, DISPUTES, GAMES, LINES, LINKS,
    MAGNITUDE, MOVES, NEXT, NEXT_COMMITMENT, OLDEST, OPEN, PALLET, PROFILE, PROOF, REPORT, SEALED, VERDICTS, WITNESS,
    ClaimKind, Commitment, CommitmentEnded, CommitmentMade, Demand, DemandKey, Dispute, DisputeDecided, DisputeOpened,
    DisputeStatus, Line, Link, LoggedMove, MovePlayed, Sealed, bond_reason, commitment_reason, parameters,
)
