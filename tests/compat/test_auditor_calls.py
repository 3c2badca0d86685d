"""An auditor's methods still take a task's id, spec and proof as separate arguments."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.adversaries import verifiers
from solvent.ml.workers.audit.jackpot_bets import Bettor
from solvent.ml.workers.proved_task import ProvedTask
from solvent.runtime.pallets import proofs, system

SOLVER, VERIFIER, SUBMITTER = "//Solver", "//Verifier", "//Submitter"


@pytest.mark.extended
def test_released_calls_give_what_calls_with_the_record_give() -> None:
    balances = dict.fromkeys((SOLVER, VERIFIER, SUBMITTER), 10**15)
    with PalletMarket(Rules.of(system.RULES_VERSION), "testnet", balances, faster=20) as market:
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        task_id = market.submit(SUBMITTER, TaskTerms(mode="tolerant", segments=2, interval=1, audits=1))
        market.run(lambda: bool((board := proofs.AUDITS.get(market.state, task_id)) and board.window))
        task = market.task(task_id)
        proof = proofs.PROOFS.get(market.state, task_id)
        board = proofs.AUDITS.get(market.state, task_id)
        auditor: Any = market.workers[VERIFIER].auditor
        roots = auditor.roots(ProvedTask(task_id, task, proof), [1])

        assert auditor.roots(task_id, task.spec, proof, [1]) == roots
        assert auditor.roots(name=task_id, spec=task.spec, proof=proof, segments=[1]) == roots
        assert auditor.holds(task_id, task.spec, proof=proof, segment=2)
        assert auditor.reporter.find_false_report(task_id, task.spec, board, proof) is None
        assert auditor.recall_misstated(task_id, task.spec, proof) is None
        auditor.magnitude_checker.survey(task_id=task_id, spec=task.spec, proof=proof)
        assert not auditor.play(task_id, task.spec, proof)
        assert not auditor.play(task_id, task.spec, None)
        invented = verifiers.make_up_report(auditor.reporter, ProvedTask(task_id, task, proof), 1, bytes(32))
        assert verifiers.invent_report(auditor.reporter, task_id, task.spec, proof, 1, bytes(32)) == invented
        bettor: Any = Bettor(auditor.session, auditor)
        assert not bettor.restore(task_id, task, board, proof)
