"""Reading and writing safetensors, the format of states and datasets; never pickle, which could run a peer's code.

The expected layout comes from the checked program. A file that differs is refused before its bytes are used.
Mapping a file needs only NumPy, so that a replay runs where the library safetensors does not.
"""

from __future__ import annotations

import errno
import json
import mmap
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from solvent.formats.half_precision import join_name, split_name
from solvent.machine.atomic_files import write_pieces
from solvent.ml.training.hashing import check_state
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.tensors import DTYPES, ArtifactError, Layout, Tensors, layout_of, require_layout
from solvent.runtime.commitments import element_count, tensor_bytes
from solvent.runtime.vm.operators_widening import HALF_FORMATS
from solvent.runtime.vm.program import MAX_EXACT_INPUTS

FILE_ORDER = ("f32", "u32", "i32", "bf16", "f16", "u8")
"""The order in which safetensors stores tensors of these dtypes."""
LENGTH_BYTES = 8
"""The size of the length prefix of a safetensors header."""
METADATA_KEY = "__metadata__"
"""The entry of a safetensors header that is no tensor. No file can hold a tensor of this name."""
PIECE_BYTES = 16 * 1024 * 1024
"""The bytes of a large file that are in memory at a time."""
HEADER_ALLOWANCE = 1024 * 1024
"""Bytes that a safetensors header may take beyond the tensors themselves, for each `TENSORS_PER_ALLOWANCE` of them."""
TENSORS_PER_ALLOWANCE = 2048
"""That leaves 512 bytes for an entry. A submitter chooses the names, and JSON doubles their quotes and backslashes."""
LARGEST_HEADER_ALLOWANCE = HEADER_ALLOWANCE * MAX_EXACT_INPUTS // TENSORS_PER_ALLOWANCE
"""The allowance for the state of any program."""
MAX_HEADER_BYTES = 16 * HEADER_ALLOWANCE
"""The longest header of a state file that is parsed."""
MAX_MAPPED_HEADER_BYTES = 100_000_000
"""The longest header of any other file, as in the library safetensors."""
ELEMENT_BITS = {
    "F4": 4,
    **dict.fromkeys(("F6_E2M3", "F6_E3M2"), 6),
    **dict.fromkeys(("BOOL", "U8", "I8", "F8_E5M2", "F8_E4M3", "F8_E8M0", "F8_E4M3FNUZ", "F8_E5M2FNUZ"), 8),
    **dict.fromkeys(("I16", "U16", "F16", "BF16"), 16),
    **dict.fromkeys(("I32", "U32", "F32"), 32),
    **dict.fromkeys(("I64", "U64", "F64", "C64"), 64),
}
"""Every dtype of the format, by its name in a header."""
MAX_DIMENSIONS = 32
"""The most dimensions that an array has in every version of NumPy."""

_Located = dict[str, tuple[str, tuple[int, ...], int]]
"""The dtype, shape and offset of each tensor in a file."""


class TruncatedFile(ArtifactError):
    """A file has a valid header, but ends before its last tensor does."""


def encode_tensors(tensors: Mapping[str, np.ndarray]) -> bytes:
    """Return the tensors as safetensors; equal tensors give equal bytes."""
    import safetensors.numpy

    contiguous = {name: np.ascontiguousarray(tensors[name]).reshape(tensors[name].shape) for name in sorted(tensors)}
    return safetensors.numpy.save(contiguous)


def encode_header(layout: Layout, alignment: int = 8, metadata: Mapping[str, str] | None = None) -> bytes:
    """Encode a safetensors header for tensors in the order of ``layout``, padded to a multiple of ``alignment``."""
    header: dict[str, object] = {METADATA_KEY: dict(metadata)} if metadata else {}
    end = 0
    for name, (dtype, shape) in layout.items():
        begin, end = end, end + (2 * element_count(shape) if dtype in HALF_FORMATS else tensor_bytes(dtype, shape))
        header[name] = {"dtype": dtype.upper(), "shape": list(shape), "data_offsets": [begin, end]}
    text = json.dumps(header, separators=(",", ":"), ensure_ascii=False).encode()
    text += b" " * (-(LENGTH_BYTES + len(text)) % alignment)
    return struct.pack("<Q", len(text)) + text


def write_tensors(
    path: Path, tensors: Mapping[str, np.ndarray], metadata: Mapping[str, str] | None = None, is_cached: bool = True
) -> None:
    """Write what `encode_tensors` gives, but piece by piece: the tensors may be larger than the memory.

    ``is_cached`` is that of `write_pieces`.
    """
    write_pieces(path, _encode_pieces(tensors, layout_of(tensors), metadata), is_cached=is_cached)


