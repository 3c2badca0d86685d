"""A copy of a database that is written to meanwhile is whole, and as it was at one moment."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from solvent.chain.storage.db import Database, DatabaseError
from solvent.chain.storage.db_snapshot import copy_database

KEYS = 50
BATCHES = 20
"""Enough for LevelDB to start another log and to merge tables."""


@pytest.mark.extended
def test_a_copy_holds_whole_batches_up_to_some_moment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    written, disturbances = 0, 25
    copy_file = shutil.copyfile

    def write() -> None:
        nonlocal written
        for _ in range(BATCHES):
            written += 1
            value = written.to_bytes(8, "big") * 500
            database.write({key.to_bytes(1, "big"): value for key in range(KEYS)}, sync=False)

    def copy_and_write(source: Path, target: Path) -> None:
        nonlocal disturbances
        copy_file(source, target)
        if disturbances:
            disturbances -= 1
            write()

    monkeypatch.setattr(shutil, "copyfile", copy_and_write)
    with Database(tmp_path / "db") as database:
        database.write({b"first": b"1"})
        write()
        before = written
        copy_database(tmp_path / "db", tmp_path / "copy")
        with Database(tmp_path / "copy", create=False) as copy:
            values = {copy.get(key.to_bytes(1, "big")) for key in range(KEYS)}
            assert copy.get(b"first") == b"1"
        (value,) = values
        assert before < int.from_bytes((value or b"")[:8], "big") <= written
        write()
        assert database.get(b"first") == b"1", "the copy has damaged what it was made of"


def test_a_folder_that_is_not_a_database_is_not_copied(tmp_path: Path) -> None:
    with pytest.raises(DatabaseError, match="no database"):
        copy_database(tmp_path, tmp_path / "copy")


def test_copying_gives_up_on_a_database_that_keeps_changing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Database(tmp_path / "db") as database:
        database.write({b"first": b"1"})
        copy_file = shutil.copyfile

        def copy_and_lose(source: Path, target: Path) -> None:
            copy_file(source, target)
            raise FileNotFoundError(source)

        monkeypatch.setattr(shutil, "copyfile", copy_and_lose)
        with pytest.raises(DatabaseError, match="changes too fast"):
            copy_database(tmp_path / "db", tmp_path / "copy")
    assert not (tmp_path / "copy").exists()
