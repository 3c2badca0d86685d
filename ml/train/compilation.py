"""Compiling a call of `solvent.train` for the start that uploads the least, and comparing it with PyTorch."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from torch import nn

from solvent.formats.model_format import ModelFormat
from solvent.ml.backend.call import Call
from solvent.ml.backend.inputs.embedded_tensors import upload_embedded, upload_rows
from solvent.ml.backend.inputs.start_state import FRESH, Start
from solvent.ml.backend.objects.optimizer_state import digest_optimizer_state, read_optimizer_state, without_state
from solvent.ml.backend.objects.user_objects import UserObjects, build_placeholder_init
from solvent.ml.backend.training import Backend, CompiledTraining
from solvent.ml.capture.optim.initial_state import ParameterState, using_optimizer_state
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.capture.validate.shared_memory import SHARES_MEMORY, find_shared_memory
from solvent.ml.errors import IncompatibleStart, InvalidRequest
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.weights.start_weights import find_drawn, find_untouched
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.text.terminal import print_line

NOTHING_FRESH = (
    "`reinitialize=True` finds no trainable weights that still have the values which PyTorch drew for their layers. "
    "Build the model after the seed was last set, give distributions in `initial`, or leave `reinitialize` out to "
    "train from the model's own weights"
)


def compile_training(backend: Backend, objects: UserObjects) -> CompiledTraining:
    """Compile the training and compare it with PyTorch. It also reads the optimizer's state into ``call.carried``."""
    call = backend.call
    compiled = _compile_for_cheapest_start(backend, objects)
    _require_own_memory(unwrap(call.model), compiled.bundle)
    if objects.config.reinitialize and not (call.origin.is_trained or call.continues_training):
        _require_drawn(compiled.bundle)
    if call.is_private:
        return compiled._replace(bundle=upload_embedded(compiled.bundle))
    # A task that starts from another's state can upload nothing.
    return compiled._replace(bundle=upload_rows(compiled.bundle)) if compiled.start.before is None else compiled


def read_tried_format(bundle: Bundle) -> ModelFormat | None:
    """Return the format of a bundle's trial load; None if the training writes to a tensor that the format leaves out.

    A loader initializes such a tensor itself, so the trial's result may not hold for the trained model.
    """
    model_format = bundle.model_format
    saved = model_format.select_saved({tensor.name: tensor.name for tensor in bundle.record.model_tensors})
    return model_format if _list_updated(bundle).issubset(saved.values()) else None


def _list_updated(bundle: Bundle) -> set[str]:
    """Return the names of the model's tensors that a step writes to."""
    untouched = find_untouched(bundle.programs.first)
    return {tensor.name for tensor in bundle.record.model_tensors if tensor.state not in untouched}


def _require_drawn(bundle: Bundle) -> None:
    if not any(find_drawn(check_bytes(bundle.record.init))):
        raise InvalidRequest(NOTHING_FRESH)


def _require_own_memory(model: nn.Module, bundle: Bundle) -> None:
    """Raise `InvalidRequest` if a tensor that the training changes shares memory with another one.

    The comparison refuses that too, but it can be turned off. Loading the result would overwrite one with the other.
    """
    shared = find_shared_memory(dict((*model.named_parameters(), *model.named_buffers())), _list_updated(bundle))
    if shared is not None:
        raise InvalidRequest(
            f"{SHARES_MEMORY.format(*shared)}. This call has paid nothing. If an earlier one did, "
            "`solvent task result` fetches its model"
        )


def _compile_for_cheapest_start(backend: Backend, objects: UserObjects) -> CompiledTraining:
    call = backend.call
    if call.advances and objects.config.mapped:
        raise InvalidRequest("`advance` cannot be combined with `mapped`: the moments would be of mapped weights")
    call.carried = read_optimizer_state(unwrap(call.model), objects.trainer.optimizer) if call.advances else {}
    optimizer_digest = digest_optimizer_state(call.carried)
    full_state_task = backend.find_base(with_optimizer=True) if call.advances else None

    user_init = {}
    if not call.continues_training:  # the user's `initial` must not draw trained weights again
        user_init = dict(objects.config.initial or {})
    inheriting = objects.with_initial(build_placeholder_init(unwrap(call.model)) | user_init)
    uploading = objects.with_initial(user_init or None)
    requested_start = call.requested_start

    # A task has both the weights and the optimizer state: continue it, and upload nothing.
    if full_state_task is not None:
        start = Start(continues=full_state_task, first_step=0)
        bundle = _compile_continuation(backend, inheriting, start)
        if bundle is not None:
            return CompiledTraining(bundle, start, optimizer_digest)

    # The optimizer has a state that no task can provide: upload it with the weights.
    if call.carried:
        bundle = _compare_with_pytorch(call, uploading, _compile_with_state(call, uploading, call.carried))
        return CompiledTraining(bundle, requested_start, optimizer_digest)

    # A task has the weights: take them from there.
    if (weights_task := backend.find_base(with_optimizer=False)) is not None:
        start = Start(fine_tunes=weights_task) if requested_start == FRESH else requested_start
        return CompiledTraining(inheriting.compile(call.folder), start, optimizer_digest)

    # No task has the model. One that starts from another's state can upload nothing, so it draws its new layers.
    if requested_start.before is not None:
        uploading = replace(uploading, config=replace(uploading.config, reinitialize=True))
    return CompiledTraining(uploading.compile(call.folder), requested_start, optimizer_digest)


def _compile_continuation(backend: Backend, objects: UserObjects, start: Start) -> Bundle | None:
    """Compile the training to continue a task's full state; None if that does not fit, as after unfreezing a layer."""
    call = backend.call
    update_counts = {name: state._replace(tensors={}) for name, state in call.carried.items()}
    bundle = _compile_with_state(call, objects, update_counts)
    try:
        continuation = backend.fit_continuation(bundle, start)
        if continuation is None:  # only a task with an init program can fix the model's current files
            return None
        fitted, previous_program = continuation
        if fitted.program_root != previous_program:  # the same program is not compared again
            return _compare_with_pytorch(call, objects, bundle)
    except IncompatibleStart:
        return None
    _print_without_comparison(bundle)
    return bundle.with_program(previous_program)


def _print_without_comparison(bundle: Bundle) -> None:
    for line in filter(None, (bundle.summary, bundle.difference)):
        print_line(line)


def _compile_with_state(call: Call, objects: UserObjects, carried: Mapping[str, ParameterState]) -> Bundle:
    with using_optimizer_state(carried), without_state(objects.trainer.optimizer):
        return objects.compile_quietly(call.folder)


def _compare_with_pytorch(call: Call, objects: UserObjects, bundle: Bundle) -> Bundle:
    """Compare the program with PyTorch from a fresh optimizer, and return the form of the bundle that was compared.

    Carried state changes only the program's inputs.
    """
    if not objects.config.compare:
        _print_without_comparison(bundle)
        return bundle
    with without_state(objects.trainer.optimizer):
        compared = objects.compile(call.folder / "compared")
    return bundle if compared.record == compared.padded.record else bundle.unpadded
