"""Submitting a folder that was certified locally: the network gives the same bits."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent import Request
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.tasks.local_folders import SPARE_BYTES, unpack_folder
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def build() -> tuple[nn.Module, torch.optim.Optimizer, DataLoader[Any]]:
    """Return a model with dropout and a frozen layer, and batches of two sizes."""
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(40, 40).requires_grad_(False), nn.Dropout(0.2), nn.Linear(40, 30))
    loader = DataLoader(TensorDataset(torch.randn(10, 40), torch.randint(30, (10,))), 4, shuffle=True)
    return model, torch.optim.Adam(model[2].parameters(), 0.01), loader


def train(folder: Path, include_data: bool = True) -> None:
    model, optimizer, loader = build()
    terms: dict[str, Any] = {"local": True, "certify": folder, "include_data": include_data}
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, loader, epochs=2, **terms)


def submit(notebook: Notebook, folder: Path) -> solvent.Run:
    request = Request(price_limit=10)
    return solvent.submit(folder, budget=50, request=request, account=notebook.me.seed, node=notebook.client)


def read_root(folder: Path) -> str:
    return str(json.loads((folder / "certificate.json").read_bytes())["predicate"]["tasks"][0]["root"])


def test_a_network_certifies_the_bits_of_a_local_folder(notebook: Notebook, tmp_path: Path) -> None:
    train(tmp_path / "local")
    notebook.move_to("another machine")
    submit(notebook, tmp_path / "local").certify(tmp_path / "settled", include_data=True)

    assert read_root(tmp_path / "settled") == read_root(tmp_path / "local")
    report = verify(notebook.site, tmp_path / "settled", "--replay", "all")
    assert (report["verdict"], list_standings(report)["weights"]) == ("verified", "chain")
    with pytest.raises(InvalidRequest, match="a chain has certified it already"):
        submit(notebook, tmp_path / "settled")


@pytest.mark.thorough
def test_a_folder_without_its_inputs_is_refused(notebook: Notebook, tmp_path: Path) -> None:
    train(tmp_path / "local", include_data=False)
    with pytest.raises(InvalidRequest, match="lacks the inputs of its training"):
        submit(notebook, tmp_path / "local")
    assert not notebook.tasks


@pytest.mark.thorough
def test_a_task_that_would_fill_the_disk_is_not_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    train(tmp_path / "local")
    usage = shutil.disk_usage(tmp_path)._replace(free=SPARE_BYTES + 1000)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    with pytest.raises(InvalidRequest, match=r"its task takes .* and the disk of .* free"):
        unpack_folder(tmp_path / "local", tmp_path / "task")
    assert not any((tmp_path / "task").iterdir())
