"""The demo's scenarios, and the option to keep its chain running afterwards."""

from __future__ import annotations

import io
import time
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.demo import main as demo
from solvent.cli.demo.environment import WHISTLEBLOWER, account
from solvent.cli.demo.misbehaviour_scenarios import SCENARIOS, format_field
from solvent.cli.output import Printer
from solvent.runtime.crypto import to_ss58
from solvent.runtime.dispute.records import Reason


def test_the_chain_stays_until_somebody_presses_ctrl_c(monkeypatch: pytest.MonkeyPatch) -> None:
    waited: list[float] = []

    def sleep(seconds: float) -> None:
        waited.append(seconds)
        if len(waited) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr(time, "sleep", sleep)
    output = io.StringIO()
    demo.keep_explorer_open(Printer(file=output, width=200), "http://127.0.0.1:1234", "dispute/7")
    assert len(waited) == 2
    assert "http://127.0.0.1:1234/#/dispute/7" in output.getvalue()


def test_without_a_name_the_scenarios_are_listed_and_none_is_run() -> None:
    done = CliRunner().invoke(demo.command, ["--scenario"])
    assert done.exit_code == 0
    assert set(demo.STORIES) == {demo.CHEATED, demo.VOTED, *SCENARIOS}
    assert all(name in done.output for name in demo.STORIES)


def test_consecutive_numbers_are_printed_as_a_range() -> None:
    assert format_field("segments", ["0", "1", "2", "3"]) == "0 to 3"
    assert format_field("segments", ["0", "2", "3"]) == "0, 2, 3"
    assert format_field("failed", []) == "none"
    assert format_field("winners", [to_ss58(account(WHISTLEBLOWER))]) == "Whistleblower"
    assert format_field("evidence", {"step": "1"}) == "{'step': '1'}"


def test_a_played_dispute_is_shown_rather_than_a_timeout() -> None:
    undecided: Any = SimpleNamespace(verdict=None)
    timed_out: Any = SimpleNamespace(verdict=SimpleNamespace(reason=Reason.SILENCE))
    played: Any = SimpleNamespace(verdict=SimpleNamespace(reason=Reason.WRONG_RESULT))
    assert demo.choose_dispute([undecided, timed_out, played]) is played
    assert demo.choose_dispute([undecided, timed_out]) is timed_out
    assert demo.choose_dispute([undecided]) is None
