"""Several processes or GPUs are refused with the settings that give one process the same batch."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import lightning
import pytest
from transformers import TrainingArguments

from solvent.cli.ports import reserve_port
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.libraries import lightning_support
from solvent.ml.capture.frontends.trainers.libraries.training_arguments import validate_arguments

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


@pytest.mark.thorough
def test_under_torchrun_every_call_is_refused() -> None:
    launcher = [sys.executable, "-m", "torch.distributed.run", "--nproc_per_node", "2", "--master_addr", "127.0.0.1"]
    command = [*launcher, "--master_port", str(reserve_port()), Path(__file__).with_name("several_processes.py")]
    environment = os.environ | {"GLOO_SOCKET_IFNAME": "lo"}
    result = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=400, check=False)
    assert result.returncode == 0, result.stderr
    outcomes = json.loads(result.stdout.splitlines()[-1])
    assert "set gradient_accumulation_steps=6 instead of 3, which keeps 24 rows" in outcomes["trainer"]
    for name in ("accelerate", "ddp"):
        assert "start it with `python`" in outcomes[name]
        assert "set batch_size=8 instead of 4" in outcomes[name]
    assert "This script runs in 2 processes" in outcomes["alone"]


def test_several_gpus_are_refused_with_the_batch_of_all(monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = TrainingArguments("out", per_device_train_batch_size=4)
    monkeypatch.setattr(TrainingArguments, "n_gpu", 3)
    with pytest.raises(UnsupportedTrainer, match=r"CUDA_VISIBLE_DEVICES=0.* per_device_train_batch_size=12 instead"):
        validate_arguments(arguments, has_optimizer=False)


def test_lightnings_devices_are_refused_with_the_accumulation_of_all() -> None:
    trainer = lightning.Trainer(accelerator="cpu", devices=2, accumulate_grad_batches=2, max_steps=1, logger=False)
    with pytest.raises(UnsupportedTrainer, match=r"set devices=1.* accumulate_grad_batches=4 instead of 2"):
        lightning_support.validate_trainer(lightning.pytorch, trainer, lightning.LightningModule())
