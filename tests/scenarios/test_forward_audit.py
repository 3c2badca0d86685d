"""The default audit with the shipped workers: one verifier replays everything, from its own results alone."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.extrinsics.default_bonds import DEFAULT_BONDS
from solvent.ml.workers.audit import replaying
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.runtime.pallets import disputes, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN

SUBMITTER, SOLVER, VERIFIER = "//Submitter", "//Solver", "//Verifier"
FULL = TaskTerms(fee=100 * TOKEN, audits=1, full_audit=True)


@contextmanager
def open_market(preset: str = "dev", version: int = system.RULES_VERSION) -> Iterator[PalletMarket]:
    """Yield a market without holders, whose solver and verifier have the default bonds."""
    funds = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER), 20_000 * TOKEN)
    parameters = {"blobs": {"receipts": 0}, "market": {"forced_rarity": 10**9}}
    with PalletMarket(Rules.of(version), preset, funds, parameters=parameters) as market:
        market.price = 1
        market.solver(SOLVER, bond=DEFAULT_BONDS[workers.SOLVER])
        market.verifier(VERIFIER, bond=DEFAULT_BONDS[workers.VERIFIER])
        market.play(lambda: False, 5)
        yield market
        market.check()


@pytest.fixture
def fetched(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The segments whose start an auditor has asked others for. Nobody serves one."""
    segments: list[int] = []

    def withhold(*arguments):
        segments.append(arguments[-1])
        raise StateMissing(arguments[-1], "withheld")

    monkeypatch.setattr(replaying, "fetch_start", withhold)
    return segments


def list_replayed(market: PalletMarket) -> list[int]:
    recent = market.workers[VERIFIER].session.log.recent
    return [fields["segment"] for name, fields in recent if name == "segment_replayed"]


def test_a_verifier_replays_each_segment_once_and_fetches_no_checkpoint(fetched: list[int]) -> None:
    with open_market() as market:
        first = market.submit(SUBMITTER, FULL)
        market.run_to_status(first, "settled")
        assert list_replayed(market) == list(range(11))

        market.run_to_status(market.submit(SUBMITTER, FULL._replace(base=first, salt=1)), "settled")
        assert list_replayed(market)[11:] == list(range(1, 11))
        assert fetched == []


@pytest.mark.parametrize("false_segments", [(1,), (4, 7), (10,)])
def test_the_first_false_segment_is_refuted_without_a_checkpoint_of_the_solver(
    fetched: list[int], false_segments: tuple[int, ...]
) -> None:
    with open_market() as market:
        market.set_conduct(SOLVER, false_segments=false_segments)
        task_id = market.submit(SUBMITTER, FULL)
        market.run_to_status(task_id, "disputed")
        market.run(lambda: bool(list(disputes.GAMES.keys(market.state))))
        assert proofs.AUDITS.get(market.state, task_id).audits[0].failed == false_segments[:1]

        task = market.run_to_status(task_id, "pooled")
        assert [(slash.account, slash.amount) for slash in task.slashes] == [
            (account(SOLVER), task.estimate.solver_lock)
        ]
        assert list_replayed(market) == list(range(false_segments[0] + 1))
        assert fetched == []


@pytest.mark.usefixtures("fetched")
def test_a_verifier_recomputes_a_state_of_its_own_that_is_damaged(monkeypatch: pytest.MonkeyPatch) -> None:
    holds_forward = replaying.Replayer.holds_forward
    damaged = []

    def damage_once(replayer, proved, segment, activations):
        if segment == 6 and not damaged:
            damaged.append(replayer._state_path(proved, segment))
            damaged[0].write_bytes(b"damaged")
        return holds_forward(replayer, proved, segment, activations)

    monkeypatch.setattr(replaying.Replayer, "holds_forward", damage_once)
    with open_market() as market:
        task = market.run_to_status(market.submit(SUBMITTER, FULL), "settled")
        assert (len(damaged), task.slashes) == (1, ())
        assert market.workers[VERIFIER].session.log.names().count("state_recomputed") == 1


@pytest.mark.parametrize(("verifiers", "share"), [(1, 10), (3, 4)])
def test_a_verifier_gets_the_time_and_needs_the_disk_of_its_share(verifiers: int, share: int) -> None:
    terms = FULL._replace(verifiers=verifiers, training_blocks=50_000)
    with open_market() as market:
        full = market.submit(SUBMITTER, terms)
        sampled = market.submit(SUBMITTER, terms._replace(full_audit=False, salt=1))
        market.step()
        assert market.task(full).estimate.verdict_blocks == 5_000 * share
        assert market.task(sampled).estimate.verdict_blocks < 1_000

        plain, keeping = (tasks.FOOTPRINTS.get(market.state, task_id) for task_id in (sampled, full))
        assert keeping.of(workers.SOLVER) == plain.of(workers.SOLVER)
        assert keeping.of(workers.VERIFIER).disk == plain.disk + plain.checkpoints * (share + 1) // 11


@pytest.mark.parametrize("segments", [10, 100])
def test_default_bonds_cover_a_private_task_whose_sampled_audit_bonds_of_a_thousand_did(segments: int) -> None:
    def find_locks(terms: TaskTerms, version: int) -> dict[str, int]:
        with open_market("mainnet", version) as market:
            task_id = market.submit(SUBMITTER, terms)
            market.step()
            task = market.task(task_id)
            return {role: tasks.reservation_of(market.state, task, role).total for role in workers.ROLES}

    terms = TaskTerms(fee=280 * TOKEN if segments == 10 else 480 * TOKEN, segments=segments, training_blocks=500)
    assert 950 * TOKEN < max(find_locks(terms, 7).values()) <= 1_000 * TOKEN
    full = find_locks(terms._replace(full_audit=True, audits=1), system.RULES_VERSION)
    assert full[workers.SOLVER] <= DEFAULT_BONDS[workers.SOLVER]
    assert 2 * full[workers.VERIFIER] <= DEFAULT_BONDS[workers.VERIFIER]
