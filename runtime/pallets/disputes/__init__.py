"""Disputes: the referee of the dispute game (`solvent.runtime.dispute`), its clocks, and what it costs to lose.

A *challenger* opens a dispute about one segment of a proof and puts up a *bond*; the solver is the *defender*. They
play moves in turn. Each has a *clock*: a budget of blocks, which does not run until it can have done the replays that
it owes. An empty clock loses. A challenger who wins dooms the proof; when all disputes about it have ended, those who
won share what the defender loses. One who loses pays the bond, most of it to the defender, and clears nothing for
others.

A *demand* makes a solver place a state that it withholds, or go unpaid.

`storage` is what is kept, and `lines` lists what is open; `opening` is how people begin a dispute, `calls` how they
play it, `clocks` keeps time, `outcome` says how disputes end, `demands` what becomes of withheld states, `sealed` of
those that not everybody may read, and `forgetting` how long one can read of either.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# ruff: noqa: F401, I001
# fmt: off
from solvent.runtime.pallets.disputes.calls import Play, is_turn_of
from solvent.runtime.pallets.disputes.demands import (
    DemandState, PlaceState, allows_demands, demand_reason, process_demands,
)
from solvent.runtime.pallets.disputes.forgetting import forget_disputes
from solvent.runtime.pallets.disputes.lines import walk
from solvent.runtime.pallets.disputes.opening import (
    HEARINGS, Commit, Open, Reveal, commitment_of, compute_bond, end_commitment, hold_commitment, may_reveal,
    process_commitments, require_commitment, start,
)
from solvent.runtime.pallets.disputes.outcome import OWNERS, process_timeouts, require_open
from solvent.runtime.pallets.disputes.sealed import Part, PlaceSealed, RejectState
from solvent.runtime.pallets.disputes.storage import (
    BEFORE_ANY, CHALLENGER_WON, COMMITMENTS, DEFENDER_WON, DEMANDS, DEMANDS_SINCE, DISPUTES, GAMES, LINES, LINKS,
    MAGNITUDE, MOVES, NEXT, NEXT_COMMITMENT, OLDEST, OPEN, PALLET, PROFILE, PROOF, REPORT, SEALED, VERDICTS, WITNESS,
    ClaimKind, Commitment, CommitmentEnded, CommitmentMade, Demand, DemandKey, Dispute, DisputeDecided, DisputeOpened,
    DisputeStatus, Line, Link, LoggedMove, MovePlayed, Sealed, bond_reason, commitment_reason, parameters,
)
