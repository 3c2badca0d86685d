"""Downloading start tensors from the published base model that a task names (`Options.base_url`).

The files are fetched like any untrusted URL, without credentials. Only the tensors whose roots are on chain are kept,
among the worker's blobs, where every later task finds them. If the hub fails, the worker asks its node as usual.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from pathlib import Path
from weakref import WeakValueDictionary

import numpy as np

from solvent.connection.blobs import limit_downloads, seconds_left
from solvent.downloads.url_policy import Reach
from solvent.errors import FetchFailed, UrlRefused
from solvent.machine.atomic_files import write_atomically, write_pieces
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere
from solvent.ml.training.hashing import view_content
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.training.weights import base_files
from solvent.ml.training.weights.mapped_blobs import checked_in, describe_check
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workers.service.session import Session

SEARCHED = "base-model-searched"
"""The file in a task's folder that shows that its base model has nothing more to give."""
_DOWNLOADS = WeakValueDictionary[tuple[Path, str], threading.Lock]()
"""One lock for each worker and URL, so that tasks which arrive together share a download."""
_DOWNLOADS_LOCK = threading.Lock()


class BaseModel:
    """The base model of one task, whose start tensors are at ``locations``, for one worker."""

    def __init__(self, session: Session, task_id: bytes, url: str, locations: Sequence[Elsewhere]) -> None:
        self._session = session
        self._task = task_id
        self._tensors = locations
        self._url = url
        self._folder = session.folder / BLOBS

    def fetch(self, if_mostly_missing: bool = False) -> bool:
        """Download the missing tensors that the base model has, and return whether that was tried. Failures are logged.

        :param if_mostly_missing: Try only if most of the start's bytes are missing. Otherwise the worker probably has
            the base from another task, and lacks what was uploaded.
        """
        session = self._session
        searched = self._session.folder / self._task.hex() / SEARCHED
        if session.reach is None or searched.exists():
            return False
        least = sum(tensor.size for tensor in self._tensors) // 2 if if_mostly_missing else 0
        with _DOWNLOADS_LOCK:
            lock = _DOWNLOADS.setdefault((self._folder, self._url), threading.Lock())
        with limit_downloads(seconds_left() / 2):  # the other half is for the node
            if not lock.acquire(timeout=min(seconds_left(), threading.TIMEOUT_MAX)):
                return True
            try:
                if sum(tensor.size for tensor in self._list_missing()) <= least:
                    return False
                size = self._download(session.reach)
                write_atomically(searched, b"")
                session.log.event("base_fetched", task=self._task.hex(), url=self._url, bytes=size)
            except (FetchFailed, UrlRefused, ArtifactError, OSError) as error:
                session.log.warn("base_not_fetched", task=self._task.hex(), error=str(error))
            finally:
                lock.release()
        return True

    def _list_missing(self) -> list[Elsewhere]:
        return [tensor for tensor in self._tensors if not (self._folder / tensor.blob.hex()).exists()]

    def _download(self, reach: Reach) -> int:
        """Search the base model's files, and return the bytes that were downloaded. Only kept tensors take disk."""
        from solvent.ml.training.weights.base_downloads import download_tensors

        missing = {tensor.root: tensor for tensor in self._list_missing()}

        def keep(root: bytes, array: np.ndarray) -> None:
            try:
                write_pieces(self._folder / root.hex(), [view_content(array)])
            except OSError as error:  # which the download would take for the network's, and retry
                raise ArtifactError(f"cannot write to {self._folder}: {error.strerror}") from None
            checked_in(self._folder / root.hex()).add(describe_check(missing[root]))

        requests = [
            base_files.TensorIdentity.of(tensor.name, tensor.dtype, tensor.shape, tensor.root)
            for tensor in missing.values()
        ]
        limit = base_files.compute_size_limit({tensor.name: (tensor.dtype, tensor.shape) for tensor in self._tensors})
        return download_tensors(self._url, requests, limit, reach, keep)
