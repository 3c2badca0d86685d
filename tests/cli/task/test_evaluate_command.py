"""`solvent task evaluate`, and the manual's example, on a market with real workers."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

import solvent
from solvent.cli.task.main import command
from solvent.cli.verify import command as verify_command
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from tests.solvent.certificates.verifying import verify
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
PAGE = Path(__file__).parents[3] / "docs" / "guides" / "evaluation.md"
TRAINING_FILE = """
import torch
from torch import nn

torch.manual_seed(0)
INPUTS = torch.randn(30, 4)
DATA = (INPUTS[:20], INPUTS[:20, :2]), (INPUTS[20:], INPUTS[20:, :2])
STEPS, BATCH_SIZE, COMPARE = 4, 5, False
print("what a file prints is no JSON")

def build():
    model = nn.Linear(4, 2)
    return model, nn.MSELoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    monkeypatch.chdir(tmp_path)
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        for module in ("evaluate", "list"):
            monkeypatch.setattr(
                sys.modules[f"solvent.cli.task.{module}"], "Client", lambda _: nullcontext(opened.client)
            )
        yield opened


def invoke(*arguments: object) -> Result:
    return CliRunner().invoke(command, [*map(str, arguments)], catch_exceptions=False)


def test_a_trainings_file_evaluates_its_task_and_confirms_both(notebook: Notebook, monkeypatch: Any) -> None:
    Path("task.py").write_text(TRAINING_FILE)
    terms = {"budget": 50, "request": notebook.terms["request"], "account": notebook.me.seed, "node": notebook.client}
    training = solvent.submit("task.py", **terms).result()
    arguments = ["evaluate", "task.py", "--weights", training.name.hex(), "--from", "//Submitter", "--price-limit", 10]

    refused = invoke(*arguments, "--budget", "0.000001", "--yes")
    assert (refused.exit_code, "more than --budget" in refused.output) == (1, True)
    declined = CliRunner().invoke(command, [*map(str, arguments)], input="n\n")
    assert declined.exit_code != 0
    assert "become public" in declined.output
    assert len(notebook.tasks) == 1

    document = json.loads(invoke(*arguments, "--certify", "model", "--json").stdout)
    assert (document["scorer"], len(document["rows"]["predicted"])) == ("regression", 10)
    assert "not paid again" in invoke(*arguments).output
    verified = verify(notebook.site, Path("model"), "--task", "task.py", "--spot-check", 10)
    assert verified["ok"]
    assert verified["scores"][0]["metrics"] == document["metrics"]
    assert "compiles to the certified program" in " ".join(verified["established"])

    tasks = [(task_id, take_snapshot(notebook.client, task_id).task) for task_id in notebook.tasks]
    monkeypatch.setattr(sys.modules["solvent.cli.task.list"], "find_tasks", lambda *_: tasks)
    assert [task["kind"] for task in json.loads(invoke("list", "--json").stdout)] == ["training", "evaluation"]
    assert [run["plan"] for run in json.loads(invoke("list", "--runs", "--json").stdout)] == ["Evaluation", "Single"]

    Path("exits.py").write_text("raise SystemExit(0)")
    assert verify(notebook.site, Path("model"), "--task", "exits.py")["verdict"] == "unconfirmed"
    Path("rows.csv").write_text("a,b\n1,2\n")
    unloadable = verify(notebook.site, Path("model"), "--data", "rows.csv", "--spot-check", 1)
    assert "no library loads this folder" in unloadable["error"]
    assert CliRunner().invoke(verify_command, ["model", "--spot-check", "1"]).exit_code == 2


def test_the_manuals_example_certifies_a_score(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    terms = {"account": notebook.me, "request": notebook.terms["request"]}
    monkeypatch.setattr(solvent, "train", partial(solvent.train, **terms))
    monkeypatch.setattr(solvent, "evaluate", partial(solvent.evaluate, **terms))
    monkeypatch.setattr(solvent, "dev", nullcontext)
    names: dict[str, Any] = {"__name__": "__main__"}
    exec(re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)[0], names)
    (score,) = verify(notebook.site, Path("scored"))["scores"]
    assert score["metrics"] == names["evaluation"].metrics
    assert list(score["metrics"]) == ["accuracy", "f1", "macro_f1", "loss"]
    assert (score["rows"], score["metrics"]["accuracy"] > 0.8) == (100, True)
