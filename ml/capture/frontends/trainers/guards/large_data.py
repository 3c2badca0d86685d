"""`LargeData`: a record of the lists, dictionaries and arrays of a dataset that are too large for `SavedVariables`."""

from __future__ import annotations

import operator
import sys
import zlib
from collections import UserDict
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.utils.data import Dataset

from solvent.ml.capture.frontends.trainers.variables import MAX_COPIED_BYTES, copy_array, is_writable
from solvent.ml.capture.host.python_state import LEAVES
from solvent.ml.capture.host.user_code import is_local
from solvent.ml.capture.user_step.operation_digest import bytes_of


class LargeData:
    """The contents of all containers and arrays below some ``values``, but for those ``known`` by their identity.

    The search does not name variables, and passes over a list of numbers at once, so it can afford every row.
    Arrays beyond `MAX_COPIED_BYTES` have only a checksum, since the data may fill most of the memory. A
    ``DataFrame`` or ``Series`` of pandas beyond it has no record.
    """

    def __init__(self, values: Iterable[Any], known: Iterable[int]) -> None:
        self._copies: list[tuple[Any, Any]] = []
        self._arrays: list[tuple[Any, int, Any]] = []
        """Each array, its checksum, and its copy or None."""
        self._tables: list[tuple[Any, Any]] = []
        bytes_left = MAX_COPIED_BYTES
        seen = set(known)
        waiting = list(values)
        while waiting:
            value = waiting.pop()
            if type(value) in LEAVES or id(value) in seen:
                continue
            seen.add(id(value))
            if isinstance(value, list | dict):
                self._copies.append((value, _copy(value)))
            elif is_writable(value):
                bytes_left -= value.nbytes
                self._arrays.append((value, _compute_checksum(value), copy_array(value) if bytes_left >= 0 else None))
            elif _is_table(value) and (size := np.sum(value.memory_usage())) <= bytes_left:
                bytes_left -= size
                self._tables.append((value, _copy(value)))
            waiting += _list_members(value)

    def find_changes(self) -> Changes:
        """Compare all contents with the record."""
        changes = Changes()
        changes.earlier = [(container, copy) for container, copy in self._copies if not _is_same(container, copy)]
        changes.earlier += [(table, copy) for table, copy in self._tables if not table.equals(copy)]
        for array, checksum, copy in self._arrays:
            if _compute_checksum(array) == checksum:
                continue
            if copy is None or copy.shape != array.shape:
                changes.lost.append(array)
            else:
                changes.earlier.append((array, copy))
        return changes


class Changes:
    """The containers and arrays that have changed. Mutable."""

    def __init__(self) -> None:
        self.earlier: list[tuple[Any, Any]] = []
        """Each with its earlier contents."""
        self.lost: list[Any] = []
        """The arrays whose earlier contents are not known."""

    def __bool__(self) -> bool:
        return bool(self.earlier or self.lost)

    @contextmanager
    def going_back(self) -> Iterator[None]:
        """Restore the earlier contents for this block. A ``lost`` array gets other values in all its elements."""
        with ExitStack() as stack:
            for holder, contents in (*self.earlier, *((array, array == 0) for array in self.lost)):
                stack.callback(_write, holder, _copy(holder))
                _write(holder, contents)
            yield


def _list_members(value: Any) -> Iterable[Any]:
    if isinstance(value, dict):
        return dict.values(value)
    if isinstance(value, list | tuple):
        is_of_numbers = bool(value) and type(value[0]) in (int, float) and type(value[-1]) is type(value[0])
        return () if is_of_numbers else value
    # The encodings of a tokenizer are a UserDict.
    is_searched = isinstance(value, UserDict | Dataset) or is_local(type(value).__module__)
    return [vars(value)] if is_searched and hasattr(value, "__dict__") and not isinstance(value, type) else ()


def _is_table(value: Any) -> bool:
    pandas = sys.modules.get("pandas")
    return pandas is not None and isinstance(value, pandas.DataFrame | pandas.Series)


def _copy(holder: Any) -> Any:
    if isinstance(holder, list):
        return list.copy(holder)
    return dict(dict.items(holder)) if isinstance(holder, dict) else copy_array(holder)


def _write(holder: Any, contents: Any) -> None:
    if isinstance(holder, dict):
        holder.clear()
        holder.update(contents)
    elif _is_table(holder):
        holder._update_inplace(contents)  # as `inplace=True` does, also for other rows or columns
    else:
        holder[slice(None) if isinstance(holder, list) else ...] = contents


def _is_same(container: Any, copy: Any) -> bool:
    if len(container) != len(copy) or not all(map(operator.is_, container, copy)):
        return False
    return isinstance(copy, list) or all(map(operator.is_, dict.values(container), copy.values()))


def _compute_checksum(array: Any) -> int:
    if not isinstance(array, Tensor):
        return zlib.crc32(np.ascontiguousarray(array).data)
    with torch._C.DisableTorchFunction():
        return zlib.crc32(bytes_of(array))
