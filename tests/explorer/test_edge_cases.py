"""The explorer on rare chain states and on hostile data."""

from __future__ import annotations

import copy
from itertools import pairwise
from typing import Any

import pytest
from selenium.webdriver.common.keys import Keys

from tests.explorer.browser import DESKTOP, NO_SOCKET, PHONE, Browser
from tests.explorer.page_checks import HOSTILE, U64_MAX
from tests.explorer.recorded import RecordedNode, Refused

EXPECTED = (NO_SOCKET,)


def test_without_a_websocket_the_page_polls_over_http(recorded: RecordedNode, window: Browser) -> None:
    window.open()
    window.wait(lambda: window.one(".connection-word").text == "polling")
    recorded.answers["explorer_statistics"]["best"] = {"number": "0x1869f", "hash": "0x" + "9f" * 32}
    window.wait(lambda: "99\u202f999" in window.one(".connection .height").text)
    assert window.errors(*EXPECTED) == []


def as_silence(dispute: Any, moves: int) -> Any:
    """The dispute as it would be if its defender had stopped answering after some moves."""
    dispute = copy.deepcopy(dispute)
    dispute["moves"] = dispute["moves"][:moves]
    numbers = [move["number"] for move in dispute["moves"]]
    dispute["levels"] = [level for level in dispute["levels"] if set(level["moves"]) & set(numbers)]
    last = dispute["levels"][-1]
    last.update(leaf=None, leafHash=None, leafLabel=None, moves=[one for one in last["moves"] if one in numbers])
    empty: dict[str, Any] = dict.fromkeys(dispute["leaf"])
    before: Any = {"before": [], "claimed": None, "computed": None}
    dispute["leaf"] = {**empty, "kind": "silence", "step": 97, "instructions": [], "operands": [], "registers": before}
    evidence = {
        **dispute["verdict"]["evidence"],
        "claimed": "",
        "computed": "",
        "opcode": "",
        "operands": [],
        "log": [],
    }
    dispute["verdict"] = {"winner": "challenger", "reason": "silence", "evidence": evidence}
    return {**dispute, "reason": "silence"}


