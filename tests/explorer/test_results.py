"""What tasks achieved: an evaluation's score, the scales of a loss, and the curves of several tasks."""

from __future__ import annotations

import copy
import re
from typing import Any

import pytest
from selenium.webdriver.common.keys import Keys

from tests.explorer.browser import NO_SOCKET, PHONE, Browser
from tests.explorer.recorded import RecordedNode

SCORE = {"status": "scored", "scorer": "classification", "metrics": {"accuracy": 0.96, "f1": None, "loss": 0.417}}
BATCH_LOSS = 0.3689


def without_score(status: str) -> dict[str, Any]:
    return {"status": status, "scorer": None, "metrics": None}


def make_evaluation(recorded: RecordedNode) -> None:
    for task in (recorded.answers["tasks_get"], recorded.answers["tasks_list"]["items"][0]):
        task.update(kind="evaluation", loss=BATCH_LOSS)


def test_an_evaluation_shows_its_score_when_that_is_computed_and_no_batch_loss(
    recorded: RecordedNode, window: Browser
) -> None:
    make_evaluation(recorded)
    recorded.answers["tasks_score"] = without_score("computing")
    window.open("task/0x00")
    window.wait_for("computing the score")
    recorded.answers["tasks_score"] = SCORE
    window.wait_for("accuracy", "0.960000", "not finite", "0.417000", "The node checks neither")
    assert str(BATCH_LOSS) not in window.text
    assert not window.all("#loss-curve")
    window.open("tasks")
    window.wait_for("accuracy 0.9600")
    assert str(BATCH_LOSS) not in window.text
    assert window.errors(NO_SOCKET) == []


@pytest.mark.parametrize(("status", "words"), [("private", "is private"), ("unavailable", "were evicted")])
def test_an_evaluation_without_a_score_says_why(
    recorded: RecordedNode, window: Browser, status: str, words: str
) -> None:
    make_evaluation(recorded)
    recorded.answers["tasks_score"] = without_score(status)
    window.open("task/0x00")
    window.wait_for(words)


def heartbeats(recorded: RecordedNode, losses: list[float]) -> list[Any]:
    last = {**recorded.answers["tasks_progress"][-1], "attempt": recorded.answers["tasks_get"]["attempt"]}
    return [{**last, "step": 10 * number, "loss": loss} for number, loss in enumerate(losses, 1)]


def read_lines(window: Browser) -> list[list[tuple[float, float]]]:
    paths = window.script("return [...document.querySelectorAll('#loss-curve .line')].map((l) => l.getAttribute('d'))")
    return [[(float(x), float(y)) for x, y in re.findall(r"[ML]([\d.]+) ([\d.]+)", path)] for path in paths]


def click(window: Browser, text: str) -> None:
    window.wait(lambda: next((button for button in window.all("main button") if button.text == text), None)).click()


def test_the_scale_is_logarithmic_unless_that_would_hide_a_loss(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers["tasks_progress"] = heartbeats(recorded, [1, 0.01, 0.0001])
    window.open("task/0x00")
    top, middle, bottom = (y for _, y in read_lines(window)[0])
    assert middle == pytest.approx((top + bottom) / 2, abs=0.2)
    click(window, "linear")
    top, middle, bottom = (y for _, y in read_lines(window)[0])
    assert middle == pytest.approx(bottom - 0.0099 * (bottom - top), abs=0.2)

    recorded.answers["tasks_progress"] = heartbeats(recorded, [1, 0, -2, 0.5])
    window.open("task/0x00")
    assert len(read_lines(window)[0]) == 4
    click(window, "log")
    window.wait_for("Not drawn: 2 zero or negative")
    assert window.errors(NO_SOCKET) == []


def test_curves_are_laid_over_each_other_on_the_steps_of_their_schedules(
    recorded: RecordedNode, window: Browser
) -> None:
    first = recorded.answers["tasks_get"]
    second = copy.deepcopy(first) | {"task": "0x" + "cd" * 32, "name": "<b>part 2</b>"}
    second["spec"]["first_step"] = "10"
    first["name"] = "first"
    curves = {first["task"]: heartbeats(recorded, [2, 1]), second["task"]: heartbeats(recorded, [0.5, 0.25])}
    recorded.answers["tasks_list"]["items"] = [second, first]
    recorded.answers["tasks_get"] = lambda params: {task["task"]: task for task in (first, second)}.get(params[0])
    recorded.answers["tasks_progress"] = lambda params: curves[params[0]]
    window.resize(PHONE)
    window.open(f"compare/{first['task']}")
    click(window, "Add")
    window.wait(lambda: len(read_lines(window)) == 2)
    earlier, later = read_lines(window)
    assert earlier[-1][0] == later[0][0]
    assert window.hash == f"#/compare/{first['task']}/{second['task']}"
    window.one("#loss-curve svg").send_keys(Keys.HOME, Keys.ARROW_RIGHT)
    window.wait_for("step 20: first 1.00000, <b>part 2</b> 0.500000")
    assert window.overflow() <= 0
    click(window, "Remove")
    assert len(read_lines(window)) == 1

    window.open("compare/0x" + "00" * 32 + "/nonsense")
    window.wait_for("unknown task")
    assert window.errors(NO_SOCKET) == []
