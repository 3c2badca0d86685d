"""``task sweep`` needs a test set, and loses no file."""

import sys
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.task.main import command
from solvent.machine.directories import data_path
from tests.scenarios.market import SUBMITTER
from tests.support.notebook import Notebook
from tests.support.task_sources import BUDGET_TASK


@pytest.mark.extended
@pytest.mark.parametrize("has_test_set", [False, True])
def test_a_sweep_names_the_best_variant_or_refuses_before_paying(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_test_set: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("line.py").write_text(BUDGET_TASK if has_test_set else f"{BUDGET_TASK}DATA = DATA[0]\n")
    arguments = ["sweep", "line.py", "--set", "lr=0.1,0.01", "--price-limit", "10", "--from", SUBMITTER, "--yes"]
    Path("model.safetensors").write_text("my model")
    Path("model.svg").write_text("my drawing")
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        for name in ("cli.task.sweep", "cli.task.options", "ml.submitter.run"):
            monkeypatch.setattr(sys.modules[f"solvent.{name}"], "Client", lambda *_, **__: notebook.client)
        result = CliRunner().invoke(command, arguments, catch_exceptions=False)
        if not has_test_set:
            assert (result.exit_code, notebook.tasks) == (1, {})
            assert "ranking the variants needs a test set" in result.stderr
            return
    assert result.exit_code == 0, result.output
    assert "is the best" in result.stdout
    backups = sorted(path.read_text() for path in data_path("replaced").glob("*/*"))
    assert backups == ["my drawing", "my model"], "the model of the first round needs no backup"
