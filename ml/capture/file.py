"""Turns a user's Python file into a bundle: ``python -m solvent.ml.capture.file FILE FOLDER [--steps N] [--batch-size
N]``. Likewise a model archive (.pt2, .onnx), with options for what that does not hold; see
`solvent.ml.capture.archives`.

It runs the file, so it is a process of its own, started by the command line for the user's own files only. The file
has a function ``build`` that returns (model, loss, optimizer) and the variables

- ``DATA``: "mnist", a path, or arrays by field and what else `solvent.ml.samples.sources` reads; ``TARGET``: the column
  of a table that is learned;
- ``FEATURES``: the first layers, by number or name, that run at home (`solvent.ml.capture.features`); ``MAPPED``:
  whether samples are mixed by a secret map before they are uploaded (`solvent.ml.capture.mapping`);
- ``BATCH_SIZE``, ``STEPS`` or ``EPOCHS``; optionally ``LEARNING_RATES`` (one a step, or a function of the step),
  ``CLIP_NORM`` (bound on the norm of all gradients together), ``PREPROCESS``, ``INITIAL``; ``COMPARE = False`` leaves
  out the comparison with PyTorch; ``QUICK_GELU`` (`solvent.ml.capture.quick`).

``build`` may return schedulers of ``torch.optim.lr_scheduler`` after the optimizer; they are run through in advance,
stepped after every step, or every epoch if ``SCHEDULE_INTERVAL`` is "epoch". A file may have a ``step`` of its own; see
`solvent.ml.capture.parts`. `solvent.ml.capture.settings` tells these names from the user's own.
See ``examples/mnist.py``, and `solvent.ml.capture.objective` for which field is whose.
"""

from __future__ import annotations

import argparse
import json
import runpy
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from solvent.ml.capture.archives import SUFFIXES, Settings, open_archive
from solvent.ml.capture.builder import UnsupportedOperator, WrittenParameter
from solvent.ml.capture.building import build_parts as build_parts
from solvent.ml.capture.building import find_surprises, run_build, split_parts
from solvent.ml.capture.compared import comparing_once
from solvent.ml.capture.comparison import compare_training
from solvent.ml.capture.features import keep_at_home
from solvent.ml.capture.fitting import fit_data, types_of
from solvent.ml.capture.loops import Loop, as_loop
from solvent.ml.capture.mapping import map_samples, require_fresh
from solvent.ml.capture.objective import find_objective
from solvent.ml.capture.parts import find_parts
from solvent.ml.capture.plain import Trainable, Training, putting_back
from solvent.ml.capture.quick import with_quick_gelu
from solvent.ml.capture.rare_samples import check_samples
from solvent.ml.capture.schedules import Interval, read_interval
from solvent.ml.capture.schedules import learning_rates as learning_rates
from solvent.ml.capture.schedules import read_schedule as read_schedule
from solvent.ml.capture.schedules import scheduled_rates as scheduled_rates
from solvent.ml.capture.settings import TaskFile
from solvent.ml.capture.staying import Rest
from solvent.ml.capture.stepping import capture_loop
from solvent.ml.capture.task import CapturedTask, capture_task
from solvent.ml.capture.telling import fail, warn, warn_parent
from solvent.ml.capture.threads import leaving_room
from solvent.ml.capture.variants import choosing_options, read_figures, run_with
from solvent.ml.capture.wrappers import seeing_through
from solvent.ml.samples.sources import TaskFileError as TaskFileError
from solvent.ml.samples.sources import as_dataset as as_dataset
from solvent.ml.samples.sources import call_source, find_batch_size
from solvent.ml.samples.sources import load_data as load_data
from solvent.ml.training.artifacts import Tensors
from solvent.ml.training.bundle import (
    BundleRecord,
    ModelTensor,
    save_bundle,
    save_comparison,
    save_data_note,
    save_home,
)
from solvent.ml.training.data import Dataset
from solvent.runtime.codec import encode
from solvent.runtime.errors import SolventError

MAXIMUM_STEPS = 2**31 - 1
"""As the chain has it; see ``maximum_steps`` of its market."""
NOT_COMPARED = "It could not be compared with PyTorch, since a cache outside of the model keeps tensors of the capture."
NO_DATA = "the samples are those of MNIST, since the file has no DATA"
INSTEAD = (
    ("LEARNING_RATES", "use a scheduler that build returns in step"),
    ("CLIP_NORM", "use clip_grad_norm_ in step"),
    ("FEATURES", "with one, the network would see the samples themselves"),
    ("MAPPED", "with one, the network would see the samples themselves"),
)
"""What a file with a step function cannot say, and why, or what it does instead."""


