"""Atomic writes leave out blocks of zeros, and read back the same."""

import errno
import fcntl
import os
import random
from pathlib import Path

import pytest

from solvent.machine import atomic_files
from solvent.machine.atomic_files import PRIVATE, delete_abandoned, write_pieces, writing_atomically

MIB = 1024 * 1024


@pytest.mark.parametrize("is_cached", [True, False])
def test_pieces_with_zeros_anywhere_read_back_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_cached: bool
) -> None:
    monkeypatch.setattr(atomic_files, "DIRECT_BYTES", 64 * 1024)
    draw = random.Random(0)
    for _ in range(50):
        runs = [draw.choice([b"\0", b"\1"]) * draw.choice([0, 1, 32_767, 32_768, 100_000]) for _ in range(5)]
        content = b"".join(runs)
        cut = draw.randint(0, len(content))
        write_pieces(
            tmp_path / "file", [content[:cut], memoryview(content)[cut:]], is_synced=False, is_cached=is_cached
        )
        assert (tmp_path / "file").read_bytes() == content


@pytest.mark.parametrize("is_cached", [True, False])
def test_zeros_are_not_written(tmp_path: Path, is_cached: bool) -> None:
    probe = tmp_path / "probe"
    probe.touch()
    os.truncate(probe, MIB)
    if probe.stat().st_blocks:
        pytest.skip("this file system has no holes")
    write_pieces(tmp_path / "file", [b"header", bytes(4 * MIB)], is_cached=is_cached)
    status = (tmp_path / "file").stat()
    assert status.st_size == 6 + 4 * MIB
    assert status.st_blocks * 512 < MIB


def test_only_the_end_of_an_uncached_file_passes_the_page_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (tmp_path / "probe").open("wb") as probe:
        if not atomic_files._set_direct(probe.fileno(), is_direct=True):
            pytest.skip("this file system has no direct I/O")
    cached = []
    write = os.write

    def count(descriptor: int, content: memoryview) -> int:
        if not fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DIRECT:
            cached.append(len(content))
        return write(descriptor, content)

    monkeypatch.setattr(atomic_files, "DIRECT_BYTES", 64 * 1024)
    monkeypatch.setattr(os, "write", count)
    write_pieces(tmp_path / "file", [b"header", b"x" * MIB], is_synced=False, is_cached=False)
    assert sum(cached) <= len(b"header")


def test_a_file_system_without_direct_io_gets_ordinary_writes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    control = fcntl.fcntl

    def refuse(descriptor: int, command: int, argument: int = 0) -> int:
        if command == fcntl.F_SETFL:
            raise OSError(errno.EINVAL, "Invalid argument")
        return control(descriptor, command)

    monkeypatch.setattr(fcntl, "fcntl", refuse)
    write_pieces(tmp_path / "file", [b"header", b"x" * MIB], is_synced=False, is_cached=False)
    assert (tmp_path / "file").read_bytes() == b"header" + b"x" * MIB


@pytest.mark.parametrize("is_cached", [True, False])
def test_a_cleared_file_keeps_nothing_in_its_holes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_cached: bool
) -> None:
    monkeypatch.setattr(atomic_files, "DIRECT_BYTES", 64 * 1024)
    with writing_atomically(tmp_path / "file", PRIVATE, is_cached) as file:
        file.write(b"x" * (MIB + 5))
        assert file.tell() == MIB + 5
        file.clear()
        file.write(bytes(MIB) + b"end")
        file.finish()
        assert not (tmp_path / "file").exists()
    assert (tmp_path / "file").read_bytes() == bytes(MIB) + b"end"


def test_only_a_temporary_file_without_a_writer_is_deleted(tmp_path: Path) -> None:
    path = tmp_path / "file"
    (tmp_path / ".file.0").write_bytes(b"of a killed process")
    with writing_atomically(path, PRIVATE, is_cached=True) as file:
        file.write(b"content")
        delete_abandoned(path)
        file.finish()
    assert {other: other.read_bytes() for other in tmp_path.iterdir()} == {path: b"content"}
