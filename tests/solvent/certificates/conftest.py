"""Settled tasks that several test files share: on a development chain, and on a network with validators."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import NamedTuple

import pytest

from solvent.bench.market.harness.network import NetworkMarket, initial_snapshot
from tests.solvent.certificates.chains import PEOPLE, PLAN, Site, start_development


class Settled(NamedTuple):
    site: Site
    task: bytes
    original: Path

    def copy(self, folder: Path) -> Path:
        """Return a copy of the certified folder that a test may change."""
        return Path(shutil.copytree(self.original, folder))


def settle(site: Site, folder: Path) -> Settled:
    name = site.settle(PLAN)
    return Settled(site, name, site.certify(name, folder / "model"))


@pytest.fixture(scope="package")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Settled:
    folder = tmp_path_factory.mktemp("dev")
    return settle(start_development(folder), folder)


@pytest.fixture(scope="package")
def network(tmp_path_factory: pytest.TempPathFactory) -> Settled:
    """Three validators, whose set changes every 16 slots."""
    folder, consensus = tmp_path_factory.mktemp("network"), {"epoch_slots": 8, "era_sessions": 2}
    market = NetworkMarket(
        folder, initial_snapshot(PEOPLE, {"consensus": consensus, "market": {"challenge_blocks": 4}})
    )
    market.run(lambda: market.number >= 2)
    return settle(Site(market, market.machines[0].ledger, market.genesis), folder)
