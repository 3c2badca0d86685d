"""The programs that audits of a tolerant task run besides its training program, derived from the spec.

In tolerant mode the solver trains with ordinary kernels, at a precision that the spec names, and no replay ends in the
same bits. A verifier replays exactly, and again with the training program *perturbed* as that precision would; a
*distance program* then compares the states (`solvent.runtime.vm.tolerance`). Both are programs like any other, so that
whatever is said about them can be disputed.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.runtime.codec import encode
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets.tasks.pricing import NO_EXTRA_WORK, AuditWork
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.spec import TOLERANT, TaskSpec
from solvent.runtime.pallets.tasks.storage import AuditPrograms
from solvent.runtime.vm.check import DEEP, CheckedProgram, exceeds_common_limits
from solvent.runtime.vm.gas import step_time
from solvent.runtime.vm.operators_int8 import MULTIPLY, QUANTIZE
from solvent.runtime.vm.program import MAX_PROGRAM_BYTES
from solvent.runtime.vm.tolerance import distance_program, perturb_program

DERIVED_BYTES = 4
"""The most bytes of both derived programs for each byte of the training program. They need a bound because their check
is part of the submission's weight, which must follow from its arguments alone."""
DERIVED_SLACK = 16 * 1024
"""The bytes that the derived programs may have beyond that bound."""
DERIVED_NODES = 8
"""A submission pays for ``DERIVED_NODES * (nodes + 1)`` distinct nodes of derived programs, unless it counts them."""


class Derived(NamedTuple):
    """The encoded programs that are derived for a tolerant task."""

    perturbed: bytes
    """The training program with added rounding noise."""
    distance: bytes
    """The program that compares the end states of a segment."""

    @property
    def checked(self) -> tuple[CheckedProgram, CheckedProgram]:
        """The perturbed program and the distance program, checked."""
        return check_bytes(self.perturbed), check_bytes(self.distance)

    @property
    def roots(self) -> AuditPrograms:
        """The roots of both programs."""
        perturbed, distance = self.checked
        return AuditPrograms(perturbed=perturbed.root, distance=distance.root)


def derive_programs(spec: TaskSpec, program: CheckedProgram, replays: int) -> Derived | None:
    """Return the derived programs of a tolerant task; None in exact mode. Raises `ProgramError` where they get too
    large."""
    if spec.mode != TOLERANT:
        return None
    if any(node.op in (QUANTIZE, MULTIPLY) for node in program.program.nodes):
        raise ProgramError('int8 matmuls need exact mode: use that, or compile the task with matmul "float32"')
    programs = perturb_program(program, spec.precision), distance_program(program.state, replays)
    perturbed, distance = map(encode, programs)
    limit = DERIVED_BYTES * program.encoded_bytes + DERIVED_SLACK
    if len(perturbed) + len(distance) > limit or max(len(perturbed), len(distance)) > MAX_PROGRAM_BYTES:
        raise ProgramError(
            f"the programs that audits run have {len(perturbed)} and {len(distance)} bytes, together over {limit}: "
            "use exact mode, or a model of fewer tensors"
        )
    if program.is_deep or any(map(exceeds_common_limits, programs, (len(perturbed), len(distance)))):
        raise ProgramError(f"audits would run {DEEP.name}: use exact mode, or a model of fewer layers")
    return Derived(perturbed=perturbed, distance=distance)


def audit_work(derived: Derived | None, replays: int) -> AuditWork:
    """Return the work of the perturbed replays and of the comparison; nothing in exact mode."""
    if derived is None:
        return NO_EXTRA_WORK
    perturbed, distance = derived.checked
    return AuditWork(
        noise=replays * perturbed.gas,
        distance=distance.gas,
        noise_time=replays * step_time(perturbed),
        distance_time=step_time(distance),
    )
