"""The user's objects on a GPU. No process can unload the simulated one, so its tests run in processes of their own."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent
SELECTIONS = {
    "one-trainer": ["simulated_gpu/trainers.py", "-k", "best_checkpoint"],
    "trainers": ["simulated_gpu/trainers.py", "simulated_gpu/lightning_modules.py", "-k", "not best_checkpoint"],
    "models": ["simulated_gpu/plain_models.py", "simulated_gpu/scores_and_certificates.py"],
    "examples": ["test_examples.py", "-p", "tests.finetuning.simulated_gpu.examples"],
}


@pytest.mark.timeout(1200)
@pytest.mark.thorough(except_cases=["one-trainer"])
@pytest.mark.parametrize("selection", SELECTIONS)
def test_solvent_works_with_a_gpu(selection: str, tmp_path: Path) -> None:
    arguments = [str(HERE / word) if word.endswith(".py") else word for word in SELECTIONS[selection]]
    plugins = ["-p", "tests.finetuning.simulated_gpu.device", "-p", "no:cacheprovider"]
    command = [sys.executable, "-m", "pytest", *plugins, f"--basetemp={tmp_path}", *arguments]
    done = subprocess.run(command, cwd=HERE.parents[1], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
