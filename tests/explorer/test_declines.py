"""A task's page says that solvers have declined it, whether another could take it, and what to check."""

from __future__ import annotations

from typing import Any

from tests.explorer.browser import NO_SOCKET, PHONE, Browser
from tests.explorer.recorded import RecordedNode


def pool_task(recorded: RecordedNode) -> tuple[dict[str, Any], dict[str, Any]]:
    """Let the recorded task wait, after its first solver has declined. Return it and its second solver."""
    task = recorded.answers["tasks_get"]
    solvers = [worker for worker in recorded.answers["workers_list"]["items"] if worker["role"] == "solver"]
    recorded.answers["workers_list"] = {"items": [solver | {"presence": "active"} for solver in solvers], "next": None}
    (other,) = (solver for solver in recorded.answers["workers_list"]["items"] if solver["account"] == task["solver"])
    task.update(status="pooled", solver=None, attempt=0, slashes=[], proof=None, disputes=[], step=0)
    return task, other


def test_a_declined_task_says_what_to_check_and_who_is_left(recorded: RecordedNode, window: Browser) -> None:
    task, other = pool_task(recorded)
    window.open("task/0x00")
    window.wait_for("1 solver declined this task", "1 other solver is active", "solvent node check")
    assert "solvent task cancel" not in window.text

    other["price"] = str(int(task["priceLimit"]) + 1)
    window.resize(PHONE)
    window.open("task/0x01")
    window.wait_for("waiting for another solver", "No other solver could take it", "solvent task cancel")
    assert window.overflow() <= 0

    task.update(passedOver=task["excluded"], excluded=[])
    window.open("task/0x02")
    window.wait_for("1 solver declined this task", "are asked again")
    assert "solvent task cancel" not in window.text
    assert window.errors(NO_SOCKET) == []


def test_a_solver_that_was_fined_has_not_declined(recorded: RecordedNode, window: Browser) -> None:
    fines = recorded.answers["tasks_get"]["slashes"]
    task, _ = pool_task(recorded)
    task.update(slashes=fines, attempt=1)
    window.open("task/0x00")
    window.wait_for("waiting for a solver")
    assert "declined" not in window.text
