"""The front end for task files: Python files with a function ``build`` and settings as top-level names.

docs/reference/models.md lists the settings, and `solvent.ml.capture.frontends.settings` tells them from the user's
own names. Reading a file runs it.
"""

from __future__ import annotations

import runpy
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch.nn.modules.module import register_module_parameter_registration_hook

from solvent.ml.capture.config import (
    DEFAULT_BATCH_SIZE,
    DEFAULT_STEPS,
    CustomStep,
    OriginalData,
    Supervised,
    TrainingConfig,
    validate_sizes,
    validate_switch,
)
from solvent.ml.capture.frontends.accelerated import unwrap_prepared
from solvent.ml.capture.frontends.library_versions import describe_untested, naming_untested_versions
from solvent.ml.capture.frontends.loaders import record_source
from solvent.ml.capture.frontends.overrides import run_with
from solvent.ml.capture.frontends.settings import TaskFile, refuse_script
from solvent.ml.capture.frontends.trainers.task_files import find_built_loop, from_loop, is_trainer, may_build_trainer
from solvent.ml.capture.host.source_lines import recording_layer_lines
from solvent.ml.capture.init.provenance import noting_origins
from solvent.ml.capture.optim.schedules import Interval, choose_interval, count_epoch_steps
from solvent.ml.capture.user_step.step_arguments import find_all
from solvent.ml.capture.user_step.wrappers import disabling_wrappers, unwrap, widen
from solvent.ml.capture.validate.model_checks import _has_weights, validate_built
from solvent.ml.progress import stage
from solvent.ml.samples.doubts import list_doubts
from solvent.ml.samples.sources import TaskFileError, call_source, find_batch_size, load_data, split_source
from solvent.ml.samples.table_header import noting_ambiguous_headers

RECORDING_SEED = 0
"""The seed under which a task file's loader is recorded, so that the file always compiles to the same task."""
NO_DATA = 'the task file has no DATA: set it to your samples, or to "mnist" for handwritten digits'


@naming_untested_versions()
def from_task_file(
    path: Path,
    warn: Callable[[str], None],
    steps: int | None = None,
    batch_size: int | None = None,
    constants: Mapping[str, Any] | None = None,
    for_verification: bool = False,
    as_script: bool = False,
) -> TrainingConfig:
    """Run a task file, load its data and build its model. ``steps``, ``batch_size`` and ``constants`` replace the
    file's own; ``for_verification`` is as in `from_loop`. With
    ``as_script``, a loader is recorded under the file's own seed, as in `solvent.train`. Raises
    `TaskFileError`, and whatever the file raises."""
    constants = {**(constants or {}), **({"STEPS": steps} if steps else {})}
    refuse_script(path)
    seed_before = torch.initial_seed()
    layer_seeds = []
    with register_module_parameter_registration_hook(lambda *_: layer_seeds.append(torch.initial_seed())):
        config = _run_file(path, warn, steps, batch_size, constants, for_verification, as_script)
    if untested := describe_untested():  # only now, since `build` may import the libraries
        warn(f"{untested}.")
    # A trainer sets its own seed after the model is built, and that must not hide the one of the weights.
    own_seeds = (seed for seed in (*reversed(layer_seeds), torch.initial_seed()) if seed != seed_before)
    return replace(config, seed=next(own_seeds, None))


def _run_file(
    path: Path,
    warn: Callable[[str], None],
    steps: int | None,
    batch_size: int | None,
    constants: Mapping[str, Any],
    for_verification: bool,
    as_script: bool,
) -> TrainingConfig:
    with stage(f"running {path.name}"), disabling_wrappers():
        namespace = run_with(path, constants) if constants else runpy.run_path(str(path))
    file = TaskFile(namespace, warn, has_steps=bool(steps))
    if not callable(file.names.get("build")):
        raise TaskFileError(f"{path} has no function build() -> (model, loss, optimizer); see examples/mnist.py")
    may_loop = may_build_trainer(path) and not callable(file.names.get("step", namespace.get("step")))
    config = _from_trainer(file, warn, steps, batch_size, for_verification) if may_loop else None
    if config is None:
        seed = RECORDING_SEED
        if as_script:
            _build_once(file)  # which may set the seed
            seed = torch.initial_seed()
        config = from_settings(file.names, path.parent, steps, batch_size, file.read_built, seed)
    return config


