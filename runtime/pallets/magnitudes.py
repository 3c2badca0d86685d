"""Magnitudes pallet: disputes over a solver's claim of how far each segment of a tolerant task moved the state.

Every verifier audits the segments with the largest *magnitudes* (`solvent.runtime.pallets.proofs.draw`), so a jump is
found unless the solver understates it. Detecting that needs no training, only the two checkpoints and one comparison.
The disputed claim is that `magnitude_program`, run on the two registered states, gives the registered magnitude.

This pallet stores nothing, and has no states: the magnitudes are part of the `Proof`. **Start with** its only call,
`reveal`, which follows a `disputes.commit` and opens an ordinary dispute. A solver that loses is slashed as for a false
checkpoint, and no verifier is blamed.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.pallets import disputes, proofs, tasks
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.state import State
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.tolerance import magnitude_claim, magnitude_program
from solvent.runtime.weights import CALLS

PALLET = Pallet("magnitudes")

# --- errors


@PALLET.error
class WrongTensors(DispatchError):
    """The tensor roots do not match the segment's two checkpoints."""


# --- calls


class Reveal(Record):
    """Reveal a commitment of this account, to dispute a segment's magnitude."""

    number: U63
    """The commitment's number."""
    segment: U32
    """The training segment whose magnitude is disputed."""
    salt: Hash
    """The random value that hid the commitment's contents."""
    start: tuple[Hash, ...]
    """The tensor roots of the state before the segment, sorted by name."""
    end: tuple[Hash, ...]
    """The tensor roots of the state after the segment, sorted by name."""


def _reveal_weight(args: Reveal) -> int:
    return CALLS["magnitudes.reveal"] + CALLS["magnitudes.reveal.root"] * (len(args.start) + len(args.end))


def _weigh_programs(state: State, args: Reveal) -> int:
    """Return the weight of reading the training's tensors, and of checking the magnitude program.

    That one does not exist yet, so the larger comparison of an audit's states stands for it.
    """
    commitment = disputes.COMMITMENTS.get(state, args.number)
    if commitment is None:
        return 0
    task = tasks.TASKS.get(state, commitment.task)
    programs = tasks.AUDIT_PROGRAMS.get(state, commitment.task)
    if task is None or programs is None:
        return 0
    training = task.spec.program
    reading = tasks.weigh_program(state, training) + tasks.weigh_tensors(state, training)
    return reading + tasks.weigh_check(state, programs.distance)


@PALLET.call(weight=_reveal_weight, operational=disputes.may_reveal, load=_weigh_programs, free=disputes.may_reveal)
def reveal(ctx: Context, origin: AccountId, args: Reveal) -> None:
    """Reveal a challenge of a segment's magnitude during the hearing, and open the dispute."""
    commitment = disputes.require_commitment(ctx, args.number, origin)
    revealed = disputes.commitment_of(commitment.task, args.segment, args.salt, origin)
    disputes.end_commitment(ctx, args.number, commitment, revealed)
    task, proof, _ = proofs.require_board(ctx.state, commitment.task)
    if not 0 < args.segment <= len(proof.magnitudes):
        raise proofs.UnknownSegment(
            f"segment {args.segment} is out of range: the proof has {len(proof.magnitudes)} magnitudes"
        )
    training = tasks.checked_program(ctx, task.spec.program)
    program = tasks.store_derived_program(ctx, magnitude_program(training.state))
    claim = build_claim(training, program, proof, args)
    tasks.use_derived(ctx.state, commitment.task, program)
    proofs.on_dispute_opened(ctx, commitment.task, args.segment, origin, committed=True, is_magnitude=True)
    disputes.start(ctx, commitment.task, disputes.MAGNITUDE, args.segment, claim, origin, task.solver)


def build_claim(training: ProgramView, program: bytes, proof: Proof, args: Reveal) -> Claim:
    """Return the solver's claim about a segment's magnitude. Raises `WrongTensors`."""
    for roots, checkpoint in ((args.start, args.segment - 1), (args.end, args.segment)):
        if len(roots) != len(training.state) or tasks.state_root_of(training, roots) != proof.checkpoints[checkpoint]:
            raise WrongTensors(f"the {len(roots)} tensor roots do not match checkpoint {checkpoint}")
    return magnitude_claim(training.state, program, args.start, args.end, proof.magnitudes[args.segment - 1])