def write_model(path: Path, tensors: Mapping[str, np.ndarray], metadata: Mapping[str, str] | None = None) -> None:
    """Write a model's tensors, those in half precision (`solvent.formats.half_precision`) under their own name and
    dtype."""
    arrays, layout = Tensors(), dict[str, tuple[str, tuple[int, ...]]]()
    for name, (dtype, shape) in layout_of(tensors).items():
        plain, suffix = split_name(name, dtype, shape)
        arrays[plain], layout[plain] = tensors[name], (suffix, shape[:-1]) if suffix else (dtype, shape)
    write_pieces(path, _encode_pieces(arrays, layout, metadata))


def _encode_pieces(
    tensors: Mapping[str, np.ndarray], layout: Layout, metadata: Mapping[str, str] | None
) -> Iterator[bytes | memoryview]:
    order = sorted(layout, key=lambda name: (FILE_ORDER.index(layout[name][0]), name))
    yield encode_header({name: layout[name] for name in order}, metadata=metadata)
    for name in order:
        content = np.ascontiguousarray(tensors[name]).reshape(-1).view("u1")
        yield from (content[at : at + PIECE_BYTES].data for at in range(0, len(content), PIECE_BYTES))
        page_out(content)


def map_tensors(path: Path, layout: Layout) -> Tensors:
    """Memory-map a safetensors file, read-only. Raises `ArtifactError` unless it matches ``layout`` exactly."""
    size = path.stat().st_size
    if size > file_limit(layout):
        raise ArtifactError(f"the file has {size} bytes, but the expected tensors take at most {file_limit(layout)}")
    return require_layout(map_file(path), layout)


def map_file(path: Path, skip_unsupported: bool = False) -> Tensors:
    """Memory-map all tensors of a safetensors file, read-only and sorted by name. Raises `ArtifactError`.

    Half-precision tensors get their names and types in a state (`solvent.formats.half_precision`). A dtype that no
    state has is an error, unless ``skip_unsupported``.
    """
    content, located = _map_and_locate(path)
    tensors = {}
    for name, (dtype, shape, begin) in sorted(located.items()):
        key = name
        if dtype in HALF_FORMATS:
            dtype, shape, key = "u8", (*shape, 2), join_name(name, dtype)
        if dtype not in DTYPES:
            if skip_unsupported:
                continue
            raise ArtifactError(f"tensor {name} is {dtype}{list(shape)}, expected one of {', '.join(DTYPES)}")
        try:
            tensors[key] = np.frombuffer(content, DTYPES[dtype], element_count(shape), begin).reshape(shape)
        except ValueError as error:  # more dimensions, or larger ones, than NumPy has
            raise ArtifactError(f"tensor {name} has an invalid shape: {error}") from None
    return dict(sorted(tensors.items()))


def list_names(path: Path) -> list[str]:
    """Return the names of the tensors in a safetensors file. Raises `ArtifactError`."""
    _, located = _map_and_locate(path)
    return list(located)


def _map_and_locate(path: Path) -> tuple[mmap.mmap, _Located]:
    try:
        with path.open("rb") as file:
            content = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    except (OSError, ValueError) as error:
        if isinstance(error, OSError) and error.errno == errno.ENOMEM:  # no fault of the file
            raise MemoryError(f"{path} cannot be mapped") from None
        raise ArtifactError(f"not a safetensors file: {error}") from None
    return content, _read_header(memoryview(content), len(content), MAX_MAPPED_HEADER_BYTES)


