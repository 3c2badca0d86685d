"""The stages of `solvent.train`, for a plain model and a library's trainer alike, on the network or locally.

A script may be killed at any line and run again. It then goes through the same stages, recognises its training, and
continues where the first call stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from typing import Any

from solvent.connection.interception import TrainArguments
from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.host.frame_stack import with_large_frame_stack
from solvent.ml.capture.validate.final_probe import describe_final_difference
from solvent.ml.local.backend import LocalCall
from solvent.ml.local.run import LocalRun
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.budget_check import identify_within_budget
from solvent.ml.submitter.train_call.call import TrainingCall
from solvent.ml.submitter.train_call.open_run import open_run
from solvent.ml.submitter.train_call.paid_result import CertifiedFolder
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining, identify_training
from solvent.ml.train.adapter import Adapter, Completed, Resumed
from solvent.ml.train.compilation import compile_training
from solvent.ml.train.plain_adapter import PlainAdapter
from solvent.ml.train.trainer_adapter import TrainerAdapter
from solvent.ml.training import compiler_version
from solvent.ml.training.differences import Difference, Kind

NOT_CERTIFIED = (
    "The model is trained and loaded, but not certified. If you run the script again and allow the difference, it is "
    "certified, and nothing is paid twice."
)


@with_large_frame_stack
def run_stages(adapter: Adapter) -> Any:
    """Train the objects of a `PlainAdapter` or a `TrainerAdapter`. Returns and raises as `solvent.train`."""
    call = adapter.call  # `restore` may replace it, but `certify` takes the origin from before the checkpoint
    with adapter.calling(), adapter.contexts, ExitStack() as until_loaded:
        until_loaded.enter_context(adapter.keeping_objects())

        # 1. Restore a trainer's checkpoint. If the run that wrote it continues, no other is needed.
        restored = adapter.restore()
        if isinstance(restored, Completed):
            until_loaded.close()
            call.certify()
            return restored.result

        if isinstance(restored, Resumed):
            run, objects = restored
        else:
            with adapter.reading_data():
                # 2 to 4. Describe, compile and identify, and price.
                run, objects = _open_locally(adapter, call) if isinstance(call, LocalCall) else _open_paid(adapter)
        adapter.call.accepted |= _list_settled(run)
        if isinstance(adapter.call, TrainingCall):
            adapter.call.warn_of_replaced_seed()

        # 5. Run and load: once, or for each part that a trainer asks for. Only this stage pays. A task's id and
        # fingerprint are on disk before it is sent, so after a crash stage 4 finds it and submits no other.
        result = adapter.run_and_load(run, objects)
        until_loaded.close()

        # 6. Finish. If the call advances, the next one with this model trains further.
        call.finish()
        adapter.finish(run, objects)

        # 7. Probe again. A term of the loss that was 0 at the start may count padding or filler rows by now.
        if text := describe_final_difference(objects.config):
            adapter.call.report_difference(Difference(Kind.PADDING, text), NOT_CERTIFIED)

        # 8. Certify. This costs nothing, so it can be repeated if it fails.
        call.certify()
    return result


def _list_settled(run: Run | LocalRun) -> set[Kind]:
    """Return the kinds that no later stage refuses: those that a run began with; all if another release paid for it."""
    if isinstance(run, LocalRun):
        return {kind for kind, _ in run.bundle.refusals}
    if run.journal.compiler_version != compiler_version.CURRENT:
        return set(Kind)
    return {kind for kind, _ in run.builder.bundle.refusals}


def build_adapter(
    arguments: TrainArguments,
    metrics: Mapping[str, Callable[..., Any]] | None,
    certified: CertifiedFolder,
    create_call: Callable[..., TrainingCall | LocalCall],
) -> Adapter:
    """Wrap the objects of a call for `run_stages`. ``create_call`` takes those fields of `Call` that they decide."""
    loop = arguments.loop
    create_call = partial(create_call, request=arguments.request, certified=certified)
    if loop is None:
        model, loss, optimizer, data = arguments.objects
        call = create_call(model=model, advances=arguments.advance)
        return PlainAdapter(call, loss, optimizer, data, dict(arguments.settings), metrics or {})
    call = create_call(model=loop.model, advances=True, own_seed=loop.own_seed, is_trainer=True)
    return TrainerAdapter(call, loop, {**arguments.settings, "metrics": metrics})


def _open_paid(adapter: Adapter) -> tuple[Run, UserObjects]:
    for seed in (*adapter.list_earlier_seeds(), adapter.call.seed):
        # 2. Describe. A repeated call records the same batches, because it has the first call's seed.
        adapter.call.seed = seed
        objects = adapter.describe()

        # 3. Compile and identify.
        requested = _identify(adapter, objects)
        if requested.is_paid:
            break
    if adapter.question and not requested.is_paid:
        raise InvalidRequest(adapter.question)
    if not requested.is_paid:
        require_accepted(requested.identity.bundle.refusals, adapter.call.accepted)
    adapter.adopt(requested.objects, requested.identity.bundle)

    # 4. Price. If an earlier call has paid for this training, its run is reopened instead. A new run writes its journal
    # once the price is accepted, and has paid nothing yet.
    return open_run(adapter.paying_call, requested, **adapter.journal_extras), requested.objects


def _open_locally(adapter: Adapter, call: LocalCall) -> tuple[LocalRun, UserObjects]:
    """Describe and compile. Nothing is priced, and the digest of the inputs and the seed identifies the run."""
    objects = adapter.describe()
    call.refuse_foreign_folder(objects)
    compiled = compile_training(call, objects)
    require_accepted(compiled.bundle.refusals, call.accepted)
    adapter.adopt(objects, compiled.bundle)
    return call.open_run(objects, compiled), objects


def _identify(adapter: Adapter, described: UserObjects) -> RequestedTraining:
    """Compile a training, compare a few steps with PyTorch, and take the fingerprint that a repeated call shares.

    A refusal costs nothing, and leaves at most weights in the cache.
    """
    call = adapter.paying_call
    stops = adapter.read_stops()

    def compile_and_identify(objects: UserObjects) -> RequestedTraining:
        return identify_training(call, objects, compile_training(call, objects), adapter.default_name, stops)

    task_ends = stops.required if stops.may_intervene else ()
    return identify_within_budget(call.payer, described, compile_and_identify, task_ends)
