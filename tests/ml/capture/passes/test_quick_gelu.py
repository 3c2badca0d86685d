"""The quick GELU is in the programs of those tasks that ask for it, and they alone need newer workers."""

from __future__ import annotations

from pathlib import Path

import pytest
from solvent.runtime.releases.v1.vm import check as released

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import programs
from solvent.runtime.pallets.tasks import require_feature
from solvent.runtime.pallets.tasks.spec import SpecError
from solvent.runtime.vm.check import check_program, decode_program
from tests.support.task_sources import LOCAL_TASK


def compiled(folder: Path, source: str, **figures: object) -> Bundle:
    folder.mkdir()
    (folder / "model.py").write_text(source)
    capture_file(folder / "model.py", folder / "out", figures=figures)
    return Bundle.open(folder / "out")


@pytest.mark.extended
def test_a_task_has_the_quick_gelu_only_where_it_asks_for_it(tmp_path: Path) -> None:
    usual, quick = (
        compiled(tmp_path / "usual", LOCAL_TASK),
        compiled(tmp_path / "quick", LOCAL_TASK + "QUICK_GELU = True"),
    )
    for data in (usual.record.train, usual.record.evaluation):
        released.check_program(released.decode_program(data))
    assert check_program(decode_program(quick.record.evaluation)).newest == (2, "quick_gelu_f32")
    (before, _), (after, _) = programs(usual), programs(quick)
    assert (before.newest.since, after.newest.since) == (1, 2)
    assert before.gas - after.gas == 2 * 12 * 10 * 4  # GELU and its slope, of 10 samples of 4 numbers
    assert quick.compared_steps == usual.compared_steps > 0
    with pytest.raises(SpecError, match=r"quick_gelu.* needs runtime version 2, and this network runs version 1"):
        require_feature(after.newest, 1)


@pytest.mark.extended
def test_a_task_without_gelu_runs_on_every_network(tmp_path: Path) -> None:
    bundle = compiled(tmp_path / "task", LOCAL_TASK.replace("GELU", "Tanh"), QUICK_GELU=True)
    assert programs(bundle)[0].newest.since == 1


def test_the_variable_is_true_or_false(tmp_path: Path) -> None:
    with pytest.raises(TaskFileError, match=r"QUICK_GELU .* 'no'"):
        compiled(tmp_path / "task", LOCAL_TASK + "SOLVENT_QUICK_GELU = 'no'")
