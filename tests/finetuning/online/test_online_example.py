"""The guide's script learns as it does with TRL, a stranger confirms its tokens, and a network certifies its bits."""

from __future__ import annotations

import json
import os
import runpy
import subprocess
import sys
from pathlib import Path
from statistics import mean
from typing import Any

import pytest
import torch

import solvent
from tests.finetuning.online import online_trainers as online
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.notebook import Notebook
from tests.support.tiers import ROOT

EXAMPLE = ROOT / "examples" / "finetuning" / "grpo.py"
pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("library_warnings")]


def measure_gain(seed: int, folder: Path, monkeypatch: pytest.MonkeyPatch) -> float:
    """Run the example, and return by how much its last ten updates' reward is above that of chance."""
    folder.mkdir()
    monkeypatch.chdir(folder)
    monkeypatch.setattr(sys, "argv", [str(EXAMPLE), str(seed)])
    history = runpy.run_path(str(EXAMPLE))["trainer"].state.log_history
    chance = 10 / 38  # of a digit, before training. The end token only lowers the reward
    return float([logs["reward"] for logs in history if "reward" in logs][-1] - chance)


def test_over_five_seeds_it_gains_as_much_as_trl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = [measure_gain(seed, tmp_path / f"own-{seed}", monkeypatch) for seed in range(5)]
    monkeypatch.setattr(solvent, "train", lambda trainer, **_: trainer.train())
    reference = [measure_gain(seed, tmp_path / f"trl-{seed}", monkeypatch) for seed in range(5)]
    print(f"gains: {own} with Solvent, {reference} with TRL")
    assert mean(reference) > 0.4
    assert mean(own) >= 0.8 * mean(reference)


def test_a_stranger_confirms_its_tokens_in_an_empty_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    measure_gain(0, tmp_path / "publisher", monkeypatch)
    home = tmp_path / "stranger"
    home.mkdir()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
    environment |= {"HOME": str(home), "SOLVENT_INSTRUCTION_SET": "baseline", "ATEN_CPU_CAPABILITY": "default"}
    folder = tmp_path / "publisher" / "grpo-model"
    arguments = ["verify", str(folder), "--replay", "all", "--task", str(EXAMPLE), "--json"]
    command = [sys.executable, "-m", "solvent.cli.main", *arguments]
    result = subprocess.run(command, cwd=home, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr + result.stdout
    assert list_standings(json.loads(result.stdout))["tokens"] == "checked"


def test_a_network_certifies_the_local_bits_and_is_paid_once(
    notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def train(**keywords: Any) -> torch.Tensor:
        trainer = online.build(tmp_path / "out", max_steps=2, gradient_accumulation_steps=2)
        assert solvent.train(trainer, **keywords).global_step == 2
        return online.flatten(trainer.model)

    weights = train(local=True)
    for _ in range(2):
        assert torch.equal(train(certify=tmp_path / "model", include_data=True, **notebook.terms), weights)
        assert len(notebook.tasks) == 1
    assert "saves no work" in "".join(capsys.readouterr())
    report = verify(notebook.site, tmp_path / "model", "--replay", "all")
    assert (report["verdict"], list_standings(report)["weights"]) == ("verified", "chain")
