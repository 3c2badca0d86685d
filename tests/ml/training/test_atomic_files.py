"""Atomic writes leave out blocks of zeros, and read back the same."""

import os
import random
from pathlib import Path

import pytest

from solvent.ml.training.atomic_files import write_pieces

MIB = 1024 * 1024


def test_pieces_with_zeros_anywhere_read_back_the_same(tmp_path: Path) -> None:
    draw = random.Random(0)
    for _ in range(50):
        runs = [draw.choice([b"\0", b"\1"]) * draw.choice([0, 1, 32_767, 32_768, 100_000]) for _ in range(5)]
        content = b"".join(runs)
        cut = draw.randint(0, len(content))
        write_pieces(tmp_path / "file", [content[:cut], memoryview(content)[cut:]], is_synced=False)
        assert (tmp_path / "file").read_bytes() == content


def test_zeros_are_not_written(tmp_path: Path) -> None:
    probe = tmp_path / "probe"
    probe.touch()
    os.truncate(probe, MIB)
    if probe.stat().st_blocks:
        pytest.skip("this file system has no holes")
    write_pieces(tmp_path / "file", [b"header", bytes(4 * MIB)])
    status = (tmp_path / "file").stat()
    assert status.st_size == 6 + 4 * MIB
    assert status.st_blocks * 512 < MIB
