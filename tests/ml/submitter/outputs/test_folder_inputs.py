"""What a certified folder carries for a replay, with and without ``include_data``, and how that is read."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from torch import nn

import solvent
from solvent.certificates import InvalidCertificate
from solvent.certificates.evidence import NotChecked
from solvent.certificates.folder import LFS_POINTER
from solvent.cli.root import solvent as command_line
from solvent.machine.directories import data_path
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.submitter.run import Run
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.saved_models.input_files import list_input_files, read_samples
from solvent.ml.workloads.shards import Shards
from solvent.runtime.pallets.tasks import TaskSpec
from tests.support.notebook import Notebook
from tests.support.printed import join_lines
from tests.support.restarts import restart_process
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
ROWS = (torch.sin(torch.arange(1024.0)).view(8, 128), torch.arange(8) % 2)
TEST_ROWS = (ROWS[0] + 1, ROWS[1])
FOLDER = Path("model")


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    monkeypatch.chdir(tmp_path)
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        monkeypatch.setattr("solvent.cli.task.result.Client", lambda _: nullcontext(opened.client))
        yield opened


def train(notebook: Notebook, model: nn.Module | None = None, rows: Any = ROWS, **keywords: Any) -> nn.Module:
    """Train the user's own pretrained layer. Its weight is large enough for the cache, and its bias is frozen."""
    if model is None:
        model = nn.Linear(128, 128)
        for parameter in model.parameters():
            parameter.data = torch.cos(torch.arange(parameter.numel())).view_as(parameter) / 9
        model.bias.requires_grad_(False)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    keywords = {"steps": 2, "batch_size": 4, "compare": False, "certify": FOLDER, **notebook.terms, **keywords}
    restart_process()
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, rows, validation=TEST_ROWS, **keywords)
    return model


def rewrite(task_id: bytes, *options: str) -> str:
    """Write the folder with the command, and return its warnings."""
    arguments = ["task", "result", f"0x{task_id.hex()}", "--folder", str(FOLDER), "--json", *options]
    result = CliRunner().invoke(command_line, arguments, catch_exceptions=False)
    return " ".join(json.loads(result.stdout)["warnings"])


def list_start(spec: TaskSpec) -> list[str]:
    leaves = input_files.read_start_leaves(FOLDER, spec)
    assert leaves
    return list(input_files.read_start_tensors(FOLDER, spec, leaves))


def test_the_command_removes_rows_and_own_weights_unless_the_user_consents(notebook: Notebook) -> None:
    train(notebook, include_data=True)
    (task_id,) = notebook.tasks
    without_consent = {path for path in list_input_files(FOLDER) if not path.endswith(".safetensors")}
    (FOLDER / "reproduce/train.py").touch()
    assert "Removed rows or first weights" in rewrite(task_id)
    assert list_input_files(FOLDER) == without_consent
    assert (FOLDER / "reproduce/train.py").exists()
    assert not data_path("replaced").exists()


