"""Artifacts: the tensors and manifests that workers keep on disk and exchange through the nodes' blob stores.

A *state file* holds one training state as safetensors; never pickle, so that reading a stranger's file runs no code.
The *layout* of a state (names, dtypes, shapes) always comes from the checked program, and a file that differs is
refused before its bytes are used. A *manifest* lists the state files of one proof. Both are named by the tensor root
of their bytes. This module is the only one in ``ml`` that writes to disk.
"""

from __future__ import annotations

import json
import mmap
import os
import struct
import tempfile
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import safetensors
import safetensors.numpy

from solvent.ml.training.known import get_root
from solvent.runtime.codec import U63, Hash, Record, decode, encode
from solvent.runtime.commitments import element_count, state_tree, tensor_bytes, tensor_root
from solvent.runtime.errors import CodecError, SolventError

Layout = Mapping[str, tuple[str, tuple[int, ...]]]
"""Name to (dtype, shape) of every tensor of a state or data set."""
Tensors = dict[str, np.ndarray]

DTYPES: dict[str, np.dtype[Any]] = {
    "f32": np.dtype("<f4"),
    "i32": np.dtype("<i4"),
    "u32": np.dtype("<u4"),
    "u8": np.dtype("u1"),
}
FILE_ORDER = ("f32", "u32", "i32", "u8")
"""In which order safetensors keeps tensors of these dtypes in a file."""
LENGTH_BYTES = 8
"""Of the length of a safetensors header, which comes before it."""
PIECE_BYTES = 16 * 1024 * 1024
"""So much of a large file is in memory at a time."""
LARGE = 256 * 1024 * 1024
"""Bytes from which on samples are gathered in a file instead of the memory."""
HEADER_ALLOWANCE = 1024 * 1024
"""Bytes that a safetensors header may take beyond the tensors themselves."""
MAX_MANIFEST_BYTES = 1024 * 1024


class ArtifactError(SolventError):
    """An artifact's bytes are not what its name, layout or root promise."""


class StoredState(Record):
    """One checkpoint of a manifest: after how many steps, the state's root, and the blob that holds it."""

    step: U63
    root: Hash
    blob: Hash
    size: U63


class Manifest(Record):
    """Where the checkpoints of one task's proof lie, in step order. ``url`` is where their solver serves them, each
    under its `checkpoint_name`; empty if all are in the blob store."""

    task: Hash
    states: tuple[StoredState, ...]
    url: str


def checkpoint_name(step: int, root: bytes) -> str:
    """The file name of a checkpoint, on the solver's disk and below its URL."""
    return f"step-{step:09d}-{root.hex()}.safetensors"


def dtype_name(array: np.ndarray) -> str:
    """Solvent's name of an array's dtype; `ArtifactError` when there is none."""
    for name, dtype in DTYPES.items():
        if array.dtype == dtype:
            return name
    raise ArtifactError(f"no tensor dtype for {array.dtype}; use one of {', '.join(DTYPES)}")


def layout_of(tensors: Mapping[str, np.ndarray]) -> dict[str, tuple[str, tuple[int, ...]]]:
    """The layout that these tensors have."""
    return {name: (dtype_name(array), tuple(array.shape)) for name, array in sorted(tensors.items())}


def tensor_content(array: np.ndarray) -> bytes:
    """The little-endian, C-ordered bytes that a tensor's root commits to."""
    return np.ascontiguousarray(array).astype(array.dtype.newbyteorder("<"), copy=False).tobytes()


def compute_state_root(state: Mapping[str, np.ndarray]) -> bytes:
    """The root of a training state (``solvent.runtime.commitments``: sorted by name)."""
    return join_roots(state, hash_tensors(state))


def hash_tensors(state: Mapping[str, np.ndarray]) -> dict[str, bytes]:
    """The root of every tensor, computed unless it is known."""
    return {name: get_root(array) or tensor_root(_bytes_of(array)) for name, array in state.items()}


