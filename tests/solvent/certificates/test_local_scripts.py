"""``solvent verify --task`` with no chain that the reader trusts, for scripts with and without ``local=True``."""

from __future__ import annotations

import runpy
import shlex
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from solvent.certificates.report import UNWITNESSED
from tests.solvent.certificates.local_folders import read_verdict, run_verify
from tests.solvent.certificates.scripts import SCRIPT, describe_claim, publish
from tests.solvent.certificates.verifying import list_standings
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
FOLDER = Path("model")
START = """
import torch, solvent
from torch import nn

torch.manual_seed(1)
x = torch.randn(32, 4)
y = (x.sum(1) > 0).long()
model = nn.Sequential(nn.Linear(4, 400), nn.Dropout(0.1), nn.Linear(400, 2))
nn.init.normal_(model[0].weight)
loss, optimizer = nn.CrossEntropyLoss(), torch.optim.Adam(model.parameters(), lr=0.1)
TERMS = {"steps": 3, "batch_size": 8, "compare": False, "certify": "model"}
"""
LOCAL = START + "solvent.train(model, loss, optimizer, (x, y), local=True, **TERMS)\n"
ON_CHAIN = LOCAL.replace("local=True", "budget=50")


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def run(text: str) -> None:
    SCRIPT.write_text(text)
    runpy.run_path(str(SCRIPT), run_name="__main__")


def check(text: str, *options: str) -> dict[str, Any]:
    SCRIPT.write_text(text)
    return read_verdict(FOLDER, "--threads", 1, "--task", SCRIPT, *options)


def test_a_script_confirms_a_local_training_and_gives_the_replay_its_inputs(capsys: pytest.CaptureFixture[str]) -> None:
    run(LOCAL)
    assert f"solvent verify {shlex.quote(str(FOLDER.absolute()))} --replay all --task SCRIPT" in capsys.readouterr().out
    for text in (LOCAL, ON_CHAIN):
        document = check(text, "--replay", "all")
        assert (document["ok"], set(list_standings(document).values())) == (True, {"checked"}), document
        assert "seed" not in describe_claim(document)
    assert UNWITNESSED not in run_verify(FOLDER, "--task", SCRIPT, "--replay", "all").stdout

    document = check(LOCAL)
    assert document["verdict"] == "unconfirmed"
    assert list_standings(document) == {"weights": "publisher", "training": "checked", "computation": "publisher"}
    assert check(LOCAL.replace("lr=0.1", "lr=0.2"), "--replay", "all")["verdict"] == "failed"


def test_a_script_that_gives_nothing_is_not_confirmed_by_a_matching_replay() -> None:
    run(LOCAL.replace("local=True", "local=True, include_data=True"))
    assert read_verdict(FOLDER, "--replay", "all")["ok"]
    document = check(START + "solvent.evaluate(model, (x, y), local=True)", "--replay", "all")
    assert (document["verdict"], list_standings(document)["computation"]) == ("unconfirmed", "checked")


@pytest.mark.thorough
def test_a_script_confirms_a_loop_of_local_calls() -> None:
    call = "solvent.train(model, loss, optimizer, (x, y), local=True, advance=True, include_data=True, **TERMS)"
    text = f"{START}for _ in range(2):\n    {call}\n"
    run(text)
    assert "--task FILE --replay all\n" in run_verify(FOLDER, "--replay", "all").stdout  # with no stand-in --base
    document = check(text, "--replay", "all")
    assert document["ok"], document
    assert describe_claim(document).startswith("checked: 6 steps in 2 tasks")


@pytest.mark.thorough
def test_a_local_script_confirms_a_chains_folder_without_its_hash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        publish(notebook, ON_CHAIN)
    document = check(LOCAL, "--replay", "all")
    assert (document["ok"], set(list_standings(document).values())) == (True, {"checked"}), document


def test_a_published_script_finds_its_files_and_saves_nothing_beside_them() -> None:
    reading = "from numpy import loadtxt\nrows = int(loadtxt('data/size.txt') * loadtxt('private.txt'))\n"
    saving = "torch.save(model.state_dict(), 'first.pt')\nsolvent.train("
    Path("data").mkdir()
    Path("data/size.txt").write_text("16")
    Path("private.txt").write_text("2")
    run(reading + LOCAL.replace("32", "rows").replace("solvent.train(", saving))
    Path("first.pt").unlink()
    published = FOLDER / "reproduce"
    published.mkdir(exist_ok=True)
    Path("data").rename(published / "data")
    options = ("--threads", 1, "--replay", "all", "--task")
    assert "data/size.txt not found" in run_verify(FOLDER, *options, SCRIPT).output

    script = SCRIPT.rename(published / SCRIPT)
    assert read_verdict(FOLDER, *options, script)["ok"]
    assert not (published / "first.pt").exists()

    (published / "data/size.txt").unlink()
    output = run_verify(FOLDER, *options, script).output
    assert f'    |   File "{script.absolute()}", line 2, in <module>' in output.splitlines()
    assert r"\n" not in output
