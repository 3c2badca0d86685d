"""Fixtures of the scenarios."""

import pytest


@pytest.fixture
def home(tmp_path, monkeypatch):
    """Give the test an empty data directory, with no runs or cached weights."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
