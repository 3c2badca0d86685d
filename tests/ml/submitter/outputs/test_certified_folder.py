"""``solvent.train(..., certify=FOLDER)`` and ``task result --folder``: what is written, kept, replaced and refused."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Iterator
from contextlib import closing, nullcontext
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import torch
from click.testing import CliRunner, Result
from safetensors.torch import load_file
from torch import nn

import solvent
from solvent.certificates import InvalidCertificate
from solvent.cli.root import solvent as command_line
from solvent.machine.directories import data_path
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.accounting.task_names import find_task
from solvent.ml.submitter.errors import NoResult
from solvent.ml.training.saved_models import model_folder
from solvent.ml.training.tensors import ArtifactError
from tests.support.notebook import Notebook
from tests.support.printed import join_lines
from tests.support.submitting import fetch_model
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
INPUTS = torch.sin(torch.arange(32.0)).view(8, 4)
TARGETS = torch.arange(8) % 2


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        monkeypatch.setattr("solvent.cli.task.result.Client", lambda _: nullcontext(opened.client))
        yield opened


def build(rate: float = 0.05) -> tuple[nn.Module, torch.optim.Optimizer]:
    model = nn.Linear(4, 2)
    for parameter in model.parameters():
        parameter.data = torch.cos(torch.arange(parameter.numel())).view_as(parameter)
    return model, torch.optim.AdamW(model.parameters(), lr=rate, weight_decay=0.25)


def train(notebook: Notebook, model: nn.Module, optimizer: torch.optim.Optimizer, **keywords: Any) -> None:
    keywords = {"steps": 3, "batch_size": 8, "compare": False, **notebook.terms, **keywords}
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, (INPUTS, TARGETS), validation=(INPUTS, TARGETS), **keywords)


def read_files(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def fetch(task_id: bytes, folder: Path, *options: str) -> Result:
    return CliRunner().invoke(command_line, ["task", "result", f"0x{task_id.hex()}", "--folder", str(folder), *options])


def assert_certifies(notebook: Notebook, folder: Path, model: nn.Module) -> None:
    verify_accepting(folder, notebook.site.genesis)
    torch.testing.assert_close(load_file(folder / "model.safetensors"), dict(model.state_dict()), rtol=0, atol=0)


def test_the_last_line_says_how_to_get_a_folder_and_the_repeated_call_writes_it_at_no_cost(
    notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    train(notebook, *build(), name="my model")
    advice, command = join_lines(capsys.readouterr().out).splitlines()[-1].split(": ")
    assert "certify=FOLDER" in advice
    assert shlex.split(command) == ["solvent", "task", "result", "my model", "--folder", "FOLDER"]
    assert [find_task("my model", notebook.client)] == list(notebook.tasks)

    folder = tmp_path / "new" / "model"
    model, optimizer = build()
    train(notebook, model, optimizer, name="my model", certify=folder)
    assert f"solvent verify {folder} --genesis" in capsys.readouterr().out.splitlines()[-1]
    assert_certifies(notebook, folder, model)

    reference, optimizer = build()
    for _ in range(3):
        optimizer.zero_grad()
        loss = nn.functional.cross_entropy(reference(INPUTS), TARGETS)
        loss.backward()  # type: ignore[no-untyped-call]
        optimizer.step()
    card = (folder / "README.md").read_text()
    stated = "- Optimizer: AdamW\n- Learning rate: 0.05\n- Weight decay: 0.25\n- Optimizer updates in the schedule: 3\n"
    assert f"as the submitter states it\n\n{stated}- Batch size of an update: 8\n" in card
    assert f"as the solver reported it\n\n- Final loss: {loss.item():.4g} " in card
    assert card.startswith("---\nlibrary_name: pytorch\n")

    (folder / "README.md").write_text("My own words.")
    train(notebook, *build(), name="my model", certify=str(folder))
    assert (folder / "README.md").read_text() == "My own words."
    assert_certifies(notebook, folder, model)
    assert len(notebook.tasks) == 1
    assert not data_path("replaced").exists()


def test_another_tasks_folder_is_replaced_with_a_backup_and_no_failure_loses_a_file(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "model"
    train(notebook, *build(), certify=folder)
    model, optimizer = build(rate=0.1)
    train(notebook, model, optimizer)
    first, second = notebook.tasks
    for path, text in {"README.md": "edited", "LICENSE": "mine", "1_Pooling/config.json": "{}"}.items():
        (folder / path).parent.mkdir(exist_ok=True)
        (folder / path).write_text(text)
    before = read_files(folder)

    unforced = fetch(second, shutil.copytree(folder, tmp_path / "unforced"), "--json")
    (warning,) = json.loads(unforced.stdout)["warnings"]
    assert read_files(Path(warning.rpartition(" ")[2])).keys() == before.keys() - {"LICENSE", ".gitattributes"}
    assert_certifies(notebook, tmp_path / "unforced", model)

    state, bundle = fetch_model(notebook.me, second).state, kept_bundle(second)
    for failing_step in count():
        attempt = tmp_path / f"attempt-{failing_step}"
        for path, data in before.items():
            (attempt / path).parent.mkdir(parents=True, exist_ok=True)
            (attempt / path).write_bytes(data)
        with monkeypatch.context() as patch:
            fail_at_step(patch, failing_step)
            try:
                model_folder.write_model_folder(notebook.client, second, state, bundle, attempt, True, lambda _: None)
                break
            except ArtifactError:
                pass
        kept = [*read_files(attempt).values()]
        for backup in data_path("replaced").glob(f"{attempt.name}-*"):
            kept += read_files(backup).values()
        assert {b"edited", b"mine", b"{}"} <= set(kept)
        if read_files(attempt) != before:
            with pytest.raises(InvalidCertificate):
                verify_accepting(attempt, notebook.site.genesis)
        assert fetch(second, attempt, "--force").exit_code == 0
        assert_certifies(notebook, attempt, model)
        assert (attempt / "README.md").read_text() != "edited"
    assert failing_step > 8

    replaced = fetch(second, folder, "--force", "--json")
    (warning,) = json.loads(replaced.stdout)["warnings"]
    assert read_files(Path(warning.rpartition(" ")[2])) == {"README.md": b"edited", "1_Pooling/config.json": b"{}"}
    names = [".gitattributes", "LICENSE", "README.md", "certificate.json", "model.safetensors", "scalars.bin"]
    assert sorted(path.name for path in folder.iterdir()) == sorted([*names, "reproduce"])
    assert_certifies(notebook, folder, model)

    before = read_files(folder)
    with pytest.warns(UserWarning, match="The earlier ones are in") as caught:  # as in 0.4.0, this replaces
        fetch_model(notebook.me, first).certify(folder, notebook.client)
    backup = Path(str(caught[0].message).rpartition(" ")[2])
    assert read_files(backup) | {name: before[name] for name in ("LICENSE", ".gitattributes")} == before


def fail_at_step(patch: pytest.MonkeyPatch, number: int) -> None:
    """Make the call with this number among all that rename or delete a file fail."""
    steps = count()

    def patch_method(name: str) -> None:
        method = getattr(Path, name)

        def failing(*arguments: Any, **keywords: Any) -> Any:
            if next(steps) == number:
                raise OSError(5, "Input/output error")
            return method(*arguments, **keywords)

        patch.setattr(Path, name, failing)

    patch_method("replace")
    patch_method("unlink")


def test_a_failed_write_leaves_no_folder_and_names_the_command(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fill_disk(*_: Any) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(model_folder, "write_atomically", fill_disk)
    with pytest.raises(NoResult, match=r"is trained and loaded.*No space left.*solvent task result Linear --folder"):
        train(notebook, *build(), certify=tmp_path / "model")
    assert not (tmp_path / "model").exists()
