from __future__ import annotations

from pathlib import Path

import pytest


@pytest.fixture(autouse=True)
def _own_journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Or one test could resume the journal of another."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