def _build_once(file: TaskFile) -> tuple[Any, Any]:
    """Return a file's data and what ``build`` returns, and keep both for later calls."""
    names = file.names
    with stage("loading the data"):
        data = call_source(names.get("DATA"))
    with stage("building the model"), disabling_wrappers():
        built = run_build(names["build"])
    names |= {"build": lambda: built, **({"DATA": lambda: data} if callable(names.get("DATA")) else {})}
    return data, built


def _from_trainer(
    file: TaskFile, warn: Callable[[str], None], steps: int | None, batch_size: int | None, for_verification: bool
) -> TrainingConfig | None:
    """Describe the training of the trainer that ``build`` returns, if it does. Neither it nor ``DATA`` runs twice."""
    names = file.names
    data, built = _build_once(file)
    loop = find_built_loop(built, data, steps or names.get("STEPS"), None if steps else names.get("EPOCHS"))
    if loop is None:
        return None
    config = from_loop(
        loop,
        file.read_built(loop.model, []),
        warn,
        for_verification,
        initial=names.get("INITIAL"),
        reinitialize=True,
        quick_gelu=is_set(names, "QUICK_GELU"),
        compare=bool(names.get("COMPARE", True)),
        matmul=names.get("SOLVENT_MATMUL", "float32"),
    )
    if batch_size or steps not in (None, config.steps):
        raise TaskFileError(
            f"the trainer decides the batch size and the number of steps ({config.steps}): pass it the file's "
            "constants, as in max_steps=STEPS, and change those with --set"
        )
    return config


def from_settings(
    names: Mapping[str, Any],
    beside: Path,
    steps: int | None = None,
    batch_size: int | None = None,
    read_built: Callable[[Any, list[str]], Mapping[str, Any]] | None = None,
    seed: int = RECORDING_SEED,
) -> TrainingConfig:
    """Describe the training that a task file's settings ask for; paths are relative to ``beside``. ``read_built``
    completes the settings from what ``build`` returns and the fields of the data."""
    if "DATA" not in names:
        raise TaskFileError(NO_DATA)
    with stage("loading the data"):
        source = call_source(names["DATA"])
        batch_size = batch_size or (read_positive_integer(names, "BATCH_SIZE", 1) if "BATCH_SIZE" in names else None)
        epochs = read_positive_integer(names, "EPOCHS", 1) if not steps and "EPOCHS" in names else None
        steps = None if epochs else steps or read_positive_integer(names, "STEPS", DEFAULT_STEPS)
        if recorded := record_source(source, batch_size, steps, epochs, seed):
            steps, epoch, fields, configure = recorded.steps, recorded.epoch, recorded.fields, recorded.configure
        else:
            with noting_ambiguous_headers() as headers:
                train, test = load_data(source, beside, names.get("TARGET"))
            refusals = [*headers, *list_doubts(names.get("DATA"), source, train, batch_size)]
            batch_size = batch_size or find_batch_size(source, len(train)) or DEFAULT_BATCH_SIZE
            originals = OriginalData(split_source(source)[0])
            epoch = count_epoch_steps(originals.data, len(train), batch_size)
            fields = list(train.fields)
            steps = steps or (epochs or 0) * epoch
            validate_sizes(steps, batch_size, len(train))  # before a large model is built
            configure = partial(
                TrainingConfig,
                train=train,
                test=test,
                steps=steps,
                batch_size=batch_size,
                given=originals,
                refusals=refusals,
            )
    interval = read_interval(names, steps, epoch)
    with stage("building the model"), disabling_wrappers():
        built = run_build(names["build"])
    names = read_built(built, fields) if read_built else names
    with disabling_wrappers():
        trainer = CustomStep(names["step"], built) if "step" in names else _as_supervised(built)
    return configure(
        trainer=trainer,
        evaluation_batch=names.get("EVALUATION_BATCH"),
        interval=interval,
        learning_rates=names.get("LEARNING_RATES"),
        clip_norm=names.get("CLIP_NORM"),
        preprocess=names.get("PREPROCESS"),
        initial=names.get("INITIAL"),
        reinitialize=True,
        features=names.get("FEATURES"),
        mapped=is_set(names, "MAPPED"),
        quick_gelu=is_set(names, "QUICK_GELU"),
        matmul=names.get("SOLVENT_MATMUL", "float32"),
        compare=bool(names.get("COMPARE", True)),
    )


