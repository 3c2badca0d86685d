"""Background checkpointing: writes states to disk while training continues.

At a checkpoint the state is copied into a preallocated image of its file (`FileImage`). A thread then computes the
state root, writes the file and computes its root; the next checkpoint waits for it. Most tensor chunks are also file
chunks, and frozen tensors never change, so nearly everything is hashed only once.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Self

import numpy as np

from solvent.machine.atomic_files import write_pieces
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, pack_listing
from solvent.ml.training.checkpoints.store import CheckpointStore
from solvent.ml.training.tensor_files import FILE_ORDER, encode_header
from solvent.ml.training.tensors import DTYPES, Layout, Tensors, layout_of
from solvent.runtime.commitments import (
    CHUNK_BYTES,
    ITEM_BYTES,
    chunk_count,
    chunk_leaf,
    chunk_leaves,
    state_tree,
    tensor_bytes,
    tensor_root,
)
from solvent.runtime.hashing import HASH_BYTES
from solvent.runtime.trees import root_of_joined

MIN_ALIGNED_BYTES = 16 * CHUNK_BYTES
"""The size from which a tensor is worth starting at a chunk of its file."""


def _order_tensors(layout: Layout) -> list[str]:
    """Order a file's tensors so that large ones start at a chunk. Their chunks are then the file's, and hashed once."""
    sizes = {name: tensor_bytes(*kind) for name, kind in layout.items()}

    def rank(name: str) -> tuple[bool, int, int, str]:
        return sizes[name] % CHUNK_BYTES > 0, FILE_ORDER.index(layout[name][0]), -sizes[name], name

    waiting = sorted(layout, key=rank)
    order: list[str] = []
    end = 0
    while waiting:
        names = waiting[:1]
        if end % CHUNK_BYTES and sizes[waiting[0]] >= MIN_ALIGNED_BYTES:
            names = _find_filling({name: sizes[name] for name in waiting}, end) + names
        for name in names:
            waiting.remove(name)
            order.append(name)
            end += sizes[name]
    return order


def _find_filling(sizes: Mapping[str, int], offset: int) -> list[str]:
    """Return small tensors of one size that reach from an offset to the start of a chunk, if there are any.

    A safetensors file may have no gaps. After an embedding, a few biases are the rows that it lacks.
    """
    by_size: dict[int, list[str]] = {}
    for name, size in sizes.items():
        if size < MIN_ALIGNED_BYTES and size % ITEM_BYTES["f32"] == 0:  # others would misalign the elements that follow
            names = by_size.setdefault(size, [])
            names.append(name)
            if (offset + len(names) * size) % CHUNK_BYTES == 0:
                return names
    return []


class FileImage:
    """The in-memory image of a state file, reused for each checkpoint. Mutable.

    ``untouched`` tensors never change. Those ``left_out`` are only listed
    (`solvent.ml.training.checkpoints.partial_checkpoints`).
    """

    def __init__(self, whole: Layout, untouched: Collection[str], left_out: Sequence[Elsewhere] = ()) -> None:
        listing, absent = pack_listing(left_out), {entry.name: entry.root for entry in left_out}
        layout = {name: kind for name, kind in whole.items() if name not in absent} | layout_of(listing)
        self._layout, self._untouched, self._absent = whole, {*untouched, *listing}, absent
        sizes = {name: tensor_bytes(*kind) for name, kind in layout.items()}
        order = _order_tensors(layout)
        header = encode_header({name: layout[name] for name in order}, CHUNK_BYTES)
        content = np.empty(len(header) + sum(sizes.values()), np.uint8)
        content[: len(header)] = np.frombuffer(header, np.uint8)
        self.content: memoryview = content.data
        self.tensors: Tensors = {}
        """The arrays in it that hold a state."""
        self._places: dict[str, tuple[int, int]] = {}
        end = len(header)
        for name in order:
            start, end = end, end + sizes[name]
            dtype, shape = layout[name]
            self.tensors[name] = content[start:end].view(DTYPES[dtype]).reshape(shape)
            self._places[name] = start, end
        for name, array in listing.items():
            np.copyto(self.tensors.pop(name), array)
        for entry in left_out:  # read only, so that no runner copies it, and of no bytes
            self.tensors[entry.name] = np.broadcast_to(np.zeros((), DTYPES[entry.dtype]), entry.shape)
        self._leaves = bytearray(HASH_BYTES * chunk_count(len(content)))
        self._roots: dict[str, bytes] = {}
        self._has_state = False

    def take(self, state: Mapping[str, np.ndarray]) -> None:
        """Copy a state in, skipping tensors that are already in place."""
        for name, array in self.tensors.items():
            is_here = state[name] is array or (self._has_state and name in self._untouched)
            if not is_here and name not in self._absent:
                np.copyto(array, state[name], casting="no")
        self._has_state = True

    def hash(self) -> tuple[bytes, bytes]:
        """Return the roots of the state and of the file."""
        for first, last in self._find_changed():
            leaves = chunk_leaves(self.content[first * CHUNK_BYTES : last * CHUNK_BYTES])
            self._leaves[first * HASH_BYTES : last * HASH_BYTES] = leaves
        for name in self._places:
            if name not in self._roots or name not in self._untouched:
                self._roots[name] = self._root_of(name)
        roots = self._roots | self._absent
        entries = ((name, *self._layout[name], roots[name]) for name in sorted(self._layout))
        return state_tree(entries).root, root_of_joined(bytes(self._leaves))

    def write(self, path: Path) -> None:
        """Write the file atomically."""
        write_pieces(path, [self.content], is_cached=False)

    def _find_changed(self) -> list[tuple[int, int]]:
        """Return the half-open range of file chunks that may differ from the previous state."""
        if not self._roots:
            return [(0, chunk_count(len(self.content)))]
        spans: list[tuple[int, int]] = []
        for name, (start, end) in self._places.items():
            first, last = start // CHUNK_BYTES, -(-end // CHUNK_BYTES)
            if name in self._untouched or start == end:
                continue
            if spans and first <= spans[-1][1]:
                first = spans.pop()[0]
            spans.append((first, last))
        return spans

    def _root_of(self, name: str) -> bytes:
        start, end = self._places[name]
        if start % CHUNK_BYTES or start == end:
            return tensor_root(self.content[start:end])
        whole = end // CHUNK_BYTES
        leaves = bytes(self._leaves[start // CHUNK_BYTES * HASH_BYTES : whole * HASH_BYTES])
        if end % CHUNK_BYTES:
            leaves += chunk_leaf(self.content[whole * CHUNK_BYTES : end])
        return root_of_joined(leaves)


Saved = Callable[[int, bytes, bytes], None]
"""saved(step, root of the state, root of its file): the file is safe on the disk."""


class CheckpointWriter:
    """Saves the checkpoints of one training, in order. Mutable.

    As a context manager it exits when all are on disk. After a failure, later checkpoints are not saved, and the next
    call raises the same error.
    """

    def __init__(self, store: CheckpointStore, untouched: Collection[str], left_out: Sequence[Elsewhere] = ()) -> None:
        self._store = store
        self._picture = FileImage(store.layout, untouched, left_out)
        self._thread = ThreadPoolExecutor(1, "saving")
        self._last: Future[None] = self._thread.submit(lambda: None)
        self._has_failed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._thread.shutdown()
        if kind is None:
            self._last.result()

    def begin(self, state: Mapping[str, np.ndarray]) -> None:
        """Take the initial state, which must not be modified during training."""
        self._follow(partial(self._picture.take, state))

    def take(self, read: Callable[[Tensors], Mapping[str, np.ndarray]]) -> None:
        """Copy the current state once the previous one is saved. ``read`` returns it, and may fill the given arrays."""
        self._last.result()
        self._picture.take(read(self._picture.tensors))

    def save(self, step: int, saved: Saved) -> None:
        """Write the last state taken as the checkpoint after ``step``, in the background."""
        self._follow(partial(self._write, step, saved))

    def check(self) -> None:
        """Raise the error of a failed checkpoint, if one is known."""
        if self._has_failed:  # called at every step, so it takes no lock
            self._last.result()

    def _follow(self, work: Callable[[], None]) -> None:
        """Queue work after all earlier work, unless that failed."""

        def run(before: Future[None]) -> None:
            before.result()
            try:
                work()
            except BaseException:
                self._has_failed = True
                raise

        self._last = self._thread.submit(run, self._last)

    def _write(self, step: int, saved: Saved) -> None:
        root, blob = self._picture.hash()
        self._picture.write(self._store.path(step, root))
        saved(step, root, blob)
