"""The .npz reader. Uncompressed arrays are memory-mapped, so the file may be larger than memory."""

from __future__ import annotations

import struct
import zipfile
from pathlib import Path
from typing import IO, Any

import numpy as np
from numpy.lib import format as npy

from solvent.ml.training.large_arrays import allocate_array
from solvent.ml.training.tensor_files import PIECE_BYTES

HEADER_BYTES = 30
"""The header of a file in a zip archive, up to its name."""


def read_npz(path: Path) -> dict[str, np.ndarray]:
    """Read all arrays by name, read-only. Raises `ValueError` or `OSError` if the file holds anything else."""
    with zipfile.ZipFile(path) as archive:
        return {member.filename.removesuffix(".npy"): _read(path, archive, member) for member in archive.infolist()}


def _read(path: Path, archive: zipfile.ZipFile, info: zipfile.ZipInfo) -> np.ndarray:
    with archive.open(info) as member:
        shape, is_fortran, dtype = _read_header(member)
        if dtype.hasobject:
            raise ValueError(f"{info.filename} holds Python objects, which could run code")
        begin, order = member.tell(), "F" if is_fortran else "C"
        if info.compress_type != zipfile.ZIP_STORED or 0 in shape:
            flat = allocate_array((int(np.prod(shape, dtype=np.int64)),), dtype)
            content = flat.view("u1")
            for place in range(0, len(content), PIECE_BYTES):
                piece = member.read(min(PIECE_BYTES, len(content) - place))
                content[place : place + PIECE_BYTES] = np.frombuffer(piece, "u1")
            return flat.reshape(shape, order="F" if is_fortran else "C")
    with path.open("rb") as file:
        file.seek(info.header_offset)
        name, extra = struct.unpack_from("<HH", file.read(HEADER_BYTES), 26)
    offset = info.header_offset + HEADER_BYTES + name + extra + begin
    return np.asarray(np.memmap(path, dtype, "r", offset, shape, "F" if order == "F" else "C"))


def _read_header(member: IO[bytes]) -> tuple[tuple[int, ...], bool, np.dtype[Any]]:
    version = npy.read_magic(member)
    return npy.read_array_header_1_0(member) if version == (1, 0) else npy.read_array_header_2_0(member)
