"""The tensors that programs spell out number by number. Programs are public, on a chain and in a certificate.

The init program embeds a model's small tensors. A private task uploads these instead, which encrypts them, and any
call uploads those that have rows of its data. The training program embeds the tensors that a step reads from outside
the model. Nothing can hide those, so they are refused.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

import numpy as np

from solvent.formats.half_precision import find_halves
from solvent.formats.model_format import read_format, with_format
from solvent.machine.atomic_files import write_atomically
from solvent.ml.backend.inputs.start_state import with_init
from solvent.ml.capture.init.warm_start import inherit
from solvent.ml.errors import InvalidRequest
from solvent.ml.exact.executor import Executor
from solvent.ml.training.bundle import RECORD_FILE, START_FILE, Bundle
from solvent.ml.training.datasets.repeated_rows import list_distinct
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.four_bit_levels import LEVELS
from solvent.ml.training.tensor_files import map_file, write_tensors
from solvent.ml.training.tensors import Tensors, layout_of
from solvent.ml.training.weights.start_weights import find_drawn, find_taken
from solvent.runtime import codec
from solvent.runtime.commitments import element_count
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.check import CheckedProgram

MAX_INDICES = 4
"""So few integers are taken for indices or a shape, as in ``x[:, [0, 2]]``. Each image of a batch repeats its shape."""
RANGE_TOLERANCE = 1e-3
"""How much rounding may change the step of a range of floats."""
REMEDY = (
    "Make it a buffer that is not saved, as in model.register_buffer('values', tensor, persistent=False), and let the "
    "loss or the model read model.values"
)


def upload_embedded(bundle: Bundle, only: Collection[str] | None = None) -> Bundle:
    """Move the weights that an init program embeds into the start file, and store the new record in the same folder.

    :param only: the state names of the tensors that may move; by default all.
    """
    if not bundle.record.init or not bundle.has_weights:
        return bundle
    wide = bundle.with_halves({})  # a program keeps what it wrote of a weight in half precision
    init = check_bytes(wide.record.init)
    names = {tensor.state for tensor in wide.record.model_tensors} - wide.scalar_bounds.keys()  # those are random
    return _upload(bundle, read_embedded(init, names if only is None else names.intersection(only)))


def upload_numbers(bundle: Bundle) -> Bundle:
    """Do as `upload_embedded` for the whole first state, and also for a constant or a range other than of 0 and 1."""
    init = check_bytes(bundle.with_halves({}).record.init)
    names = {name for name, _, _ in init.state}
    written = _compute_tensors(init, names - find_taken(init) - set(find_drawn(init)))
    numbers = {name: array for name, array in written.items() if ((array != 0) & (array != 1)).any()}
    return _upload(bundle, numbers | read_embedded(init, names))


def _upload(bundle: Bundle, embedded: Tensors) -> Bundle:
    if not embedded:
        return bundle
    wide = bundle.with_halves({})
    init = check_bytes(wide.record.init)
    layout = {**wide.start_layout, **layout_of(embedded)}
    uploading = with_format(codec.encode(inherit(init, layout, layout.keys())), read_format(wide.record.init))
    moved = with_init(wide, uploading).with_halves(bundle.halves)
    stored = map_file(bundle.folder / START_FILE)
    halves = find_halves(layout_of(stored))
    write_tensors(bundle.folder / START_FILE, stored | {name: embedded[name] for name in embedded.keys() - halves})
    write_atomically(bundle.folder / RECORD_FILE, codec.encode(moved.record))
    return moved


def upload_rows(bundle: Bundle, only: Collection[str] | None = None) -> Bundle:
    """Do as `upload_embedded` for the tensors that have rows of the data. A certificate then has only their roots."""
    names = [name for name in _list_embedded_rows(bundle) if only is None or name in only]
    return upload_embedded(bundle, names) if names else bundle


def _list_embedded_rows(bundle: Bundle) -> list[str]:
    """Return the state names of the model's tensors that the init program embeds, and that have rows of the data."""
    if not bundle.record.init or not bundle.data_file.exists():
        return []
    wide = bundle.with_halves({})
    names = {tensor.state for tensor in wide.record.model_tensors} - wide.scalar_bounds.keys()
    embedded = read_embedded(check_bytes(wide.record.init), names)
    return [name for name, array in embedded.items() if _has_rows(array.ravel(), bundle)]


def read_embedded(init: CheckedProgram, names: set[str]) -> Tensors:
    """Return those of the named tensors that are no mere pattern, such as zeros, a range or a triangle of ones."""
    listed = set[int]()
    for node, value in zip(init.program.nodes, init.node_starts, strict=True):
        if node.op == "concat" or not listed.isdisjoint(node.inputs):
            listed.add(value)
    written = names - find_taken(init) - set(find_drawn(init))
    # Any one number is a constant, and any two integers are a range.
    chosen = {
        name
        for name, value, kind in init.state
        if name in written and (value in listed or element_count(kind.shape) < 3)
    }
    tensors = _compute_tensors(init, chosen)
    return {name: array for name, array in tensors.items() if array.any() and (array != 1).any()}


