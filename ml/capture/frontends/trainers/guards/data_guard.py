"""The guards of a loop's data: every batch is the recorded one, and a change is found before it is paid for."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from torch.utils.data import DataLoader, IterableDataset

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.guards.large_data import LargeData
from solvent.ml.capture.frontends.trainers.guards.step_digest import Shapes
from solvent.ml.capture.frontends.trainers.nesting import flatten
from solvent.ml.capture.frontends.trainers.variables import SavedVariables, keeping_variables
from solvent.ml.capture.host.user_code import is_users
from solvent.ml.samples.recording import seeded, split_fields
from solvent.ml.samples.sample_fields import Array

IN_ADVANCE = "The batches are recorded before training: change the data before the call, or between two calls"
ROWS_AT_ONCE = 8


def describe_shapes(arrays: Mapping[str, Array]) -> Shapes:
    """Return the name, dtype and shape of each array of a batch."""
    return tuple((name, array.dtype, array.shape) for name, array in arrays.items())


def describe_fields(fields: Mapping[str, Any]) -> bytes:
    """Return a digest of the arrays of a batch."""
    digest = hashlib.blake2b()
    arrays, _ = split_fields(fields)
    for name, array in arrays.items():
        digest.update(f"{name} {array.dtype} {array.shape}".encode() + array.tobytes())
    return digest.digest()


def find_other_field(fields: Mapping[str, Any], recorded: Mapping[str, Array], constants: Mapping[str, Any]) -> str:
    """Return the name of a field in which a batch differs from the recorded one; empty if there is none."""
    arrays, own_constants = split_fields(fields)
    for name in (*fields, *recorded, *constants):
        if name in arrays and name in recorded:
            is_same = _describe(arrays[name]) == _describe(recorded[name])
        else:
            is_same = name in own_constants and name in constants and own_constants[name] == constants[name]
        if not is_same:
            return name
    return ""


def validate_batch(
    fields: Mapping[str, Any], recorded: Mapping[str, Array], constants: Mapping[str, Any], update: int, seeder: str
) -> None:
    """Raise `UnsupportedTrainer` unless a batch is the recorded one, bit for bit.

    :param seeder: the hook that has seeded the global generators, if any has.
    """
    name = find_other_field(fields, recorded, constants)
    if name and seeder:
        raise UnsupportedTrainer(
            f"{seeder} seeds a global random generator, and the field {name} in update {update} is not the recorded "
            "one: give the hook a generator of its own, or seed within torch.random.fork_rng()"
        )
    if name:
        raise UnsupportedTrainer(
            f"the field {name} in update {update} is not the recorded one: a callback or the evaluation changes the "
            "batch, the dataset, the collator or the sampler, or ends an epoch early; or the data draw random numbers "
            f"without a seed. {IN_ADVANCE}"
        )


def _describe(array: Array) -> tuple[Any, ...]:
    return array.dtype, array.shape, array.tobytes()


def list_data_roots(loaders: Sequence[Any]) -> list[Any]:
    """Return the objects from which the variables of some loaders can be reached, also those of libraries' classes."""
    roots: list[Any] = []
    waiting = list(loaders)
    while waiting:
        component = waiting.pop()
        if component is not None and not any(component is root for root in roots):
            attributes = getattr(component, "__dict__", {})
            roots += [component, attributes]
            waiting += [attributes.get(name) for name in ("dataset", "collate_fn", "data_collator", "sampler")]
    return roots


def has_users_data(loaders: Sequence[Any]) -> bool:
    """Return whether a dataset, its transform, a collator or a sampler of some loaders is code of the user's."""
    components = [component for component in list_data_roots(loaders) if type(component) is not dict]
    formats = (getattr(component, "__dict__", {}).get("_format_kwargs") or {} for component in components)
    components += [options.get("transform") for options in formats]  # as `datasets.Dataset.set_transform` keeps it
    functions = (component.func if isinstance(component, partial) else component for component in components)
    return any(is_users(getattr(function, "__module__", None) or "builtins") for function in functions)


class DataGuard:
    """Finds a callback's change of the data between two parts, even if the next part's first batch does not show it.

    Mutable. If a callback changes any variable of the data, all rows are read as they were before and as they are now.
    """

    def __init__(self, list_loaders: Callable[[], Sequence[Any]]) -> None:
        self._list_loaders = list_loaders
        self._rows_before: bytes | None = None
        self._rows_now: bytes | None = None
        self._culprit = ""

    @contextmanager
    def watching(self, hook: str) -> Iterator[None]:
        """Watch a callback's ``hook``, which runs in this block."""
        loaders = [loader for loader in self._list_loaders() if _has_rows(loader)]
        components = [component for loader in loaders for component in (loader.dataset, loader.collate_fn)]
        roots = list_data_roots(components)
        before = SavedVariables(roots)
        large_data = LargeData([*roots, *before.list_values()], before.list_covered())
        yield
        large_changes = large_data.find_changes()
        if not large_changes and not before.has_changed():
            return
        self._culprit = hook
        self._rows_now = _digest_rows(loaders)
        if self._rows_before is None:  # a later callback may undo the change
            with before.going_back(), large_changes.going_back():
                self._rows_before = _digest_rows(loaders)

    def validate(self) -> None:
        """Raise `UnsupportedTrainer` if callbacks have changed the rows since the last call."""
        if self._rows_now != self._rows_before:
            raise UnsupportedTrainer(f"the callback {self._culprit} changes the dataset or the collator. {IN_ADVANCE}")
        self._rows_before = None
        self._rows_now = None


def _has_rows(loader: Any) -> bool:
    """A stream is not read ahead, since that may use it up."""
    is_batched = isinstance(loader, DataLoader) and loader.batch_sampler is not None
    return is_batched and not isinstance(loader.dataset, IterableDataset) and hasattr(loader.dataset, "__len__")


def _digest_rows(loaders: Sequence[Any]) -> bytes:
    digest = hashlib.blake2b()
    with seeded(0), keeping_variables(list_data_roots(loaders)):
        for loader in loaders:
            for batch in DataLoader(loader.dataset, loader.batch_size or ROWS_AT_ONCE, collate_fn=loader.collate_fn):
                digest.update(describe_fields(flatten(batch)))
    return digest.digest()
