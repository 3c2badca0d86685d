"""The public programs of a private task, and the certificate of a local run, hold no data and no weights."""

from __future__ import annotations

import base64
import json
import re
import struct
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from torch import Tensor, nn, optim
from torch.nn.functional import cross_entropy

import solvent
from solvent.cli.root import solvent as command
from solvent.ml.backend.inputs.embedded_tensors import could_be_data
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.submitter import Request
from solvent.ml.submitter.errors import InvalidRequest
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import decode_program
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.solvent.certificates.verifying import list_standings
from tests.support.chain import account
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
X = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
Y = (X[:, 0] > 0).long()
CLASS_WEIGHTS = torch.tensor([0.7, 2.9])
PRIVATE = Request(price_limit=10, readers=(to_ss58(account(SOLVER)), to_ss58(account(VERIFIER))))
BUILD = """
import solvent, torch
x = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
DATA, STEPS, BATCH_SIZE = {"x": x, "y": (x[:, 0] > 0).long()}, 2, 4
def build():
    model = torch.nn.Linear(3, 2)
    model.load_state_dict({"weight": x[1:3], "bias": x[3, :2]})
    return model, torch.nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""
CALL = """
torch.manual_seed(0)
request = solvent.Request(readers=("team",))
solvent.train(*build(), DATA, steps=2, batch_size=4, local=True, request=request, certify="model")
"""
WITH_BUFFER = """
import solvent, torch
x = torch.sin(torch.arange(48.0) ** 2).reshape(16, 3)
DATA, STEPS, BATCH_SIZE = {"x": x, "y": (x[:, 0] > 0).long()}, 2, 4
class Nearest(torch.nn.Linear):
    def forward(self, x):
        return super().forward(x) @ super().forward(self.exemplars).T
def build():
    torch.manual_seed(0)
    model = Nearest(3, 2)
    model.register_buffer("exemplars", x[4:6].clone(), persistent=False)
    return model, torch.nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""
BUFFER_CALLS = {
    "script": 'solvent.train(*build(), DATA, steps=2, batch_size=4, local=True, certify="model")',
    "evaluation": 'solvent.evaluate(build()[0], DATA, local=True, certify="model")',
}


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def build() -> nn.Module:
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(3, 1), nn.Linear(1, 2))
    model.register_buffer("exemplars", X[1:3].clone())
    return model


def train(model: nn.Module, loss: Callable[[Tensor, Tensor], Tensor], **keywords: Any) -> None:
    optimizer = optim.SGD(model.parameters(), lr=0.1)
    solvent.train(model, loss, optimizer, (X, Y), steps=2, batch_size=4, compare=False, **keywords)


def compare_with(model: nn.Module, read_rows: Callable[[], Any]) -> Callable[[Tensor, Tensor], Tensor]:
    return lambda outputs, labels: cross_entropy(outputs @ model(read_rows()).T, labels)


def list_bits(*tensors: Tensor) -> set[int]:
    return {bits % 2**32 for tensor in tensors for bits in tensor.detach().view(torch.int32).flatten().tolist()}


def list_public_numbers(notebook: Notebook) -> set[int]:
    programs = [decode_program(program) for _, program in notebook.client.items(tasks.PROGRAMS)]
    return {number for program in programs for node in program.nodes for number in node.attributes}


@pytest.mark.parametrize(
    ("numbers", "expected"),
    [
        ([0.7, 2.9], True),
        ([0.485, 0.456, 0.406], True),
        ([101, 7592, 2088, 999, 102], True),
        ([0.3, 0.3], False),
        ([3, 0, 2, 1], False),
        ([0, 1, 3, 4, 2, 5], False),  # the order of Qwen's windows
        ([1, 4, 6] * 3, False),  # the sizes of Qwen's images
        (torch.arange(1 / 27, 1, 1 / 27).tolist(), False),  # the borders of SmolVLM's patches
    ],
)
def test_only_a_tensor_without_a_pattern_could_be_data(numbers: list[float], expected: bool) -> None:
    assert could_be_data(torch.tensor(numbers).numpy()) == expected


def test_small_weights_and_buffers_of_a_private_task_travel_encrypted(notebook: Notebook) -> None:
    model, local_model = build(), build()
    secrets = list_bits(*model.state_dict().values())
    terms = notebook.terms | {"request": PRIVATE}

    train(model, compare_with(model, lambda: model.exemplars), **terms)

    assert list_public_numbers(notebook)
    assert secrets.isdisjoint(list_public_numbers(notebook))
    assert not any(X[1:3].numpy().tobytes() in blob for blob in notebook.site.market.chain.blobs.values())
    train(local_model, compare_with(local_model, lambda: local_model.exemplars), local=True, request=PRIVATE)
    assert digest_weights(local_model) == digest_weights(model)

    again = build()
    train(again, compare_with(again, lambda: again.exemplars), **terms)
    assert (len(notebook.tasks), digest_weights(again)) == (1, digest_weights(model))


