"""No number that a loop computes from its rows reaches a folder without data, whichever way it takes."""

from __future__ import annotations

import json
import struct
from base64 import b64decode
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import Tensor, nn

import solvent
from solvent.certificates import Unconfirmed
from solvent.certificates.verifying import verify_unanchored
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.tasks.local_folders import unpack_folder
from solvent.runtime.codec import encode
from solvent.runtime.vm.program import Node
from tests.ml.loops.own_loops import assert_certifies, copy_weights

pytestmark = pytest.mark.extended
CANARIES = {
    "operand": 0.7312345,
    "round operand": 37.0,
    "operand from outside": 0.6123457,
    "operand under no_grad": 0.5812349,
    "operand through NumPy": 0.4712343,
    "bound": 2.9123457,
    "filling": 0.3312347,
    "slope": 0.2212349,
    "integer": 7654321.0,
    "index": 70001.0,
    "clipping norm": 0.1912345,
    "learning rate": 0.0112345,
    "epsilon": 0.0012347,
    "unsaved buffer": 0.8912343,
    "unsaved constant": 0.9512347,
    "unsaved range": 7123457.0,
    "first weight": 0.0712349,
    "moment": 0.0312343,
}
ROWS = torch.tensor(list(CANARIES.values())).repeat(3, 1)


def read(rows: Tensor, route: str) -> Tensor:
    return rows[0, list(CANARIES).index(route)]


class Model(nn.Module):
    """Turns values of its rows into Python numbers, also before the training."""

    values: Tensor
    constant: Tensor
    positions: Tensor

    def __init__(self) -> None:
        super().__init__()
        self.linear = nn.Linear(len(CANARIES), 2)
        self.gain = nn.Parameter(torch.full((2,), read(ROWS, "first weight").item()))
        self.factor = read(ROWS, "operand from outside").item()
        first = int(read(ROWS, "unsaved range"))
        self.register_buffer("values", torch.tensor([read(ROWS, "unsaved buffer").item(), 2.0]), persistent=False)
        self.register_buffer("constant", torch.full((3, 1), read(ROWS, "unsaved constant").item()), persistent=False)
        self.register_buffer("positions", torch.arange(first, first + 4), persistent=False)

    def forward(self, rows: Tensor) -> Tensor:
        with torch.no_grad():
            quiet = float(read(rows, "operand under no_grad"))
        hidden = self.linear(rows.tanh()) * self.gain * self.values * self.constant.mean()
        hidden = hidden * read(rows, "operand").item() * read(rows, "round operand").tolist()
        hidden = hidden * self.factor * quiet + read(rows, "operand through NumPy").numpy().item()
        hidden = hidden.clamp(max=read(rows, "bound").item()).masked_fill(hidden > 9, read(rows, "filling").item())
        hidden = nn.functional.leaky_relu(hidden, read(rows, "slope").item())
        hidden = hidden + (self.positions == int(read(rows, "integer"))).float().sum()
        return hidden + torch.arange(80_000).float().sin()[int(read(rows, "index"))]


def train(folder: Path, include_data: bool) -> Model:
    torch.manual_seed(0)
    model = Model()
    rate = read(ROWS, "learning rate").item()
    optimizer = torch.optim.RMSprop(model.parameters(), rate, eps=read(ROWS, "epsilon").item())
    for parameter in model.parameters():
        moment = torch.full_like(parameter, read(ROWS, "moment").item())
        optimizer.state[parameter] = {"step": torch.ones(()), "square_avg": moment}
    with solvent.record(model, optimizer, certify=folder, include_data=include_data):
        for rows in (ROWS, ROWS[:2]):
            optimizer.zero_grad()
            model(rows).square().mean().backward()
            nn.utils.clip_grad_norm_(model.parameters(), read(rows, "clipping norm").item())
            optimizer.step()
    return model


def encode_attribute(number: int) -> bytes:
    """Return the bytes of a number among the attributes of a program's node."""
    empty = encode(Node("", (), ()))
    return encode(Node("", (number,), ()))[len(empty) - 1 : -1]


def list_forms(number: float) -> list[bytes]:
    """Return how a file may hold a number: as a float, as an integer, or as text."""
    single = float(np.float32(number))
    forms = [struct.pack(form, value) for form in ("<f", ">f", "<d", ">d") for value in (single, -single)]
    forms.append(encode_attribute(int(np.float32(number).view(np.uint32))))
    if not number.is_integer():
        return [*forms, f"{number:.7f}"[:-1].encode()]
    if number > 2**16:  # a smaller one is in any file
        forms += [struct.pack("<i", int(number)), encode_attribute(int(number)), str(int(number)).encode()]
    return forms


def find_canaries(folder: Path) -> set[str]:
    """Return the routes whose values a folder has, apart from its file of rows."""
    evidence = json.loads((folder / "certificate.json").read_text())["predicate"]["evidence"]
    paths = [path for path in folder.rglob("*") if path.is_file() and not path.name.startswith("data-")]
    files = [b64decode(evidence), *map(Path.read_bytes, paths)]
    return {
        route
        for route, number in CANARIES.items()
        if any(form in file for form in list_forms(number) for file in files)
    }


def test_a_folder_has_numbers_of_its_rows_only_with_include_data(tmp_path: Path) -> None:
    folder = tmp_path / "model"
    train(folder, include_data=False)
    assert find_canaries(folder) == set()
    assert not list(folder.rglob("data-*"))
    private = verify_unanchored(folder).certified
    with pytest.raises(Unconfirmed, match="Cannot replay: the certificate withholds its step programs"):
        solvent.verify_by_replay(folder)
    with pytest.raises(InvalidRequest, match="Certify it with include_data=True"):
        unpack_folder(folder, tmp_path / "task")

    model = train(folder, include_data=True)
    assert find_canaries(folder) == CANARIES.keys(), "the search must find each route's value where it is published"
    assert verify_unanchored(folder).certified.last.id == private.last.id
    assert_certifies(folder, copy_weights(model))


@pytest.mark.thorough
def test_a_run_without_include_data_takes_the_numbers_back(tmp_path: Path) -> None:
    train(tmp_path / "model", include_data=True)
    train(tmp_path / "model", include_data=False)
    assert find_canaries(tmp_path / "model") == set()