def capture_file(  # noqa: PLR0913 - one for each option of the program
    path: Path, folder: Path, steps: int | None = None, batch_size: int | None = None, settings: Settings | None = None,
    shards: int = 1, figures: Mapping[str, Any] | None = None, on_warning: Callable[[str], None] | None = None,
) -> None:  # fmt: skip
    """Run a task file, capture its model, and write the bundle: that of one of so many ``shards``, which share each
    batch. ``figures`` take the place of the file's own (`solvent.ml.capture.variants`), and so do ``steps``, which a
    schedule may follow from. Warnings are logged, or go to ``on_warning``. Raises `TaskFileError` or the capture's
    errors."""
    constants = {name: value for name, value in (figures or {}).items() if name.isupper()}
    constants |= {"STEPS": steps} if steps else {}
    options = {name: value for name, value in (figures or {}).items() if not name.isupper()}
    with seeing_through(), choosing_options(options):
        if path.suffix in SUFFIXES:
            found = open_archive(path).names(path, settings or Settings(), steps, batch_size)
        elif settings is not None:
            raise TaskFileError(f"{path} says its loss, optimizer and data itself; the options are for archives")
        else:
            found = run_with(path, constants) if constants else runpy.run_path(str(path))
        file = TaskFile(found, on_warning or partial(warn, str(path)), has_steps=bool(steps))
        names = file.names
        if not callable(names.get("build")):
            raise TaskFileError(f"{path} has no function build() -> (model, loss, optimizer); see examples/mnist.py")
        capture_names(names, path.parent, folder, steps, batch_size, shards, file.read_built)


