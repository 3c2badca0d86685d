"""``solvent task run --certify``: the weights of one task on a chain, in a folder that a replay verifies."""

from __future__ import annotations

import json
import shlex
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.cli.task.main import command
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.exact.devices import open_backend
from solvent.ml.local import run as local_run
from solvent.ml.submitter import Request, Start
from solvent.ml.submitter.run import submit
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.local import run_locally
from tests.cli.task.commands import SOURCE, invoke
from tests.solvent.certificates.local_folders import read_verdict
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def compiled(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("task")
    (folder / "model.py").write_text(SOURCE)
    capture_file(folder / "model.py", folder / "compiled")
    return folder / "compiled"


def run(program: Path, *options: object) -> dict[str, Any]:
    result = CliRunner().invoke(command, ["run", str(program), "--json", *map(str, options)], catch_exceptions=False)
    document: dict[str, Any] = json.loads(result.stdout)
    return document


@pytest.mark.parametrize("until", [None, 4])
def test_the_weights_are_those_of_one_task_on_a_chain(
    compiled: Path, until: int | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        request = Request(seed=5, price_limit=10, start=Start(until=until))
        settled = submit(compiled, account=SUBMITTER, node=notebook.client, budget=50, request=request).result()
    length = ("--until", until) if until else ()
    document = run(compiled, "--seed", 5, "--certify", tmp_path / "model", "--include-data", *length)
    assert document["root"] == "0x" + compute_state_root(settled.state).hex()
    assert (document["steps"], document["digest"]) == (until or 6, document["root"][2:18])
    verdict = read_verdict(tmp_path / "model", "--replay", "all")
    assert (verdict["verdict"], verdict["root"]) == ("verified", document["root"])


def test_without_the_option_the_order_of_samples_stays(compiled: Path, tmp_path: Path) -> None:
    plain = run(compiled)
    assert plain["root"] == "0x" + run_locally(Bundle.open(compiled), 0, 1, lambda *_: None)[0].hex()
    certified = run(compiled, "--certify", tmp_path / "model")
    assert certified["root"] != plain["root"]
    assert certified.keys() - plain.keys() == {"folder", "digest"}


def test_a_folder_without_its_rows_needs_the_task(compiled: Path, tmp_path: Path) -> None:
    folder = tmp_path / "model"
    lines = CliRunner().invoke(command, ["run", str(compiled), "--certify", str(folder)]).stdout.splitlines()
    assert lines[-1].endswith(lines[-3].removeprefix("State root 0x")[:16])
    *_, suggested = lines[-2].partition(f"solvent verify {shlex.quote(str(folder))} ")
    assert read_verdict(folder, "--replay", "all")["verdict"] == "unconfirmed"
    options = [compiled if word.isupper() else word for word in suggested.split()]
    assert read_verdict(folder, *options)["verdict"] == "verified"


def test_a_repeated_command_resumes_with_the_same_losses(
    compiled: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setattr(local_run.LocalRun, "_is_worth_saving", lambda *_: True)
    first = run(compiled, "--certify", tmp_path / "model")
    assert "Resuming" in invoke(command, "run", str(compiled), "--certify", str(tmp_path / "model"))
    assert run(compiled, "--certify", tmp_path / "model") == first


def test_the_run_gets_the_device_and_the_threads(
    compiled: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened = []
    monkeypatch.setattr("solvent.ml.exact.devices.open_backend", lambda *_: open_backend())
    monkeypatch.setattr(local_run, "open_backend", lambda *choice: opened.append(choice) or open_backend())
    run(compiled, "--certify", tmp_path / "model", "--device", "cuda:1", "--threads", 1)
    assert opened == [("cuda:1", 1)]


def test_what_cannot_be_certified_is_refused_before_the_training(compiled: Path, tmp_path: Path) -> None:
    (tmp_path / "README.md").write_text("My project")
    certify = ("run", str(compiled), "--certify")
    assert "README.md exists and would be replaced" in invoke(command, *certify, str(tmp_path))
    assert "--include-data needs --certify" in invoke(command, "run", str(compiled), "--include-data")
    state = str(tmp_path / "README.md")
    assert "leave out --continue" in invoke(command, *certify, str(tmp_path / "model"), "--fine-tune", state)
    assert [path.name for path in tmp_path.iterdir()] == ["README.md"]
