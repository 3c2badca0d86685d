"""No model is loaded as final unless its whole audit is on record, also where runtime version 7 has paid for it."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.certificates.records import read_lineage
from solvent.client import Client
from solvent.ml.submitter.engine.evidence import save_evidence
from solvent.ml.submitter.errors import NoResult
from solvent.ml.submitter.inputs.start_state import fetch_base_state
from solvent.ml.submitter.tasks.results import fetch_trained
from solvent.ml.submitter.tasks.settled_audits import accept_unaudited, list_unaudited, require_audited
from solvent.ml.submitter.tasks.snapshots import FIRST_DIAGNOSIS, Watcher, take_snapshot
from solvent.runtime.pallets import proofs
from tests.runtime.pallets.blobs.preset_markets import STRANGER, SUBMITTER, VERIFIER, phase, playing, upgraded

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def _own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))


def connect(market: PalletMarket) -> Client:
    return cast(Client, market.connection(SUBMITTER))


def settle(market: PalletMarket, terms: TaskTerms, absent: str = "") -> bytes:
    """Return a settled task, during whose audit one verifier may have been ``absent``."""
    task = market.submit(SUBMITTER, terms)
    market.run_to_status(task, "training")
    if absent:
        market.set_conduct(absent, offline=True)
    market.run_until(task, "settled")
    return task


def test_a_model_that_nobody_audited_is_neither_loaded_nor_continued_until_the_user_accepts_it() -> None:
    with playing("testnet", 7) as market:
        task, client = settle(market, TaskTerms(), absent=VERIFIER), connect(market)
        with pytest.raises(NoResult, match=f"may be false.*result 0x{task.hex()} --accept unaudited"):
            fetch_trained(client, task, None)
        with pytest.raises(NoResult, match="may be false"):
            fetch_base_state(client, task, "")
        accept_unaudited(client, task)
        assert fetch_trained(client, task, None).state
        assert list_unaudited(client, task) == [task]


@pytest.mark.parametrize("absent", ["", STRANGER])
def test_a_divided_audit_counts_only_with_all_its_shares(absent: str) -> None:
    with playing("testnet", 7) as market:
        market.verifier(STRANGER)
        market.play(lambda: False, 4)
        task = settle(market, TaskTerms(audits=1, verifiers=2, full_audit=True), absent)
        assert list_unaudited(connect(market), task) == ([task] if absent else [])
        assert read_lineage(market.state, task)[task].lacks_verifiers == bool(absent)


def test_an_audited_task_of_version_8_does_not_hide_an_unaudited_base() -> None:
    with playing("testnet", 7) as market:
        base = settle(market, TaskTerms(), absent=VERIFIER)
        upgraded(market)
        market.verifier(STRANGER)
        market.play(lambda: False, 4)
        task = settle(market, TaskTerms(base=base, salt=1))
        require_audited(connect(market), task)
        with pytest.raises(NoResult, match=f"task 0x{base.hex()}, which it continues,"):
            fetch_trained(connect(market), task, None)


@pytest.mark.parametrize("is_saved", [True, False])
def test_a_pruned_task_of_two_verifiers_needs_its_saved_settlement(is_saved: bool) -> None:
    with playing("testnet", 7) as market:
        market.verifier(STRANGER)
        market.play(lambda: False, 4)
        task = settle(market, TaskTerms(verifiers=2))
        if is_saved:
            save_evidence(connect(market), task, market.task(task).spec)
        pruned = {id(proofs.AUDITS): None, id(proofs.RESULTS): proofs.Result(bytes(32), audited=True)}

        def read(item: Any, *key: Any) -> Any:
            return pruned[id(item)] if id(item) in pruned else connect(market).read(item, *key)

        assert list_unaudited(cast(Client, SimpleNamespace(read=read)), task) == ([] if is_saved else [task])


def test_a_submitter_is_told_once_that_its_proof_waits_for_a_verifier() -> None:
    with playing("testnet") as market:
        task = market.submit(SUBMITTER, TaskTerms())
        market.run_to_status(task, "training")
        market.set_conduct(VERIFIER, offline=True)
        market.run(lambda: phase(market, task) == "searching" and bool(proofs.AUDITS.get(market.state, task).audits))
        market.play(lambda: False, FIRST_DIAGNOSIS)
        watcher, snapshot = Watcher(connect(market)), take_snapshot(connect(market), task)
        (notice,) = (*watcher.advise(task, snapshot), *watcher.advise(task, snapshot))
        assert "waits for a verifier" in str(notice)
        assert snapshot.stage == "waiting for another verifier"
