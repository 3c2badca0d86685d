"""What another release paid for is not paid again unasked. A score that would be wrong is refused."""

from __future__ import annotations

import json
import runpy
import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest
import torch
from torch import nn

import solvent
from solvent.certificates import InvalidCertificate
from solvent.certificates.scores import name_statement, prove_score
from solvent.ml.capture.evaluation.config import CannotEvaluate
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.training.weights.weight_cache import cache_folder
from solvent.runtime.errors import SolventError
from tests.solvent.certificates.verifying import verify
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook
from tests.support.releases import raise_compiler_version
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
TASK_FILE = """
import torch

torch.manual_seed(0)
DATA = {"x": torch.randn(12, 4), "labels": torch.arange(12) % 3}

class Net(torch.nn.Linear):
    def forward(self, x, labels=None):
        logits = super().forward(x)
        if labels is None or not HAS_LOSS:
            return x.tanh()[:, :3], logits
        return torch.nn.functional.cross_entropy(logits, labels), x.tanh(), logits

def build():
    return Net(4, 3)
"""


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def test_an_evaluation_of_another_version_is_found_or_asked_about(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def evaluate(rows: int, other: nn.Module | None = None, **options: str) -> solvent.Evaluation:
        return solvent.evaluate(other or model, (features[:rows], labels[:rows]), **options, **terms_of(notebook))

    model = nn.Linear(4, 3)
    features = torch.randn(12, 4)
    labels = torch.arange(12) % 3
    unchanged = evaluate(8)
    misread = evaluate(11)
    raise_compiler_version(monkeypatch)
    assert evaluate(8).task == unchanged.task
    with pytest.raises(InvalidRequest, match=f"11 rows.*\n.*12 rows.*\n.*name='0x{misread.task.hex()}'") as question:
        evaluate(12)
    assert unchanged.task.hex() not in str(question.value)
    confirmed = evaluate(12, name=f"0x{misread.task.hex()}")
    assert (confirmed.task, confirmed.metrics) == (misread.task, misread.metrics)
    with pytest.raises(InvalidRequest, match="is not a paid evaluation of this model"):
        evaluate(12, nn.Linear(4, 5), name=f"0x{misread.task.hex()}")
    assert len(notebook.tasks) == 2

    assert evaluate(12, name="again").task == evaluate(12).task != misread.task
    assert len(notebook.tasks) == 3


@pytest.mark.parametrize("is_pruned", [pytest.param(False, marks=pytest.mark.thorough), True])
def test_an_evaluation_of_other_weights_is_neither_asked_about_nor_confirmed(
    is_pruned: bool, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def evaluate(rows: int, **options: str) -> solvent.Evaluation:
        return solvent.evaluate(model, (features[:rows], labels[:rows]), **options, **terms_of(notebook))

    torch.manual_seed(0)
    model = nn.Linear(128, 128)  # the weight is large enough for the cache, and the bias is not
    features = torch.randn(12, 128)
    labels = torch.arange(12)
    paid = evaluate(11).task
    raise_compiler_version(monkeypatch)
    if is_pruned:
        shutil.rmtree(cache_folder())
    for tensor in (model.weight, model.bias):
        tensor.data.neg_()
        with pytest.raises(InvalidRequest, match="with these weights"):
            evaluate(12, name=f"0x{paid.hex()}")
        tensor.data.neg_()
    assert evaluate(12, name=f"0x{paid.hex()}").task == paid
    model.weight.data.neg_()
    assert evaluate(12).task != paid


@pytest.mark.thorough(except_cases=["True"])
@pytest.mark.parametrize("has_loss", [True, False])
def test_a_score_of_a_named_output_is_confirmed(has_loss: bool, notebook: Notebook, tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(f"{TASK_FILE}\nHAS_LOSS = {has_loss}\n")
    names = runpy.run_path(str(file))
    model = names["build"]()
    data = names["DATA"]
    right = solvent.evaluate(model, data, output=1, certify=tmp_path / "right", **terms_of(notebook))
    assert right.rows["predicted"].tolist() == model(data["x"])[1].argmax(1).tolist()
    if not has_loss:
        assert verify(notebook.site, tmp_path / "right", "--task", file)["verdict"] == "unconfirmed"
        file.write_text(file.read_text() + "SOLVENT_OUTPUT = 1\n")
    document = verify(notebook.site, tmp_path / "right", "--task", file, "--spot-check", 12)
    assert (document["verdict"], "may be wrong" in " ".join(document["warnings"])) == ("verified", False)


def test_a_statement_verifies_by_the_formulas_of_its_version(notebook: Notebook, tmp_path: Path) -> None:
    model = nn.Linear(4, 2)
    data = torch.randn(12, 4), torch.randn(12, 2) * torch.tensor([1, 10])
    evaluation = solvent.evaluate(model, data, certify=tmp_path / "new", **terms_of(notebook))
    with mock.patch(
        "solvent.ml.training.saved_models.evaluations.prove_score",
        lambda *parts: replace(prove_score(*parts), version=1),
    ):
        solvent.evaluate(model, data, certify=tmp_path / "old", **terms_of(notebook))
    new, old = (verify_accepting(tmp_path / name, notebook.site.genesis) for name in ("new", "old"))
    assert new.scores[0].metrics == evaluation.metrics
    assert old.scores[0].metrics["rmse"] == pytest.approx(evaluation.metrics["mse"] ** 0.5)
    assert ["scikit-learn" in " ".join(one.findings.warnings) for one in (new, old)] == [False, True]

    path = tmp_path / "new" / name_statement(evaluation.task)
    path.write_text(
        json.dumps(json.loads(path.read_text())).replace("evaluation-certificate:v2", "evaluation-certificate:v1")
    )
    with pytest.raises(InvalidCertificate, match="rmse differs"):
        verify_accepting(tmp_path / "new", notebook.site.genesis)


def test_one_of_two_targets_must_be_named(notebook: Notebook) -> None:
    def evaluate(**options: str) -> solvent.Evaluation:
        return solvent.evaluate(model, data, **options, **terms_of(notebook))

    model = nn.Linear(4, 3)
    data = {"input": torch.randn(12, 4), "label_a": torch.arange(12) % 3, "label_b": torch.arange(12) // 4}
    named = evaluate(target="label_b")
    with pytest.raises(CannotEvaluate, match="ambiguous"):
        evaluate()
    with pytest.raises(CannotEvaluate, match="but the fields are"):
        evaluate(target="label_c")
    assert evaluate(target="label_a").task != named.task


MERGING = """
from tests.support.evaluations import MergingLora

DATA = torch.randn(12, 6), torch.arange(12) % 2

def build():
    return MergingLora(0.7)
"""
DIVIDING = """
DATA = torch.randint(256, (12, 6), dtype=torch.uint8), torch.arange(12) % 2

class Dividing(torch.nn.Linear):
    def forward(self, pixels):
        return super().forward(pixels / 255)

def build():
    return Dividing(6, 2)
"""
RAGGED = """
DATA = [{"x": torch.randn(6), "y": torch.randn(2 + row % 2)} for row in range(12)]

def build():
    return torch.nn.Linear(6, 3)
"""
CLASSES_FIRST = """
DATA = {"x": torch.randn(12, 5, 4), "labels": torch.randint(4, (12, 4))}

class Tagger(torch.nn.Conv1d):
    def forward(self, x, labels=None):
        logits = super().forward(x)
        return logits if labels is None else (torch.nn.functional.cross_entropy(logits, labels), logits)

def build():
    return Tagger(5, 4, 1)
"""
OWN_SOFTMAX = """
DATA = torch.randn(12, 6), torch.arange(12) % 3

class Classifier(torch.nn.Linear):
    def forward(self, x):
        weights = super().forward(x).exp()
        return weights / weights.sum(1, keepdim=True)

def build():
    return Classifier(6, 3)
"""
REFUSED = {
    "changes the tensor weight": MERGING,
    "is uint8": DIVIDING,
    "different lengths": RAGGED,
    "transpose": CLASSES_FIRST,
    "like probabilities": OWN_SOFTMAX,
}


@pytest.mark.thorough(except_cases=["is uint8"])
@pytest.mark.parametrize("reason", REFUSED)
def test_a_score_that_would_be_wrong_is_refused(reason: str, notebook: Notebook, tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(f"import torch\ntorch.manual_seed(0)\n{REFUSED[reason]}")
    names = runpy.run_path(str(file))
    with pytest.raises(SolventError, match=reason):
        solvent.evaluate(names["build"](), names["DATA"], **terms_of(notebook))
    assert not notebook.tasks
