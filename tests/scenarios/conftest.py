"""Fixtures of the scenarios."""

import pytest

from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import worker_version


@pytest.fixture
def home(tmp_path, monkeypatch):
    """Give the test an empty data directory, with no runs or cached weights."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))


@pytest.fixture(autouse=True)
def current_workers(monkeypatch):
    """Let the workers on a `DirectChain` declare its runtime version, whether or not that is sealed yet."""

    def declare(chain_version: int) -> int:
        return chain_version if chain_version == system.RULES_VERSION else worker_version(chain_version)

    for module in ("registration", "inputs.task_inputs"):
        monkeypatch.setattr(f"solvent.ml.workers.{module}.worker_version", declare)
