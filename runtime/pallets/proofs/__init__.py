"""Proofs pallet: the solver's checkpoints, their audits, the challenge window, and settlement.

A proof is registered, verifiers are drawn, each commits to a secret, and the secret and the next beacon select its
segments. `draw` and `witness` are pure functions, `calls` has the extrinsics, `appointments` the hook, and `board` the
audits' state machine. `challenges` and `demands` track open disputes, `lost_disputes` their losers, and `verdicts`
slashes and pays. `lineage` records which tasks another one starts from. `shares` and `sampling` are for full audits.
`pools` records who could have been drawn, and makes a draw wait for enough of them.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.proofs.appointments import process_appointments
from solvent.runtime.pallets.proofs.board import (
    LIVE_STATUSES, delivery_wait, find_audit, forcing_beacon, is_live, is_unaudited, require_board,
)
from solvent.runtime.pallets.proofs.calls import AcceptAudit, Decline, OpenWitness, RegisterProof, SubmitVerdict
from solvent.runtime.pallets.proofs.challenges import (
    hearing_opens, on_challenger_lost, on_challenger_won, on_commitment, on_commitment_ended, on_dispute_opened,
    on_state_delivered, on_state_rejected, on_state_withheld, require_hearing, segment_claim,
)
from solvent.runtime.pallets.proofs.demands import (
    end_delivery, keep_window_open, list_audited_states, note_placed_state, on_demand_failed, on_state_awaited,
    on_state_demanded, prolong_wait, queue_delivery,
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
from solvent.runtime.pallets.proofs.pools import MILESTONES, POOLS, SHORTAGES, DrawnPool, Shortage
from solvent.runtime.pallets.proofs.sampling import OpenSample, SegmentWitness, TakeShare, is_share_offered
from solvent.runtime.pallets.proofs.shares import checked_segments, list_open_shares, list_shares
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
