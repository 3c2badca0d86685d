"""Demanded states of private tasks: encrypted for holders, and decrypted by readers.

The format of `solvent.ml.privacy.encryption` is for parties that trust each other. This one lets a reader prove to the
chain that a blob holds the wrong content (`solvent.runtime.encrypted_tensors`). It costs 0.5 ms per 4 KiB, and few
states need it.
"""

from __future__ import annotations

from solvent.ml.training.tensors import ArtifactError
from solvent.runtime import vrf
from solvent.runtime.commitments import CHUNK_BYTES, tensor_tree
from solvent.runtime.encrypted_tensors import child_hash, find_parent, hash_part, mask_part, part_counts, part_input
from solvent.runtime.pallets.disputes import Part


class OtherTensor(ArtifactError):
    """The holders' data is not the tensor: ``part`` does not match its parent's commitment."""

    def __init__(self, item: int, part: int) -> None:
        super().__init__(f"part {part} of encrypted tensor {item} does not match its commitment")
        self.item = item
        self.part = part


def seal_tensor(secret_key: bytes, placement: bytes, item: int, content: bytes) -> bytes:
    """Encrypt a tensor for its holders."""
    parts = _cut(content)
    counts = part_counts(len(content))
    first = 0
    for count in counts[:-1]:
        hashes = [hash_part(len(content), first + index, parts[first + index]) for index in range(count)]
        parent_level = b"".join(hashes)
        parts += [parent_level[start : start + CHUNK_BYTES] for start in range(0, len(parent_level), CHUNK_BYTES)]
        first += count
    if len(counts) > 1:
        parts = [part.ljust(CHUNK_BYTES, b"\0") for part in parts]
    return b"".join(_cover(secret_key, placement, item, index, part) for index, part in enumerate(parts))


def open_tensor(secret_key: bytes, placement: bytes, item: int, sealed: bytes, size: int, root: bytes) -> bytes:
    """Decrypt the ``size`` bytes of the tensor with this ``root``. Raises `OtherTensor`."""
    plain = [_cover(secret_key, placement, item, index, part) for index, part in enumerate(_cut(sealed))]
    for index in reversed(range(len(plain))):
        parent = find_parent(size, index)
        expected = root if parent is None else child_hash(size, index, plain[parent])
        if hash_part(size, index, plain[index]) != expected:
            raise OtherTensor(item, index)
    return b"".join(plain)[:size]


def show_part(secret_key: bytes, placement: bytes, item: int, sealed: bytes, size: int, part: int) -> tuple[Part, ...]:
    """Build the evidence that proves to the chain that a part is wrong."""
    parent = find_parent(size, part)
    indices = (part,) if parent is None else (part, parent)
    tree = tensor_tree(sealed)
    pieces = _cut(sealed)
    return tuple(
        Part(pieces[index], tree.path(index), vrf.prove(secret_key, part_input(placement, item, index)))
        for index in indices
    )


def _cut(data: bytes) -> list[bytes]:
    return [data[start : start + CHUNK_BYTES] for start in range(0, max(len(data), 1), CHUNK_BYTES)]


def _cover(secret_key: bytes, placement: bytes, item: int, index: int, part: bytes) -> bytes:
    return mask_part(vrf.output(vrf.prove(secret_key, part_input(placement, item, index))), part)
