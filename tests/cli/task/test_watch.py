"""``solvent task watch`` explains a challenge window that restarts or grows."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from solvent.cli.task import watch
from solvent.ml.submitter.tasks.snapshots import Snapshot


def board(begun: int, end: int, phase: str = "window", replaced: int = 0, attempt: int = 1) -> Any:
    audits = [SimpleNamespace(status=status) for status in ["replaced"] * replaced + ["passed"]]
    return SimpleNamespace(attempt=attempt, phase=phase, begun=begun, window=end, audits=audits)


@pytest.mark.parametrize(
    ("later_boards", "reason"),
    [
        pytest.param([board(100, 230, "revealing"), board(210, 310)], "forced error", id="forced error"),
        pytest.param([board(210, 310, replaced=1)], "a verifier was replaced", id="replacement"),
        pytest.param([board(100, 250)], "a checkpoint was demanded", id="demand"),
        pytest.param([board(100, 180)], None, id="early delivery"),
        pytest.param([board(101, 201)], None, id="fork"),
        pytest.param([board(400, 500, attempt=2)], None, id="another proof"),
    ],
)
def test_a_changed_challenge_window_is_explained_once(
    monkeypatch: pytest.MonkeyPatch, later_boards: list[Any], reason: str | None
) -> None:
    task: Any = SimpleNamespace(status="settled", spec=None)
    boards = [board(100, 200), *later_boards, later_boards[-1]]
    snapshots = [Snapshot(task, 0, None, current) for current in boards]
    display = MagicMock()
    for name in ("Client", "KeyWatch", "fetch_update_ends", "secure_model", "show_payments", "take_snapshot"):
        monkeypatch.setattr(watch, name, MagicMock())
    monkeypatch.setattr(watch, "describe_keeping", lambda *_: "")
    monkeypatch.setattr(watch, "Display", lambda: display)
    monkeypatch.setattr(watch, "follow", lambda *_: snapshots)

    result = CliRunner().invoke(watch.watch, ["0x" + "ab" * 32])

    assert result.exit_code == 0, result.output
    lines = [call.args[0] for call in display.print.call_args_list]
    if reason is None:
        assert lines == []
    else:
        (line,) = lines
        assert reason in line
