"""Leases on a development chain, whose blocks a test can make at will."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from solvent.runtime.releases.versions import import_runtime, newest_version


def grant_short_leases(monkeypatch: pytest.MonkeyPatch, blocks: int) -> None:
    """Let a node in this process, on the newest runtime, give all workers leases of so many blocks."""
    leases = import_runtime(newest_version(), "pallets.workers.leases")
    as_on_a_network = vars(leases.system) | {"has_one_author": lambda state: False}
    monkeypatch.setattr(leases, "system", SimpleNamespace(**as_on_a_network))
    monkeypatch.setattr(leases, "LEASE_BLOCKS", blocks)
    monkeypatch.setattr(leases, "LONG_LEASE_BLOCKS", blocks)
