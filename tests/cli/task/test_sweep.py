"""``task sweep`` claims a ranking only if it has a test set."""

import sys
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.task.main import command
from tests.scenarios.market import SUBMITTER
from tests.support.notebook import Notebook
from tests.support.task_sources import BUDGET_TASK


@pytest.mark.extended
@pytest.mark.parametrize("has_test_set", [False, True])
def test_a_sweep_names_the_best_variant_or_warns_before_paying(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_test_set: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("line.py").write_text(BUDGET_TASK if has_test_set else f"{BUDGET_TASK}DATA = DATA[0]\n")
    arguments = ["sweep", "line.py", "--set", "lr=0.1,0.01", "--price-limit", "10", "--from", SUBMITTER, "--yes"]
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        for name in ("cli.task.sweep", "cli.task.options", "ml.submitter.run"):
            monkeypatch.setattr(sys.modules[f"solvent.{name}"], "Client", lambda *_, **__: notebook.client)
        result = CliRunner().invoke(command, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert ("best" in result.stdout.replace(str(tmp_path), "")) == has_test_set
    before_payment = result.output[: result.output.index("The tasks cost up to")]
    assert ("cannot rank" in before_payment) != has_test_set
