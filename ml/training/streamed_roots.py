"""Hashing the tensors of a state file while it arrives, so that it is not read back from the disk for that."""

from __future__ import annotations

from collections import deque
from contextlib import suppress

from solvent.connection.blobs import FileSink
from solvent.ml.training.tensor_files import LARGEST_HEADER_ALLOWANCE, LENGTH_BYTES, locate_tensors
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaves, tensor_bytes
from solvent.runtime.trees import root_of_joined


class HashingSink:
    """A `FileSink` that computes the `roots` of the tensors that it writes to an empty ``file``. Mutable.

    It verifies nothing. The untrusted header only chooses the ranges, and each root is that of the bytes in its range.
    A file with an invalid or overlong header gets no roots.
    """

    def __init__(self, file: FileSink) -> None:
        self.path = file.path
        self.roots: dict[range, bytes] = {}
        """By the range of the file's bytes."""
        self._file = file
        self._start = bytearray()
        """The file's first bytes, until they include the header."""
        self._has_header = False
        self._pending = deque[_RangeHasher]()

    def tell(self) -> int:
        return self._file.tell()

    def write(self, piece: bytes | memoryview) -> None:
        self._file.write(piece)
        rest = memoryview(piece) if self._has_header else self._read_header(piece)
        while rest and self._pending:
            hasher = self._pending[0]
            rest = hasher.take(rest)
            if not hasher.missing:
                self.roots[hasher.span] = hasher.compute_root()
                self._pending.popleft()

    def clear(self) -> None:
        self._file.clear()
        self.roots = {}
        self._start = bytearray()
        self._has_header = False
        self._pending.clear()

    def finish(self) -> None:
        self._file.finish()

    def _read_header(self, piece: bytes | memoryview) -> memoryview:
        """Collect the header. Once it is complete, list its tensors and return the bytes after it."""
        self._start += piece
        end = LENGTH_BYTES + int.from_bytes(self._start[:LENGTH_BYTES], "little")
        if len(self._start) < min(end, LARGEST_HEADER_ALLOWANCE):
            return memoryview(b"")
        self._has_header = True
        start = memoryview(self._start)
        with suppress(ArtifactError):  # the file's reader says what is wrong
            # The tensors come in the order of the file, and without gaps.
            for dtype, shape, offset in locate_tensors(start[:LARGEST_HEADER_ALLOWANCE], file_size=None).values():
                span = range(offset, offset + tensor_bytes(dtype, shape))
                if span:
                    self._pending.append(_RangeHasher(span))
        return start[end:]


class _RangeHasher:
    """Computes the `tensor_root` of a ``span`` of bytes, which come in pieces of any length. Mutable."""

    def __init__(self, span: range) -> None:
        self.span = span
        self.missing = len(span)
        self._leaves = bytearray()
        self._unhashed = b""
        """The start of a chunk."""

    def take(self, piece: memoryview) -> memoryview:
        """Hash the part of a piece that belongs to the span, and return the rest."""
        own = piece[: self.missing]
        self.missing -= len(own)
        content = memoryview(self._unhashed + own) if self._unhashed else own
        end = len(content)
        if self.missing:
            end -= end % CHUNK_BYTES
        if end:
            self._leaves += chunk_leaves(content[:end])
        self._unhashed = bytes(content[end:])
        return piece[len(own) :]

    def compute_root(self) -> bytes:
        """Return the root, once no bytes are missing."""
        return root_of_joined(bytes(self._leaves))
