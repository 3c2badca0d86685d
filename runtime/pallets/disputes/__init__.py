"""Disputes pallet: runs the interactive fraud proof (`solvent.runtime.dispute`), with its bonds and clocks.

A *challenger* posts a *bond* and disputes a claim. The claim's author, a solver or a verifier, is the *defender*. They
move in turn, until the chain can compute who is wrong. Each has a *clock*: a budget of blocks for all its moves, which
is paused until it has had time for its replays. A party whose clock runs out loses, *by silence*. A worker has
a week, and nobody earns from its silence (`clocks`).

This pallet also handles *demands*, which make a worker publish a withheld state, or lose its stake. In a
private task, only its readers can challenge or demand.

**Start with** `opening`, then `calls` and `outcome`: they start, play and end a dispute. `storage` has the records. A
parameter ``name`` is a task's id.

Storage
-------
========================================  ============================================================
item                                      holds
========================================  ============================================================
`DISPUTES`, `MOVES`                       each dispute, by its number, and a log of its moves
`GAMES`, `VERDICTS`                       the game of an open dispute, and the verdict of an ended one
`NEXT`, `OLDEST`                          the range of the disputes that are stored
`LINES`, `LINKS`                          each task's open disputes, as a linked list
`FROM_RESERVE`                            which dispute bonds came out of a worker's bond
`TASK_REPLAYS`                            when each party can have finished its replays
`COMMITMENTS`, `NEXT_COMMITMENT`          challenges that are not yet revealed
`DEMANDS`, `APPEALS`, `DEMANDS_SINCE`     demands for states
`DEBTORS`                                 the verifiers that owe demanded states
`ROUND_ENDS`                              the validators' latest round for each answered demand
`SEALED`                                  what a demanded state of a private task must decrypt to
`TIMEOUTS`, `REVELATIONS`, `DEMAND_DUES`  the deadlines of moves, commitments and demands
`DELIVERING`, `MODEL_DUES`                models that a committee is fetching, and all models' deadlines
`REPLAYS`, `OLD`                          data that migrations take over
========================================  ============================================================

Calls
-----
=============================  ========================  ==================================================
call                           sender                    purpose
=============================  ========================  ==================================================
`open`                         verifier                  dispute a segment that its own verdict failed
`commit`                       challenger                commit to a challenge, in the challenge window
`reveal`                       challenger                open that dispute, in the hearing after the window
`play`                         either party              make a move
`demand_state`                 anybody but the solvers   demand the state that a segment starts from
`release_model`                the submitter             declare that nobody has to keep its model
`place_state`, `place_sealed`  solver or verifier        answer a demand, in a public or a private task
`reject_state`                 reader of a private task  prove that an encrypted state is wrong
=============================  ========================  ==================================================

States of a dispute (`DisputeStatus`)
-------------------------------------
=====  ==============  ============================================================================
from   to              when
=====  ==============  ============================================================================
(new)  open            `open`, `reveal`, or a call of another pallet (`opening.start`)
open   open            `play`, if the game goes on
open   challenger_won  a move refutes the claim, or the defender's clock runs out
open   defender_won    a move ends the game without refuting it, or the challenger's clock runs out
=====  ==============  ============================================================================

The challenger pays the fees of both sides' moves, normally from its bond. If it wins, it gets the rest back. If it
loses, the rest goes to the defender and the treasury, and others can still dispute the claim. A verifier that loses
over a segment that it failed also loses its stake. If a worker loses its bond by silence, the treasury gets all of it.

This pallet slashes no stake itself. `outcome.resolve` hands the verdict to the pallet that owns the claim. That slashes
a losing defender once the other disputes have ended, so that all winners share. The docstring of the proofs pallet has
the steps, under "When a solver loses a dispute".

================  ========  ========  =========================================
`ClaimKind`       defender  owner     if the defender loses, it is slashed, and
================  ========  ========  =========================================
proof, magnitude  solver    proofs    its proof is voided
witness           verifier  jackpot   it is replaced
report            verifier  reports   it is replaced
profile           verifier  profiles  another verifier profiles the task
================  ========  ========  =========================================

States of a demand (`Demand.open`, `Demand.answered`)
-----------------------------------------------------
=========  =========  ==================================================================================
from       to         when
=========  =========  ==================================================================================
(new)      open       `demand_state`
open       answered   `place_state` or `place_sealed`
answered   delivered  a committee has signed for the state
delivered  open       `demand_state` again: to appeal to the validators, or if the placement was lost
answered   answered   the validators decide nothing in a round, whose time is added to the deadline
answered   open       the placement fails before the debtor's deadline
open       failed     the debtor misses its deadline, which dooms the proof or replaces the verifier
answered   failed     the placement fails after that deadline, with the same result
answered   failed     the placement is overdue or has stalled for a week, and the proof is doomed
=========  =========  ==================================================================================

The other modules
-----------------
=============================  =======================================================================
module                         subject
=============================  =======================================================================
`clocks`, `fees`               each party's time, and who pays for moves and answers
`demands`, `deliveries`        demanding a withheld state, and how that ends
`encrypted_states`             the demanded states of private tasks
`models`                       placing, keeping and releasing the model of every proof
`open_disputes`                the linked list of a task's open disputes
`pruning`, `migration`         removing old records, and taking over the disputes of runtime version 5
=============================  =======================================================================
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.disputes.calls import Play, is_turn_of
# Hooks run in the order of their import: those of `pruning` before those of `opening` and `demands`.
from solvent.runtime.pallets.disputes.pruning import forget_disputes
from solvent.runtime.pallets.disputes.demands import (
    DemandState, PlaceState, allows_demands, compute_delivery_price, demand_reason,
)
from solvent.runtime.pallets.disputes.deliveries import process_demands
from solvent.runtime.pallets.disputes.models import ReleaseModel, delivery_blocks, is_model, process_models
from solvent.runtime.pallets.disputes.open_disputes import walk
from solvent.runtime.pallets.disputes.migration import reschedule_disputes
from solvent.runtime.pallets.disputes.opening import (
    HEARINGS, Commit, Open, Reveal, commitment_of, compute_bond, end_commitment, hold_commitment, may_reveal,
    process_commitments, require_commitment, start,
)
from solvent.runtime.pallets.disputes.outcome import OWNERS, process_timeouts, require_open
from solvent.runtime.pallets.disputes.encrypted_states import Part, PlaceSealed, RejectState
from solvent.runtime.pallets.disputes.storage import (
    BEFORE_ANY, CHALLENGER_WON, COMMITMENTS, DEBTORS, DEFENDER_WON, DEMANDS, DEMANDS_SINCE, DISPUTES, GAMES, LINES,
    LINKS, MAGNITUDE, MOVES, NEXT, NEXT_COMMITMENT, OLDEST, OPEN, PALLET, PROFILE, PROOF, REPORT, SEALED, VERDICTS,
    WITNESS,
    ClaimKind, Commitment, CommitmentEnded, CommitmentMade, Demand, DemandKey, Dispute, DisputeDecided, DisputeOpened,
    DisputeStatus, Line, Link, LoggedMove, MovePlayed, Sealed, bond_reason, commitment_reason, parameters,
)
