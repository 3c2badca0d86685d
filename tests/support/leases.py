"""Leases on a development chain, whose blocks a test can make at will."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from solvent.runtime.pallets import system
from solvent.runtime.pallets.workers import leases


def grant_short_leases(monkeypatch: pytest.MonkeyPatch, blocks: int) -> None:
    """Let a node in this process, on the draft runtime, give all workers leases of so many blocks."""
    as_on_a_network = vars(system) | {"has_one_author": lambda state: False}
    monkeypatch.setattr(leases, "system", SimpleNamespace(**as_on_a_network))
    monkeypatch.setattr(leases, "LEASE_BLOCKS", blocks)
    monkeypatch.setattr(leases, "LONG_LEASE_BLOCKS", blocks)
