"""The task commands follow a task file's seed, and lose none of the user's files."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path

import pytest
import torch
from click.testing import CliRunner

import solvent
from solvent.cli.task.main import command
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.frontends.task_file import from_task_file
from solvent.ml.submitter import Request
from tests.scenarios.market import SUBMITTER
from tests.support.notebook import Notebook

TASK = """
import torch
DATA, STEPS, BATCH_SIZE, COMPARE = {{"x": torch.eye(4), "y": torch.arange(4) % 2}}, 2, 2, False
{top}
def build():
    {first}
    model = torch.nn.Linear(4, 2)
    {last}
    return model, torch.nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write_task(**seeds: int) -> Path:
    lines = {place: f"torch.manual_seed({seed})" for place, seed in seeds.items()}
    Path("task.py").write_text(TASK.format_map(dict.fromkeys(("top", "first", "last"), "") | lines))
    return Path("task.py")


@pytest.mark.parametrize(
    ("seeds", "expected"),
    [({}, None), ({"top": 0}, 0), ({"top": 1, "first": 2}, 2), ({"first": 2, "last": 3}, 2), ({"last": 3}, 3)],
)
def test_a_files_seed_is_that_of_its_layers_or_else_its_last(seeds: dict[str, int], expected: int | None) -> None:
    torch.manual_seed(99)
    assert from_task_file(write_task(**seeds), print).seed == expected


@pytest.mark.extended
def test_a_files_seed_holds_unless_one_is_given(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("compiled").mkdir()
    capture_file(write_task(first=7), Path("compiled"))

    def run(*options: str) -> str:
        return str(json.loads(CliRunner().invoke(command, ["run", "compiled", "--json", *options]).stdout)["root"])

    assert run() == run("--seed", "7") != run("--seed", "0")
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        for seed in (None, 0):
            solvent.submit("compiled", budget=50, request=Request(seed=seed), account=SUBMITTER, node=notebook.client)
        assert sorted(spec.seed for spec in notebook.tasks.values()) == [0, 7]


@pytest.mark.extended
def test_a_result_overwrites_another_file_only_if_told_to(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("compiled").mkdir()
    capture_file(write_task(), Path("compiled"))
    own = Path("model.safetensors")
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        monkeypatch.setattr("solvent.cli.task.result.Client", lambda _: notebook.client)
        task_id = solvent.submit("compiled", budget=50, account=SUBMITTER, node=notebook.client).result().name
        for options in ([], ["--force"], ["--out", str(own)]):
            own.write_bytes(b"mine")
            result = CliRunner().invoke(command, ["result", f"0x{task_id.hex()}", *options])
            assert (result.exit_code, own.read_bytes() == b"mine") == ((0, False) if options else (1, True))

        model = own.read_bytes()
        again = ["result", f"0x{task_id.hex()}", "--state", "state.safetensors"]
        assert [CliRunner().invoke(command, again).exit_code for _ in range(2)] == [0, 0]
        assert own.read_bytes() == model

        Path("state.safetensors").unlink()
        edited = model[:-1] + bytes([model[-1] ^ 1])
        own.write_bytes(edited)
        refused = CliRunner().invoke(command, again)
        assert "model.safetensors exists already and differs from this task's model" in str(refused.exception)
        assert (refused.exit_code, own.read_bytes()) == (1, edited)
        assert list(Path().glob("*.safetensors*")) == [own]


@pytest.mark.extended
@pytest.mark.thorough
def test_compiling_into_a_folder_replaces_no_file_of_the_user() -> None:
    arguments = ["compile", str(write_task()), "--out", "."]
    Path("data.txt").write_text("my corpus")
    refused = CliRunner().invoke(command, arguments)
    assert "data.txt exists and would be replaced" in refused.stderr
    assert (refused.exit_code, Path("data.txt").read_text(), Path("bundle.task").exists()) == (1, "my corpus", False)

    Path("data.txt").rename("corpus.txt")
    assert [CliRunner().invoke(command, arguments).exit_code for _ in range(2)] == [0, 0]
    assert CliRunner().invoke(command, ["run", "."]).exit_code == 0
