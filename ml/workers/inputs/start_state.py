"""A task's start state in a worker: downloading, caching and hashing its tensors.

The tensors are in blobs that other tasks may share: one per tensor, or packs for a private task
(`solvent.ml.privacy.packs`). A worker keeps these blobs among its downloads, with packs still encrypted, and hashes
each tensor once per process. Checkpoints refer to the frozen tensors instead of containing them. Plain tensors are
memory-mapped, and all jobs share them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path

from solvent.client import BlobFailed
from solvent.machine.atomic_files import write_atomically
from solvent.ml.privacy.encryption import sealed_size, unseal
from solvent.ml.privacy.packs import open_blob
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, cut_tensor, split_listing
from solvent.ml.training.hashing import check_state
from solvent.ml.training.proof import Blobs
from solvent.ml.training.tensor_files import file_limit, parse_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, require_layout
from solvent.ml.training.transfers import get_small_blobs, put_files
from solvent.ml.training.weights.mapped_blobs import checked_in, describe_check, map_blob
from solvent.ml.workers.inputs.base_models import BaseModel
from solvent.ml.workers.inputs.hosted_data import HostedBlobs
from solvent.ml.workers.inputs.private_tasks import find_keys, find_readers
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workers.service.session import Session
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks import TaskSpec, compute_task_id
from solvent.runtime.vm.check import CheckedProgram


class StartState:
    """What one task starts from: ``items`` are its tensors as the chain has them, and ``first`` is the program that
    reads them. Some may be published at ``base_url``. Every method may raise `ArtifactError`, `BlobFailed` or
    `FetchFailed`."""

    def __init__(
        self, session: Session, spec: TaskSpec, items: Sequence[Item], first: CheckedProgram, base_url: str = ""
    ) -> None:
        self._session = session
        self._spec = spec
        self._items = items
        self._layout = {name: (kind.dtype, tuple(kind.shape)) for name, _, kind in first.start_state}
        readers = find_readers(session, compute_task_id(spec))
        self.sealed: Sequence[Item] = readers.start if readers is not None else ()
        """Its blobs where not everybody may read it: the task's own, then packs."""
        self._base: BaseModel | None = None
        if base_url and not self.sealed:
            self._base = BaseModel(session, compute_task_id(spec), base_url, self.locations)

    def read(self) -> Tensors:
        """Read the whole state, and check it against the root in the spec."""
        own: Tensors = {}
        if self.sealed:
            own, _ = self._read_own()
        state = dict(sorted((own | self.find(self.locations)).items()))
        return check_state(require_layout(state, self._layout), self._spec.start)

    @cached_property
    def locations(self) -> Sequence[Elsewhere]:
        """The locations of those of its tensors that are in blobs shared with other tasks."""
        if not self.sealed:
            named = zip(self._layout.items(), self._items, strict=True)
            return [Elsewhere(name, *kind, item.root, item.root, item.size, 0, b"") for (name, kind), item in named]
        max_size = sealed_size(file_limit(self._layout))
        _, listed = self._read_own()
        for tensor in listed:
            is_named = tensor.key and tensor.size <= max_size and Item(tensor.blob, tensor.size) in self.sealed
            if not is_named or self._layout.get(tensor.name) != (tensor.dtype, tensor.shape):
                raise ArtifactError(f"the start lists a tensor {tensor.name!r} in a blob that the task does not name")
        return listed

    def find(self, wanted: Sequence[Elsewhere]) -> Tensors:
        """Return some of its tensors, by their roots. Missing ones come from its base model or from the node."""
        if self._base is None or not wanted:
            return self._find(wanted)
        has_tried = self._base.fetch(if_mostly_missing=True)
        try:
            return self._find(wanted)
        except BlobFailed:
            if has_tried or not self._base.fetch():
                raise
        return self._find(wanted)

    def _find(self, wanted: Sequence[Elsewhere]) -> Tensors:
        by_blob = dict[tuple[bytes, bytes], list[Elsewhere]]()
        located = list(self._locate(wanted))
        self._download_small(located)
        for tensor in located:
            by_blob.setdefault((tensor.blob, tensor.key), []).append(tensor)
        arrays: Tensors = {}
        for tensors in by_blob.values():
            arrays.update(self._read_blob(tensors))
        return arrays

    def _download_small(self, tensors: Sequence[Elsewhere]) -> None:
        """Download in batches what is not on disk. `_read_blob` fetches what they leave out."""
        missing = {tensor.blob: tensor for tensor in tensors if not tensor.key and not self._path(tensor.blob).exists()}
        wanted = [(blob, tensor.size) for blob, tensor in missing.items()]
        for blob, content in get_small_blobs(self._session.chain, wanted):
            path = self._path(blob)
            # Not synced, as no download is: a file that a crash has damaged fails its check, and is fetched again.
            write_atomically(path, content, is_synced=False)
            checked_in(path).add(describe_check(missing[blob]))

    def share(self, wanted: Sequence[Elsewhere]) -> None:
        """Make sure that the node has the blobs of some of these tensors, uploading only the missing ones."""
        shared = {tensor.blob: tensor for tensor in self._locate(wanted)}.values()
        self.find([tensor for tensor in shared if not self._path(tensor.blob).exists()])
        put_files(
            self._session.chain, self._session.secret_key, {tensor.blob: self._path(tensor.blob) for tensor in shared}
        )

    def _locate(self, wanted: Sequence[Elsewhere]) -> Iterator[Elsewhere]:
        """Return where tensors are read from. Locations that a file names are ignored, or its author could make a
        worker fetch anything."""
        for tensor in wanted:
            location = self._by_identity.get(_identity(tensor))
            if location is None:
                raise ArtifactError(f"tensor {tensor.name!r} is omitted, but is not in the task's start state")
            yield replace(location, name=tensor.name)

    @cached_property
    def _by_identity(self) -> dict[tuple[bytes, str, tuple[int, ...]], Elsewhere]:
        return {_identity(tensor): tensor for tensor in self.locations}

    def _read_own(self) -> tuple[Tensors, tuple[Elsewhere, ...]]:
        root = self.sealed[0].root
        limit = sealed_size(file_limit(self._layout))
        data = fetch_cached(self._session.chain, root, limit, self._session.folder / BLOBS)
        keys = find_keys(self._session, compute_task_id(self._spec))
        content = b"".join(unseal(keys, data))
        return split_listing(parse_tensors(content))

    def _path(self, blob: bytes) -> Path:
        return self._session.folder / BLOBS / blob.hex()

    def _read_blob(self, tensors: Sequence[Elsewhere]) -> Tensors:
        """Read the tensors of one blob, fetching it unless it is cached and undamaged."""
        first = tensors[0]
        path = self._path(tensors[0].blob)
        try:
            return _cut(path, tensors)
        except (FileNotFoundError, ArtifactError):
            self._download(first, path)
        if not first.key:  # the blob is the tensor, and was checked on its way
            checked_in(path).add(describe_check(first))
        return _cut(path, tensors)

    def _download(self, tensor: Elsewhere, path: Path) -> None:
        """Download a blob from nodes, or else with all other tensors from a URL."""
        try:
            self._session.chain.save_blob(tensor.blob, path, tensor.size)
        except BlobFailed:
            hosted = HostedBlobs(
                self._session, self._session.chain.read(tasks.LOCATIONS, compute_task_id(self._spec)) or ()
            )
            if self.sealed or not hosted.urls(self._spec.start):
                raise
            paths = {tensor.name: self._path(tensor.blob) for tensor in self.locations}
            hosted.save_state(self._spec.start, self._layout, paths)


def fetch_cached(blobs: Blobs, root: bytes, limit: int, cache: Path) -> bytes:
    """Return a blob from the cache folder or the node, checked against its root."""
    path = cache / root.hex()
    if path.exists() and path.stat().st_size <= limit:
        data = path.read_bytes()
        if tensor_root(data) == root:
            return data
    data = blobs.get_blob(root, max_bytes=limit)
    if tensor_root(data) != root:
        raise ArtifactError(f"the node sent bytes that do not hash to blob {root.hex()}")
    write_atomically(path, data)
    return data


def _cut(path: Path, tensors: Sequence[Elsewhere]) -> Tensors:
    if not tensors[0].key:
        return {tensor.name: map_blob(path, tensor) for tensor in tensors}
    checked = checked_in(path)
    content = open_blob(path, tensors[0].key)
    arrays = {tensor.name: cut_tensor(content, tensor, describe_check(tensor) in checked) for tensor in tensors}
    checked.update(map(describe_check, tensors))
    return arrays


def _identity(tensor: Elsewhere) -> tuple[bytes, str, tuple[int, ...]]:
    return tensor.root, tensor.dtype, tensor.shape