def capture_names(
    names: Mapping[str, Any], beside: Path, folder: Path, steps: int | None = None, batch_size: int | None = None,
    shards: int = 1, read_built: Callable[[Any, list[str]], Mapping[str, Any]] | None = None,
) -> None:  # fmt: skip
    """Write the bundle of a task's settings; ``beside`` is the folder from which paths are taken. ``read_built`` gives
    the settings once more, from what ``build`` returns and the fields of the data. Raises as `capture_file` does."""
    source = call_source(names.get("DATA", "mnist"))
    batch_size = batch_size or whole_number(names, "BATCH_SIZE", find_batch_size(source) or 64)
    train, test = load_data(source, beside, names.get("TARGET"))
    epoch = max(1, len(train) // batch_size)
    steps = steps or (
        whole_number(names, "EPOCHS", 1) * epoch if "EPOCHS" in names else whole_number(names, "STEPS", 1000)
    )
    if steps > MAXIMUM_STEPS:
        raise TaskFileError(f"{steps} steps: 1 to {MAXIMUM_STEPS}")
    if batch_size > len(train):
        raise TaskFileError(f"batches of {batch_size} from {len(train)} samples: use at most {len(train)}")
    batch_size = -(-batch_size // shards)
    interval = read_interval(names, steps, epoch)
    scored = names.get("EVALUATION_BATCH") or min(batch_size, len(test) or batch_size)
    with seeing_through() as seen, ExitStack() as stack, leaving_room():
        built = run_build(names["build"])
        names = read_built(built, list(train.fields)) if read_built else names
        given = _Given(names, built, steps, batch_size, scored, interval)
        stack.enter_context(given.putting_back())
        training, captured, train, test = (_capture_loop if "step" in names else _capture_loss)(given, train, test)
        captured = with_quick_gelu(captured) if is_set(names, "QUICK_GELU") else captured
        _, init, _ = captured.check()
        require_fresh(init, given.home)
        record = build_record(captured, train, test, batch_size, steps, given.evaluation_batch)
        scalars, compared = captured.scalars.astype("<f4").tobytes(), 0
        if names.get("COMPARE", True):
            compare = partial(compare_training, captured, training, train)
            compared = comparing_once(record, scalars, captured.brought, names.get("__file__"), compare)
        notes = [*find_surprises(training, train), NOT_COMPARED if names.get("COMPARE", True) and not compared else ""]
    save_bundle(folder, record, train.fields, test.fields, scalars, captured.brought)
    if given.kept:
        save_home(folder, given.home)
    notes += [seen.note, *(rest.note for rest in given.kept[-1:])]
    save_comparison(folder, compared, " ".join(filter(None, notes)))
    save_data_note(folder, train.note if "DATA" in names else NO_DATA)


@dataclass(frozen=True)
class _Given:
    """What a task file says and has built, and how large its programs are to be."""

    names: Mapping[str, Any]
    built: Any
    steps: int
    batch_size: int
    evaluation_batch: int
    interval: Interval
    kept: list[Rest] = field(default_factory=list)
    """What stays at home, if anything does. Mutable: it is found out on the way."""

    @property
    def home(self) -> Tensors:
        """All tensors that stay at home."""
        return {name: tensor for rest in self.kept for name, tensor in rest.home.items()}

    @contextmanager
    def putting_back(self) -> Iterator[None]:
        """Make the user's model whole again in the end."""
        try:
            yield
        finally:
            for rest in reversed(self.kept):
                rest.put_back()


Captured = tuple[Trainable, CapturedTask, Dataset, Dataset]
"""A training in PyTorch, its programs, and the fields of the training and the test data that it uses."""


def _capture_loss(given: _Given, train: Dataset, test: Dataset) -> Captured:
    """The usual training, which is loss(model(x), y)."""
    names = given.names
    model, loss, optimizer, *schedulers = split_parts(given.built)

    def begin(data: Dataset) -> Training:
        objective = find_objective(model, loss, list(data.fields), names.get("PREPROCESS"), types_of(data))
        return Training(model, objective, optimizer, clip_norm(names.get("CLIP_NORM")))

    train, test = fit_data(begin, train, test, given.batch_size)
    training = begin(train)
    objective = training.objective
    train, test = train.select(objective.fields), test.select(objective.fields)
    check_samples(training, train, given.batch_size)
    if names.get("FEATURES") is not None:
        given.kept.append(keep_at_home(model, loss, objective, (train, test), names["FEATURES"]))
        objective, train, test = given.kept[-1].objective, given.kept[-1].train, given.kept[-1].test
    if is_set(names, "MAPPED"):
        given.kept.append(map_samples(model, loss, objective, (train, test)))
        objective, train, test = given.kept[-1].objective, given.kept[-1].train, given.kept[-1].test
    rates, momenta = learning_rates(names.get("LEARNING_RATES"), given.steps), None
    if schedulers:
        with putting_back(training):
            rates, momenta = read_schedule(schedulers, optimizer, given.steps, given.interval)
    return _capture_training(given, replace(training, objective=objective, rates=rates, momenta=momenta), train, test)


def _capture_training(given: _Given, training: Training, train: Dataset, test: Dataset) -> Captured:
    """As a step of its own where the optimizer has hooks, or the model writes into its parameters."""
    objective, optimizer = training.objective, training.optimizer
    with putting_back(training):
        captured, written = None, None
        try:
            captured = capture_task(
                training.model,
                objective.loss,
                optimizer,
                train.layout,
                batch_size=given.batch_size,
                steps=given.steps,
                learning_rates=training.rates,
                preprocess=objective.prepare,
                initial=given.names.get("INITIAL"),
                evaluation_batch=given.evaluation_batch,
                clip_norm=training.clip_norm,
                types=objective.types,
                momenta=training.momenta,
            )
        except WrittenParameter as error:  # which a step may do
            written = error
    if captured and not optimizer._optimizer_step_pre_hooks and not optimizer._optimizer_step_post_hooks:
        return training, captured, train, test
    loop = as_loop(training, train.fields, given.steps)
    try:
        stepped = _capture_step(given, loop, train)
    except UnsupportedOperator as error:
        raise written or error from None
    return loop, replace(stepped, evaluation=captured.evaluation) if captured else stepped, train, test


def _capture_loop(given: _Given, train: Dataset, test: Dataset) -> Captured:
    """A training whose step the file has as a function."""
    names, types = given.names, types_of(train)
    for name, instead in INSTEAD:
        if not (names.get(name) is None or names[name] is False):
            raise TaskFileError(f"{name} is for files without a step function; {instead}")
    parts = find_parts(given.built, names["step"], list(train.fields), names.get("PREPROCESS"), types)
    train, test = train.select(parts.fields), test.select(parts.fields)
    first = {name: array[: given.batch_size] for name, array in train.fields.items()}
    try:
        loop = Loop(parts, names["step"]).follow(first, given.steps, given.interval)
    except SolventError:
        raise
    except Exception as error:
        raise TaskFileError(
            f"step({', '.join(parts.describe_arguments())}) raised an error:\n"
            + describe_error(error, Path(names["step"].__code__.co_filename))
        ) from error
    check_samples(loop, train, given.batch_size)
    return loop, _capture_step(given, loop, train), train, test


def _capture_step(given: _Given, loop: Loop, train: Dataset) -> CapturedTask:
    with putting_back(loop):
        return capture_loop(
            loop,
            train.layout,
            batch_size=given.batch_size,
            steps=given.steps,
            initial=given.names.get("INITIAL"),
            evaluation_batch=given.evaluation_batch,
        )


def whole_number(names: Mapping[str, Any], name: str, default: int) -> int:
    """A variable of the task file that counts something."""
    value = names.get(name, default)
    if not isinstance(value, int) or isinstance(value, bool) or value < 1:
        raise TaskFileError(f"{name} is {value!r}; it must be a whole number, 1 or more")
    return value


def is_set(names: Mapping[str, Any], name: str) -> bool:
    """A variable of the task file that turns something on."""
    given = names.get(name, False)
    if isinstance(given, bool):
        return given
    raise TaskFileError(f"{name} is {given!r}; it must be True or False")


def clip_norm(bound: Any) -> float | None:
    """The bound on the gradients' norm, or None."""
    if bound is None or (isinstance(bound, int | float) and not isinstance(bound, bool) and bound > 0):
        return bound
    raise TaskFileError(f"CLIP_NORM is {bound!r}; it must be a number above 0")


def build_record(
    captured: CapturedTask, train: Dataset, test: Dataset, batch_size: int, steps: int, evaluation_batch: int
) -> BundleRecord:
    """The figures of a bundle."""
    return BundleRecord(
        train=encode(captured.train),
        init=encode(captured.init),
        evaluation=encode(captured.evaluation),
        evaluation_batch=evaluation_batch,
        data_root=train.root,
        samples=len(train),
        test_samples=len(test),
        fields=train.layout,
        batch_size=batch_size,
        steps=steps,
        scalar_names=captured.scalar_names,
        model_tensors=tuple(ModelTensor(state, name) for state, name in sorted(captured.model_tensors.items())),
    )


def describe_error(error: BaseException, path: Path) -> str:
    """An error of the user's code as Python shows it, from the user's file on."""
    trace = error.__traceback__
    while trace is not None and Path(trace.tb_frame.f_code.co_filename) != path:
        trace = trace.tb_next
    return "".join(traceback.format_exception(type(error), error, trace, chain=False)).rstrip()


def main() -> None:
    """Exit code 1 and the reason on stderr when the file cannot be captured."""
    parser = argparse.ArgumentParser(prog="python -m solvent.ml.capture.file")
    parser.add_argument("file", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--steps", type=int)
    parser.add_argument("--batch-size", type=int)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--set", metavar="NAME=VALUE", action="append", default=[], dest="figures")
    parser.add_argument("--archive", metavar="JSON", help="as solvent.ml.capture.archives.Settings has it")
    given = parser.parse_args()
    sys.path.append(str(given.file.resolve().parent))  # for the user's modules beside it
    try:
        settings = Settings(**json.loads(given.archive)) if given.archive else None
        figures = read_figures(given.figures)
        sizes = given.steps, given.batch_size
        capture_file(given.file, given.folder, *sizes, settings, given.shards, figures, warn_parent)
    except SolventError as error:
        fail(str(error))
    except SystemExit as error:
        fail(f"{given.file} ended Python by itself (exit code {error.code}) before the model was captured")
    except Exception as error:
        if isinstance(error, MemoryError) or "can't allocate memory" in str(error):
            fail(f"not enough memory on this machine to capture {given.file}; try smaller tensors or batches")
        advice = "" if given.file.suffix == ".py" else " when run as Python (model archives end in .pt2 or .onnx)"
        fail(f"{given.file} raised an error{advice}:\n{describe_error(error, given.file)}")


if __name__ == "__main__":
    main()
