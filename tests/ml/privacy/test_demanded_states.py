"""Encrypted states at holders: readers decrypt them, and can prove on chain that one is wrong."""

from __future__ import annotations

import pytest

from solvent.ml.privacy.demanded_states import OtherTensor, open_tensor, seal_tensor, show_part
from solvent.runtime.commitments import CHUNK_BYTES, chunk_count, chunk_leaf, tensor_root
from solvent.runtime.crypto import public_key
from solvent.runtime.encrypted_tensors import (
    FAN_OUT,
    child_hash,
    decrypt_part,
    find_parent,
    hash_part,
    part_counts,
    part_input,
    sealed_tensor_bytes,
)
from solvent.runtime.trees import verify_path

SEED, PLACEMENT, ITEM = bytes([7]) * 32, bytes([8]) * 32, 3
SIZES = (4, CHUNK_BYTES, CHUNK_BYTES + 4, 5 * CHUNK_BYTES, FAN_OUT * CHUNK_BYTES, (FAN_OUT + 1) * CHUNK_BYTES + 8)


def content(size: int) -> bytes:
    return b"".join(number.to_bytes(4, "little") for number in range(size // 4))


def is_right(sealed: bytes, size: int, root: bytes, part: int) -> bool:
    """What the chain finds, given no more than it is shown."""
    shown, above = show_part(SEED, PLACEMENT, ITEM, sealed, size, part), find_parent(size, part)
    places = (part,) if above is None else (part, above)
    plain = []
    for place, one in zip(places, shown, strict=True):
        width = chunk_count(len(sealed))
        assert verify_path(tensor_root(sealed), width, place, chunk_leaf(one.data), one.path)
        found = decrypt_part(public_key(SEED), part_input(PLACEMENT, ITEM, place), one.proof, one.data)
        assert found is not None
        plain.append(found)
    return hash_part(size, part, plain[0]) == (root if above is None else child_hash(size, part, plain[1]))


@pytest.mark.parametrize("size", SIZES)
def test_readers_can_decrypt_an_encrypted_tensor_and_cannot_reject_any_part_of_it(size: int) -> None:
    data, root = content(size), tensor_root(content(size))
    sealed = seal_tensor(SEED, PLACEMENT, ITEM, data)
    assert len(sealed) == sealed_tensor_bytes(size)
    assert data[:16] not in sealed
    assert open_tensor(SEED, PLACEMENT, ITEM, sealed, size, root) == data
    parts = sum(part_counts(size))
    assert all(is_right(sealed, size, root, part) for part in {0, parts // 2, parts - 2, parts - 1} if part >= 0)


@pytest.mark.extended
@pytest.mark.parametrize("size", SIZES)
def test_any_change_to_an_encrypted_tensor_can_be_proved_on_chain(size: int) -> None:
    data, root = content(size), tensor_root(content(size))
    sealed = seal_tensor(SEED, PLACEMENT, ITEM, data)
    another = seal_tensor(SEED, PLACEMENT, ITEM, data[:-1] + b"\xff")
    for wrong in (
        bytes([sealed[0] ^ 1]) + sealed[1:],
        sealed[: len(sealed) // 2] + bytes(len(sealed) - len(sealed) // 2),
        another,
        bytes(len(sealed)),
    ):
        with pytest.raises(OtherTensor) as found:
            open_tensor(SEED, PLACEMENT, ITEM, wrong, size, root)
        assert not is_right(wrong, size, root, found.value.part)


def test_a_key_decrypts_one_part_of_one_placement() -> None:
    size = 2 * CHUNK_BYTES
    sealed = seal_tensor(SEED, PLACEMENT, ITEM, content(size))
    first = show_part(SEED, PLACEMENT, ITEM, sealed, size, 0)[0]
    public = public_key(SEED)
    for given in (part_input(PLACEMENT, ITEM, 1), part_input(PLACEMENT, 0, 0), part_input(bytes(32), ITEM, 0)):
        assert decrypt_part(public, given, first.proof, first.data) is None
    assert decrypt_part(public_key(bytes(32)), part_input(PLACEMENT, ITEM, 0), first.proof, first.data) is None
