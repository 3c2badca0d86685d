"""A training with batch norm and a short last batch has two step programs: certified, replayed, compared, diffed."""

from __future__ import annotations

import json
import runpy
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.certificates.collecting import collect_evidence
from solvent.certificates.records import verify_evidence
from solvent.certificates.statement import CERTIFICATE_FILE, LOCAL_PLAN_PREDICATE_TYPE, PLAN_PREDICATE_TYPE
from solvent.cli.processes import solvent_command
from solvent.cli.root import solvent as command_line
from solvent.ml.certificates.diff.folders import compare_folders
from solvent.ml.certificates.program_comparison import PADDED
from solvent.runtime.pallets import tasks
from tests.compat.builds import Build
from tests.solvent.certificates.chains import prune_settled, shorten_retention
from tests.solvent.certificates.local_folders import read_verdict
from tests.solvent.certificates.scripts import SCRIPT, publish
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.notebook import Notebook
from tests.support.sealed import unpack_release

pytestmark = pytest.mark.extended
FOLDER = Path("model")
LOCAL = """
import torch, solvent
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

torch.manual_seed(1)
x = torch.randn(11, 4)
rows = TensorDataset(x, (x.sum(1) > 0).long())
model = nn.Sequential(nn.Linear(4, 8), nn.BatchNorm1d(8), nn.Linear(8, 2))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
TERMS = {"epochs": 2, "compare": False, "certify": "model", "include_data": True}
solvent.train(model, nn.CrossEntropyLoss(), optimizer, DataLoader(rows, batch_size=4), local=True, **TERMS)
"""
ON_CHAIN = LOCAL.replace("local=True", "budget=50")
TWO_LENGTHS = """
import torch
from torch import nn
from torch.utils.data import DataLoader

class MeanToken(nn.Embedding):
    def forward(self, input_ids):
        return super().forward(input_ids).mean(1)

torch.manual_seed(0)
DATA = DataLoader([(torch.randint(1, 5, (4, length)), torch.randint(2, (4,))) for length in (3, 2, 3)], None)
STEPS = 3

def build():
    model = MeanToken(5, 2)
    return model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), 0.1)
"""
"""A task file that gets a program for each length if it can, and else padding."""


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def run(text: str, folder: str = "model") -> Path:
    SCRIPT.write_text(text.replace('"model"', repr(folder)))
    runpy.run_path(str(SCRIPT), run_name="__main__")
    return Path(folder)


def check(text: str) -> dict[str, Any]:
    SCRIPT.write_text(text)
    return read_verdict(FOLDER, "--threads", 1, "--task", SCRIPT, "--replay", "all")


def read_statement() -> dict[str, Any]:
    document: dict[str, Any] = json.loads((FOLDER / CERTIFICATE_FILE).read_bytes())
    return document


def test_a_local_training_is_confirmed_by_its_script_and_differs_from_others() -> None:
    run(LOCAL)
    assert read_statement()["predicateType"] == LOCAL_PLAN_PREDICATE_TYPE
    assert len(read_statement()["predicate"]["tasks"][0]["step_programs"]) == 2
    document = check(LOCAL)
    assert (document["ok"], set(list_standings(document).values())) == (True, {"checked"}), document
    assert check(LOCAL.replace("batch_size=4", "batch_size=4, drop_last=True"))["verdict"] == "failed"

    report = compare_folders(FOLDER, run(LOCAL.replace("momentum=0.9", "momentum=0.8"), "momentum"))
    assert [cause.subject for cause in report.causes] == ["momentum"]


@pytest.mark.thorough
def test_a_diff_names_another_size_of_the_short_batch() -> None:
    report = compare_folders(run(LOCAL), run(LOCAL.replace("torch.randn(11, 4)", "torch.randn(11, 4)[:10]"), "shorter"))
    assert {cause.subject for cause in report.causes} == {"programs", "rows"}
    assert "A's step program 1 and B's 1 differ" in report.causes[0].text


@pytest.mark.thorough
def test_a_script_with_a_short_batch_refutes_a_training_without_it() -> None:
    run(LOCAL.replace("batch_size=4", "batch_size=4, drop_last=True"))
    assert check(LOCAL)["verdict"] == "failed"
    for environment in FOLDER.glob("reproduce/inputs/environment-*"):  # it may then be of a network with one program
        environment.unlink()
    assert "the data is not what the task was trained on" in check(LOCAL)["error"]


@pytest.mark.thorough
def test_a_task_file_confirms_a_local_run_of_what_it_compiles_to_for_one_program() -> None:
    SCRIPT.write_text(TWO_LENGTHS)
    for arguments in (
        ["compile", str(SCRIPT), "--one-program", "--out", "compiled"],
        ["run", "compiled", "--accept", "padding", "--certify", str(FOLDER), "--include-data"],
    ):
        result = CliRunner().invoke(command_line, ["task", *arguments])
        assert result.exit_code == 0, result.output
    document = check(TWO_LENGTHS)
    assert document["ok"], document
    assert PADDED in json.dumps(document)


@pytest.mark.thorough
def test_a_chain_certifies_the_same_training_also_after_pruning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shorten_retention(monkeypatch)
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        publish(notebook, ON_CHAIN)
        ((task_id, spec),) = notebook.tasks.items()
        assert read_statement()["predicateType"] == PLAN_PREDICATE_TYPE
        document = verify(notebook.site, FOLDER, "--threads", 1, "--task", SCRIPT, "--replay", "all")
        assert list_standings(document) == {"weights": "chain", "training": "checked", "computation": "checked"}
        assert compare_folders(FOLDER, run(LOCAL, "local")).is_equal

        prune_settled(notebook.site)
        assert notebook.site.client.read(tasks.PLANS, spec.program) is None
        certified = verify_evidence(collect_evidence(notebook.site.client, task_id))
        assert (len(certified.programs), certified.list_lacking(certified.last)) == (3, [])


@pytest.mark.thorough
def test_the_release_before_plans_does_not_judge_such_a_folder(tmp_path: Path) -> None:
    run(LOCAL)
    release = Build(unpack_release("0.7.0", tmp_path / "release"))
    command = [*release.prefix, *solvent_command("verify", str(FOLDER), "--replay", "all", "--json")]
    document = json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout)
    assert document["verdict"] == "unchecked"
    assert "a later release of Solvent may read it" in document["error"]
