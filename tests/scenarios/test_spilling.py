"""A cheap task cannot keep a verifier out of other audits by taking its memory."""

from __future__ import annotations

import mmap
from functools import partial
from pathlib import Path

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.exact.backend import allocate
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.resources.limits import Limits, Need, NoRoom, Reservations
from solvent.ml.workers.verifier import Verifier
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.parameters import TOKEN

DUST, REAL = bytes([1]) * 32, bytes([2]) * 32
HOLDERS = ("//Holder0", "//Holder1", "//Holder2")


def fill(folder: Path, disk: int = 1000, unloads: bool = True) -> Reservations:
    reservations = Reservations(folder, Limits(100, disk), unload=lambda task: unloads)
    reservations.admit(DUST, Need(100, 10, stake=5))
    return reservations


def test_a_spilled_task_computes_on_disk_also_after_a_restart(tmp_path: Path) -> None:
    reservations = fill(tmp_path)
    reservations.admit(REAL, Need(80, 10, stake=6))
    restarted = Reservations(tmp_path, reservations.limits)
    restarted.admit(REAL, Need(80, 10, stake=6))
    restarted.admit(DUST, Need(100, 10, stake=5))
    assert reservations.reserved_memory() == restarted.reserved_memory() == 80
    with restarted.working(DUST):
        spilled = allocate(4096)
    with restarted.working(REAL):
        assert allocate(4096).base is None
    assert isinstance(spilled.base.obj, mmap.mmap)
    assert spilled.flags.writeable
    assert not spilled.any()


def test_a_spilled_task_that_is_not_owed_returns_only_within_the_limits(tmp_path: Path) -> None:
    reservations = fill(tmp_path, disk=120)
    reservations.admit(REAL, Need(80, 10, stake=6))
    reservations.hold([REAL])
    with pytest.raises(NoRoom, match="disk"):
        reservations.admit(DUST, Need(100, 11))


def test_a_task_keeps_its_memory_if_it_stakes_as_much_is_at_work_or_has_no_disk(tmp_path: Path) -> None:
    with pytest.raises(NoRoom, match="memory"):
        fill(tmp_path).admit(REAL, Need(80, 10, stake=5))
    with pytest.raises(NoRoom, match="memory"):
        fill(tmp_path, unloads=False).admit(REAL, Need(80, 10, stake=6))
    with (reservations := fill(tmp_path)).working(DUST), pytest.raises(NoRoom, match="memory"):
        reservations.admit(REAL, Need(80, 10, stake=6))
    with pytest.raises(NoRoom, match="disk"):
        fill(tmp_path, disk=119).admit(REAL, Need(80, 10, stake=6))
    assert not list(tmp_path.iterdir())


@pytest.mark.extended
def test_a_verifier_that_a_cheap_task_fills_still_catches_a_cheat() -> None:
    people = ("//Submitter", "//Dust", "//Cheat", "//DustSolver", "//Verifier", *HOLDERS)
    settings = {"market": {"forced_rarity": 2**31}}
    rules = Rules.of(system.RULES_VERSION)
    with PalletMarket(rules, "mainnet", dict.fromkeys(people, 10**6 * TOKEN), 1, 1, settings) as market:
        for name in HOLDERS:
            market.holder(name)
        with market.fork() as trial:
            one = trial.submit("//Submitter", TaskTerms())
            trial.step()
            limits = Limits(tasks.FOOTPRINTS.get(trial.state, one).memory * 3 // 2, 2**40)
        build = partial(Verifier, offer=Offer(10_000, 100_000 * TOKEN, 4))
        verifier = market.enrol("//Verifier", "verifier", build, limits=limits)
        market.solver("//DustSolver", price=1, bond=1_000 * TOKEN)
        market.run(lambda: market.number > 5)
        dust = market.submit("//Dust", TaskTerms(segments=1, interval=2, audits=1, price_limit=10_000, salt=1))
        market.run(lambda: (board := proofs.AUDITS.get(market.state, dust)) is not None and board.phase == "window")
        market.solver("//Cheat", "corrupt", price=20_000, step=1)
        real = market.submit("//Submitter", TaskTerms(audits=10, fee=1_000 * TOKEN))
        market.run(lambda: (task := tasks.TASKS.get(market.state, real)) is not None and bool(task.slashes))
        assert [name for name in verifier.session.log.names() if name in ("spilled", "declined")] == ["spilled"]
