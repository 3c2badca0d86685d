"""Sealed files: they open as they were, with one of the keys, and not when anything was changed."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.privacy.encryption import HEADER_BYTES, PIECE_BYTES, TAG_BYTES, is_sealed, seal, sealed_size, unseal
from solvent.ml.privacy.keys import make_key, open_keys, public_keys, seal_keys
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.codec import replace
from solvent.runtime.crypto import NotForThisKey, public_key
from solvent.runtime.pallets.groups import Readers

OLD, NEW, OTHER = (bytes([number]) * 32 for number in range(3))


@pytest.mark.parametrize("size", [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES])
def test_bytes_and_files_are_encrypted_alike_and_round_trip(size: int, tmp_path: Path) -> None:
    data = (b"0123456789abcde" * (size // 15 + 1))[:size]
    plain, file = tmp_path / "plain", tmp_path / "sealed"
    plain.write_bytes(data)
    sealed = b"".join(seal(OLD, data))
    file.write_bytes(sealed)
    assert b"".join(seal(OLD, plain)) == sealed, "a worker that comes back seals the same bytes"
    assert b"".join(seal(NEW, data)) != sealed
    assert len(sealed) == sealed_size(size)
    assert is_sealed(sealed)
    assert is_sealed(file)
    assert not is_sealed(plain)
    for keys in ((OLD,), (OLD, NEW), (OTHER, OLD, NEW)):
        assert b"".join(unseal(keys, sealed)) == b"".join(unseal(keys, file)) == data


def test_a_changed_truncated_or_reordered_file_does_not_decrypt() -> None:
    sealed = b"".join(seal(OLD, bytes(2 * PIECE_BYTES + 5)))
    piece = PIECE_BYTES + TAG_BYTES
    head, first, second, last = (
        sealed[:HEADER_BYTES],
        sealed[HEADER_BYTES : HEADER_BYTES + piece],
        sealed[HEADER_BYTES + piece : HEADER_BYTES + 2 * piece],
        sealed[HEADER_BYTES + 2 * piece :],
    )
    flipped = bytes([first[0] ^ 1]) + first[1:]
    for wrong in (
        head,
        head + first + second,
        head + second + first + last,
        head + flipped + second + last,
        head + first + second + last[:-1],
        sealed + b"0",
        head[:-1] + b"0" + sealed[HEADER_BYTES:],
    ):
        with pytest.raises(ArtifactError):
            b"".join(unseal((OLD,), wrong))
    with pytest.raises(ArtifactError, match="any of 2 keys"):
        b"".join(unseal((NEW, OTHER), sealed))


def test_only_readers_decrypt_the_keys_of_a_task() -> None:
    keys = (make_key(), make_key())
    seeds = [bytes([number]) * 32 for number in range(3)]
    submitter, reader, stranger = map(public_key, seeds)
    readers = Readers(submitter, "", seal_keys(keys, (submitter, reader)), (), public_keys(keys))
    assert [open_keys(readers, seed) for seed in seeds[:2]] == [keys, keys]
    with pytest.raises(ArtifactError, match="allowlist"):
        open_keys(readers, seeds[2])
    with pytest.raises(ArtifactError, match="do not match"):
        open_keys(replace(readers, publics=(submitter,)), seeds[0])
    with pytest.raises(NotForThisKey, match="public key"):
        seal_keys(keys, (bytes([2]) + bytes(31),))
    assert stranger not in {one.account for one in readers.keys}
