"""The first layers of a model run locally: what the network is given, and the whole model that comes back."""

from __future__ import annotations

from pathlib import Path
from typing import cast

import numpy as np
import pytest
import torch
from torch import nn

from solvent.client import Client
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.submitter.engine.builder import make_builder
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.plan import Parts
from solvent.ml.submitter.request import DEFAULT_REQUEST
from solvent.ml.submitter.tasks.private_tasks import keeps_samples_local
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import LOCAL_TENSORS_FILE
from solvent.ml.training.local import run_locally
from solvent.ml.training.tensor_files import map_tensors
from solvent.ml.training.tensors import ArtifactError

SOURCE = """
import numpy as np, torch
from torch import nn, optim
def DATA():
    x = np.random.default_rng(0).normal(size=(80, 6)).astype("float32")
    y = (x[:, 0] > 0).astype("int32")
    return {"x": x, "y": y}, {"x": x[::2], "y": y[::2]}
BATCH_SIZE, STEPS, FEATURES = 10, 60, WHAT
class Net(nn.Module):
    def __init__(self):
        super().__init__()
        torch.manual_seed(3)
        self.backbone = nn.Sequential(nn.Linear(6, 12), nn.BatchNorm1d(12), nn.ReLU())
        self.head = nn.Linear(12, 2)
    def forward(self, x):
        return self.head(self.backbone(x)) BEFORE
def build():
    torch.manual_seed(3)
    model = Net() if isinstance(FEATURES, str) else nn.Sequential(*Net().backbone, nn.Linear(12, 2))
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=0.05)
"""


def write(tmp_path: Path, what: str, before: str = "") -> Path:
    file = tmp_path / "model.py"
    file.write_text(SOURCE.replace("WHAT", what).replace("BEFORE", before))
    return file


@pytest.mark.extended
@pytest.mark.parametrize("what", ['"backbone"', "3"])
def test_the_network_trains_on_features_and_one_whole_model_comes_back(tmp_path: Path, what: str) -> None:
    bundle = capture(write(tmp_path, what), tmp_path / "out")
    assert [(one.name, one.shape) for one in bundle.record.fields] == [("features of samples", (12,)), ("y", ())]
    assert "12 features per sample" in bundle.comparison_note
    assert "not encryption" in bundle.comparison_note
    _, state = run_locally(bundle, 1, 1, lambda *_: None)
    assert not any(name.startswith(("model.backbone", "model.0")) for name in state)

    backbone = nn.Sequential(nn.Linear(6, 12), nn.BatchNorm1d(12), nn.ReLU())
    if what == "3":
        model: nn.Module = nn.Sequential(*backbone, nn.Linear(12, 2))
    else:
        model = nn.ModuleDict({"backbone": backbone, "head": nn.Linear(12, 2)})
    Trained(bytes(32), state, bundle).load_into(model)
    x = np.random.default_rng(0).normal(size=(80, 6)).astype("float32")
    layout = {"features of samples": ("f32", (80, 12)), "y": ("i32", (80,))}
    seen = map_tensors(bundle.data_file, layout)["features of samples"]
    with torch.no_grad():
        assert np.allclose(backbone.eval()(torch.tensor(x)).numpy(), seen, atol=1e-5)
    accuracy = bundle.accuracy(state)
    (bundle.folder / LOCAL_TENSORS_FILE).unlink()
    assert keeps_samples_local(bundle)
    assert not bundle.is_whole
    with pytest.raises(ArtifactError, match=r"ran locally, .* in home\.safetensors"):
        Trained(bytes(32), state, bundle).model()
    with pytest.raises(InvalidRequest, match="the compiled folder, not its URL"):
        make_builder(Parts(), cast(Client, None), bundle.folder, DEFAULT_REQUEST, lambda *_: bundle)
    assert accuracy is not None
    assert accuracy > 0.7, "the first layers are random here, and do not learn"


@pytest.mark.parametrize(
    ("what", "before", "message"),
    [
        ('"bakbone"', "", "FEATURES is 'bakbone'; it must be the name of a module: backbone, head"),
        (
            '"tail"\nSOLVENT_FEATURES = FEATURES',
            "",
            "FEATURES is 'tail'; it must be the name of a module: backbone, head",
        ),
        ("9\nSOLVENT_FEATURES = 9", "", "FEATURES is 9; it must be a number from 1 to 3, or the name of a module"),
        ('"backbone"', "+ x[:, :2]", "cannot run 'backbone' locally"),
    ],
)
def test_a_submodule_that_cannot_run_locally_is_refused(tmp_path: Path, what: str, before: str, message: str) -> None:
    with pytest.raises(TaskFileError, match=message):
        capture_file(write(tmp_path, what, before), tmp_path / "out")
