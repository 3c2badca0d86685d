"""A script gets the same bits locally and on a chain."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from torch.utils.data import DataLoader, TensorDataset

from tests.ml.train.layers import X, Y, build, train
from tests.support.backends import Backend, copy_bits, read_lineage

pytestmark = [pytest.mark.extended, pytest.mark.parametrize("backend", ["chain"], indirect=True)]


@pytest.mark.thorough(except_cases=["tensors-chain"])
@pytest.mark.parametrize("data", [(X, Y), DataLoader(TensorDataset(X, Y), 4, shuffle=True)], ids=["tensors", "loader"])
def test_a_local_call_ends_in_the_state_of_a_chains_task(
    data: Any, backend: Backend, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(seed: int = 0, **keywords: Any) -> dict[str, bytes]:
        model, optimizer = build(seed=seed)
        train(backend, model, optimizer, data, steps=12, **keywords)
        return copy_bits(model)

    paid = run(certify=tmp_path / "model")
    assert run(local=True) == paid
    (digest,) = re.findall(r"digest on [a-z ]+: ([0-9a-f]{16})$", capsys.readouterr().out.splitlines()[-1])
    (task,) = read_lineage(tmp_path / "model")
    assert task["root"].startswith(f"0x{digest}")
    assert run(seed=1, local=True) != paid
    backend.assert_paid(tasks=1)


@pytest.mark.thorough
def test_a_loop_of_local_calls_has_a_chains_bits_after_each_round(backend: Backend) -> None:
    def loop(where: Backend) -> list[dict[str, bytes]]:
        model, optimizer = build()
        rounds = []
        for _ in range(3):
            train(where, model, optimizer, advance=True)
            rounds.append(copy_bits(model))
        return rounds

    first, second, third = loop(Backend())
    assert first != second != third != first
    assert loop(backend) == [first, second, third]
