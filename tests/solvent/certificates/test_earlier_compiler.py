"""A task that release 0.5.0 compiled otherwise keeps its verdict under ``--task``, and its schedule continues."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.ml.submitter import Start
from solvent.ml.submitter.errors import CaptureFailed
from solvent.ml.submitter.tasks import task_files
from solvent.runtime.errors import SolventError
from tests.solvent.certificates.verifying import capture_here, verify
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.thorough]
TASK = """
import torch

DATA = (torch.linspace(-1, 1, 64).reshape(32, 2), torch.linspace(0, 1, 64).reshape(32, 2))
STEPS = 6
BATCH_SIZE = 4

class Net(torch.nn.Linear):
    def forward(self, x):
        {}

def build():
    model = Net(2, 2)
    return model, torch.nn.MSELoss(), torch.optim.Adam(model.parameters(), lr=0.1)
"""
CONDITIONAL = """result, mask = x + self.bias, x[:, 0] > -0.5
        if mask.any():
            result[mask] = x[mask] @ self.weight
        return result"""
REWINDING = """with torch.random.fork_rng(devices=[]):
            return super().forward(x + torch.rand(2))"""
ASSIGNING = """self.weight.data = self.weight.data.clamp(-9, 9)
        return super().forward(x)"""


def capture_or_fail(file: Path, arguments: list[str]) -> None:
    try:
        capture_here(file, arguments)
    except SolventError as error:
        raise CaptureFailed(str(error)) from None


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    monkeypatch.setattr(task_files, "run_capture", capture_or_fail)
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


@pytest.mark.parametrize(
    ("forward", "fault"),
    [(CONDITIONAL, "counted all updates"), (REWINDING, "rewinds"), (ASSIGNING, "`.data`")],
    ids=["counts", "rewinds", "assigns"],
)
def test_the_folder_of_an_earlier_compiler_is_verified_with_a_warning(
    notebook: Notebook, tmp_path: Path, forward: str, fault: str
) -> None:
    file = tmp_path / "task.py"
    file.write_text(TASK.format(forward))
    with compiling_as_0_5():
        bundle = task_files.capture(file, tmp_path / "task")
    notebook.me.submit(bundle, notebook.terms["request"]).result().certify(tmp_path / "model", notebook.client)
    document = verify(notebook.site, tmp_path / "model", "--task", file)
    assert document["ok"], document["error"]
    assert fault in " ".join(document["warnings"])


def test_an_unfinished_schedule_of_an_earlier_compiler_continues(notebook: Notebook, tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(TASK.format(CONDITIONAL) + "COMPARE = False")
    request = notebook.terms["request"]
    with compiling_as_0_5():
        first = notebook.me.submit(file, replace(request, start=Start(until=4))).result()
    offer = notebook.me.price(file, replace(request, start=Start(continues=first.name)))
    assert (offer.spec.first_step, offer.spec.steps) == (4, 2)


def test_the_folder_of_a_misread_table_is_verified_with_a_warning(notebook: Notebook, tmp_path: Path) -> None:
    (tmp_path / "table.csv").write_text("0,1,0\n" + "5'11,1.5,1\n6'2,2.5,0\n" * 5)
    file = tmp_path / "task.py"
    task = TASK.format("return super().forward(x)").replace("MSELoss", "CrossEntropyLoss")
    file.write_text(task + "DATA = 'table.csv'")
    with compiling_as_0_5(), pytest.warns(UserWarning, match="names or a sample"):
        bundle = task_files.capture(file, tmp_path / "task")
    notebook.me.submit(bundle, notebook.terms["request"]).result().certify(tmp_path / "model", notebook.client)
    with pytest.warns(UserWarning, match="names or a sample"):
        document = verify(notebook.site, tmp_path / "model", "--task", file)
    assert document["ok"], document["error"]
    assert "as 511" in " ".join(document["warnings"])
