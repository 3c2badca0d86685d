"""Submitters and their accomplices try to break what docs/design/guarantees.md promises a worker."""

from __future__ import annotations

import pickle
from pathlib import Path

import pytest

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.tasks import TaskTerms, build_task
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.pallets import proofs, system, tasks, workers
from solvent.runtime.pallets.proofs.overdue import staked_blocks
from tests.runtime.pallets.blobs.preset_markets import SHORT_WEEK, SOLVER, STRANGER, SUBMITTER, VERIFIER, playing

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("omitted", [proofs.AcceptAudit, proofs.SubmitVerdict, proofs.OpenWitness])
def test_a_submitter_that_owns_the_only_verifier_can_neither_hold_the_stake_nor_cancel_the_pay(
    version: int, omitted: type[Record]
) -> None:
    with playing("mainnet", version, disputes=SHORT_WEEK) as market:
        market.set_conduct(VERIFIER, filter=lambda _, call: None if isinstance(call, omitted) else call)
        task = market.submit(SUBMITTER, TaskTerms())
        market.run_until(task, "training", "proved", "auditing")
        assert not market.step([(SUBMITTER, tasks.Cancel(task))])[0].ok
        market.run(lambda: account(VERIFIER) in market.slashes(task))
        assert not market.step([(SUBMITTER, tasks.Cancel(task))])[0].ok
        if version >= 8:  # which pays nothing without an audit
            week = staked_blocks(system.parameters(market.state))
            market.run(lambda: not workers.locked(market.state, account(SOLVER), task), 2 * week)
            assert not market.step([(SUBMITTER, tasks.Cancel(task))])[0].ok
            assert not market.payments(task)
            market.verifier(STRANGER)
        record = market.run_until(task, "settled")
        assert market.payments(task)[account(SOLVER), "solver"] == record.estimate.gas * record.price
        assert account(SOLVER) not in market.slashes(task)


class MakesFile:
    """Creates a file when it is unpickled."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> tuple[object, tuple[Path]]:
        return Path.touch, (self.path,)


def test_a_pickle_in_place_of_a_tasks_data_is_declined_and_not_loaded(tmp_path: Path) -> None:
    trace = tmp_path / "loaded"
    data = pickle.dumps(MakesFile(trace))
    with playing("dev") as market:  # elsewhere, validators refuse such data before a solver sees them
        line = market.connection(SUBMITTER)
        tiny = build_task(TaskTerms(), {})
        line.put_blob(tiny.scalars_blob, secret_key_of(SUBMITTER))
        spec = replace(tiny.spec, data_blob=line.put_blob(data, secret_key_of(SUBMITTER)))
        programs = encode(tiny.program.program), encode(tiny.init_program.program)
        assert market.step([(SUBMITTER, tasks.Submit(encode(spec), *programs, ()))])[0].ok
        market.run(lambda: "declined" in market.workers[SOLVER].session.log.names(), 500)
        assert "ArtifactError" in market.log()
        assert not trace.exists()
    pickle.loads(data)
    assert trace.exists(), "loading it would have shown"


def test_a_pickle_in_place_of_a_program_is_refused_and_not_loaded(tmp_path: Path) -> None:
    trace = tmp_path / "loaded"
    with playing("testnet") as market:
        tiny = build_task(TaskTerms(), {})
        call = tasks.Submit(encode(tiny.spec), pickle.dumps(MakesFile(trace)), encode(tiny.init_program.program), ())
        assert not market.step([(SUBMITTER, call)])[0].ok
        assert tasks.TASKS.get(market.state, tasks.compute_task_id(tiny.spec)) is None
        assert not trace.exists()
