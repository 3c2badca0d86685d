"""Proofs pallet: the solver's checkpoints, their audits, the challenge window, and settlement.

A solver registers a *proof*: the state root at the end of each *segment* of its training. Verifiers are drawn at
random, and each *audits* some segments by replaying them. Third parties can then challenge the proof in the *challenge
window*. If it stands, the task settles and its workers are paid. A proof's audits and its phase are stored together, as
its *board*.

**Start with** `storage` for the records, then `calls` and `appointments`: what accounts do, and what deadlines do.
Throughout, a parameter ``name`` is a task's id, and ``place`` is an index into `Board.audits`. Deadlines are *clock
heights* (`system.CLOCK`). The clock follows finality, so a deadline at the current block's number waits until that
block is final. A *beacon* is randomness that nobody could know at a given block (`system.beacon`).

Storage
-------
=============================================  ============================================================
item                                           holds
=============================================  ============================================================
`PROOFS`, `AUDITS`                             each task's latest proof, and its board
`DISPUTES`, `CONTESTED`                        open disputes with the solver, and about verifiers' passes
`LOSSES`                                       who has lost disputes, and to whom
`AWAITED`, `BACKLOG`, `DEBTS`, `WAITERS`       demanded states that are yet to be delivered
`STALLS`                                       the time in which validators decided nothing about them
`PLACED_STATES`                                the placements that have answered demands
`POOLS`, `SHORTAGES`, `MILESTONES`             the stake that verifiers were drawn from, and waits for more
`SETTLEMENTS`, `SETTLEMENT_HASHES`, `RESULTS`  the records of settled tasks
`ORIGINS`, `FOOTINGS`                          which tasks a task starts from, and whether they settled
`SEARCH_RECORDS`, `UNSTAKED`                   verifiers that may return, and stakes unlocked after a week
`APPOINTMENTS`, `SEARCHES`, `REVELATIONS`      deadline queues
`SILENCE_CHECKS`                               when to look whether a verifier has fallen silent
`AUDITED_SINCE`, `OLD_BOARDS`, `DELIVERIES`    history: the upgrade to version 8, and version 7's queues
=============================================  ============================================================

Calls
-----
=============================  =========  =============================================================
call                           sender     purpose
=============================  =========  =============================================================
`register`                     solver     post the proof
`accept_audit`, `decline`      verifier   take or refuse the audit that it was drawn for
`submit_verdict`               verifier   pass or fail its segments
`open_witness`, `open_sample`  verifier   back a pass with a *witness*, which takes a replay to compute
`take_share`                   verifier   take over segments of a full audit that have no verifier
`trace_start`                  submitter  prove that start tensors come from another task
=============================  =========  =============================================================

States of an audit (`AuditStatus`)
----------------------------------
===================================  =========  ===================================================
from                                 to         when
===================================  =========  ===================================================
(new)                                drawn      the verifier is drawn, and its stake is locked
drawn                                accepted   `accept_audit`
accepted                             opened     the beacon that selects its segments is final
opened                               sealed     `submit_verdict` fails no segment
sealed                               called     the beacon that selects its witness is final
called                               passed     `open_witness` or `open_sample`
passed                               opened     `take_share`
opened                               failed     `submit_verdict` fails a segment
failed                               disputing  `disputes.open`
opened                               accusing   `reports.submit` fails a segment of a tolerant task
opened, failed, disputing, accusing  confirmed  the solver loses to this verifier
drawn                                replaced   `decline`; no fine
drawn, opened, called, failed        replaced   the verifier misses its deadline; see below
opened                               replaced   it falls silent, and another can audit (`silence`)
disputing                            replaced   it loses its dispute, and is slashed
any with a report, witness or pass   replaced   that is refuted or not defended, and it is slashed
replaced                             drawn      it was not refuted, and nobody else qualifies (`search`)
any with a passing verdict           voided     the proof is voided over a segment that it passed
===================================  =========  ===================================================

Phases of a board (`BoardPhase`)
--------------------------------
=====================  =========  =======================================================================
from                   to         when
=====================  =========  =======================================================================
(new)                  searching  `register`
searching              auditing   all verifiers are drawn, or the solver loses
any but void and done  searching  a verifier is replaced, unless the solver has lost
auditing               window     every audit has passed (`board.advance`)
window                 hearing    it ends with open commitments, disputes or demands, or the solver loses
window, hearing        done       it ends with nothing refuted, and no bet on a witness; the task settles
window, hearing        revealing  it ends with nothing refuted, but a witness has bets (jackpot pallet)
revealing              window     a witness was a forced error, so the true one gets a window
revealing              done       all witnesses stood; the task settles
auditing, hearing      void       the solver has lost, and all disputes and replays have ended
=====================  =========  =======================================================================

When a verifier misses a deadline
---------------------------------
`appointments.process_appointments` finds the deadline, and calls `board.replace_verifier`:

1. The verifier is not paid. It is fined a part of its *fee*, the most that an audit of this task can pay
   (`Estimate.verifier_fee`). The fine goes to the treasury, and the rest of its stake is unlocked. One that never
   accepted may also be paused, so that it is not drawn again (`tasks.accounting.fine_worker`).
2. Another verifier is drawn, unless the solver has already lost. The solver loses only time.
3. If nobody else qualifies, the verifier may be drawn again (`search`). The search never ends, and the proof does not
   settle without it. After a week, its stakes are unlocked (`overdue`).

======  ===========================  =========================  ==============
status  missed call                  fine (`MarketParameters`)  on the presets
======  ===========================  =========================  ==============
drawn   `accept_audit` or `decline`  ``silence_penalty``        5 % of the fee
opened  `submit_verdict`             ``silence_penalty``        5 %
called  `open_witness`               ``false_verdict_penalty``  50 %
called  `open_sample`                the whole fee              100 %
failed  `disputes.open`              ``false_verdict_penalty``  50 %
======  ===========================  =========================  ==============

A verifier that was drawn with less than the full stake, and never accepted, is fined in proportion. There is no fine:

- once the solver has lost, except in the status ``failed`` (`appointments._on_audit_deadline`);
- for a missing verdict while a demand for a state is open (`board.replace_verifier`);
- in a private task that the verifier has not accepted, or whose keys were changed (`tasks.accounting._fee_at_risk`).

A verifier loses its whole *stake* instead if it times out as a defender, or in the dispute about a segment that it
failed, or if it does not answer a bet on its witness (`jackpot.calls.expose`). It has a week for these, and in the
statuses ``called`` and ``failed``. What it has failed, its successors must audit (`board.require_segments`).

The deadlines of a task's *profile* come before any proof, and `profiles.lifecycle.process_profiles` handles them. A
verifier that does not accept or report in time is replaced, and fined ``silence_penalty`` of `Estimate.profile_fee`.

When a solver loses a dispute as defender
-----------------------------------------
1. The disputes pallet returns the challenger's bond, less fees, and `challenges.doom` records the loss. A timeout
   counts as a loss. The proof is now *doomed*: it cannot settle, and takes no new verifiers, commitments or demands.
   Nobody is slashed yet.
2. Open disputes, commitments and demands run to their end. Verifiers that are replaying may still fail a segment and
   dispute it. So more challengers can win.
3. `verdicts.conclude` slashes the solver's whole stake S for this task, and the solver is not paid. Each of k winners
   gets S / 2^k, and only the first eight count. The rest pays, in order: the verifiers that gave a verdict or an
   accusation and were not replaced, the jackpot pool, the submitter's profile and stated value, and the treasury. The
   submitter's part never touches the last tenth of S (`tasks.accounting.slash_worker`). If the solver has only been
   silent, neither winners nor submitter get anything.
4. The board becomes void. A verifier that passed the false segment keeps its stake, unless it has lost a dispute of its
   own (`jackpot.passes.contest_pass`).
5. The task keeps its escrow and waits for another solver. After ``maximum_attempts`` attempts, it fails and the rest of
   the escrow is refunded (`tasks.lifecycle.drop_solver`).

A withheld or wrong state, and an accusation that stands, doom the proof too. A solver that disputes an accusation is
the challenger, so losing that dispute dooms nothing by itself. An accusation voids the proof without a slash if, of
the audits drawn before the accuser's, more were opened than the task asked for (`reports.outcome._uphold`).

The other modules
-----------------
====================================  =============================================================
module                                subject
====================================  =============================================================
`board`, `events`                     the transitions above, and their events
`search`, `overdue`                   absent verifiers, and proofs that find none for a week
`draw`                                which segments a verifier replays
`witness`, `rewards`                  witnesses, forced errors, and the size of jackpots
`challenges`, `demands`, `reporting`  how disputes, demands and reports change a board
`lost_disputes`, `verdicts`           recording lost disputes, and slashing for them
`shares`, `sampling`                  full audits
`pools`, `settlements`, `lineage`     the records of draws, of settled tasks, and of their ancestry
====================================  =============================================================
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.proofs.appointments import process_appointments
from solvent.runtime.pallets.proofs.board import (
    LIVE_STATUSES, find_audit, forcing_beacon, is_fully_audited, is_live, list_passes, require_board,
)
from solvent.runtime.pallets.proofs.calls import AcceptAudit, Decline, OpenWitness, RegisterProof, SubmitVerdict
from solvent.runtime.pallets.proofs.challenges import (
    hearing_opens, on_challenger_lost, on_challenger_won, on_commitment, on_commitment_ended, on_dispute_opened,
    on_state_delivered, on_state_rejected, on_state_withheld, require_hearing, segment_claim,
)
from solvent.runtime.pallets.proofs.demands import (
    end_delivery, keep_window_open, list_audited_states, note_placed_state, on_demand_failed, on_state_awaited,
    on_keeper_failed, on_state_demanded, prolong_wait, queue_delivery, require_debtor,
)
from solvent.runtime.pallets.proofs.draw import audit_segments, draw_commitment, draw_randomness, draw_segments
from solvent.runtime.pallets.proofs.events import (
    AuditAccepted, AuditOpened, ClaimDisputed, ClaimRefuted, DisputeClosed, HearingBegan, ProofRegistered, ProofVoided,
    RevealingBegan, SearchEnded, VerdictGiven, VerifierDrawn, VerifierRefuted, VerifierReplaced, WindowOpened,
    WitnessCalled, WitnessOpened,
)
from solvent.runtime.pallets.proofs.lineage import (
    ORIGINS, Footing, Origin, Shared, StartTraced, TraceStart, WrongOrigin, find_end, find_footing,
)
from solvent.runtime.pallets.proofs.lost_disputes import LOSSES, Loss, LossKey, share_of
from solvent.runtime.pallets.proofs.migration import AUDITED_SINCE, resume_searches
from solvent.runtime.pallets.proofs.overdue import UNSTAKED, staked_blocks
from solvent.runtime.pallets.proofs.pools import MILESTONES, POOLS, SHORTAGES, DrawnPool, Shortage
from solvent.runtime.pallets.proofs.sampling import OpenSample, SegmentWitness, TakeShare, is_share_offered
from solvent.runtime.pallets.proofs.search import SEARCH_RECORDS, Search
from solvent.runtime.pallets.proofs.shares import checked_segments, list_open_shares, list_shares
from solvent.runtime.pallets.proofs.silence import replace_silent_verifiers
from solvent.runtime.pallets.proofs.storage import (
    APPOINTMENTS, AUDITS, DISPUTES, PALLET, PROOFS, RESULTS, REVELATIONS, AlreadyDisputed, Appointment, Audit,
    AuditStatus, BadVerdict, Board, BoardPhase, CommitFirst, DisputeKey, NoProof, NotHeardYet, NotTheVerifier, Proof,
    Result, RoleConflict, UnknownSegment, WindowClosed, WrongAuditStatus, WrongCheckpoints, WrongMagnitudes, WrongSeal,
    WrongSecret, WrongStart,
)
from solvent.runtime.pallets.proofs.witness import (
    forcing_commitment, inner_steps, is_forced, witness_root, witness_seal, witnessed_gas, witnessed_steps,
)

__all__ = [name for name in dir() if name[0] != "_"]  # tools would take the alias `Footing` for an import from `typing`
