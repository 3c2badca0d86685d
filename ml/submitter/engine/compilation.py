"""Compiling the source of a new run into the run's folder, in a form that its network can train."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.formats.rollouts import FOREIGN_TOKENS
from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.backend.inputs.cache_holds import read_limit
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter.engine.builder import Compile
from solvent.ml.submitter.engine.cache_limit import prune_weights
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.schedule_parts import resumes
from solvent.ml.submitter.inputs.start_state import without_configuration
from solvent.ml.submitter.pricing.offer import drop_reports_if_needed, widen_if_needed
from solvent.ml.submitter.pricing.program_limits import choose_limit
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import log, patiently
from solvent.ml.submitter.tasks.task_files import compile_into, settle_folder
from solvent.ml.training.differences import Kind
from solvent.ml.training.program_limit import ProgramLimit, get_program_limit, limiting_programs
from solvent.runtime.pallets.tasks import EXACT, TASKS

if TYPE_CHECKING:
    from solvent.ml.capture.config import TrainingConfig
    from solvent.ml.submitter.tasks.task_files import Source
    from solvent.ml.training.bundle import Bundle


def make_compiler(
    client: Client,
    request: Request,
    source: Source | TrainingConfig | Compile,
    steps: int | None,
    batch_size: int | None,
    accepted: Collection[Kind],
) -> Compile:
    """Return the function that compiles the bundles of a new run. The arguments are those of `Run.create`."""

    def compile_source(folder: Path, shards: int, overrides: Sequence[str]) -> Bundle:
        if callable(source):
            return source(folder, shards, overrides)
        return compile_into(source, request.hosting.reach, steps, batch_size, folder, shards, overrides)

    def compile_for_network(folder: Path, shards: int, overrides: Sequence[str]) -> Bundle:
        cache_limit = read_limit()  # an invalid limit is reported before the long compilation
        limit = get_program_limit()
        if limit is not ProgramLimit.SHARDS:  # their warm-up is compiled undivided, but draws its batches as they do
            limit = patiently(client, partial(choose_limit, client, request))
        with limiting_programs(limit):
            compiled = compile_source(folder, shards, overrides)
        compiled.require_weights()
        require_accepted(compiled.refusals, accepted)
        validate_same_draws(request, compiled)
        if shards == 1 and not overrides:  # otherwise the user has asked for other steps
            patiently(client, partial(require_known_first_step, client, compiled, request.start))
        if not compiled.is_whole:  # no refusal: one machine may pay, and the one with the secret fetch the result
            log(f"Warning: {compiled.describe_missing_secret()}. Until then, this machine cannot use the result.")

        if request.readers:
            from solvent.ml.backend.inputs.embedded_tensors import upload_embedded  # it needs NumPy

            compiled = upload_embedded(compiled)
        bundle = widen_if_needed(compiled, request)
        bundle = patiently(client, partial(drop_reports_if_needed, client, bundle, request))
        if request.readers:
            bundle = without_configuration(bundle)
        if compiled.folder == folder:
            settle_folder(compiled, bundle)  # this also moves the weights into the cache
            prune_weights(cache_limit)
        return bundle

    return compile_for_network


def validate_same_draws(request: Request, bundle: Bundle) -> None:
    """Raise `InvalidRequest` if a task that checks its sampled tokens would draw others. Its folder would fail."""
    if all(name != FOREIGN_TOKENS for name, _, _ in bundle.programs.first.state):
        return
    has_other_seed = bundle.seed is not None and request.seed not in (None, bundle.seed)
    if has_other_seed or request.mode != EXACT or request.start.fine_tunes:
        raise InvalidRequest(
            "this task's completions were sampled with its own seed and first weights, in exact mode: leave `seed`, "
            "`mode` and `start` out of the request. Nothing was paid"
        )


def require_known_first_step(client: Client, bundle: Bundle, start: Start) -> None:
    """Raise `InvalidRequest` if a new run would repeat an unfinished schedule that it does not match."""
    base_id = start.continues
    if not isinstance(base_id, bytes) or start.first_step is not None:
        return
    base = client.read(TASKS, base_id)
    if base is None:
        return
    done = base.spec.first_step + base.spec.steps
    if done >= base.spec.scalar_rows or resumes(bundle, base_id, base.spec):
        return
    raise InvalidRequest(
        f"task 0x{base_id.hex()} ended at step {done:,} of {base.spec.scalar_rows:,}, and this training has other "
        "samples, another schedule or another program. Either you have changed it, or another release of Solvent "
        "compiled that task otherwise. Nothing was paid: `first_step` (--first-step) says at which of this "
        f"training's {bundle.record.steps:,} steps to continue from that task's state, and 0 starts its schedule again"
    )
