"""A compiled folder whose secret is on another machine says so before anything is paid."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn

from solvent.ml.capture.compile_file import capture_names
from solvent.ml.submitter.engine import compilation
from solvent.ml.submitter.engine.builder import make_builder
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.plan import Parts, Plan, Single
from solvent.ml.submitter.request import DEFAULT_REQUEST
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local_tensors import local_tensors_folder, move_local_tensors_out
from solvent.ml.training.tensors import ArtifactError
from tests.scenarios.market import Market


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["MAPPED"])
@pytest.mark.parametrize("setting", [{"MAPPED": True}, {"FEATURES": 2}], ids=["MAPPED", "FEATURES"])
def test_a_run_names_the_secret_that_its_machine_lacks(
    setting: dict[str, object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "laptop"))
    model = nn.Sequential(nn.Linear(4, 4), nn.ReLU(), nn.Linear(4, 2))
    x = np.random.default_rng(0).normal(size=(16, 4)).astype("float32")
    built = (model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1))
    folder = tmp_path / "compiled"
    capture_names({"build": lambda: built, "DATA": {"x": x, "y": np.arange(16) % 2}, **setting}, folder, folder, 4, 8)
    with_secret = shutil.copytree(folder, tmp_path / "as release 0.6.0 wrote it")
    secret = move_local_tensors_out(folder)

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "server"))
    warnings: list[str] = []
    monkeypatch.setattr(compilation, "log", warnings.append)
    client: Any = Market(tmp_path / "market").chain

    def open_run(source: Path, plan: Plan) -> Bundle:
        warnings.clear()
        compile_for = compilation.make_compiler(client, DEFAULT_REQUEST, source, None, None, ())
        return make_builder(plan, client, tmp_path / f"run of {source.name}", DEFAULT_REQUEST, compile_for).bundle

    assert (open_run(with_secret, Parts()).is_whole, warnings) == (True, [])
    with pytest.raises(InvalidRequest, match=f"could not be scored, since .* local-tensors/{secret.name}"):
        open_run(folder, Parts())
    bundle = open_run(folder, Single())
    target = local_tensors_folder() / secret.name
    (warning,) = warnings
    assert f"copy that file to {target}" in warning
    with pytest.raises(ArtifactError, match=secret.name):
        bundle.export(bundle.blank_state())

    target.parent.mkdir(parents=True)
    shutil.copy(secret, target)
    assert bundle.export(bundle.blank_state()).keys() == model.state_dict().keys()
    assert (open_run(folder, Parts()).is_whole, warnings) == (True, [])
