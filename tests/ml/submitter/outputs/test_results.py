"""A settled model is fetched and scored by what its test set allows."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from solvent.client import Client
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.submitter.tasks import results
from solvent.ml.training.bundle import Bundle

PRICES = """
import numpy as np
from torch import nn, optim
BATCH_SIZE, STEPS = 4, 2
def DATA():
    x = np.ones((8, 3), "float32")
    return {"x": x, "price": 2 * x[:, :1]}, {"x": x, "price": 2 * x[:, :1]}
def build():
    model = nn.Linear(3, 1)
    return model, nn.MSELoss(), optim.SGD(model.parameters(), lr=0.1)
"""


def test_a_model_without_classes_is_scored_by_its_loss(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "prices.py").write_text(PRICES)
    capture_file(tmp_path / "prices.py", tmp_path / "out")
    bundle = Bundle.open(tmp_path / "out")
    monkeypatch.setattr(results, "fetch_final_state", lambda *_: bundle.blank_state())
    monkeypatch.setattr(results, "require_audited", Mock())
    found = results.fetch_result(Mock(spec=Client), bytes(32), bundle, tmp_path / "model.safetensors")
    assert found == (None, pytest.approx(4.0), 2)  # weights of zeros give 0 for 2
