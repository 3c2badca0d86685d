"""Claiming a file waits only for those who ask about its lock, and not for ever."""

from __future__ import annotations

import fcntl
from pathlib import Path
from types import SimpleNamespace

import pytest

from solvent.machine import file_locks


@pytest.mark.parametrize(("kind", "waits"), [(fcntl.LOCK_SH, True), (fcntl.LOCK_EX, False)], ids=["asker", "owner"])
def test_a_claim_fails_if_another_lock_stays(
    kind: int, waits: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses = list[float]()
    monkeypatch.setattr(file_locks, "time", SimpleNamespace(sleep=pauses.append))
    with (tmp_path / "lock").open("w+") as other, (tmp_path / "lock").open("w") as own:
        fcntl.flock(other, kind)
        with pytest.raises(BlockingIOError):
            file_locks.claim_file(own)
    assert bool(pauses) == waits