def _compute_tensors(init: CheckedProgram, names: set[str]) -> Tensors:
    """Run the part of an init program that writes these tensors. It must neither read nor draw them."""
    if not names:
        return {}
    state = tuple(entry for entry in init.program.state if entry.name in names)
    writer = check_bytes(codec.encode(inherit(replace(init, program=codec.replace(init.program, state=state)), {}, ())))
    return Executor(writer).run_step({}, standalone_job(writer), 0, {}, []).state


def require_no_constants(bundle: Bundle) -> None:
    """Raise `InvalidRequest` if the training program of a private task has a tensor that could be data."""
    for constant in _list_constants(bundle):
        raise InvalidRequest(
            f"{_describe(constant)}. That could be data, and everybody can read the program, even of a task with "
            f"`readers`. {REMEDY}: buffers travel encrypted"
        )


def require_no_rows(bundle: Bundle, is_private: bool, include_data: bool) -> None:
    """Raise `InvalidRequest` if the certificate of a local run would publish samples with its programs."""
    if is_private:
        require_no_constants(bundle)
    if include_data:
        return
    for constant in _list_constants(bundle):
        if _has_rows(constant, bundle):
            raise _refuse_rows(constant)
    for name in _list_embedded_rows(bundle):  # no `upload_rows` has seen this bundle
        raise InvalidRequest(
            f"{name} has rows of the data, and was compiled into a program that the certificate would publish. Train "
            "from the script or the task file, with the model built again. Or allow that with `include_data=True`"
        )


def require_no_rows_in(program: CheckedProgram, batch: Collection[np.ndarray]) -> None:
    """Do as `require_no_rows` for one step program, and the fields of one batch."""
    for constant in _list_joined(program):
        if any(_has_row_of(constant, samples) for samples in batch):
            raise _refuse_rows(constant)


def _refuse_rows(constant: np.ndarray) -> InvalidRequest:
    return InvalidRequest(
        f"{_describe(constant)}. It has rows of the data, and the certificate would publish them with the program. "
        f"{REMEDY}. Or allow that with `include_data=True`"
    )


def _has_rows(constant: np.ndarray, bundle: Bundle) -> bool:
    return any(_has_row_of(constant, list_distinct(samples)) for samples in bundle.map_samples().values())


def _has_row_of(constant: np.ndarray, samples: np.ndarray) -> bool:
    width = element_count(samples.shape[1:])
    if width < 2 or constant.size % width:
        return False
    rows = samples.reshape(-1, width)
    candidates = rows[np.isin(rows[:, 0], constant[::width])]
    return any((candidates == row).all(axis=1).any() for row in constant.reshape(-1, width) if len(set(row)) > 2)


def _describe(constant: np.ndarray) -> str:
    first = ", ".join(f"{number:.4g}" for number in constant[:3]) + (", ..." if constant.size > 3 else "")
    return f"the step reads a tensor of {constant.size:,} numbers ({first}) that is not part of the model"


def _list_constants(bundle: Bundle) -> Iterator[np.ndarray]:
    for program in bundle.programs.programs:
        yield from _list_joined(program)


def _list_joined(train: CheckedProgram) -> Iterator[np.ndarray]:
    """Yield the flat tensors that a program joins from single numbers, except those that cannot be data."""
    lists: dict[int, np.ndarray] = {}
    read_whole = set[int]()
    for node, value in zip(train.program.nodes, train.node_starts, strict=True):
        is_single = train.values[value].shape == (1,)
        if node.op == "fill" and is_single:
            lists[value] = np.array(node.attributes[:1], np.uint32).view(np.float32)
        elif node.op == "iota" and is_single:
            lists[value] = np.array(node.attributes[:1], np.int64)
        elif node.op == "concat" and lists.keys() >= set(node.inputs):
            lists[value] = np.concatenate([lists[piece] for piece in node.inputs])
        else:
            read_whole.update(node.inputs)
    yield from filter(could_be_data, (lists[value] for value in sorted(lists.keys() & read_whole)))


def could_be_data(constant: np.ndarray) -> bool:
    """Return whether a flat tensor is more than a few repeated numbers, a permutation, the 4-bit levels or a range."""
    periods = range(1, MAX_INDICES + 1) if constant.dtype.kind == "i" else [1]
    if any(np.array_equal(constant[period:], constant[:-period]) for period in periods):
        return False
    if constant.dtype.kind == "i" and np.array_equal(np.sort(constant), np.arange(constant.size)):
        return False
    if any(np.array_equal(constant, np.array(levels, np.float32)) for levels in LEVELS.values()):
        return False
    with np.errstate(invalid="ignore"):  # a mask has infinite values
        steps = np.diff(constant)
        return constant.size < 3 or not np.allclose(steps, steps[0], rtol=RANGE_TOLERANCE, atol=0)
