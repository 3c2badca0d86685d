"""What a plain call reports, what a later call continues, and what a failed one leaves."""

from __future__ import annotations

import copy
import re
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn, optim

from solvent.ml.submitter.errors import NoResult
from tests.ml.train.layers import LOSS, X, Y, build, train
from tests.support.backends import Backend, copy_bits, read_files, read_lineage
from tests.support.printed import join_lines
from tests.support.restarts import restart_process

pytestmark = pytest.mark.extended


@pytest.mark.thorough(except_cases=["chain"])
def test_each_call_is_scored_on_its_own_held_out_rows(backend: Backend, capsys: pytest.CaptureFixture[str]) -> None:
    metrics = {"rows": lambda outputs, _: len(outputs)}
    for rows, labels in [(X, Y), (X[:5], 1 - Y[:5])]:
        model, optimizer = build()
        train(backend, model, optimizer, validation=(rows, labels), metrics=metrics, compare=rows is X)
        accuracy = (model.eval()(rows).argmax(1) == labels).float().mean()
        expected = f"on {len(rows)} held-out samples: accuracy {accuracy:.1%}, rows {len(rows)}."
        assert expected in join_lines(capsys.readouterr().out)
    train(backend, *build())
    assert not re.search("held-out|accuracy", capsys.readouterr().out)
    backend.assert_paid(tasks=1)


@pytest.mark.thorough(except_cases=["chain"])
def test_a_round_continues_the_task_before_unless_the_weights_were_edited(backend: Backend, tmp_path: Path) -> None:
    for run in ("first", "restarted"):
        restart_process()
        model = build()[0][1]
        plain = copy.deepcopy(model)
        optimizer, plain_optimizer = (optim.SGD(one.parameters(), lr=0.1) for one in (model, plain))
        lengths = []
        for number in range(3):
            folder = tmp_path / f"{run}-{number}"
            backend.train(model, LOSS, optimizer, (X, Y), steps=2, advance=True, certify=folder)
            lengths.append(len(read_lineage(folder)))
            for _ in range(2):
                plain_optimizer.zero_grad()
                LOSS(plain(X), Y).backward()
                plain_optimizer.step()
            for one in (model, plain):
                one.bias.data.add_(number)  # from the second round on, it holds no task's result
        torch.testing.assert_close(model.state_dict(), plain.state_dict(), rtol=1e-3, atol=1e-5)
        assert optimizer.state_dict() == plain_optimizer.state_dict()
        assert lengths == [1, 2, 1]
        backend.assert_paid(tasks=3)


@pytest.mark.thorough(except_cases=["local"])
def test_a_call_that_diverges_keeps_the_model_and_the_folder_of_the_call_before(
    backend: Backend, tmp_path: Path
) -> None:
    model = nn.Linear(4, 1)
    optimizer = optim.SGD(model.parameters(), lr=0.05)
    folder = tmp_path / "model"
    keywords: dict[str, Any] = {"steps": 4, "batch_size": 4, "certify": folder, "advance": True, "compare": False}
    backend.train(model, nn.MSELoss(), optimizer, (X, X[:, :1]), **keywords)
    good = copy_bits(model), read_files(folder)
    optimizer.param_groups[0]["lr"] = 1e30

    with pytest.raises(NoResult, match="the training diverged"):
        backend.train(model, nn.MSELoss(), optimizer, (X, X[:, :1]), **keywords)

    assert (copy_bits(model), read_files(folder)) == good