def list_roots(state: Mapping[str, np.ndarray]) -> tuple[bytes, ...]:
    """The roots of the tensors in the order of their names, as calls of the chain have them."""
    return tuple(root for _, root in sorted(hash_tensors(state).items()))


def join_roots(state: Mapping[str, np.ndarray], roots: Mapping[str, bytes]) -> bytes:
    """The root of a state whose tensors have been hashed."""
    return state_tree(
        (name, dtype_name(array), tuple(array.shape), roots[name]) for name, array in sorted(state.items())
    ).root


class RootKeeper:
    """Computes the roots of one training's states, from whichever on. Mutable: tensors that the training leaves
    ``untouched`` are hashed once."""

    def __init__(self, untouched: Collection[str]) -> None:
        self._untouched = untouched
        self._known: dict[str, bytes] = {}

    def root_of(self, state: Mapping[str, np.ndarray]) -> bytes:
        """The root of the next state."""
        new = hash_tensors({name: array for name, array in state.items() if name not in self._known})
        self._known |= {name: new[name] for name in self._untouched if name in new}
        return join_roots(state, self._known | new)


def _bytes_of(array: np.ndarray) -> memoryview:
    """What `tensor_content` gives, without a copy where the array lies so already."""
    ordered = np.ascontiguousarray(array)
    return ordered.astype(ordered.dtype.newbyteorder("<"), copy=False).reshape(-1).view("u1").data


def encode_tensors(tensors: Mapping[str, np.ndarray]) -> bytes:
    """The tensors as safetensors; equal tensors give equal bytes."""
    contiguous = {name: np.ascontiguousarray(tensors[name]).reshape(tensors[name].shape) for name in sorted(tensors)}
    return safetensors.numpy.save(contiguous)


def encode_header(layout: Layout, alignment: int = 8) -> bytes:
    """How a safetensors file begins whose tensors follow in the order of ``layout``, at a multiple of ``alignment``."""
    header, end = {}, 0
    for name, (dtype, shape) in layout.items():
        begin, end = end, end + tensor_bytes(dtype, shape)
        header[name] = {"dtype": dtype.upper(), "shape": list(shape), "data_offsets": [begin, end]}
    text = json.dumps(header, separators=(",", ":"), ensure_ascii=False).encode()
    text += b" " * (-(LENGTH_BYTES + len(text)) % alignment)
    return struct.pack("<Q", len(text)) + text


def write_tensors(path: Path, tensors: Mapping[str, np.ndarray]) -> None:
    """Write what `encode_tensors` gives, but piece by piece: the tensors may be larger than the memory."""
    layout = layout_of(tensors)
    order = sorted(layout, key=lambda name: (FILE_ORDER.index(layout[name][0]), name))

    def pieces() -> Iterator[bytes | memoryview]:
        yield encode_header({name: layout[name] for name in order})
        for name in order:
            content = np.ascontiguousarray(tensors[name]).reshape(-1).view("u1")
            yield from (content[at : at + PIECE_BYTES].data for at in range(0, len(content), PIECE_BYTES))

    write_pieces(path, pieces())


def map_tensors(path: Path, layout: Layout) -> Tensors:
    """The tensors of a safetensors file, which stay there: read only, and of any size. They must be exactly those of
    ``layout``. Raises `ArtifactError`."""
    size = path.stat().st_size
    if size > file_limit(layout):
        raise ArtifactError(f"{size} bytes where the expected tensors take at most {file_limit(layout)}")
    try:
        with safetensors.safe_open(path, framework="np") as file:  # checks all that the header says of places
            names = set(file.keys())
    except (safetensors.SafetensorError, OSError, ValueError) as error:
        raise ArtifactError(f"not a safetensors file: {error}") from None
    if names != set(layout):
        raise ArtifactError(f"tensors {sorted(names ^ set(layout))} are missing or not expected")
    with path.open("rb") as opened:
        (length,) = struct.unpack("<Q", opened.read(8))
        header = json.loads(opened.read(length))
        content = mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)
    found = {}
    for name in sorted(layout):
        dtype, shape = layout[name]
        entry = header[name]
        if entry["dtype"] != dtype.upper() or tuple(entry["shape"]) != tuple(shape):
            raise ArtifactError(
                f"tensor {name} is {entry['dtype'].lower()}{entry['shape']}, expected {dtype}{list(shape)}"
            )
        if tensor_bytes(dtype, shape):
            flat = np.frombuffer(content, DTYPES[dtype], element_count(shape), 8 + length + entry["data_offsets"][0])
            found[name] = flat.reshape(shape)
        else:
            found[name] = np.empty(shape, DTYPES[dtype])
    return found


