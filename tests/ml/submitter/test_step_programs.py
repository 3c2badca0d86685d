"""A task of several step programs in a sweep, and through a proxy key."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from solvent import Run, Single, Sweep
from solvent.bench.market.shard_faults import REQUEST
from solvent.extrinsics.sending import send_and_wait
from solvent.keys import ProxySeed
from solvent.ml.submitter.plan import Plan
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import balances, caps, proxy, tasks
from solvent.runtime.parameters import TOKEN
from tests.ml.submitter.honest_market import SHORT_BATCHES, open_market
from tests.scenarios.market import SUBMITTER, support_own_runtime
from tests.support.chain import account, secret_key_of

pytestmark = [pytest.mark.extended, pytest.mark.thorough]
WITH_TEST_SET = SHORT_BATCHES + "DATA, STEPS = (DATA, DATA.dataset), 14\n"
"""A sweep's first round ends after 7 steps, and so in the middle of the order."""
SEEDED = replace(REQUEST, seed=5, audits=1, checkpoint_interval=4)


@pytest.fixture
def client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    support_own_runtime(monkeypatch)
    Path("model.py").write_text(WITH_TEST_SET)
    return open_market(tmp_path / "market")


def train(client: Any, key: bytes, plan: Plan) -> tuple[Run, tasks.Task]:
    """Run the task file with its quote as the budget, and return the run and the task of its result."""
    run = Run.create(key, client, Path("model.py"), plan, SEEDED)
    run.start(run.quote.total)
    return run, client.read(tasks.TASKS, run.result().name)


def test_the_winner_of_a_sweep_has_the_bits_of_one_task(client: Any) -> None:
    _, winner = train(client, secret_key_of(SUBMITTER), Sweep({"lr": [0.0001, 0.05]}))
    _, single = train(client, secret_key_of(SUBMITTER), Single())
    assert len(client.read(tasks.PLANS, winner.spec.program).programs) == 2
    assert (winner.spec.first_step, winner.final_root) == (7, single.final_root)


def test_a_proxy_key_stores_the_programs_and_submits_within_its_quote(client: Any) -> None:
    owner = account(SUBMITTER)
    key = ProxySeed(secret_key_of("//Submitter//proxy"), owner)
    adding = proxy.AddProxy(public_key(key), caps.SUBMITTER, 100 * TOKEN)
    assert send_and_wait(client, secret_key_of(SUBMITTER), "proxy", adding).ok
    before = client.read(balances.ACCOUNTS, owner).free

    run, task = train(client, key, Single())

    assert (task.submitter, len(client.read(tasks.PLANS, task.spec.program).programs)) == (owner, 2)
    assert 0 < before - client.read(balances.ACCOUNTS, owner).free <= run.quote.total
