"""Which steps of the schedule a task trains, and whether it resumes the schedule of the task that it continues.

A *schedule* is the table of per-step scalars (learning rates, Adam's bias corrections) and the sample order. It can be
split into parts, each a task that is paid when it settles; together they end in the same bits as a single task.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.capture.host.child_process import warn
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.start_state import require_settled
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets.tasks import TaskSpec

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

STARTS_AGAIN = (
    "It ended at step {done:,} of {whole:,}, but this training has other samples, another schedule or another program, "
    "so its schedule starts at step 0. --first-step, or first_step, chooses the step."
)


class Part(NamedTuple):
    """A task's steps and start state. A task that resumes a schedule keeps its base's seeds for dropout and order."""

    base: bytes
    start: bytes
    first_step: int
    steps: int
    seeds: tuple[int, bytes] | None


def choose_part(client: Client, bundle: Bundle, start: Start) -> Part:
    """Return the part of the schedule to train. Raises `InvalidRequest`, `IncompatibleStart` or `UnknownTask`."""
    base_id = start.base
    if base_id is None:
        first, end = choose_steps(bundle.record.steps, start)
        return Part(base=b"", start=bundle.start_root, first_step=first, steps=end - first, seeds=None)

    base = require_settled(client, base_id)
    if start.continues is not None and start.first_step is None:
        start = replace(start, first_step=_choose_first_step(bundle, base_id, base.spec))
    first, end = choose_steps(bundle.record.steps, start)
    seeds = (base.spec.seed, base.spec.data.order_seed) if first > 0 else None
    return Part(base=base_id, start=base.final_root, first_step=first, steps=end - first, seeds=seeds)


def _choose_first_step(bundle: Bundle, base_id: bytes, base: TaskSpec) -> int:
    """Return the step at which the continued task ended if the bundle resumes its schedule, and otherwise 0."""
    done = base.first_step + base.steps
    if done < bundle.record.steps and resumes(bundle, base_id, base):
        return done
    if done < base.scalar_rows:
        warn(f"task 0x{base_id.hex()}", STARTS_AGAIN.format(done=done, whole=base.scalar_rows))
    return 0


def choose_steps(schedule_steps: int, start: Start) -> tuple[int, int]:
    """Return the first step to train and the end step (exclusive). Raises `InvalidRequest`."""
    first = start.first_step or 0
    end = start.until or schedule_steps
    if not 0 <= first < end <= schedule_steps:
        raise InvalidRequest(
            f"steps {first} to {end} of a schedule of {schedule_steps}: `first_step` < `until` <= {schedule_steps}"
        )
    return first, end


def has_same_steps(bundle: Bundle, base: TaskSpec) -> bool:
    """Return whether a bundle defines every step as the task ``base`` did: its program, samples and scalars."""
    bundle = bundle.with_program(base.program)
    if bundle.program_root != base.program:  # that task may have had its weights in float32
        bundle = bundle.with_halves({})
    record = bundle.record
    return (
        bundle.program_root == base.program
        and record.data_root == base.data.root
        and record.batch_size == base.data.batch_size
        and tensor_root(bundle.scalars) == base.scalars_root
    )


def resumes(bundle: Bundle, base_id: bytes, base: TaskSpec) -> bool:
    """Return whether a bundle continues a task's schedule, which another release may have compiled.

    :raises InvalidRequest: if that is undecidable, since starting again would pay twice for the same steps.
    """
    from solvent.ml.submitter.inputs.equivalence import Verdict, compare_programs

    if has_same_steps(bundle, base):
        return True
    record = bundle.record
    has_same_batches = record.data_root == base.data.root and record.batch_size == base.data.batch_size
    if not has_same_batches or record.steps != base.scalar_rows:
        return False

    base_bundle = kept_bundle(base_id)
    if base_bundle is not None:
        verdict = compare_programs(base_bundle, bundle, base)
    elif tensor_root(bundle.scalars) == base.scalars_root:
        verdict = Verdict.UNKNOWN
    else:
        verdict = Verdict.DIFFERENT
    if verdict is Verdict.UNKNOWN:
        raise InvalidRequest(
            f"task 0x{base_id.hex()} has the data and the schedule of this file, but another program: the file has "
            f"changed, or Solvent or PyTorch has. It ended at step {base.first_step + base.steps} of "
            f"{record.steps}: give that as `first_step` to resume the schedule, or 0 to repeat it"
        )
    return verdict is Verdict.SAME
