"""What an estimate says of a deep task's verifiers, whose memory the chain does not know."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.bench.market.harness.tasks import TRAINING, TaskTerms, build_task
from solvent.ml.submitter.matching.detection_guarantee import OVERCOUNTED, compute_guarantee
from solvent.ml.submitter.matching.verifier_pools import Pools
from solvent.ml.submitter.matching.worker_snapshot import take_worker_snapshot
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.quotes import price_as_of
from solvent.runtime.releases.versions import draft_version
from solvent.runtime.vm.program import MAX_NODES, Node
from tests.support.chain import secret_key_of

VERIFIER = "//Verifier"
RECOMPUTE = tasks.Options(recompute=True)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("nodes", "missing_bytes", "warns"), [(MAX_NODES + 1, 1, True), (MAX_NODES + 1, 0, False), (MAX_NODES, 1, False)]
)
def test_an_estimate_warns_if_the_chain_may_draw_too_small_verifiers(
    nodes: int, missing_bytes: int, warns: bool
) -> None:
    added = (Node("neg", (), (2,)),) * (nodes - len(TRAINING.nodes))
    task = build_task(TaskTerms(program=replace(TRAINING, nodes=TRAINING.nodes + added), price_limit=10), {})
    needed = tasks.compute_footprint(task.spec, [task.program, task.init_program], (), recompute=True)

    chain = LedgerConnection(dict.fromkeys((SUBMITTER, VERIFIER), 10**6 * TOKEN), None, draft_version())
    for call in (
        workers.Register(workers.VERIFIER, bond=10**5 * TOKEN, price=1, capacity=1),
        workers.Declare(workers.VERIFIER, system.RULES_VERSION),
        workers.SetLimits(workers.VERIFIER, needed.memory - missing_bytes, 2**50),
    ):
        chain.submit(secret_key_of(VERIFIER), "workers", call)

    record = Mock(train=encode(task.program.program), init=encode(task.init_program.program))
    pools = Pools(chain, Mock(record=record), take_worker_snapshot(chain), None)
    submission = encode(task.spec), record.train, record.init
    _, estimate = price_as_of(draft_version(), submission, chain.read(system.PARAMETERS), RECOMPUTE)
    guarantee = compute_guarantee(pools, task.spec, estimate, RECOMPUTE, is_slashable=True, slot_milliseconds=2000)
    assert guarantee.pool.excluded_for(tasks.Reason.FOOTPRINT).verifiers == missing_bytes
    assert (OVERCOUNTED in guarantee.warnings) == warns
