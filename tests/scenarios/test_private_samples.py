"""Tasks on mapped samples and on features: a cheat is found out as anywhere, and a model comes back that reads plain
samples."""

from __future__ import annotations

from pathlib import Path
from typing import cast

import numpy as np
import pytest
import torch
from safetensors.torch import load_file
from torch import nn

from solvent.client import Client
from solvent.ml.capture.compile_file import capture_names
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.tasks.results import fetch_result
from solvent.ml.training.bundle import Bundle, Terms
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets.disputes import CHALLENGER_WON
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import account, secret_key_of

STEPS, BATCH = 60, 40
X = np.random.default_rng(0).normal(size=(400, 8)).astype(np.float32)
Y = (X[:, 0] > X[:, 1]).astype(np.int32)


def build() -> nn.Sequential:
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(8, 32), nn.ReLU(), nn.Linear(32, 2))


def compile_task(folder: Path, **choice: object) -> Bundle:
    """Which of two numbers is larger, told from eight that strangers do not see."""
    model = build()
    parts = model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.5)
    names = {"build": lambda: parts, "DATA": {"x": X, "y": Y}, "COMPARE": False, **choice}
    capture_names(names, folder, folder, STEPS, BATCH)
    return Bundle.open(folder)


@pytest.mark.extended(except_cases=["features"])
@pytest.mark.parametrize("choice", [{"MAPPED": True}, {"FEATURES": 2}], ids=("mapped", "features"))
def test_a_task_with_private_samples_survives_a_dispute_and_gives_a_plain_model(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, choice: dict[str, object]
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "own"))
    bundle, market = compile_task(tmp_path / "task", **choice), Market(tmp_path)
    client = cast(Client, market.chain)
    terms = Terms(
        salt=bytes(32),
        base=b"",
        start=EMPTY_STATE_ROOT,
        first_step=0,
        steps=STEPS,
        seed=5,
        order_seed=bytes(32),
        checkpoint_interval=20,
        precision="",
        tau_max=0,
        audits=3,
        verifiers=1,
        price_limit=100,
        training_blocks=1000,
    )
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    name = submit_bundle(client, secret_key_of(SUBMITTER), bundle, bundle.spec(terms))
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")

    assert market.run_until(name, "settled", "failed", "expired").status == "settled"
    assert market.dispute().status == CHALLENGER_WON
    assert market.slashes(name)[account("//Mallory")] > 0
    with pytest.raises(ArtifactError, match=r"in home\.safetensors in the compiled"):
        fetch_result(client, name, None, tmp_path / "model.safetensors")
    fetch_result(client, name, bundle, tmp_path / "model.safetensors")
    model = build()
    model.load_state_dict(load_file(tmp_path / "model.safetensors"))
    with torch.no_grad():
        assert (model(torch.from_numpy(X)).argmax(1).numpy() == Y).mean() > 0.85