def test_the_printed_command_replays_only_a_folder_that_has_all_inputs(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    def count_replayed_segments() -> int:
        arguments = join_lines(capsys.readouterr().out).splitlines()[-1].partition(": solvent ")[2]
        report = json.loads(CliRunner().invoke(command_line, f"{arguments} --json").stdout)
        assert report["ok"]
        return int(report.get("replayed") or 0)

    model = train(notebook)
    assert not count_replayed_segments()
    train(notebook, include_data=True)
    assert count_replayed_segments()

    terms: dict[str, Any] = {"budget": 50, "account": notebook.me, "request": notebook.terms["request"]}
    solvent.evaluate(model, TEST_ROWS, certify=FOLDER, **terms)  # without its rows
    train(notebook, include_data=True)
    assert not count_replayed_segments()


def test_a_folder_is_written_with_a_warning_if_inputs_are_gone(notebook: Notebook) -> None:
    train(notebook)
    [(task_id, spec)] = notebook.tasks.items()
    shutil.rmtree(data_path("weights"))
    assert "the first weights of `model.weight`" in rewrite(task_id, "--include-data")

    notebook.move_to("elsewhere")
    rewrite(task_id, "--include-data")
    assert read_samples(FOLDER, spec)  # the folder's own still serve
    assert "The earlier ones are in" in rewrite(task_id)
    [backup] = data_path("replaced").iterdir()
    assert read_samples(backup, spec)
    assert "not on this machine: the rows" in rewrite(task_id, "--include-data")
    verify_accepting(FOLDER, notebook.site.genesis)


def test_a_score_and_a_training_each_need_their_own_consent(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    model = train(notebook)
    terms: dict[str, Any] = {"budget": 50, "account": notebook.me, "request": notebook.terms["request"]}
    solvent.evaluate(model, TEST_ROWS, certify=FOLDER, include_data=True, **terms)
    training, score = notebook.tasks.values()
    assert list_input_files(FOLDER, "data") == {input_files.name_samples(score)}

    capsys.readouterr()
    train(notebook)
    assert "of rows from another call" in capsys.readouterr().out

    solvent.evaluate(model, TEST_ROWS, certify=FOLDER, **terms)
    train(notebook, include_data=True)
    assert list_input_files(FOLDER, "data") == {input_files.name_samples(training)}


def test_a_folder_has_the_inputs_of_its_ancestors_and_none_of_the_model_that_it_replaces(notebook: Notebook) -> None:
    train(notebook, train(notebook, certify=None), TEST_ROWS, include_data=True)
    (first_id, first), (_, second) = notebook.tasks.items()
    assert second.base == first_id
    assert all(read_samples(FOLDER, spec) and input_files.read_scalars(FOLDER, spec) for spec in (first, second))
    assert list_start(first) == ["model.weight"]

    rewrite(first_id, "--force")
    assert (list_input_files(FOLDER, "data"), list_start(first)) == (set(), [])


@pytest.mark.thorough
@pytest.mark.parametrize("plan", [Shards(2, 2, "mean"), Shards(2, 7, "momentum")], ids=["cut", "dealt"])
def test_every_shard_gets_its_rows_although_its_copy_of_them_was_deleted(notebook: Notebook, plan: Shards) -> None:
    torch.manual_seed(0)
    model = nn.Linear(128, 2)
    optimizer = torch.optim.Adam(model.parameters())
    settings: dict[str, Any] = {"steps": 8, "batch_size": 4, "validation": TEST_ROWS, "compare": False}
    config = from_objects(model, nn.CrossEntropyLoss(), optimizer, ROWS, **settings)
    run = Run.create(notebook.me.seed, notebook.client, config, plan, notebook.terms["request"])
    run.start(50 * 10**9)
    run.certify(FOLDER, include_data=True)
    assert all(read_samples(FOLDER, spec) for spec in notebook.tasks.values())


def test_a_damaged_file_is_named_and_written_again(notebook: Notebook) -> None:
    train(notebook, include_data=True)
    [(task_id, spec)] = notebook.tasks.items()

    def read_all() -> None:
        assert read_samples(FOLDER, spec)
        assert input_files.read_scalars(FOLDER, spec)
        assert input_files.read_environment(FOLDER, task_id)
        assert list_start(spec)

    paths = list_input_files(FOLDER)
    assert len(paths) == 5
    malformed = [b"", b"[]", b"{}", b'{"a": ["f32", [-1], ""]}', b'{"threads": 1, "versions": {"torch": "\\u001b"}}']
    for path in sorted(paths):
        content = (FOLDER / path).read_bytes()
        for damaged in [*malformed, content[:-1], content[:-1] + b"\x01", LFS_POINTER]:
            (FOLDER / path).write_bytes(damaged)
            with pytest.raises(InvalidCertificate, match=path) as raised:
                read_all()
            is_truncated = path.endswith(".safetensors") and damaged == content[:-1]
            assert isinstance(raised.value, NotChecked) == (is_truncated or damaged == LFS_POINTER)
        rewrite(task_id, "--include-data")
        assert (FOLDER / path).read_bytes() == content