def test_a_verdict_by_silence_has_no_operation(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers["disputes_get"] = as_silence(recorded.answers["disputes_get"], 5)
    window.open("dispute/0")
    window.wait_for("lost by default", "before it reached an operation", "//Verifier wins", "step 97")
    assert [head.text for head in window.all(".bisection-row.head h3")] == ["Segment", "Step"]
    assert window.errors(*EXPECTED) == []


@pytest.mark.thorough(except_cases=["8"])
@pytest.mark.parametrize("moves", [0, 1, 2, 3, 8, 11, 12, 13])
def test_an_open_dispute_is_drawn_up_to_its_last_move(recorded: RecordedNode, window: Browser, moves: int) -> None:
    dispute = (
        as_silence(recorded.answers["disputes_get"], moves)
        if moves
        else {**recorded.answers["disputes_get"], "moves": [], "levels": []}
    )
    dispute.update(
        status="open", ended=None, leaf=None, verdict=None, reason=None, payments=[], slashes=[], waitsFor="challenger"
    )
    recorded.answers["disputes_get"] = {**dispute, "deadline": "123456"}
    window.open("dispute/0")
    window.wait_for("the challenger moves next", "at the last move", "Deadline")
    if not moves:
        window.wait_for("No moves yet")
    window.resize(PHONE)
    cut = "return [...document.querySelectorAll('.figures dd')].filter((one) => one.scrollWidth > one.clientWidth + 1)"
    assert window.script(cut) == []
    assert window.errors(*EXPECTED) == []


def test_a_wrongly_packed_state_is_shown_as_such(recorded: RecordedNode, window: Browser) -> None:
    dispute = recorded.answers["disputes_get"]
    roots = {"claimed": "0x" + "aa" * 32, "computed": "0x" + "bb" * 32}
    dispute["leaf"].update(kind="pack", operator="pack", instructions=[], operands=[], register=None, **roots)
    dispute["leaf"]["registers"] = {"before": [], "claimed": None, "computed": None}
    dispute["verdict"]["reason"] = "wrong_pack"
    dispute["verdict"]["evidence"].update(operator="pack", operand="value 12 as 0.weight", **roots)
    window.open("dispute/0")
    window.wait_for("Disputed state", "value 12 as 0.weight", "does not hold the value", "0xaaaa", "0xbbbb")
    assert window.errors(*EXPECTED) == []


def test_a_disputed_profile_says_who_measured_what_before_there_was_a_solver(
    recorded: RecordedNode, window: Browser
) -> None:
    recorded.answers["disputes_get"].update(kind="profile", attempt=0)
    window.open("dispute/0")
    window.wait_for("reported in its calibration", "a verifier, in its calibration of the task")
    assert "attempt" not in window.text
    assert window.errors(*EXPECTED) == []


def test_a_wrong_operand_shows_what_was_posted_and_what_was_opened(recorded: RecordedNode, window: Browser) -> None:
    dispute = recorded.answers["disputes_get"]
    dispute["leaf"]["kind"] = "operand"
    dispute["leaf"]["operands"][0].update(posted="0x3f800000", opened="0x40000000")
    dispute["verdict"]["reason"] = "wrong_operand"
    window.open("dispute/0")
    window.wait_for("disagree on an operand", "0x3f800000", "0x40000000", "the committed tensor holds")
    assert window.errors(*EXPECTED) == []


def test_a_dispute_whose_blocks_were_pruned_says_so(recorded: RecordedNode, window: Browser) -> None:
    def pruned(params: Any) -> Any:
        raise Refused(-32001, "block 12 was pruned from this node")

    recorded.answers["disputes_get"] = pruned
    window.open("dispute/0")
    window.wait_for("Not available on this node", "pruned from this node")


def test_a_node_without_an_index_shows_what_it_can(recorded: RecordedNode, window: Browser) -> None:
    recorded.is_indexed = False
    recorded.answers["explorer_statistics"]["indexed"] = None
    for path, expected in {
        "": ("This node has no index", "Best block"),
        "tasks": ("This node has no index",),
        "extrinsics": ("This node has no index",),
        "events": ("This node has no index",),
        "dispute/0": ("This node has no index",),
        "task/0x00": ("replayed, matches", "This node has no index"),
        "account/5": ("Free", "This node has no index"),
        "worker/5": ("Earnings",),
        "block/5": ("state root",),
        "validators": ("Validators",),
        "jackpots": ("Challenge fee", "This node has no index"),
        "holders": ("Holders", "This node has no index"),
    }.items():
        window.open(path)
        window.wait_for(*expected)
    window.search("12")
    window.wait(lambda: window.hash == "#/block/12")
    assert window.errors(*EXPECTED) == []


@pytest.mark.thorough
def test_an_empty_chain_shows_how_to_get_started(recorded: RecordedNode, window: Browser) -> None:
    nothing = {"items": [], "next": None}
    recorded.answers.update(
        tasks_list=nothing,
        disputes_list=nothing,
        explorer_extrinsics=nothing,
        workers_list=nothing,
        explorer_events=nothing,
    )
    for path, expected in {
        "": "solvent task submit",
        "tasks": "No task has been submitted yet",
        "disputes": "No disputes yet",
        "workers": "No workers are registered",
        "extrinsics": "No signed extrinsics",
        "events": "No matching events",
        "jackpots": "No witness is open",
        "holders": "uses no holders",
    }.items():
        window.open(path)
        window.wait_for(expected)


def make_hostile(value: Any) -> Any:
    """Every text that a stranger chooses, replaced by one that wants to be markup."""
    if isinstance(value, dict):
        return {
            name: HOSTILE
            if name in ("name", "label", "leafLabel", "message", "op", "from", "chain", "reason")
            else make_hostile(one)
            for name, one in value.items()
        }
    return [make_hostile(one) for one in value] if isinstance(value, list) else value


def test_hostile_text_stays_text(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers = {method: make_hostile(answer) for method, answer in recorded.answers.items()}
    block = recorded.answers["explorer_extrinsic"]
    block.update(ok=False, error={"pallet": HOSTILE, "code": HOSTILE, "message": HOSTILE * 50})
    block["arguments"] = {
        HOSTILE: HOSTILE,
        "data": "0x" + "3c" * 65_536,
        "deep": [[[[[[[[[[[["x"]]]]]]]]]]]],
        "many": list(range(5000)),
    }
    window.open()
    for path in (
        "",
        "task/0x00",
        "dispute/0",
        "extrinsic/0x00",
        "program/0x00",
        "account/5",
        "search/x",
        "block/1",
        "events",
        "workers",
    ):
        window.open(path)
        assert window.all("main img, main script, main iframe") == []
        assert str(window.script("return document.title")).endswith("Solvent")
        assert "\u202e" not in window.text
        assert window.overflow() <= 0, path
    window.resize(PHONE)
    window.open("extrinsic/0x00")
    assert window.overflow() <= 0
    window.one("details.cut summary").click()
    window.wait_for("3c3c3c3c" * 40)
    assert window.overflow() <= 0
    assert window.errors(*EXPECTED) == []


def test_a_hostile_address_stays_text(recorded: RecordedNode, window: Browser) -> None:
    window.open("search/%3Cimg src=x onerror=alert(1)%3E")
    window.wait_for("<img src=x onerror=alert(1)>")
    recorded.answers["explorer_block"] = None
    window.open("block/" + "%3Cscript%3E" * 200)
    window.wait_for("No such block")
    assert window.overflow() <= 0
    assert window.errors(*EXPECTED) == []


def test_huge_values_are_cut_and_stay_exact_where_it_matters(recorded: RecordedNode, window: Browser) -> None:
    task = recorded.answers["tasks_get"]
    one = task["proof"]["segments"][1]
    task["proof"]["segments"] = [{**one, "segment": number, "vouchedBy": [], "failedBy": []} for number in range(5000)]
    task["proof"]["segments"][4321]["failedBy"] = one["passedBy"] or [task["submitter"]]
    task.update(steps=10**12, step=10**11, status="auditing", escrow=U64_MAX)
    recorded.answers["tasks_progress"] = [
        {**recorded.answers["tasks_progress"][0], "step": step * 5 * 10**7, "loss": loss}
        for step, loss in enumerate([2.5, "NaN", "Infinity", 1e30, 1.5] * 400)
    ]
    window.open("task/0x00")
    window.wait_for("9\u202f223\u202f372\u202f036.854775807", "replayed, mismatch", "800 not finite")
    assert len(window.all(".segments svg g")) <= 250
    assert (
        window.one("data[value='" + U64_MAX + "']").get_attribute("title")
        == "9\u202f223\u202f372\u202f036.854775807 SOLV"
    )
    assert window.overflow() <= 0
    assert window.errors(*EXPECTED) == []


def test_a_failing_node_is_quoted_and_can_be_asked_again(recorded: RecordedNode, window: Browser) -> None:
    def broken(params: Any) -> Any:
        raise Refused(-32603, "Internal error; the node's log has the details")

    whole, recorded.answers["explorer_validators"] = recorded.answers["explorer_validators"], broken
    window.open("validators")
    window.wait_for("Internal error", "-32603")
    assert window.all("main .notice button")
    recorded.answers["explorer_validators"] = whole
    window.script("document.querySelector('main .notice button')?.click()")  # the page may have asked again by itself
    window.wait_for("Development chain")


def test_a_list_is_paginated(recorded: RecordedNode, window: Browser) -> None:
    template = recorded.answers["explorer_storedBlocks"]["items"][0]

    def blocks(params: Any) -> Any:
        start = int(params.get("cursor") or 100)
        items = [
            {**template, "number": hex(number), "hash": f"0x{number:064x}"} for number in range(start, start - 10, -1)
        ]
        return {"items": items, "next": str(start - 10) if start > 80 else None}

    recorded.answers["explorer_storedBlocks"] = blocks
    window.open("blocks")
    for expected in (20, 30):
        window.one(".more button").send_keys(Keys.ENTER)
        window.wait(lambda expected=expected: len(window.all("tbody tr")) == expected)  # type: ignore[misc]
    assert not window.all(".more button")


def test_a_tolerant_task_shows_the_error_of_each_segment(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers["tasks_get"]["spec"]["mode"] = "tolerant"
    verifier = recorded.answers["tasks_get"]["submitter"]
    recorded.answers["proofs_reports"] = [
        {
            "verifier": verifier,
            "segment": segment,
            "passed": distance < 30_000,
            "tensor": "model.0.weight",
            "distance": str(distance),
            "threshold": "30000",
            "until": "0",
            "contested": 0,
        }
        for segment, distance in enumerate((9_000, 0, 40_000_000, 12_000), 1)
    ]
    window.open("task/0x00")
    window.wait_for("Distance from exact replay", "relative error of a segment")
    assert len(window.all(".chart svg .allowed")) == 4
    assert len(window.all(".chart svg .off")) == 1
    assert "1 above the tolerance" in str(window.one("svg[aria-label*='reports']").get_attribute("aria-label"))
    window.one("section[key^='section-Distance'] summary").click()
    window.wait_for("30\u202fppm", "4\u202f%", "accused", "model.0.weight")
    assert window.errors(*EXPECTED) == []


def test_a_tolerant_proof_shows_each_segments_magnitude_and_which_one_all_verifiers_audit(
    recorded: RecordedNode, window: Browser
) -> None:
    segments = recorded.answers["tasks_get"]["proof"]["segments"]
    for number, segment in enumerate(segments):
        segment.update(magnitude=0.25 * number if number else None, required=None)
    segments[1].update(magnitude="Infinity", required="largest")
    window.open("task/0x00")
    window.wait_for("state roots")
    window.one("details.disclosure summary").click()
    window.wait_for("Update size", "0.5", "Infinity", "Mandatory audit", "largest update")
    assert window.errors(*EXPECTED) == []


def test_a_task_that_continues_another_links_its_ancestors_and_successors(
    recorded: RecordedNode, window: Browser
) -> None:
    task = recorded.answers["tasks_get"]
    before = {"mode": "exact", "firstStep": 0, "steps": 40, "finalRoot": task["finalRoot"]}
    task["lineage"] = [{**before, "task": "0x" + "ab" * 32, "firstStep": 40}, {**before, "task": "0x" + "cd" * 32}]
    task["continuedBy"] = ["0x" + "ef" * 32]
    task["evaluatedBy"] = ["0x" + "12" * 32]
    task["spec"].update(init_program="0x", base="0x" + "ab" * 32, first_step="80")
    window.open("task/0x00")
    window.wait_for("Lineage", "continues", "40 – 79", "0 – 39", "Continued by", "Evaluated by")
    links = [one.get_attribute("href") or "" for one in window.all("section[key='section-Lineage'] a")]
    assert [href[-4:] for href in links] == ["abab", "cdcd", "efef", "1212"]
    assert "initialisation" not in window.one("section[key='section-Program']").text.lower()
    assert window.errors(*EXPECTED) == []


def test_a_task_whose_proof_is_pruned_shows_where_its_model_is(recorded: RecordedNode, window: Browser) -> None:
    task = recorded.answers["tasks_get"]
    task.update(proof=None, program=None, profile=None)
    task["brought"] = {"task": "0x" + "cd" * 32, "root": "0x" + "12" * 32, "tensors": None, "bytes": None}
    window.open("task/0x00")
    window.wait_for("Proof", "The proof was pruned", "Started from tensors that its submitter uploaded")
    assert window.errors(*EXPECTED) == []


def test_a_task_shows_the_weights_uploaded_for_it_or_for_its_first_ancestor(
    recorded: RecordedNode, window: Browser
) -> None:
    task = recorded.answers["tasks_get"]
    task["brought"] = {"task": "0x" + "cd" * 32, "root": "0x" + "12" * 32, "tensors": 148, "bytes": "497759232"}
    window.open("task/0x00")
    window.wait_for("Lineage", "Started from 148 tensors that its submitter uploaded")
    before = {"mode": "exact", "firstStep": 0, "steps": 40, "finalRoot": task["finalRoot"], "task": "0x" + "cd" * 32}
    task["lineage"] = [before]
    window.open("tasks")
    window.open("task/0x00")
    window.wait_for("The earliest of these tasks started from 148 tensors that the submitter of")
    assert window.errors(*EXPECTED) == []


def test_a_tasks_name_is_text_and_its_cost_is_shown(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers["tasks_get"]["name"] = "<b>digits</b>"
    window.open(f"task/{recorded.answers['tasks_get']['task']}")
    window.wait_for("<b>digits</b>", "in total, with fees", "transaction and storage fees", "refunded")
    assert window.errors(*EXPECTED) == []


def test_a_tasks_name_in_the_list_links_to_the_task(recorded: RecordedNode, window: Browser) -> None:
    task = recorded.answers["tasks_list"]["items"][0]
    task["name"] = "<b>digits</b>"
    window.open("tasks")
    window.wait_for("<b>digits</b>")
    assert window.one(f"td a[href='#/task/{task['task']}'] bdi").text == "<b>digits</b>"


def test_a_model_that_many_have_trained_shows_who_trained_what(recorded: RecordedNode, window: Browser) -> None:
    task = recorded.answers["tasks_get"]
    *shards, start = ["0x" + digit * 64 for digit in "abd"]
    task |= {"lineage": [], "brought": {"task": task["task"], "root": "0x" + "c" * 64, "tensors": 4, "bytes": "64"}}
    common = {"name": HOSTILE, "status": "settled", "solver": task["solver"], "steps": 20, "footing": "proven"}
    made = [{"task": shard, "tensors": 2} for shard in shards]
    recorded.answers["tasks_origins"] = [
        {**common, "task": task["task"], "distance": 0, "footing": "open", "madeOf": made},
        *({**common, "task": shard, "distance": 1, "madeOf": [{"task": start, "tensors": 2}]} for shard in shards),
        {**common, "task": start, "distance": 2, "madeOf": []},
    ]
    window.open(f"task/{task['task']}")
    window.wait_for(
        "Data-parallel training",
        "4 tasks by 1 solver",
        "A single solver trained the first 20 steps",
        "is proven once all source tasks have settled",
    )
    assert len(window.all(".merge-graph a")) == 4
    assert "its submitter uploaded" not in window.one("main").text
    assert window.errors(*EXPECTED) == []


def as_last_merge(recorded: RecordedNode, rounds: int) -> str:
    """Make the recorded task the last merge of a start and so many rounds of four, with momentum; returns its id."""
    task = recorded.answers["tasks_get"]
    task |= {"lineage": [], "steps": 1, "step": 1, "loss": None}
    task["brought"] = {"task": task["task"], "root": "0x" + "c" * 64, "tensors": 8, "bytes": "64"}
    task["spec"]["data"]["sample_count"] = "1"
    names = [[f"0x{number:060x}{shard:04x}" for shard in range(4 if number else 1)] for number in range(rounds + 1)]
    common = {"name": None, "status": "settled", "solver": task["solver"], "steps": 20, "footing": "proven"}

    def made_of(*read: list[str]) -> list[dict[str, Any]]:
        return [{"task": base, "tensors": 2} for bases in read for base in bases]

    recorded.answers["tasks_origins"] = [
        {**common, "task": task["task"], "distance": 0, "madeOf": made_of(names[-1])}
    ] + [
        {**common, "task": one, "distance": rounds + 1 - number, "madeOf": made_of(*names[max(number - 2, 0) : number])}
        for number in reversed(range(rounds + 1))
        for one in names[number]
    ]
    return str(task["task"])


def test_the_last_merge_of_forty_rounds_is_called_one_and_no_task_covers_another(
    recorded: RecordedNode, window: Browser
) -> None:
    window.open(f"task/{as_last_merge(recorded, 40)}")
    window.wait_for("4 models", "not applicable to a merge", "162 tasks")
    for size in (DESKTOP, PHONE):
        window.resize(size)
        boxes = window.script(
            "return [...document.querySelectorAll('.merge-graph-node')].map((one) => one.getBoundingClientRect())"
        )
        lefts, width = sorted({box["left"] for box in boxes}), boxes[0]["width"]
        assert len(lefts) == 42
        assert min(right - left for left, right in pairwise(lefts)) > width > 6
        assert window.overflow() <= 0
    assert window.errors(*EXPECTED) == []


@pytest.mark.thorough
def test_no_table_is_cut_on_a_phone(recorded: RecordedNode, window: Browser) -> None:
    window.resize(PHONE)
    tables = "[...document.querySelectorAll('.scroller')]"
    cut = f"return {tables}.filter((one) => one.scrollWidth > one.clientWidth + 1).length"
    for path in ("", "workers", "worker/x", "tasks", "task/0x00", "dispute/0", "extrinsics", "program/0x00"):
        window.open(path)
        assert window.all("table"), path
        assert (window.script(cut), window.overflow() <= 0) == (0, True), path
    window.open("workers")
    (first, *_) = window.all(".stacked td")
    assert window.script("return getComputedStyle(arguments[0], '::before').content", first) == '"Worker"'


def test_the_reports_of_a_training_are_one_row(recorded: RecordedNode, window: Browser) -> None:
    page = recorded.answers["explorer_extrinsics"]
    call, (first, *rest) = {"pallet": "tasks", "call": "heartbeat"}, page["items"]
    reports = [
        {**first, **call, "hash": f"0x{step:064x}", "arguments": {"task": f"0x{task:064x}", "step": str(step)}}
        for step, task in ((9, 1), (8, 2), (7, 1), (6, 1))
    ]
    recorded.answers["explorer_extrinsics"] = {**page, "items": [*reports, *rest]}
    window.open("extrinsics")
    rows = [row.text for row in window.all("tbody tr") if "heartbeat" in row.text]
    assert ["× 3" in row for row in rows] == [True, False]


def test_a_tasks_parameters_are_the_models_without_optimizer_state(recorded: RecordedNode, window: Browser) -> None:
    def fact(name: str) -> list[str]:
        return [one.text.replace("\u202f", "") for one in window.all(f".fact[key='{name}'] dd")]

    window.open("task/0x00")
    assert (fact("parameters"), fact("state elements")) == (["109386"], ["218772"])
    for tensor in recorded.answers["tasks_get"]["program"]["state"]:
        tensor["name"] = tensor["name"].removeprefix("model.")
    window.open("task/0x00")
    assert (fact("parameters"), fact("state elements")) == ([], ["218772"])
