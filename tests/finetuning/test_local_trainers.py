"""`solvent.train(trainer, local=True)`: which saved run a checkpoint continues."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import solvent
from solvent.cli.verify import command as verify
from solvent.ml.local.held_results import find_held
from solvent.ml.local.saved_states import prune_states, states_folder
from tests.finetuning.trainers_in_parts import (
    EVERY_TWO,
    Data,
    Lit,
    assert_alike,
    build_lightning,
    make,
)
from tests.support.local_runs import watch_steps
from tests.support.seeds import start_unseeded

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
LOCAL: dict[str, Any] = {"local": True, "compare": False}


@pytest.fixture
def steps_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    return watch_steps(monkeypatch)


def assert_replays(folder: Path) -> None:
    result = CliRunner().invoke(verify, [str(folder), "--replay", "all", "--json"], catch_exceptions=False)
    assert json.loads(result.stdout)["verdict"] == "verified", result.stdout


@pytest.mark.thorough
def test_a_checkpoint_of_the_library_starts_a_new_run(
    tmp_path: Path, steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    theirs = make(tmp_path / "theirs", **EVERY_TWO)
    theirs.train()
    ours = make(tmp_path / "ours", **EVERY_TWO)
    solvent.train(make(tmp_path / "earlier", **EVERY_TWO), **LOCAL)
    checkpoint = str(tmp_path / "theirs" / "checkpoint-2")
    solvent.train(ours, resume_from_checkpoint=checkpoint, certify=tmp_path / "model", include_data=True, **LOCAL)
    assert "a new run starts from it" in capsys.readouterr().out
    assert_alike(ours, theirs)
    assert_replays(tmp_path / "model")


def test_more_steps_from_a_checkpoint_continue_the_lineage(tmp_path: Path, steps_run: list[int]) -> None:
    def train(steps: int, folder: str = "model", **keywords: Any) -> list[bytes]:
        trainer = make(tmp_path / "out", max_steps=steps, lr_scheduler_type="constant", **EVERY_TWO)
        solvent.train(trainer, certify=tmp_path / folder, include_data=True, **keywords, **LOCAL)
        assert_replays(tmp_path / folder)
        held = find_held(trainer.model)
        assert held is not None
        return [task.id for task, _ in held.lineage]

    first = train(2)
    second = train(4, resume_from_checkpoint=True)
    third = train(6, resume_from_checkpoint=True)
    assert (len(third), third[:1], third[:2]) == (3, first, second)
    assert train(6, "again", resume_from_checkpoint=True) == third

    prune_states(0)
    assert not any(states_folder().iterdir())
    assert len(train(8, "pruned", resume_from_checkpoint=True)) == 1


@pytest.mark.thorough
def test_one_more_epoch_of_unseeded_lightning_continues_the_lineage(tmp_path: Path, steps_run: list[int]) -> None:
    start_unseeded(1)
    solvent.train(build_lightning(tmp_path / "out", 2), Lit(), datamodule=Data(shuffle=True), **LOCAL)
    (checkpoint,) = (tmp_path / "out").glob("epoch=1*")
    keywords = {"ckpt_path": checkpoint, "certify": tmp_path / "model", "include_data": True, **LOCAL}
    solvent.train(build_lightning(tmp_path / "out", 3), module := Lit(), datamodule=Data(shuffle=True), **keywords)
    held = find_held(module)
    assert held is not None
    assert [task.spec.steps for task, _ in held.lineage] == [4, 2]
    assert_replays(tmp_path / "model")
