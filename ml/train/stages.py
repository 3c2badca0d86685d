"""The stages of `solvent.train`, for a plain model and a library's trainer alike, on any backend.

A script may be killed at any line and run again. It then goes through the same stages, recognises its training, and
continues where the first call stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Any

from solvent.connection.interception import TrainArguments
from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.training import Backend, Training
from solvent.ml.capture.host.frame_stack import with_large_frame_stack
from solvent.ml.capture.validate.final_probe import describe_final_difference
from solvent.ml.train.adapter import Adapter, Completed
from solvent.ml.train.certifying import certify
from solvent.ml.train.plain_adapter import PlainAdapter
from solvent.ml.train.trainer_adapter import TrainerAdapter
from solvent.ml.training.differences import Difference, Kind

NOT_CERTIFIED = (
    "The model is trained and loaded, but not certified. If you run the script again and allow the difference, it is "
    "certified, and nothing is paid twice."
)


@with_large_frame_stack
def run_stages(adapter: Adapter) -> Any:
    """Train the objects of a `PlainAdapter` or a `TrainerAdapter`. Returns and raises as `solvent.train`."""
    backend = adapter.backend
    with adapter.calling(), adapter.contexts, ExitStack() as until_loaded:
        until_loaded.enter_context(adapter.keeping_objects())

        # 1. Restore a trainer's checkpoint. If the training that wrote it continues, no other is needed.
        restored = adapter.restore()
        if isinstance(restored, Completed):
            until_loaded.close()
            certify(backend)
            return restored.result

        training, objects = restored or _open(adapter)
        backend.call.accepted |= set(training.settled_differences)

        # 4. Run and load: once, or for each part that a trainer asks for. Only this stage trains.
        result = adapter.run_and_load(training, objects)
        until_loaded.close()

        # 5. Finish. If the call advances, the next one with this model trains further.
        backend.finish()
        adapter.finish(training, objects)

        # 6. Probe again. A term of the loss that was 0 at the start may count padding or filler rows by now.
        if text := describe_final_difference(objects.config):
            backend.call.report_difference(Difference(Kind.PADDING, text), NOT_CERTIFIED)

        # 7. Certify. This trains nothing, so it can be repeated if it fails.
        certify(backend)
    return result


def _open(adapter: Adapter) -> tuple[Training, UserObjects]:
    with adapter.reading_data():
        # 2. Describe, compile and identify. A repeated call records the same batches, since it has the same seed.
        identified = adapter.backend.identify(adapter)
        if not identified.is_committed:
            require_accepted(identified.bundle.refusals, adapter.call.accepted)
        adapter.adopt(identified.objects, identified.bundle)

        # 3. Open the training of an earlier call, or a new one.
        return identified.open(), identified.objects


def build_adapter(
    backend: Backend, arguments: TrainArguments, metrics: Mapping[str, Callable[..., Any]] | None
) -> Adapter:
    """Wrap the objects of a call for `run_stages`."""
    if arguments.loop is not None:
        return TrainerAdapter(backend, arguments.loop, {**arguments.settings, "metrics": metrics})
    _, loss, optimizer, data = arguments.objects
    return PlainAdapter(backend, loss, optimizer, data, dict(arguments.settings), metrics or {})
