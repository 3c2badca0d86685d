"""What the capture's subprocess reports to its parent: stages, warnings, and why it failed."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.capture.host.child_process import PROGRESS, fail, find_reason, relay, report_to_parent
from solvent.ml.progress import Progress, reporting
from solvent.ml.submitter.tasks.task_files import capture
from tests.compat.surface import DATA


@pytest.mark.extended
def test_the_parent_sees_every_stage_of_a_capture_start_and_end(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text((DATA / "task.py").read_text("utf-8"))
    seen: list[Progress] = []
    with reporting(seen.append):
        capture(tmp_path / "mine.py", tmp_path / "out")
    ended = {one.stage: one for one in seen if one.is_over}
    assert ended.keys() == {one.stage for one in seen}
    wanted = ["starting PyTorch", "loading the data", "tracing", "hashing the data", "comparing with PyTorch"]
    assert [name for name in ended if name in wanted] == wanted
    assert str(ended["hashing the data"]) == "hashing the data: 64 of 64 samples"
    assert str(ended["comparing the program with PyTorch"]).endswith(": 5 of 5 steps")


def test_the_stages_of_a_killed_subprocess_end_and_other_text_is_kept(capfd: pytest.CaptureFixture[str]) -> None:
    report_to_parent(Progress("tracing"))
    report_to_parent(Progress("lowering", 3, 9, "operators"))
    first, second = capfd.readouterr().err.split("\n")[:2]
    seen: list[Progress] = []
    with reporting(seen.append):
        printed = relay("mine.py", [f"50%|{first}\n", f"a {PROGRESS} of the user's\n", f"{second}\n"])
    assert printed == f"50%|a {PROGRESS} of the user's\n"
    assert [str(one) for one in seen if one.is_over] == ["starting PyTorch", "lowering: 3 of 9 operators", "tracing"]


def test_the_reason_of_a_failure_is_separated_from_what_libraries_print() -> None:
    printed = "Loading weights: 100%|##########| 167/167\n"
    with pytest.raises(SystemExit) as ended:
        fail("no function build()")
    assert find_reason(1, f"{printed}{ended.value}\n") == "no function build()"
    assert "memory" in find_reason(-9, printed)
    assert find_reason(1, "ModuleNotFoundError: no module torch\n") == "ModuleNotFoundError: no module torch"
    assert find_reason(3, "") == "the capture process failed with exit code 3"
