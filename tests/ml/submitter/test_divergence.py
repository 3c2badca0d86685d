"""NaN or infinite weights are never a success."""

from __future__ import annotations

import math
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
from torch import nn

import solvent
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.submitter.errors import NoResult, PartFailed
from solvent.ml.submitter.tasks.results import Trained
from tests.support.notebook import Notebook


def end_with(bias: list[float]) -> Trained:
    return Trained(bytes(32), {"model.weight": np.ones((2, 1), "f4"), "model.bias": np.array(bias, "f4")}, None)


@pytest.mark.parametrize("value", [math.nan, math.inf, -math.inf])
def test_a_diverged_model_is_not_loaded(value: float) -> None:
    model = nn.Linear(1, 2)
    before = digest_weights(model)
    with pytest.raises(NoResult, match="the training diverged: bias ended with NaN or infinite values"):
        end_with([0.5, value]).load_into(model)
    assert digest_weights(model) == before


def test_a_weight_may_be_infinite_from_the_start() -> None:
    model = nn.Linear(1, 2)
    model.bias.data[1] = -math.inf
    assert end_with([0.5, -math.inf]).load_into(model).bias.tolist() == [0.5, -math.inf]


def test_a_diverged_model_does_not_replace_a_file(tmp_path: Path) -> None:
    (tmp_path / "model.safetensors").write_bytes(b"good")
    with pytest.raises(NoResult, match="diverged"):
        end_with([math.nan, 0]).save(tmp_path / "model.safetensors")
    assert (tmp_path / "model.safetensors").read_bytes() == b"good"


@pytest.mark.extended
@pytest.mark.thorough
def test_a_run_that_diverges_has_no_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "task.py").write_text(
        "import torch\n"
        "DATA, STEPS, BATCH_SIZE = {'x': torch.eye(4), 'y': torch.ones(4, 1)}, 4, 4\n"
        "COMPARE = False\n"
        "def build():\n"
        "    model = torch.nn.Linear(4, 1)\n"
        "    return model, torch.nn.MSELoss(), torch.optim.SGD(model.parameters(), lr=1e30)\n"
    )
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        payer = notebook.terms["account"]
        run = solvent.submit(tmp_path / "task.py", budget=50, account=payer.seed, node=payer.client)
        with pytest.raises(PartFailed, match="diverged"):
            run.certify(tmp_path / "model")
    assert not (tmp_path / "model").exists()
