"""A chain with one submitted task whose program is as long as a test likes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.bench.market.harness.tasks import TRAINING, TaskTerms, build_task
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import newest_version
from solvent.runtime.vm.program import Named, Node
from tests.rpc.view import View, ask
from tests.support.chain import secret_key_of

LOSS = 3


class LongProgramChain:
    """The harness's training, filled up to so many ``nodes``, under a runtime version; by default the newest."""

    def __init__(self, folder: Path, nodes: int, version: int = 0) -> None:
        added = (Node("neg", (), (2,)),) * (nodes - len(TRAINING.nodes))
        self.program = replace(TRAINING, nodes=TRAINING.nodes + added, metrics=(Named("loss", LOSS),))
        tiny = build_task(TaskTerms(program=self.program, price_limit=10), {})
        chain = LedgerConnection({SUBMITTER: 10**6 * TOKEN}, None, version or newest_version())
        chain.skip(2)
        plain = tasks.Submit(encode(tiny.spec), encode(self.program), encode(tiny.init_program.program), ())
        distinct = tiny.program.distinct_nodes + tiny.init_program.distinct_nodes
        chain.submit(secret_key_of(SUBMITTER), "tasks", tasks.SubmitCounted(plain, distinct))
        self.checked = tiny.program
        self.task = "0x" + tasks.compute_task_id(tiny.spec).hex()
        self.root = "0x" + tiny.program.root.hex()
        self.view = View(chain, folder)

    def result(self, method: str, *params: Any) -> Any:
        response = ask(self.view, method, *params)
        assert "result" in response, response
        return response["result"]
