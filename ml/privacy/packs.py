"""Packs: encrypted initial tensors that several private tasks can share.

Each task has its own key, so tasks cannot share blobs encrypted with it. Common initial tensors, such as frozen weights
or the models that a round's shards merge, go into a *pack* instead. A pack is concatenated tensors, encrypted with a
key derived from their roots and the submitter's secret. The task's own start is a partial checkpoint
(`solvent.ml.training.checkpoints.partial_checkpoints`) whose listing holds that key. The key decrypts only what the
task's readers may read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from solvent.client import BlobFailed, Client
from solvent.connection.state_transfers import offer_blob
from solvent.machine.atomic_files import write_pieces
from solvent.ml.privacy.blobs import PlainBlobs, SealedBlobs
from solvent.ml.privacy.encryption import seal, sealed_size, unseal
from solvent.ml.training.checkpoints.partial_checkpoints import Elsewhere, cut_tensor, note_roots, pack_listing
from solvent.ml.training.hashing import hash_tensors, view_content
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.ml.training.weights.start_weights import find_sources, find_untouched
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.groups.storage import KEY_BYTES
from solvent.runtime.vm.check import CheckedProgram

TOO_LARGE = 413
"""The error code for a request of zero bytes of a blob that exists."""
_SEALED: dict[bytes, bytes] = {}
"""The blob root of each pack that this process has encrypted, by key."""


def choose_packs(train: CheckedProgram, init: CheckedProgram | None) -> list[list[str]]:
    """Group a task's initial tensors into packs: the frozen ones, and those that its init program computes with.

    The others, such as optimizer state, are the task's own.
    """
    untouched = find_untouched(train)
    if init is None:
        return [sorted(untouched)] if untouched else []
    sources = find_sources(init)
    frozen = {sources[name] for name in untouched if name in sources}
    computed = {name for name, _, _ in init.start_state} - set(sources.values())
    return [sorted(names) for names in (frozen, computed) if names]


def store_start(
    blobs: PlainBlobs, secret_key: bytes, key: bytes, state: Tensors, packs: Sequence[Sequence[str]]
) -> tuple[Item, ...]:
    """Upload a task's start, encrypted with ``key``, and any ``packs`` that the node lacks.

    Returns their blobs, the task's own first.
    """
    left_out = [
        entry for names in packs for entry in _store_pack(blobs, secret_key, {name: state[name] for name in names})
    ]
    names = {entry.name for entry in left_out}
    own = encode_tensors({name: array for name, array in state.items() if name not in names} | pack_listing(left_out))
    first = Item(blobs.put_blob(b"".join(seal(key, own)), secret_key), sealed_size(len(own)))
    return (first, *(Item(*blob) for blob in dict.fromkeys((entry.blob, entry.size) for entry in left_out)))


def open_blob(data: bytes | Path, key: bytes) -> bytes | bytearray:
    """Return the plain content of a blob of tensors, or of its file. Raises `ArtifactError`."""
    if len(key) not in (0, KEY_BYTES):
        raise ArtifactError(f"a pack's key must have {KEY_BYTES} bytes, got {len(key)}")
    if not key:
        return data.read_bytes() if isinstance(data, Path) else data
    content = bytearray()
    for piece in unseal((key,), data):
        content += piece
    return content


def fetch_omitted(
    blobs: PlainBlobs, sealed: Sequence[Item], have: Callable[[], Tensors], wanted: Sequence[Elsewhere]
) -> Tensors:
    """Fetch the tensors that a result's state file omits. Raises `ArtifactError` or `BlobFailed`.

    They come from ``have``, under any name, or else from their blobs, which must be among the ``sealed`` ones that the
    task starts from. If there are no such blobs, each tensor's blob is its root, whatever the file lists.
    """
    mine = note_roots(have())
    roots, layout = hash_tensors(mine), layout_of(mine)
    here = {(roots[name], *layout[name]): array for name, array in mine.items()}
    fetched, missing = Tensors(), dict[tuple[bytes, int, bytes], list[Elsewhere]]()
    for entry in wanted:
        if (entry.root, entry.dtype, entry.shape) in here:
            fetched[entry.name] = here[entry.root, entry.dtype, entry.shape]
        elif not sealed:
            missing.setdefault((entry.root, tensor_bytes(entry.dtype, entry.shape), b""), []).append(
                replace(entry, offset=0)
            )
        elif Item(entry.blob, entry.size) in sealed:
            missing.setdefault((entry.blob, entry.size, entry.key), []).append(entry)
        else:
            raise ArtifactError(f"the file lists tensor {entry.name!r} in a blob that does not belong to the task")
    for (blob, size, key), tensors in missing.items():
        content = open_blob(blobs.get_blob(blob, size), key)
        fetched |= {entry.name: cut_tensor(content, entry) for entry in tensors}
    return fetched


def _store_pack(blobs: PlainBlobs, secret_key: bytes, tensors: Tensors) -> list[Elsewhere]:
    """Store a pack. Tensors are sorted by root, so their names in a task do not matter."""
    roots, layout = hash_tensors(tensors), layout_of(tensors)
    arrays = {roots[name]: tensors[name] for name in sorted(tensors, key=roots.__getitem__)}
    key = blake2b(b"".join(arrays), key=secret_key, digest_size=KEY_BYTES, person=b"solvent:pack").digest()
    size = sealed_size(sum(array.nbytes for array in arrays.values()))
    if key in _SEALED and isinstance(blobs, Client):  # else it is finished work, which the next upload may evict
        offer_blob(blobs, _SEALED[key], size, secret_key)
    if key not in _SEALED or not _is_there(blobs, _SEALED[key]):
        with TemporaryDirectory(prefix="solvent-") as folder:  # a base model may not fit in memory twice
            write_pieces(plain := Path(folder) / "pack", _contents(arrays.values()))
            _SEALED[key] = SealedBlobs(blobs, lambda: (key,)).put_blob(plain, secret_key)
    offsets, end = dict[bytes, int](), 0
    for root, array in arrays.items():
        offsets[root], end = end, end + array.nbytes
    blob = _SEALED[key]
    return [Elsewhere(name, *layout[name], root, blob, size, offsets[root], key) for name, root in roots.items()]


def _contents(arrays: Iterable[np.ndarray]) -> Iterator[memoryview]:
    for array in arrays:
        yield view_content(array)
        page_out(array)


def _is_there(blobs: PlainBlobs, root: bytes) -> bool:
    try:
        blobs.get_blob(root, 0)
    except BlobFailed as error:
        return error.status == TOO_LARGE
    return True
