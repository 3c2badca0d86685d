"""A task's cost and fees add up to what has left its submitter's account."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.rpc.index.task_fees import fees_key
from solvent.runtime.pallets import balances, tasks, utility
from solvent.runtime.releases.versions import newest_version
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.market import HOLDERS, SUBMITTER, Market
from tests.scenarios.tiny import tiny_task
from tests.scenarios.tiny_plan import tiny_plan
from tests.support.chain import account, build_call


def total_balance(chain: LedgerChain) -> int:
    record = chain.read(balances.ACCOUNTS, account(SUBMITTER))
    return int(record.free + record.held)


def show_tasks(view: View) -> list[Any]:
    while view.indexes.advance():
        pass
    return list(reversed(ask(view, "tasks_list")["result"]["items"]))


@pytest.mark.extended
def test_the_fees_of_a_settled_task_include_its_storage(tmp_path: Path) -> None:
    chain = LedgerChain({"blobs": {"receipts": 3, "placement_blocks": 30}}, newest_version())
    market: Any = Market(tmp_path, chain=chain)
    for suri in HOLDERS[:5]:
        market.holder(suri, "honest")
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    before = total_balance(chain)
    market.run_until(market.submit(tiny_task()), "settled")

    view = View(chain, tmp_path)
    (shown,) = show_tasks(view)
    (released,) = ask(view, "explorer_events", "blobs.PlacementReleased")["result"]["items"]
    assert int(shown["fees"]) > int(released["fields"]["paid"]) > 0
    assert int(shown["cost"]) + int(shown["fees"]) == before - total_balance(chain)
    view.indexes.close()


def test_the_fees_of_a_plan_include_those_for_storing_its_programs(tmp_path: Path) -> None:
    chain = LedgerChain(rules=newest_version())
    before = total_balance(chain)
    *stores, submission = tiny_plan().list_calls()
    assert all(chain.submit("//Solver1", call).ok for call in stores)
    assert all(chain.submit(SUBMITTER, call).ok for call in (*stores, submission))

    view = View(chain, tmp_path)
    (shown,) = show_tasks(view)
    assert int(shown["fees"]) == before - total_balance(chain)
    assert len(list(view.indexes.rows(b"F"))) == len(stores), "those of the other account"
    view.indexes.close()


def test_failed_and_batched_calls_count_and_those_of_others_do_not(tmp_path: Path) -> None:
    chain = LedgerChain(rules=newest_version())
    market: Any = Market(tmp_path, chain=chain)
    before = total_balance(chain)
    task_ids = [market.submit(tiny_task(salt)) for salt in (1, 2)]
    view = View(chain, tmp_path)
    submitted = [int(shown["fees"]) for shown in show_tasks(view)]

    assert not chain.submit("//Solver1", tasks.Cancel(task_ids[0])).ok
    batch = chain.submit(SUBMITTER, utility.BatchAll(tuple(build_call(tasks.Cancel(task)) for task in task_ids)))
    failed = chain.submit(SUBMITTER, tasks.Cancel(task_ids[1]))
    assert (batch.ok, failed.ok) == (True, False)
    first, second = show_tasks(view)
    assert int(first["fees"]) == submitted[0] + batch.fee // 2
    assert int(second["fees"]) == submitted[1] + (batch.fee + 1) // 2 + failed.fee
    assert sum(int(shown["cost"]) + int(shown["fees"]) for shown in (first, second)) == before - total_balance(chain)
    view.indexes.close()


def test_fees_are_unknown_if_an_earlier_release_indexed_the_submission(tmp_path: Path) -> None:
    chain = LedgerChain(rules=newest_version())
    task_id = Market(tmp_path, chain=chain).submit(tiny_task())
    view = View(chain, tmp_path)
    show_tasks(view)
    view.indexes._database.write({fees_key(task_id): None})
    assert chain.submit(SUBMITTER, tasks.Cancel(task_id)).ok
    assert [shown["fees"] for shown in show_tasks(view)] == [None]
    view.indexes.close()
