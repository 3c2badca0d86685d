"""Creating a run in parts that may continue the parts of an earlier one."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml.submitter.inputs.schedule_parts import has_same_steps, resumes
from solvent.ml.submitter.plan import Parts
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.runtime.pallets.tasks import Task

if TYPE_CHECKING:
    from solvent.ml.submitter.tasks.task_files import Source
    from solvent.ml.training.bundle import Bundle


def create_in_parts(  # noqa: PLR0913 - as `Run.create`
    secret_key: bytes,
    client: Client,
    source: Source,
    plan: Parts,
    request: Request,
    steps: int | None = None,
    batch_size: int | None = None,
    accept: Iterable[str] = (),
) -> Run:
    """Create a run in parts. A part of the same schedule that it continues, settled or not, is its first task."""
    run = Run.create(secret_key, client, source, plan, request, steps=steps, batch_size=batch_size, accept=accept)
    start = request.start
    base_id = start.base
    if base_id is None or start.continues is None or start.first_step is not None:
        return run
    base = take_snapshot(client, base_id).task
    bundle = run.builder.bundle
    if resumes(bundle, base_id, base.spec):
        run.adopt(base_id, base.spec, _read_earlier_costs(client, bundle, base))
    return run


def _read_earlier_costs(client: Client, bundle: Bundle, last_part: Task) -> dict[bytes, int]:
    """Return by task id what its submitter paid for the parts of the same schedule that precede ``last_part``."""
    costs = {}
    part = last_part
    while part.spec.first_step and part.spec.base:
        part_id = part.spec.base
        part = take_snapshot(client, part_id).task
        if part.submitter != last_part.submitter or not has_same_steps(bundle, part.spec):
            break
        costs[part_id] = paid_for(part)
    return costs