@pytest.mark.thorough
def test_a_private_task_file_keeps_its_small_weights_out_of_the_programs(notebook: Notebook, tmp_path: Path) -> None:
    (tmp_path / "task.py").write_text(BUILD)
    payer = notebook.terms["account"]
    solvent.submit(tmp_path / "task.py", budget=50, request=PRIVATE, account=payer.seed, node=payer.client).result()
    assert list_bits(X[1:3], X[3, :2]).isdisjoint(list_public_numbers(notebook))


def test_a_private_task_with_a_constant_is_refused_before_any_upload(notebook: Notebook) -> None:
    blobs = set(notebook.site.market.chain.blobs)
    with pytest.raises(InvalidRequest, match=r"a tensor of 2 numbers \(0.7, 2.9\).*register_buffer"):
        train(build(), nn.CrossEntropyLoss(CLASS_WEIGHTS), **notebook.terms | {"request": PRIVATE})
    assert (notebook.tasks, set(notebook.site.market.chain.blobs)) == ({}, blobs)


@pytest.mark.thorough
def test_a_private_task_may_have_a_few_indices_and_single_numbers(notebook: Notebook) -> None:
    def loss(outputs: Tensor, labels: Tensor) -> Tensor:
        return cross_entropy(outputs[:, [1, 0]] * torch.tensor(0.3), labels)

    train(build(), loss, **notebook.terms | {"request": PRIVATE})
    assert len(notebook.tasks) == 1


@pytest.mark.thorough(except_cases=["rows"])
@pytest.mark.parametrize("constant", ["rows", "private rows", "allowed rows", "class weights"])
def test_a_certificate_has_rows_only_with_include_data(
    constant: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    model, rows = build(), X[4:6].clone()
    loss = compare_with(model, lambda: rows) if "rows" in constant else nn.CrossEntropyLoss(CLASS_WEIGHTS)
    keywords = {"local": True, "certify": tmp_path / "model", "include_data": " " in constant and "rows" in constant}
    if constant in ("rows", "private rows"):
        with pytest.raises(InvalidRequest, match=r"a tensor of 6 numbers.*register_buffer"):
            train(model, loss, request=Request() if constant == "rows" else PRIVATE, **keywords)
        assert not (tmp_path / "model").exists()
    else:
        train(model, loss, **keywords)
        assert (tmp_path / "model" / "model.safetensors").exists()


@pytest.mark.thorough(except_cases=["script"])
@pytest.mark.parametrize("source", ["script", "task file", "evaluation", "compiled"])
def test_a_folder_has_no_rows_of_an_unsaved_buffer(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    script = WITH_BUFFER + BUFFER_CALLS.get(source, "")
    Path("train.py").write_text(script)
    exec(script, {})
    run = partial(CliRunner().invoke, command)
    if source == "compiled":
        assert run(["task", "compile", "train.py", "--out", source]).exit_code == 0
        refused = run(["task", "run", source, "--certify", "model"])
        assert "exemplars has rows of the data" in refused.output
        assert not Path("model").exists()
        return
    if source == "task file":
        assert run(["task", "run", "train.py", "--certify", "model"]).exit_code == 0

    content = b"".join(path.read_bytes() for path in Path("model").rglob("*") if path.is_file())
    for text in re.findall(rb"[A-Za-z0-9+/]{40,}", content):
        content += base64.b64decode(text[: len(text) // 4 * 4])
    assert not any(struct.pack(order, value) in content for order in ("<f", ">f") for value in X[4:6].flatten())
    if source != "evaluation":
        document = json.loads(run(["verify", "model", "--task", "train.py", "--replay", "all", "--json"]).stdout)
        assert list_standings(document)["training"] == "checked", document


@pytest.mark.thorough
@pytest.mark.parametrize("source", ["script", "task file", "compiled"])
def test_its_source_confirms_the_folder_of_a_private_training(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    exec(BUILD + CALL, {})
    Path("script").write_text(BUILD + CALL)
    Path("task file").write_text(BUILD)
    if source == "compiled":
        assert CliRunner().invoke(command, ["task", "compile", "task file", "--out", source]).exit_code == 0
    else:
        source = str(Path(source).rename("train.py"))

    result = CliRunner().invoke(command, ["verify", "model", "--task", source, "--replay", "all", "--json"])

    document = json.loads(result.stdout)
    assert document["verdict"] != "failed", document
    assert "initial weights" not in result.stdout, document
    assert list_standings(document)["training"] == ("publisher" if source == "compiled" else "checked"), document
