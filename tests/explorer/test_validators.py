"""The validators' page: who votes, who holds up finality, who waits, and who is ready for an upgrade."""

from __future__ import annotations

from typing import Any

import pytest

from tests.explorer.browser import NO_SOCKET, Browser
from tests.explorer.recorded import RecordedNode

KEYS = {letter: f"5{letter * 46}" for letter in "ABCD"}


def build_round(number: int, prevoted: str, precommitted: str) -> dict[str, Any]:
    """Return a round of four equal validators, in which those with these letters have voted."""

    def stage(voters: str) -> dict[str, Any]:
        missing = [key for letter, key in KEYS.items() if letter not in voters]
        return {"currentWeight": 100 * len(voters), "missing": missing}

    weights = {"totalWeight": 400, "thresholdWeight": 267}
    return {"round": number, **weights, "prevotes": stage(prevoted), "precommits": stage(precommitted)}


def set_network(recorded: RecordedNode, best: Any, background: list[Any], lag: int = 3) -> Any:
    answer = recorded.answers["explorer_validators"]
    members = [{"account": key, "sessionKey": key, "weight": "100", "share": 250_000_000} for key in KEYS.values()]
    answer.update(hasOneAuthor=False, validators=members, finality={"setId": 2, "best": best, "background": background})
    statistics = recorded.answers["explorer_statistics"]
    statistics["best"] = {"number": hex(256 + lag), "hash": f"0x{lag:064x}"}
    statistics["finalized"]["number"] = hex(256)
    return answer


def badges(window: Browser, tone: str = "") -> list[str]:
    return [badge.text for badge in window.all(f"table .badge{tone}")]


@pytest.mark.thorough(except_cases=["offline"])
@pytest.mark.parametrize(
    ("best", "background", "expected"),
    [
        (build_round(8, "", ""), [build_round(7, "ABCD", "ABCD"), build_round(9, "A", "")], ["voting"] * 4),
        (build_round(8, "D", ""), [build_round(7, "ABC", "ABC")], ["voting"] * 4),
        (None, [build_round(7, "ABCD", "ABC")], ["voting"] * 4),
        (build_round(1, "A", ""), [], ["voting", *["awaiting vote"] * 3]),
        (build_round(8, "", ""), [build_round(7, "ABD", "ABD")], ["voting", "voting", "no recent votes", "voting"]),
    ],
    ids=["early vote", "slow voter", "between rounds", "new authority set", "offline"],
)
def test_no_validator_is_red_while_blocks_are_finalized(
    recorded: RecordedNode, window: Browser, best: Any, background: list[Any], expected: list[str]
) -> None:
    set_network(recorded, best, background)
    window.open("validators")
    window.wait_for("3 blocks behind the best")
    assert badges(window) == expected
    assert badges(window, ".bad") == []
    assert window.errors(NO_SOCKET) == []


def test_validators_that_hold_up_finality_are_named_and_the_bars_follow_the_votes(
    recorded: RecordedNode, window: Browser
) -> None:
    def prevote_share() -> float:
        bar, whole = (window.one(selector).size["width"] for selector in (".votes .meter span", ".votes .meter"))
        return float(bar / whole)

    set_network(recorded, build_round(8, "AB", ""), [build_round(7, "ABCD", "ABCD")], lag=40)
    window.open("validators")
    window.wait_for("Round 8", "in progress", "set 2", "50\u202f%, 2 missing", "40 blocks behind")
    assert badges(window) == ["voting", "voting", "no prevote", "no prevote"]
    assert badges(window, ".bad") == ["no prevote"] * 2
    assert abs(prevote_share() - 0.5) < 0.01
    marks = window.script("return [...document.querySelectorAll('.threshold')].map((mark) => mark.style.left)")
    assert marks == ["66.75%", "66.75%"]
    set_network(recorded, build_round(8, "ABC", "AB"), [], lag=41)
    window.wait(lambda: badges(window, ".bad") == ["no precommit"] * 2)
    assert abs(prevote_share() - 0.75) < 0.01
    assert window.errors(NO_SOCKET) == []


def test_waiting_candidates_are_listed_with_their_stakes(recorded: RecordedNode, window: Browser) -> None:
    set_network(recorded, None, [])["waiting"] = [{"account": f"5{'E' * 46}", "stake": "12345000000001"}]
    window.open("validators")
    assert window.one("[key='section-Waiting'] tbody").text.split("\n")[-1].endswith("12\u202f345.000000001\u202fSOLV")
    assert window.one("[key='section-Waiting'] a").text == "5EEEEE…EEEEEE"


def test_an_upgrade_is_shown_with_who_is_ready(recorded: RecordedNode, window: Browser) -> None:
    for index, validator in enumerate(set_network(recorded, None, [])["validators"]):
        validator["newestRules"] = 2 if index else 1
    upgrade = {"version": 2, "height": "0x1d4c0", "isKnown": False, "readyStake": "300", "totalStake": "400"}
    recorded.answers["system_rules"] = {"version": 1, "isReleased": True, "newest": 1, "upgrades": [upgrade]}
    window.open("validators")
    window.wait_for("runtime version 2", "block 120\u202f000", "75\u202f% of the stake", "Install a newer release")
    assert badges(window) == ["unknown", "ready", "ready", "ready"]
    window.open()
    window.wait_for("version 2, block 120\u202f000")
    assert window.errors(NO_SOCKET) == []