def _as_supervised(built: Any) -> Supervised:
    model, loss, optimizer, *schedulers = split_objects(built)
    return Supervised(model, loss, optimizer, tuple(schedulers))


def read_interval(names: Mapping[str, Any], steps: int, epoch: int) -> Interval:
    """Read how often schedulers step; ``epoch`` is the number of steps in one."""
    return choose_interval(names.get("SCHEDULE_INTERVAL"), names.get("EPOCHS", 0), steps, epoch)


def read_positive_integer(names: Mapping[str, Any], name: str, default: int) -> int:
    """Read a setting that is a positive integer."""
    value = names.get(name, default)
    if not isinstance(value, int) or isinstance(value, bool) or value < 1:
        raise TaskFileError(f"{name} must be a positive integer, got {value!r}")
    return value


def is_set(names: Mapping[str, Any], name: str) -> bool:
    """Read a boolean setting."""
    validate_switch(name, names.get(name, False))
    return bool(names.get(name))


def run_build(build: Callable[[], Any]) -> Any:
    """Call ``build``, recording where its tensors and layers come from. Accelerate's wrappers are removed."""
    with recording_layer_lines(), noting_origins():
        built = build()
    if type(built) in (tuple, list):
        return type(built)(map(unwrap_prepared, built))
    return built


def build_objects(build: Callable[[], Any]) -> tuple[Any, ...]:
    """Call ``build``, and return its model, loss, optimizer and optional scheduler.

    The loss is None, or omitted, if the model returns its own.
    """
    built = run_build(build)
    validate_built(built)
    objects = split_objects(built)
    widen(objects[0])
    return objects


def split_objects(built: Any) -> tuple[Any, ...]:
    """Split the result of `run_build` as `build_objects` does."""
    objects = tuple(built) if isinstance(built, Iterable) and not isinstance(built, torch.nn.Module) else (built,)
    if len(objects) > 1 and isinstance(objects[1], torch.optim.Optimizer):
        objects = (objects[0], None, *objects[1:])
    if len(objects) > 3 and objects[1] is None and callable(objects[3]):  # the loss after the optimizer
        objects = (objects[0], objects[3], objects[2], *objects[4:])
    objects = (unwrap(objects[0]), *objects[1:])
    is_one = all(hasattr(item, "step") and not isinstance(item, torch.optim.Optimizer) for item in objects[3:])
    has_loss = is_one and len(objects) >= 3 and (objects[1] is None or callable(objects[1]))
    if not has_loss or not isinstance(objects[0], torch.nn.Module):
        raise TaskFileError(_describe_objects(objects))
    return objects


def _describe_objects(objects: tuple[Any, ...]) -> str:
    """Explain what is wrong with the result of ``build``, and what to do."""
    if is_trainer(objects[0]):
        name = type(objects[0]).__name__
        return f"build() returned a {name} that the task file does not import: import it at the top of the file"
    models = [module for module in find_all(objects, torch.nn.Module) if _has_weights(module)]
    if len(models) > 1 or len(list(find_all(objects, torch.optim.Optimizer))) > 1:
        return (
            "to train several models or optimizers, define a step() function: the body of your training loop, which "
            "is called with what build() returns and a batch; see examples/gan.py"
        )
    type_names = ", ".join(type(item).__name__ for item in objects if item is not None)
    return f"build() returned ({type_names}); it must return (model, loss, optimizer[, schedulers])"
