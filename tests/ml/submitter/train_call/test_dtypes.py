"""`solvent.train` leaves every tensor in its dtype, as a PyTorch loop does. Release 0.2.0 returned float32."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn, optim

import solvent
from solvent.ml.backend.objects.digests import digest_weight_roots
from solvent.ml.backend.trained_state import load_weights
from solvent.ml.capture.init.lazy_weights import as_state_array
from solvent.ml.submitter.accounting.task_names import read_notes
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from tests.support.notebook import Notebook


@pytest.mark.extended
def test_a_model_of_mixed_precision_is_trained_and_keeps_its_dtypes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    torch.manual_seed(0)
    x = torch.randn(16, 6)
    frozen = nn.Linear(6, 5).half().requires_grad_(False)
    model = nn.Sequential(frozen, nn.BatchNorm1d(5).half(), nn.Linear(5, 4).bfloat16(), nn.Linear(4, 3))
    before = {name: tensor.clone() for name, tensor in model.state_dict().items()}
    optimizer = optim.SGD(model[1:].parameters(), lr=0.1)

    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, (x, x[:, :3].argmax(1)), steps=2, **notebook.terms)

    after = model.state_dict()
    assert {name: after[name].dtype for name in before} == {name: tensor.dtype for name, tensor in before.items()}
    assert not torch.equal(after["2.weight"], before["2.weight"])
    ((_, note),) = read_notes()
    assert note.model == digest_weight_roots(model)  # cached roots stand only for what was copied unconverted


def test_a_trained_models_tensors_are_on_the_default_device() -> None:
    trained = Trained(bytes(32), {"model.weight": np.ones(2, np.float32)}, None)
    with torch.device("meta"):
        assert trained.model()["weight"].is_meta


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16, torch.float16])
def test_only_weights_that_are_loaded_unconverted_keep_their_roots(dtype: torch.dtype) -> None:
    halves = as_state_array(torch.full((1, 2), 0.1, dtype=torch.bfloat16))
    state = note_roots({"model.weight:bf16": halves, "model.bias": np.full(1, 0.1, np.float32)})
    model = nn.Linear(2, 1, dtype=dtype)

    roots = load_weights(Trained(bytes(32), state, None), model)

    assert (id(model.weight) in roots, id(model.bias) in roots) == (dtype == torch.bfloat16, dtype == torch.float32)
    assert digest_weight_roots(model, roots) == digest_weight_roots(model)
