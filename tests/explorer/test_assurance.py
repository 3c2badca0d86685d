"""A task's page shows its assurance, offers its certificate, and draws the loss of every step."""

from __future__ import annotations

import struct

import pytest

from tests.explorer.browser import DESKTOP, NO_SOCKET, PHONE, Browser
from tests.explorer.recorded import RecordedNode

SENTENCE = "A single false segment is caught with probability 30%; the solver then loses its fee and a stake."
ASSURANCE = {"level": "sampled", "detection": "300000000", "loss": "72438560", "deterred": "8692627", "text": SENTENCE}
LOSSES = "0x" + "ab" * 32
BROKEN = """return [...document.querySelectorAll('.command span')]
  .filter((one) => /^--/.test(one.textContent))
  .map((one) => {
    const range = document.createRange();
    range.selectNodeContents(one);
    return range.getClientRects().length > 1;
  })"""
"""For each option, whether it takes several lines."""


@pytest.mark.parametrize("size", [DESKTOP, PHONE], ids=["desktop", "phone"])
def test_assurance_and_certificate_fit_the_screen(
    recorded: RecordedNode, window: Browser, size: tuple[int, int]
) -> None:
    task = recorded.answers["tasks_get"]
    task["assurance"] = ASSURANCE
    window.resize(size)
    window.open("task/0x00")
    window.wait_for("sampled audits", SENTENCE)
    assert [one.text for one in window.all(".command code")] == [
        f"solvent task result {task['task']} --folder model --url {recorded.url}",
        "solvent verify model --genesis HASH",
    ]
    assert window.script(BROKEN) == [False] * 3
    assert window.overflow() <= 0
    assert window.errors(NO_SOCKET) == []


def test_the_pool_is_shown_with_what_narrowed_it(recorded: RecordedNode, window: Browser) -> None:
    exclusions = [{"reason": "bond", "verifiers": "20", "stake": "20000"}]
    pool = {"verifiers": "1", "stake": "1200", "all_verifiers": "21", "all_stake": "21200", "exclusions": exclusions}
    drawn = {"attempt": "1", "pool": pool, "required": "10000", "waited_out": True}
    recorded.answers["tasks_get"].update(assurance=ASSURANCE, pool=drawn, rules=1, requirements={"slashable": False})
    window.open("task/0x00")
    window.wait_for("too small a bond (94.3", "from a smaller pool", "may keep their stake")
    assert window.errors(NO_SOCKET) == []


@pytest.mark.parametrize(("status", "reason"), [("training", "no audit yet"), ("settled", "no record")])
def test_a_task_names_the_unit_of_its_price_and_why_it_shows_no_pool(
    recorded: RecordedNode, window: Browser, status: str, reason: str
) -> None:
    recorded.answers["tasks_get"].update(status=status, assurance=ASSURANCE, pool=None)
    window.open("task/0x00")
    window.wait_for("nano-SOLV per gas", reason)
    assert window.errors(NO_SOCKET) == []


def test_a_task_that_has_not_settled_offers_no_certificate(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers["tasks_get"].update(status="training", assurance={**ASSURANCE, "level": "full"})
    window.open("task/0x00")
    window.wait_for("every segment is replayed")
    assert window.all(".command") == []


@pytest.mark.parametrize(("steps", "drawn"), [(40, 40), (41, 2)], ids=["complete", "wrong size"])
def test_the_curve_has_every_step_or_else_the_heartbeats(
    recorded: RecordedNode, window: Browser, steps: int, drawn: int
) -> None:
    points = recorded.answers["tasks_progress"]
    by_attempt = ([point for point in points if point["attempt"] == attempt] for attempt in (1, 2))
    recorded.answers["tasks_progress"] = [point for own in by_attempt for point in (own[0], own[-1])]
    recorded.answers["tasks_get"]["losses"] = LOSSES
    recorded.blobs[LOSSES] = struct.pack(f"<{steps}f", *(1 / step for step in range(1, steps + 1)))
    window.open("task/0x00")
    earlier, last = window.wait(lambda: [str(one.get_attribute("d")) for one in window.all("#loss-curve .line")])
    assert (earlier.count("L") + 1, last.count("L") + 1) == (2, drawn)
    assert window.errors(NO_SOCKET) == []


def test_an_evaluation_is_called_one(recorded: RecordedNode, window: Browser) -> None:
    task = recorded.answers["tasks_get"]
    task["kind"] = "evaluation"
    window.open("task/0x00")
    window.wait_for("Evaluation", "in the test set", "ties a score to the weights", "--spot-check")
    assert "Training" not in window.all(".lifecycle")[0].text
    recorded.answers["tasks_list"]["items"][0].update(kind="evaluation", status="training")
    window.open("tasks")
    window.wait_for("evaluation", "evaluating")
    assert window.errors(NO_SOCKET) == []
