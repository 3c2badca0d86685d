"""A run keeps the pool that its estimate showed, and says so whenever it continues with another."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from solvent import Run
from solvent.bench.market.shard_faults import REQUEST, SOURCE, TurnTakingClient
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.submitter import Request, Submitter, retry
from solvent.ml.submitter.engine import pay_once
from solvent.ml.submitter.errors import JournalUnreadable, PartFailed
from solvent.ml.submitter.matching import detection_guarantee
from solvent.ml.submitter.matching.worker_snapshot import SNAPSHOT_FILE
from solvent.ml.submitter.pricing import audit_sizing
from solvent.ml.submitter.pricing.offer import make_offer
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets import tasks, workers
from tests.scenarios.direct_stages import ReadyStage
from tests.scenarios.market import BOND, SUBMITTER, DirectChain, Market
from tests.support.chain import secret_key_of
from tests.support.submitting import submit_task

pytestmark = pytest.mark.extended
OTHERS = ("//Solver2", "//Mallory", "//Whistle")
"""Three more verifiers."""


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("compiled")
    (folder / "model.py").write_text(SOURCE)
    return capture(folder / "model.py", folder / "out")


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ReadyStage:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(retry, "FIRST_PAUSE", 0.0)
    stage = ReadyStage(tmp_path, Market(tmp_path, DirectChain({"market": {"pool_blocks": 40}})))
    stage.enter("Solver1", SolverStrategy(), 4)
    stage.turn()  # the verifiers declare their version
    return stage


@pytest.fixture
def client(stage: ReadyStage) -> Any:
    return TurnTakingClient(stage.market.chain, stage.turn)


@pytest.fixture
def logged(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    lines: list[str] = []
    for module in (pay_once, detection_guarantee):
        monkeypatch.setattr(module, "log", lambda event: lines.append(str(event)))
    return lines


def start(client: Any, bundle: Bundle, request: Request = REQUEST) -> Run:
    run = Run.create(secret_key_of(SUBMITTER), client, bundle.folder, request=request)
    run.start(10 * run.quote.total)
    return run


def reopen(run: Run) -> Run:
    return Run.open(run.folder, secret_key_of(SUBMITTER), run.client)


def raise_asks(stage: ReadyStage, client: Any, names: tuple[str, ...]) -> None:
    """Take verifiers out of the pool without making them absent."""
    for name in names:
        del stage.market.workers[name]
        assert client.wait(client.submit(secret_key_of(name), "workers", workers.SetAsk("verifier", 10**9, 4))).ok


def add_small_verifiers(stage: ReadyStage, client: Any, bundle: Bundle) -> Request:
    """Leave only verifiers that cannot take the whole audit of the returned request."""
    request = replace(REQUEST, audits=4, price_limit=10**6)
    lock = make_offer(client, bundle, request).estimate.verifier_lock
    request = replace(request, price_limit=10**6 * BOND * 5 // (4 * lock))
    for name in OTHERS:
        stage.market.verifier(name).turn()
    return request


def test_a_task_expires_without_the_pool_of_its_run_and_a_retry_states_the_new_one(
    stage: ReadyStage, client: Any, bundle: Bundle, logged: list[str]
) -> None:
    for name in OTHERS:
        stage.market.verifier(name).turn()
    run = start(client, bundle)
    required = run.quote.guarantees[0].requirements.pool_stake
    raise_asks(stage, client, OTHERS)

    run = reopen(run)
    (task,) = run.submit_round()
    assert client.read(tasks.REQUIREMENTS, task).pool_stake == required > 0
    with pytest.raises(PartFailed, match="ended as expired"):
        run.result()

    run.retry()
    assert logged[-1].startswith("A task has expired, so this replaces the estimate. 2 of 5 verifiers, with 40% of")
    assert "Warning: Under half" in logged[-1]
    assert client.read(tasks.REQUIREMENTS, reopen(run).result().name).pool_stake == BOND


@pytest.mark.thorough(except_cases=["too few"])
@pytest.mark.parametrize("leaving", [OTHERS, OTHERS[:1]], ids=["too few", "enough"])
def test_a_cancelled_task_gets_todays_pool_only_if_it_would_wait_again(
    stage: ReadyStage, client: Any, bundle: Bundle, logged: list[str], leaving: tuple[str, ...]
) -> None:
    for name in OTHERS:
        stage.market.verifier(name).turn()
    run = start(client, bundle)
    required = run.quote.guarantees[0].requirements.pool_stake
    raise_asks(stage, client, leaving)
    (task,) = run.submit_round()
    assert client.wait(client.submit(secret_key_of(SUBMITTER), "tasks", tasks.Cancel(task))).ok

    reopen(run).retry()
    (task,) = reopen(run).submit_round()
    has_too_few = leaving == OTHERS
    assert client.read(tasks.REQUIREMENTS, task).pool_stake == (BOND if has_too_few else required)
    assert any("this replaces the estimate" in line for line in logged) == has_too_few


def test_a_run_without_a_snapshot_is_priced_for_the_workers_of_today(
    stage: ReadyStage, client: Any, bundle: Bundle
) -> None:
    run = start(client, bundle, add_small_verifiers(stage, client, bundle))
    (run.folder / SNAPSHOT_FILE).unlink()
    assert reopen(run).quote.rounds[0][0].offer.spec.verifiers == 2


def test_an_interrupted_task_keeps_its_id_and_gets_the_estimate_of_its_own_terms(
    stage: ReadyStage, client: Any, bundle: Bundle, logged: list[str]
) -> None:
    run = reopen(start(client, bundle, add_small_verifiers(stage, client, bundle)))
    with (
        mock.patch.object(audit_sizing, "_list_splits", return_value=[]),
        mock.patch.object(pay_once, "submit_bundle", side_effect=KeyboardInterrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        run.submit_round()

    (task,) = reopen(run).submit_round()
    assert task == run.journal.entries[0].task
    assert client.read(tasks.REQUIREMENTS, task).pool_stake == 0
    assert logged[-1].startswith("An interrupted task keeps its terms, so this replaces the estimate. 0 of 5 verifiers")


def test_a_damaged_worker_snapshot_is_named(client: Any, bundle: Bundle) -> None:
    run = start(client, bundle)
    (run.folder / SNAPSHOT_FILE).write_bytes(b"\xff")
    with pytest.raises(JournalUnreadable, match=r"workers\.bin cannot be read"):
        reopen(run).submit_round()


def test_a_submitter_that_shows_no_estimate_logs_its_warnings(
    stage: ReadyStage, client: Any, bundle: Bundle, logged: list[str]
) -> None:
    for name in OTHERS:
        stage.market.verifier(name, price=10**7).turn()
    with Submitter(SUBMITTER, client) as submitter:
        submit_task(submitter, bundle, replace(REQUEST, price_limit=10**6))
    assert logged == ["Under half of all verifier stake can audit this task. A higher price limit admits more."]
