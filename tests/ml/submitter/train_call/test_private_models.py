"""A call without ``readers`` does not publish the model that a private task has trained."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
import torch
from torch import nn, optim

import solvent
from solvent.ml.submitter import Request
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.train_call.model_origin import remember_deleted
from solvent.runtime.crypto import to_ss58
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.chain import account
from tests.support.notebook import Notebook

X = torch.sin(torch.arange(800.0) ** 2).reshape(8, 100)
Y = X[:, :3].argmax(1)
PUBLIC = Request(price_limit=10)
PRIVATE = Request(price_limit=10, readers=(to_ss58(account(SOLVER)), to_ss58(account(VERIFIER))))


@pytest.mark.extended
@pytest.mark.parametrize("cause", ["frozen layer", pytest.param("deleted state", marks=pytest.mark.thorough)])
def test_private_weights_that_must_be_uploaded_again_stay_private(
    cause: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    torch.manual_seed(0)
    model = nn.Linear(100, 3)
    optimizer = optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:

        def train(request: Request) -> None:
            terms = notebook.terms | {"request": request}
            solvent.train(model, nn.functional.cross_entropy, optimizer, (X, Y), steps=2, advance=True, **terms)

        train(PRIVATE)
        (first,) = notebook.tasks
        weights = model.weight.detach().numpy().tobytes()
        if cause == "frozen layer":
            model.bias.requires_grad_(False)
        else:
            remember_deleted(first)

        with pytest.raises(InvalidRequest, match=f"{first.hex()} is private.*give `readers`"):
            train(PUBLIC)
        train(PRIVATE)

        _, second = notebook.tasks.values()
        assert not second.base
        assert not any(weights in blob for blob in notebook.site.market.chain.blobs.values())