def room_for(shape: tuple[int, ...], dtype: np.typing.DTypeLike) -> np.ndarray:
    """An array to be filled. A large one lies in a temporary file, which goes when the array does."""
    size = element_count(shape) * np.dtype(dtype).itemsize
    if size < LARGE:
        return np.empty(shape, dtype)
    with tempfile.TemporaryFile(prefix="solvent-") as file:
        file.truncate(size)
        return np.frombuffer(mmap.mmap(file.fileno(), size), dtype).reshape(shape)


class GrowingArray:
    """Numbers that are gathered in a temporary file, piece by piece. Mutable; a context manager, after which `whole`
    stays."""

    def __init__(self, dtype: np.dtype[Any]) -> None:
        self.dtype = dtype
        self._file = tempfile.TemporaryFile(prefix="solvent-")  # noqa: SIM115 - __exit__ closes it

    def __enter__(self) -> GrowingArray:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def append(self, numbers: np.ndarray) -> None:
        self._file.write(np.ascontiguousarray(numbers, self.dtype).data)

    def whole(self) -> np.ndarray:
        """All of them, read only."""
        self._file.flush()
        if not self._file.tell():
            return np.empty(0, self.dtype)
        return np.frombuffer(mmap.mmap(self._file.fileno(), 0, access=mmap.ACCESS_READ), self.dtype)


def file_limit(layout: Layout) -> int:
    """The most bytes that an honest file with these tensors takes."""
    return sum(tensor_bytes(dtype, shape) for dtype, shape in layout.values()) + HEADER_ALLOWANCE


def decode_tensors(data: bytes, layout: Layout) -> Tensors:
    """Read safetensors bytes that must hold exactly the tensors of ``layout``; sizes are checked before parsing."""
    limit = file_limit(layout)
    if len(data) > limit:
        raise ArtifactError(f"{len(data)} bytes where the expected tensors take at most {limit}")
    return require_layout(parse_tensors(data), layout)


def require_layout(found: Tensors, layout: Layout) -> Tensors:
    """The tensors, if they are exactly those of ``layout``. Raises `ArtifactError`."""
    require_kinds(layout_of(found), layout)
    return found


def require_kinds(found: Layout, layout: Layout) -> None:
    """Raises `ArtifactError` unless these are the same names, dtypes and shapes."""
    if set(found) != set(layout):
        raise ArtifactError(f"tensors {sorted(set(found) ^ set(layout))} are missing or not expected")
    for name, (dtype, shape) in layout.items():
        if found[name] != (dtype, tuple(shape)):
            raise ArtifactError(
                f"tensor {name} is {found[name][0]}{list(found[name][1])}, expected {dtype}{list(shape)}"
            )


def parse_tensors(data: bytes) -> Tensors:
    """The tensors of safetensors bytes, whatever they are, sorted by name. Raises `ArtifactError` for anything else."""
    try:
        found = safetensors.numpy.load(data)
    except (safetensors.SafetensorError, KeyError, ValueError, TypeError) as error:
        raise ArtifactError(f"not a safetensors file: {error}") from None
    return {name: np.require(found[name], requirements=("C", "A", "W")) for name in sorted(found)}


