"""Demanded states of private tasks: encrypted for holders, and decrypted by readers.

The format of `solvent.ml.privacy.encryption` is for parties that trust each other. This one lets a reader prove to the
chain that a blob holds the wrong content (`solvent.runtime.sealed_tensors`). It costs 0.5 ms per 4 KiB, and few states
need it.
"""

from __future__ import annotations

from solvent.ml.training.tensors import ArtifactError
from solvent.runtime import vrf
from solvent.runtime.commitments import CHUNK_BYTES, tensor_tree
from solvent.runtime.pallets.disputes import Part
from solvent.runtime.sealed_tensors import cover_part, find_above, hash_part, name_of, part_counts, part_input


class OtherTensor(ArtifactError):
    """The holders' data is not the tensor: ``part`` does not match its parent's commitment."""

    def __init__(self, item: int, part: int) -> None:
        super().__init__(f"part {part} of encrypted tensor {item} does not match its commitment")
        self.item, self.part = item, part


def seal_tensor(seed: bytes, placement: bytes, item: int, content: bytes) -> bytes:
    """Encrypt a tensor for its holders."""
    parts = [content[start : start + CHUNK_BYTES] for start in range(0, max(len(content), 1), CHUNK_BYTES)]
    first, counts = 0, part_counts(len(content))
    for count in counts[:-1]:
        names = [hash_part(len(content), first + place, parts[first + place]) for place in range(count)]
        above = b"".join(names)
        parts += [above[start : start + CHUNK_BYTES] for start in range(0, len(above), CHUNK_BYTES)]
        first += count
    if len(counts) > 1:
        parts = [part.ljust(CHUNK_BYTES, b"\0") for part in parts]
    return b"".join(_cover(seed, placement, item, place, part) for place, part in enumerate(parts))


def open_tensor(seed: bytes, placement: bytes, item: int, sealed: bytes, size: int, root: bytes) -> bytes:
    """Decrypt the ``size`` bytes of the tensor with this ``root``. Raises `OtherTensor`."""
    plain = [_cover(seed, placement, item, place, part) for place, part in enumerate(_cut(sealed))]
    for place in reversed(range(len(plain))):
        above = find_above(size, place)
        named = root if above is None else name_of(size, place, plain[above])
        if hash_part(size, place, plain[place]) != named:
            raise OtherTensor(item, place)
    return b"".join(plain)[:size]


def show_part(seed: bytes, placement: bytes, item: int, sealed: bytes, size: int, part: int) -> tuple[Part, ...]:
    """Build the evidence that proves to the chain that a part is wrong."""
    above, tree, pieces = find_above(size, part), tensor_tree(sealed), _cut(sealed)
    return tuple(
        Part(pieces[place], tree.path(place), vrf.prove(seed, part_input(placement, item, place)))
        for place in ((part,) if above is None else (part, above))
    )


def _cut(sealed: bytes) -> list[bytes]:
    return [sealed[start : start + CHUNK_BYTES] for start in range(0, max(len(sealed), 1), CHUNK_BYTES)]


def _cover(seed: bytes, placement: bytes, item: int, place: int, part: bytes) -> bytes:
    return cover_part(vrf.output(vrf.prove(seed, part_input(placement, item, place))), part)
