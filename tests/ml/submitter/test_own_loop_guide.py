"""The examples of docs/guides/own-loop.md run as they are written."""

from __future__ import annotations

import runpy
import shlex
from pathlib import Path

import pytest
import torch
from click.testing import CliRunner
from safetensors.torch import load_file

from solvent.cli.root import solvent
from solvent.runtime.errors import SolventError
from tests.support.terminals import ROOT, assert_shown, blocks

pytestmark = pytest.mark.usefixtures("_in_empty_folder")

PAGE = ROOT / "docs/guides/own-loop.md"
SCRIPT, EDIT, RESUMING = blocks(PAGE, "python")
REPLAY, CONFIRM, SUBMIT = blocks(PAGE, "sh")
STEP = "            optimizer.step()\n"


@pytest.fixture
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))


def run_script(text: str) -> None:
    Path("train.py").write_text(text, "utf-8")
    runpy.run_path("train.py", run_name="__main__")


def run_commands(block: str) -> str:
    printed = ""
    for line in block.splitlines():
        result = CliRunner().invoke(solvent, shlex.split(line)[1:])
        assert result.exit_code == 0, result.output
        printed += result.output
    return printed


def assert_same_weights(one: str, other: str) -> None:
    torch.testing.assert_close(*(load_file(f"{name}/model.safetensors") for name in (one, other)), rtol=0, atol=0)


@pytest.mark.extended
def test_the_first_example_replays(capsys: pytest.CaptureFixture[str]) -> None:
    run_script(SCRIPT)
    printed = " ".join(capsys.readouterr().out.replace(f"{Path.cwd()}/", "").split())
    assert printed.endswith(f"Wrote the model and its certificate. Anybody can check them: {REPLAY.strip()}")
    assert "Verified model" in run_commands(REPLAY)


@pytest.mark.extended
@pytest.mark.thorough
def test_without_data_the_printed_command_confirms_the_folder(capsys: pytest.CaptureFixture[str]) -> None:
    run_script(SCRIPT.replace(", include_data=True", ""))
    command = " ".join(capsys.readouterr().out.split()).partition("Anybody can check them: ")[2]
    verified = run_commands(command.replace("SCRIPT", "train.py"))
    assert "Verified" in verified
    assert "Wrote the model" not in verified


@pytest.mark.extended
def test_the_edit_is_refused_as_shown() -> None:
    with pytest.raises(SolventError) as refusal:
        run_script(SCRIPT.replace(STEP, EDIT + STEP))
    [shown] = blocks(PAGE, "text")
    assert_shown(shown, str(refusal.value))
    assert str(refusal.value).startswith(shown.partition(" the loop")[0]), "the update and the line are as shown"
    assert [path.name for path in Path().glob("model*")] == ["model-until-update-20"]


@pytest.mark.extended
@pytest.mark.thorough
def test_a_resumed_script_ends_as_an_uninterrupted_one_and_is_confirmed() -> None:
    run_script(SCRIPT)
    Path("model").rename("uninterrupted")
    resuming = SCRIPT.partition("with solvent.record")[0] + RESUMING
    with pytest.raises(ZeroDivisionError):
        run_script(resuming.replace(STEP, STEP + "            1 / (epoch - 2)\n"))
    run_script(resuming)
    assert_same_weights("model", "uninterrupted")

    Path("checkpoint.pt").unlink()
    assert "Verified model" in run_commands(CONFIRM)


@pytest.mark.story
@pytest.mark.thorough
def test_a_network_certifies_the_same_bits(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOLVENT_URL", url)
    run_script(SCRIPT)
    run_commands(SUBMIT.replace("--wait", "--wait --yes"))  # there is no terminal to ask
    assert_same_weights("model", "audited")


@pytest.mark.extended
def test_the_readmes_loop_is_certified() -> None:
    setup, _ = SCRIPT.split("with solvent.record")
    _, loop, _ = blocks(ROOT / "README.md", "python")
    run_script(f"{setup}loss = nn.CrossEntropyLoss()\n{loop}")
    assert "Verified" in run_commands("solvent verify loop-model --task train.py")
