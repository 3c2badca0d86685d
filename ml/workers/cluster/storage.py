"""The storage that a cluster shares: a folder or an S3 prefix, with a folder for each task and a file for each tensor.

A file is named by its tensor's root. So data and frozen weights are written once, a task that Dask runs twice writes
the same files, and a reader detects damage.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

import fsspec
import numpy as np

from solvent.machine.atomic_files import write_pieces
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere
from solvent.ml.training.hashing import get_root, note_root, view_content
from solvent.ml.training.tensors import ArtifactError, dtype_name
from solvent.ml.training.weights.mapped_blobs import map_blob
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import SolventError

S3_OPTIONS = {"connect_timeout": 5.0, "read_timeout": 20.0, "retries": {"max_attempts": 2}}


class StorageFailed(SolventError):
    """The shared storage cannot be used; the message says why."""


class Storage:
    """One folder of the shared storage. Mutable: it remembers the tensors that it has seen there.

    ``url`` is a path or ``s3://BUCKET/PREFIX``. Endpoint and credentials are those of AWS's environment variables on
    each machine. Every method may raise `StorageFailed`.
    """

    def __init__(self, url: str) -> None:
        self._is_s3 = bool(re.fullmatch(r"s3://[^/\s]+(/\S*)?", url))
        if "://" in url and not self._is_s3:
            raise StorageFailed(f"{url!r} is neither a folder nor a URL such as s3://bucket/solver")
        self.url = url.rstrip("/") if self._is_s3 else str(Path(url).absolute())
        options = {"config_kwargs": S3_OPTIONS, "use_listings_cache": False} if self._is_s3 else {"auto_mkdir": True}
        try:
            self._files: Any = fsspec.filesystem("s3" if self._is_s3 else "file", **options)
        except ImportError:
            raise StorageFailed(f"{url} needs the s3fs package: run `pip install '.[s3]'` in a clone") from None
        self._stored: set[bytes] = set()
        self._live = WeakValueDictionary[Elsewhere, np.ndarray]()

    def __truediv__(self, name: str) -> Storage:
        return Storage(f"{self.url}/{name}")

    def put(self, array: np.ndarray) -> Elsewhere:
        """Store a tensor unless it is there, and return the reference by which `get` finds it."""
        root = get_root(array) or tensor_root(view_content(array))
        reference = Elsewhere("", dtype_name(array), array.shape, root, root, array.nbytes, 0, b"")
        with self._reaching(), self._staging(root) as path:
            if root not in self._stored and not self._files.exists(self._name(root)):
                write_pieces(path, [view_content(array)])
                if self._is_s3:
                    self._files.put_file(str(path), self._name(root))
        self._stored.add(root)
        if not array.flags.writeable:
            self._live[reference] = note_root(array, root)
        return reference

    def get(self, wanted: Elsewhere) -> np.ndarray:
        """Return a read-only tensor, checked against its root. A damaged file is deleted."""
        array = self._live.get(wanted)
        if array is None:
            with self._reaching(), self._staging(wanted.root) as path:
                if self._is_s3:
                    self._files.get_file(self._name(wanted.root), str(path))
                try:
                    array = self._live[wanted] = map_blob(path, wanted)
                except ArtifactError:
                    self._files.rm_file(self._name(wanted.root))
                    raise
            self._stored.add(wanted.root)
        return array

    def list_tasks(self) -> set[bytes]:
        """Return the tasks that have a folder here."""
        with self._reaching(), suppress(FileNotFoundError):
            names = (path.rpartition("/")[2] for path in self._files.ls(self.url, detail=False))
            return {bytes.fromhex(name) for name in names if re.fullmatch("[0-9a-f]{64}", name)}
        return set()

    def delete(self) -> None:
        """Delete this folder with all that is in it."""
        with self._reaching(), suppress(FileNotFoundError):
            self._files.rm(self.url, recursive=True)

    def _name(self, root: bytes) -> str:
        return f"{self.url}/{root.hex()}"

    @contextmanager
    def _staging(self, root: bytes) -> Iterator[Path]:
        """Provide a tensor's local file. One for S3 is temporary, and its memory map outlives its name."""
        if not self._is_s3:
            yield Path(self._name(root))
            return
        with tempfile.TemporaryDirectory(prefix="solvent-") as folder:
            yield Path(folder, root.hex())

    @contextmanager
    def _reaching(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # fsspec passes on the errors of whichever libraries are below it
            raise StorageFailed(f"the shared storage {self.url} failed: {type(error).__name__}: {error}") from None
