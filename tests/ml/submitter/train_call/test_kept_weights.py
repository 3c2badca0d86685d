"""`solvent.train` starts from the model's own weights, and a reader of its folder can too."""

from __future__ import annotations

import copy
import json
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file
from torch import nn, optim

import solvent
from solvent.ml.submitter.train_call import confirmation
from tests.support.notebook import Notebook
from tests.support.printed import join_lines

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(16 * 200.0) ** 2).reshape(16, 200)
Y = X[:, :3].argmax(1)


def train(model: nn.Module, **keywords: Any) -> None:
    optimizer = optim.SGD(model.parameters(), 0.1)
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, (X, Y), steps=1, compare=False, **keywords)


def test_a_model_trains_as_its_copy_does_and_its_folder_has_the_fresh_weights(tmp_path: Path) -> None:
    torch.manual_seed(0)
    model = nn.Linear(200, 3)
    own = copy.deepcopy(model)
    train(model, local=True, certify=tmp_path / "model")

    (start,) = tmp_path.glob("model/reproduce/inputs/start-*.safetensors")
    torch.testing.assert_close(load_file(start), {"model.weight": own.weight, "model.bias": own.bias}, rtol=0, atol=0)
    nn.functional.cross_entropy(own(X), Y).backward()  # type: ignore[no-untyped-call]
    optim.SGD(own.parameters(), 0.1).step()
    torch.testing.assert_close(model.state_dict(), own.state_dict())


SCRIPT = """
import solvent, torch
from torch import nn

torch.manual_seed(0)
model = nn.Sequential(nn.Embedding(40, 30), nn.Linear(30, 30), nn.Linear(30, 2))
rows = torch.arange(40), torch.arange(40) % 2
optimizer = torch.optim.SGD(model.parameters(), 0.1)
solvent.train(model, nn.CrossEntropyLoss(), optimizer, rows, steps=2, local=True, certify="model")
"""


@pytest.mark.thorough
def test_a_seeded_script_that_keeps_its_weights_is_confirmed_on_another_cpu(tmp_path: Path) -> None:
    (tmp_path / "train.py").write_text(SCRIPT)
    subprocess.run([sys.executable, "train.py"], cwd=tmp_path, check=True)
    command = [Path(sys.executable).with_name("solvent"), "verify", "model", "--task", "train.py", "--replay", "all"]
    another_cpu = os.environ | {"ATEN_CPU_CAPABILITY": "default", "XDG_DATA_HOME": str(tmp_path / "reader")}
    done = subprocess.run([*command, "--json"], cwd=tmp_path, env=another_cpu, capture_output=True, check=False)
    assert json.loads(done.stdout)["verdict"] == "verified", done


def test_the_price_shows_the_upload_and_how_to_spare_a_large_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(confirmation, "LARGE_UPLOAD", 2_000)
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        train(nn.Linear(200, 3), **notebook.terms)
        assert "Uploads 2.4 kB of fresh first weights. With reinitialize=True" in join_lines(capsys.readouterr().out)
        train(nn.Linear(200, 3), reinitialize=True, **notebook.terms)
        assert "Uploads" not in capsys.readouterr().out