def decode_state(data: bytes, layout: Layout, root: bytes) -> Tensors:
    """Read a state file and check that it holds the state with that root."""
    return check_state(decode_tensors(data, layout), root)


def check_state(state: Tensors, root: bytes) -> Tensors:
    """The state, if it has that root. Raises `ArtifactError`."""
    require_root(compute_state_root(state), root)
    return state


def require_root(found: bytes, root: bytes) -> None:
    """Raises `ArtifactError` where a file holds another state than that with the ``root``."""
    if found != root:
        raise ArtifactError(f"the file holds state {found.hex()}, expected {root.hex()}: ask another holder for it")


def encode_manifest(manifest: Manifest) -> bytes:
    return encode(manifest)


def decode_manifest(data: bytes) -> Manifest:
    """Read a manifest; `ArtifactError` for anything but one canonical record."""
    try:
        return decode(data, Manifest, MAX_MANIFEST_BYTES)
    except CodecError as error:
        raise ArtifactError(f"not a manifest: {error}") from None


PRIVATE = 0o600


def write_atomically(path: Path, data: bytes, mode: int = 0o666) -> None:
    """Write a whole file or nothing: a crash at any instant leaves the old file or the new one. With a ``mode`` of
    `PRIVATE` only its owner can read it, from the first byte on."""
    write_pieces(path, (data,), mode)


def write_pieces(path: Path, pieces: Iterable[bytes | memoryview], mode: int = 0o666) -> None:
    """Write a file as `write_atomically` does, of which only a piece at a time is in memory. Where that fails, as on a
    full disk, nothing of it stays."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{threading.get_native_id()}")
    try:
        with open(temporary, "wb", opener=partial(os.open, mode=mode)) as file:
            for piece in pieces:
                file.write(piece)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def write_secret(path: Path, data: bytes) -> None:
    """Write a file that only its owner can read, unless there is one already: whoever came first has it right."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=path.parent) as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
        with suppress(FileExistsError):
            os.link(file.name, path)


class CheckpointStore:
    """The checkpoints of one task on this machine's disk. Mutable: it grows as training proceeds.

    A file's name holds its step and its state root, so a restarted worker learns from the names alone how far it came,
    and a damaged file is found out when it is read.
    """

    def __init__(self, folder: Path, layout: Layout) -> None:
        self.folder = folder
        self.layout = layout

    def path(self, step: int, root: bytes) -> Path:
        return self.folder / checkpoint_name(step, root)

    def save(self, step: int, state: Mapping[str, np.ndarray], root: bytes | None = None) -> bytes:
        """Write the state after ``step`` steps and return its root, which is computed unless it is known."""
        root = root or compute_state_root(state)
        write_tensors(self.path(step, root), state)
        return root

    def roots(self) -> dict[int, bytes]:
        """Step to state root of every checkpoint on disk, ascending."""
        found = {}
        for path in sorted(self.folder.glob("step-*.safetensors")):
            _, step, root = path.name.removesuffix(".safetensors").split("-")
            found[int(step)] = bytes.fromhex(root)
        return found

    def read(self, step: int, root: bytes) -> bytes:
        """The bytes of one checkpoint's state file."""
        return self.path(step, root).read_bytes()

    def load(self, step: int, root: bytes) -> Tensors:
        """One checkpoint, checked against its root. Its tensors stay in the file, and are read only."""
        return check_state(map_tensors(self.path(step, root), self.layout), root)

    def forget_after(self, step: int) -> None:
        """Delete the checkpoints of all later steps."""
        for later, root in self.roots().items():
            if later > step:
                self.path(later, root).unlink(missing_ok=True)

    def last(self) -> tuple[int, bytes, Tensors] | None:
        """The latest undamaged checkpoint (step, root, state); damaged ones are deleted."""
        for step, root in reversed(self.roots().items()):
            try:
                return step, root, self.load(step, root)
            except (ArtifactError, OSError):
                self.path(step, root).unlink(missing_ok=True)
        return None