def file_limit(layout: Layout) -> int:
    """Return the most bytes that an honest file with these tensors takes."""
    header_bytes = HEADER_ALLOWANCE * max(-(-len(layout) // TENSORS_PER_ALLOWANCE), 1)
    return sum(tensor_bytes(dtype, shape) for dtype, shape in layout.values()) + header_bytes


def decode_tensors(data: bytes, layout: Layout) -> Tensors:
    """Read safetensors bytes that must hold exactly the tensors of ``layout``; sizes are checked before parsing."""
    limit = file_limit(layout)
    if len(data) > limit:
        raise ArtifactError(f"the file has {len(data)} bytes, but the expected tensors take at most {limit}")
    return require_layout(parse_tensors(data), layout)


def parse_tensors(data: bytes) -> Tensors:
    """Return the tensors of safetensors bytes, whatever they are, sorted by name. Raises `ArtifactError` for anything
    else."""
    import safetensors.numpy

    try:
        tensors = safetensors.numpy.load(data)
    except (safetensors.SafetensorError, KeyError, ValueError, TypeError) as error:
        raise ArtifactError(f"not a safetensors file: {error}") from None
    return {name: np.require(tensors[name], requirements=("C", "A", "W")) for name in sorted(tensors)}


def read_file(path: Path) -> memoryview:
    """Read a file into a writable buffer, so that `view_tensors` gives writable arrays."""
    return np.fromfile(path, np.uint8).data


def view_tensors(data: bytes | memoryview) -> Tensors:
    """Return what `parse_tensors` does for a state file, as views of ``data`` wherever they are aligned."""
    content = memoryview(data)
    tensors = {}
    for name, (dtype, shape, offset) in sorted(locate_tensors(content, len(content)).items()):
        try:
            array = np.frombuffer(content, DTYPES[dtype], element_count(shape), offset).reshape(shape)
        except ValueError as error:  # more dimensions, or larger ones, than NumPy has
            raise ArtifactError(f"tensor {name} has an invalid shape: {error}") from None
        tensors[name] = np.require(array, requirements="A")
    return tensors


def locate_tensors(start: bytes | memoryview, file_size: int | None) -> _Located:
    """Return each tensor's dtype, shape and offset in a state file, from a ``start`` that includes its header.

    Raises `ArtifactError` unless the tensors fill the rest of the file exactly, as safetensors requires. The
    ``file_size`` is None for a file that is still arriving.
    """
    located = _read_header(start, file_size, MAX_HEADER_BYTES)
    for dtype, _, _ in located.values():
        if dtype not in DTYPES:
            raise ArtifactError(f"dtype {dtype} is not supported; use one of {', '.join(DTYPES)}")
    return located


def _read_header(start: bytes | memoryview, file_size: int | None, max_bytes: int) -> _Located:
    """Do what `locate_tensors` does, for tensors of any dtype."""
    end = LENGTH_BYTES + int.from_bytes(start[:LENGTH_BYTES], "little")
    if end > min(len(start), max_bytes):
        raise ArtifactError(f"not a safetensors file: its header would have {end} bytes")
    try:
        header = json.loads(str(start[LENGTH_BYTES:end], "utf-8"))
        metadata = header.pop(METADATA_KEY, None)
        if metadata is not None and not all(isinstance(value, str) for value in metadata.values()):
            raise ValueError("its metadata has a value that is not text")
        entries = sorted((_read_entry(name, entry) for name, entry in header.items()), key=lambda entry: entry.span)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ArtifactError(f"not a safetensors file: {error!r}") from None
    located = {}
    header_end = end
    for name, dtype, shape, span in entries:
        size, spare_bits = divmod(element_count(shape) * ELEMENT_BITS[dtype.upper()], 8)
        if spare_bits or span != (end - header_end, end - header_end + size):
            raise ArtifactError(f"not a safetensors file: tensor {name} is not where the one before it ends")
        located[name] = (dtype, shape, end)
        end += size
    if file_size is not None and end != file_size:
        kind = TruncatedFile if file_size < end else ArtifactError
        raise kind(f"not a safetensors file: its header describes {end} bytes, but it has {file_size}")
    return located


class _Entry(NamedTuple):
    name: str
    dtype: str
    shape: tuple[int, ...]
    span: tuple[int, ...]
    """Where its bytes begin and end, counted from the end of the header."""


def _read_entry(name: str, entry: Mapping[str, Any]) -> _Entry:
    """Check a tensor's entry in an untrusted header. Raises `ArtifactError`, or what malformed JSON values do."""
    name.encode()  # JSON can escape a lone surrogate, which no root could commit to
    dtype = entry["dtype"].lower()
    if not isinstance(entry["shape"], list):
        raise ValueError(f"tensor {name} has an invalid shape")
    shape = tuple(entry["shape"])
    span = tuple(entry["data_offsets"])
    if len(shape) > MAX_DIMENSIONS or not all(type(number) is int and 0 <= number < 2**63 for number in shape + span):
        raise ValueError(f"tensor {name} has an invalid shape or place")
    if entry["dtype"] not in ELEMENT_BITS:
        raise ArtifactError(f"dtype {dtype} is not supported; use one of {', '.join(DTYPES)}")
    return _Entry(name, dtype, shape, span)


def decode_state(data: bytes, layout: Layout, root: bytes) -> Tensors:
    """Read a state file and check that it holds the state with that root."""
    return check_state(decode_tensors(data, layout), root)
