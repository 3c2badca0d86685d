"""Stage 1 of the compiler: make the user's objects traceable, and bind the samples to their step."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch

from solvent.ml.capture.batches.arrangement import BatchObjective, drop_filling
from solvent.ml.capture.batches.fixed_shape import describe_batches, describe_shards
from solvent.ml.capture.config import CustomStep, Supervised, TrainingConfig
from solvent.ml.capture.host.source_lines import describe_error
from solvent.ml.capture.host.threads import using_idle_cores
from solvent.ml.capture.optim.schedules import SchedulerClock, learning_rates, read_schedule
from solvent.ml.capture.passes.features import extract_features_locally
from solvent.ml.capture.passes.local_layers import RemoteTraining
from solvent.ml.capture.passes.secret_map import map_samples
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.user_step.devices import on_cpu
from solvent.ml.capture.user_step.eager import Trainable, Training, restoring_state
from solvent.ml.capture.user_step.eager_step import Loop
from solvent.ml.capture.user_step.float32_models import as_float32
from solvent.ml.capture.user_step.objective import Objective, find_objective
from solvent.ml.capture.user_step.step_arguments import find_all, find_built_objects
from solvent.ml.capture.user_step.wrappers import FoundWrappers, disabling_wrappers, unwrap
from solvent.ml.capture.validate.coercion import fit_data, types_of
from solvent.ml.capture.validate.installed_state import InstalledState
from solvent.ml.capture.validate.model_checks import describe_dropped, validate_built
from solvent.ml.capture.validate.samples import check_samples
from solvent.ml.capture.validate.summary import describe_custom_step, describe_standard_step
from solvent.ml.progress import stage
from solvent.ml.samples.sample_fields import describe_even_split
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.differences import Difference, Kind
from solvent.ml.training.program_limit import ProgramLimit, get_program_limit
from solvent.runtime.errors import SolventError

NO_SHARDS = (
    "shards draw their own batches, so they cannot train on those of a loader or a trainer in order: pass the dataset, "
    "or a DataLoader with shuffle=True and no collate_fn"
)


@contextmanager
def as_traceable(
    objects: Any, gradient_mode: AbstractContextManager[None], loss: Any = None
) -> Iterator[tuple[FoundWrappers, bool]]:
    """Make models act as plain float32 ones on the CPU in this block, and restore them afterwards.

    Yields the wrappers that were disabled, and whether the models have weights. ``gradient_mode`` is entered before
    the conversion to float32, which treats frozen parameters differently.
    """
    with (
        on_cpu(objects, loss),
        disabling_wrappers() as wrappers,
        using_idle_cores(),
        gradient_mode,
        as_float32(objects, wrappers) as has_weights,
    ):
        yield wrappers, has_weights


def get_objects(trainer: Supervised | CustomStep) -> Any:
    """Return the user's objects that hold a training's tensors."""
    return trainer.objects if isinstance(trainer, CustomStep) else (trainer.model, trainer.optimizer)


def list_step_objects(config: TrainingConfig) -> list[Any]:
    """Return the user's objects that take part in a step, before that is bound."""
    trainer = config.trainer
    objects = get_objects(trainer)
    function = trainer.step if isinstance(trainer, CustomStep) else trainer.loss
    hooks = [
        table
        for optimizer in find_all(objects, torch.optim.Optimizer)
        for name, table in vars(optimizer).items()
        if name.endswith("_hooks")
    ]
    return [objects, function.loss if isinstance(function, Objective) else function, config.preprocess, *hooks]


