"""Proofs: the solver's checkpoints, the verifiers that audit them, the challenge window, and settlement.

A proof is registered, then verifiers are drawn, then each commits a secret, then the segments follow from the next
beacon and that secret. `storage` is what is kept, `events` what is told, `draw` and `witness` the pure rules, `calls`
what people do, `appointments` what the hook does, `board` how audits move, `challenges` what disputes mean while they
run, `losses` who lost to whom, `endings` what comes of it, and `lineage` which tasks another one was made of.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# ruff: noqa: F401, I001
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
    end_delivery, list_audited_states, note_placed_state, on_demand_failed, on_state_awaited, on_state_demanded,
    prolong_wait, queue_delivery,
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
from solvent.runtime.pallets.proofs.losses import LOSSES, Loss, LossKey, share_of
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