@contextmanager
def preparing(config: TrainingConfig, shards: int) -> Iterator[Compilation]:
    """Start a compilation. The user's objects are traceable in this block, and as before afterwards."""
    trainer = config.trainer
    loss = trainer.loss if isinstance(trainer, Supervised) else None
    batch_size = -(-config.batch_size // shards)
    padding, batches_note = describe_batches(config.arrangement, config.train)
    batch_refusals = config.arrangement.refusals if config.arrangement else ()
    is_for_shards = shards > 1 or get_program_limit() is ProgramLimit.SHARDS  # their warm-up is compiled undivided
    if config.arrangement and is_for_shards:
        if isinstance(loss, BatchObjective):
            raise TaskFileError(NO_SHARDS)
        batches_note = describe_shards(config.arrangement)
        batch_refusals = tuple(text for text in batch_refusals if text in batches_note)  # shards have no short batch
        config = replace(config, train=drop_filling(config.arrangement), arrangement=None, given=None)

    # Gradients are enabled whatever the script has set, as in Lightning's `fit`.
    with as_traceable(get_objects(trainer), torch.enable_grad(), loss) as (wrappers, has_weights):
        compilation = Compilation(
            config=config,
            shards=shards,
            batch_size=batch_size,
            evaluation_batch=config.evaluation_batch or min(batch_size, len(config.test) or batch_size),
            train=config.train,
            test=config.test,
            wrappers=wrappers,
            has_weights=has_weights,
            padding=padding,
            batches_note=batches_note,
            installed_state=InstalledState(list_step_objects(config)),
        )
        compilation.refusals += [Difference(Kind.PADDING, text) for text in batch_refusals]
        try:
            yield compilation
        finally:
            for remote in reversed(compilation.local):
                remote.put_back()


def bind_step(compilation: Compilation) -> None:
    """Find how the user's step takes a batch, keep the fields that it uses, and try it in PyTorch."""
    trainer = compilation.config.trainer
    if isinstance(trainer, CustomStep):
        compilation.training = _bind_custom_step(compilation, trainer)
    else:
        training = _bind_standard_step(compilation, trainer)
        objective = _take_out_local_layers(compilation, training)
        training = _with_schedule(compilation.config, trainer, training)
        compilation.training = replace(training, objective=objective)


def _bind_standard_step(compilation: Compilation, trainer: Supervised) -> Training:
    config = compilation.config
    model = unwrap(trainer.model)
    validate_built((model, trainer.loss, trainer.optimizer))

    def bind(data: Dataset) -> Training:
        objective = find_objective(model, trainer.loss, list(data.fields), config.preprocess, types_of(data))
        return Training(model, objective, trainer.optimizer, config.clip_norm)

    with stage("checking the samples"):
        compilation.train, compilation.test = fit_data(bind, config.train, config.test, compilation.batch_size)
        training = bind(compilation.train)
        _select_fields(compilation, training.objective.fields)
        _check_samples(compilation, training)
    compilation.step_note = describe_standard_step(config, training, compilation.train)
    return training


def _bind_custom_step(compilation: Compilation, trainer: CustomStep) -> Loop:
    config = compilation.config
    step = trainer.step
    validate_built(trainer.objects)
    fields = list(config.train.fields)
    built = find_built_objects(trainer.objects, step, fields, config.preprocess, types_of(config.train))
    _select_fields(compilation, built.fields)
    first_batch = {name: array[: compilation.batch_size] for name, array in compilation.train.fields.items()}
    with stage("checking the samples"):
        try:
            loop = Loop(built, step).follow(first_batch, config.steps, config.interval)
        except SolventError:
            raise
        except Exception as error:
            hint = describe_even_split(config.train.fields) if compilation.dropped_note else ""
            raise TaskFileError(
                f"step({', '.join(built.describe_arguments())}) raised an error{hint}:\n"
                + describe_error(error, Path(step.__code__.co_filename))
            ) from error
        _check_samples(compilation, loop)
    compilation.step_note = describe_custom_step(config, built)
    return loop


def _select_fields(compilation: Compilation, names: Collection[str]) -> None:
    compilation.train = compilation.train.select(names)
    compilation.test = compilation.test.select(names)
    compilation.dropped_note = describe_dropped(compilation.config, names)


def _check_samples(compilation: Compilation, training: Trainable) -> None:
    size = compilation.batch_size
    compilation.takes_samples = compilation.has_weights and check_samples(training, compilation.train, size)


def _take_out_local_layers(compilation: Compilation, training: Training) -> Objective:
    """Replace the samples by the outputs of the layers that run locally. Return the objective of the other layers."""
    config = compilation.config
    model = training.model
    objective = training.objective

    def adopt(remote: RemoteTraining) -> Objective:
        compilation.local.append(remote)
        compilation.train = remote.train
        compilation.test = remote.test
        return remote.objective

    if config.features is not None:
        data = (compilation.train, compilation.test)
        objective = adopt(extract_features_locally(model, objective.loss, objective, data, config.features))
    if config.mapped:
        data = (compilation.train, compilation.test)
        with stage("mapping the samples"):
            objective = adopt(map_samples(model, objective.loss, objective, data))
    return objective


def _with_schedule(config: TrainingConfig, trainer: Supervised, training: Training) -> Training:
    """Return the training with the learning rates and momenta of all its updates."""
    with stage("reading the schedule"):
        rates = learning_rates(config.learning_rates, config.steps)
        momenta = config.momenta
        if trainer.schedulers:
            with restoring_state(training):
                rates, momenta = read_schedule(trainer.schedulers, trainer.optimizer, config.steps, config.interval)
            training = replace(training, clock=SchedulerClock(trainer.schedulers, config.interval))
    return replace(training, rates=rates, momenta=momenta)
