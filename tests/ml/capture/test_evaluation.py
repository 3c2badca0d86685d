"""An evaluation's program scores every row once, as PyTorch does, with the same bits in any batch."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.utils.data import DataLoader, TensorDataset, WeightedRandomSampler

from solvent.formats.evaluation_format import COLUMNS, KEEP, TABLE_PREFIX, TRACE
from solvent.ml.capture.evaluation.compiler import choose_interval, compile_evaluation
from solvent.ml.capture.evaluation.config import CannotEvaluate, as_evaluated, describe_evaluation
from solvent.ml.capture.evaluation.programs import build_step
from solvent.ml.capture.evaluation.reference import compare_rows, find_impossible
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.shortcuts import append_fast_step
from solvent.ml.training.datasets.data import DataMalformed
from solvent.ml.training.job import standalone_job
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.check import check_program
from tests.support.evaluations import evaluate_locally

pytestmark = pytest.mark.extended
ROWS = 37


def make_rows(classes: int = 3) -> tuple[Tensor, Tensor]:
    return torch.randn(ROWS, 6), torch.randint(classes, (ROWS,))


def make_classifier() -> nn.Module:
    return nn.Sequential(nn.Linear(6, 8), nn.BatchNorm1d(8), nn.ReLU(), nn.Dropout(0.5), nn.Linear(8, 3))


class Function(nn.Module):
    """A linear layer, and a function of its outputs."""

    def __init__(self, function: Callable[[Tensor], Tensor], outputs: int = 3) -> None:
        super().__init__()
        self.layer = nn.Linear(6, outputs)
        self.function = function

    def forward(self, features: Tensor) -> Tensor:
        return self.function(self.layer(features))


def test_three_batch_sizes_give_the_same_bits_and_pytorchs_results() -> None:
    model = make_classifier()
    features, labels = make_rows()
    first, *others = (evaluate_locally(model, (features, labels), batch_size=size) for size in (1, 7, 16))
    for other in others:
        assert other.metrics == first.metrics
        assert all(other.rows[name].tobytes() == first.rows[name].tobytes() for name in first.rows)

    assert model.training
    assert all(parameter.requires_grad for parameter in model.parameters())
    logits = model.eval()(features).detach()
    assert first.rows["label"].tolist() == labels.tolist()
    assert first.rows["predicted"].tolist() == logits.argmax(1).tolist()
    np.testing.assert_allclose(first.rows["loss"], functional.cross_entropy(logits, labels, reduction="none"), 1e-5)
    assert first.metrics["accuracy"] == int((logits.argmax(1) == labels).sum()) / ROWS


def test_regression_has_pytorchs_errors() -> None:
    model = nn.Linear(6, 2)
    features, targets = torch.randn(ROWS, 6), torch.randn(ROWS, 2)
    evaluation = evaluate_locally(model, (features, targets))
    predicted = model(features).detach()
    np.testing.assert_allclose(evaluation.rows["predicted"], predicted, atol=1e-6)
    unexplained = (predicted - targets).square().mean(0) / targets.var(0, correction=0)
    assert evaluation.metrics["mse"] == pytest.approx(float(functional.mse_loss(predicted, targets)))
    assert evaluation.metrics["mae"] == pytest.approx(float(functional.l1_loss(predicted, targets)))
    assert evaluation.metrics["r2"] == pytest.approx(1 - float(unexplained.mean()), abs=1e-6)


def test_one_output_with_binary_targets_needs_a_scorer() -> None:
    model = Function(torch.squeeze, outputs=1)
    features, labels = make_rows(classes=2)
    with pytest.raises(CannotEvaluate, match='pass scorer="classification"'):
        describe_evaluation(model, (features, labels))
    evaluation = evaluate_locally(model, (features, labels), scorer="classification")
    logits = model(features).detach()
    assert evaluation.rows["predicted"].tolist() == (logits > 0).tolist()
    loss = functional.binary_cross_entropy_with_logits(logits, labels.float())
    assert evaluation.metrics["loss"] == pytest.approx(float(loss))


def test_rows_of_tokens_may_differ_in_length() -> None:
    model = nn.Sequential(nn.Embedding(9, 4), nn.Linear(4, 9))
    texts = [torch.randint(9, (2 + row % 5,)) for row in range(11)]
    evaluation = evaluate_locally(model, [{"tokens": text[:-1], "labels": text[1:]} for text in texts])
    losses = [functional.cross_entropy(model(text[:-1]), text[1:], reduction="sum").item() for text in texts]
    assert evaluation.rows["tokens"].tolist() == [len(text) - 1 for text in texts]
    np.testing.assert_allclose(evaluation.rows["log_likelihood"], -np.array(losses), 1e-5)
    assert evaluation.metrics["perplexity"] == pytest.approx(np.exp(sum(losses) / evaluation.rows["tokens"].sum()))


def test_every_form_of_the_same_rows_has_the_same_root(tmp_path: Path) -> None:
    model = make_classifier()
    features, labels = make_rows()
    np.savez(tmp_path / "rows.npz", x=features.numpy(), y=labels.numpy())
    table = np.column_stack([features.double().numpy(), labels.numpy()])
    np.savetxt(tmp_path / "rows.csv", table, ["%.9g"] * 6 + ["%d"], ",", header="a,b,c,d,e,f,label", comments="")
    forms = [
        (features, labels),
        {"label": labels, "pixels": features},
        ((features[:5], labels[:5]), (features, labels)),
        TensorDataset(features, labels),
        DataLoader(TensorDataset(features, labels), 8, shuffle=True, drop_last=True),
        DataLoader(TensorDataset(features, labels), 8, sampler=WeightedRandomSampler([1.0] * ROWS, ROWS)),
        tmp_path / "rows.npz",
        str(tmp_path / "rows.csv"),
    ]
    described = [describe_evaluation(model, form).rows.data for form in forms]
    assert {(len(data), data.root, data.layout) for data in described} == {
        (ROWS, described[0].root, described[0].layout)
    }
    part = DataLoader(TensorDataset(features, labels), 8, sampler=[9, 2, 4])
    assert describe_evaluation(model, part).rows.data.fields["labels"].tolist() == labels[[2, 4, 9]].tolist()


def test_text_labels_that_lack_a_class_need_the_training_set(tmp_path: Path) -> None:
    model = nn.Linear(1, 3)
    (tmp_path / "train.csv").write_text("size,label\n0.5,ant\n1.5,bee\n9.5,cat\n")
    (tmp_path / "test.csv").write_text("size,label\n8.5,cat\n2.5,bee\n")
    with pytest.raises(CannotEvaluate, match=r"has 3 classes, but the data names only 2.*0 bee, 1 cat"):
        describe_evaluation(model, tmp_path / "test.csv")
    assert len(describe_evaluation(model, tmp_path / "train.csv").rows) == 3
    pair = (tmp_path / "train.csv", tmp_path / "test.csv")
    assert describe_evaluation(model, pair).rows.data.fields["labels"].tolist() == [2, 1]


def test_a_row_of_a_mapped_file_is_writable_for_pytorch() -> None:
    config = describe_evaluation(make_classifier(), make_rows())
    for array in config.rows.data.fields.values():
        array.flags.writeable = False
    assert all(array.flags.writeable for array in config.rows.take_unpadded(3).values())


def test_a_validation_set_is_not_scored_in_place_of_the_test_set() -> None:
    with pytest.raises(DataMalformed, match="three sets"):
        describe_evaluation(make_classifier(), [TensorDataset(*make_rows()) for _ in range(3)])


def test_a_large_output_does_not_excuse_a_copied_small_one() -> None:
    model = nn.Linear(6, 2)
    features = torch.randn(ROWS, 6)
    targets = torch.randn(ROWS, 2) * torch.tensor([1e6, 1])
    config = describe_evaluation(model, (features, targets))
    predicted = model(features).detach().numpy()
    results = [(row, {"predicted": predicted[row], "target": targets[row].numpy()}) for row in range(ROWS)]
    assert not compare_rows(config, results).differences
    predicted[:, 1] = targets[:, 1].numpy()
    assert len(compare_rows(config, results).differences) == ROWS


@pytest.mark.parametrize(
    ("scorer", "column", "value"),
    [
        ("classification", "label", 7),
        ("classification", "loss", -9),
        ("regression", "target", 1e9),
        ("tokens", "tokens", 1e9),
        ("tokens", "log_likelihood", 9),
        ("tokens", "correct", 3),
    ],
)
def test_an_impossible_result_is_found_in_any_row(scorer: str, column: str, value: float) -> None:
    features, labels = make_rows()
    model, targets = {
        "classification": (nn.Linear(6, 3), labels),
        "regression": (nn.Linear(6, 2), features[:, :2]),
        "tokens": (nn.Unflatten(1, (2, 3)), torch.stack([labels, labels], 1)),
    }[scorer]
    rows = evaluate_locally(model, (features, targets)).rows
    tables = {name: table.astype(np.float32).reshape(ROWS, -1) for name, table in rows.items()}
    config = describe_evaluation(model, (features, targets))
    assert not find_impossible(config, tables)
    tables[column][5] = value
    assert find_impossible(config, tables).startswith(f"in row 5, {column} is")


def test_a_single_row_is_scored_once_in_a_segment_of_two_steps() -> None:
    model = make_classifier().eval()
    features, labels = (tensor[:1] for tensor in make_rows())
    assert choose_interval(describe_evaluation(model, (features, labels))) == 2
    loss = functional.cross_entropy(model(features), labels).item()
    assert evaluate_locally(model, (features, labels)).metrics["loss"] == pytest.approx(loss)


@pytest.mark.parametrize(
    ("build", "cause"),
    [
        (
            lambda: nn.Sequential(nn.Linear(6, 3), nn.BatchNorm1d(3, track_running_stats=False)),
            "depend on the batch.*The layer 1 normalizes by the batch's statistics",
        ),
        (lambda: Function(lambda logits: logits - logits.mean(0)), r"depend on the batch.*first mixed in forward\(\)"),
        (lambda: Function(lambda logits: logits / len(logits)), "depend on the batch"),
        (lambda: Function(lambda logits: functional.dropout(logits, 0.5)), "random numbers are not supported"),
    ],
)
def test_a_model_whose_results_depend_on_the_batch_is_refused(build: Callable[[], nn.Module], cause: str) -> None:
    with pytest.raises((CannotEvaluate, UnsupportedOperator), match=cause):
        evaluate_locally(build(), make_rows(), batch_size=8)


def test_a_model_that_reads_the_padding_is_refused() -> None:
    class Mean(nn.Embedding):
        def forward(self, tokens: Tensor) -> Tensor:
            return super().forward(tokens).mean(1)

    rows = [{"tokens": torch.randint(1, 9, (2 + row % 5,)), "label": row % 3} for row in range(11)]
    with pytest.raises(CannotEvaluate, match="may read the padding"):
        evaluate_locally(Mean(9, 3), rows)


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"data": (torch.zeros(4, 6), torch.tensor([0, 1, -1, 2]))}, "row 2 has the label -1"),
        ({"data": (torch.zeros(4, 5), torch.zeros(4))}, "does not take the data"),
        ({"data": torch.zeros(4, 6)}, "add the targets"),
        ({"scorer": "tokens"}, r"outputs of shape \[3\] and targets of shape \[\]"),
        ({"scorer": "bleu"}, "must be one of"),
        ({"batch_size": 0}, "positive integer"),
        ({"model": nn.Sequential(nn.Linear(6, 3), nn.Softmax(1))}, "need logits"),
    ],
)
def test_a_model_that_cannot_be_scored_is_refused(change: dict[str, Any], cause: str) -> None:
    with pytest.raises(CannotEvaluate, match=cause):
        describe_evaluation(**{"model": make_classifier(), "data": make_rows(), **change})


class Dot(nn.Module):
    """A linear model without a matmul."""

    def __init__(self) -> None:
        super().__init__()
        self.weight = nn.Parameter(torch.zeros(1, 6))

    def forward(self, features: Tensor) -> Tensor:
        return (features * self.weight).sum(1)


@pytest.mark.parametrize(
    ("build", "scorer"),
    [
        (lambda: nn.Linear(6, 1, bias=False), "regression"),
        (lambda: nn.Linear(6, 1, bias=False), "classification"),
        (lambda: nn.Linear(6, 2, bias=False), "classification"),
        (Dot, "regression"),
    ],
)
def test_the_trace_does_not_follow_from_the_results(build: Callable[[], Any], scorer: str, tmp_path: Path) -> None:
    """Two models give the same tables on the same rows, so a verifier cannot get their traces from those."""
    features = torch.randint(2, 9, (8, 6)).float()
    features[:, 1] = features[:, 0] * 2
    tables = set()
    traces = set()
    for number, row in enumerate([[2.0, 0.0], [0.0, 1.0]]):
        model = build()
        model.weight.data.zero_()
        model.weight.data[-1, :2] = torch.tensor(row)
        if len(model.weight) == 2:  # no table shows a shift of all logits
            model.weight.data[:, 2] = number
        config = describe_evaluation(model, (features, torch.arange(8) % 2), scorer=scorer)
        bundle = compile_evaluation(config, tmp_path / str(number), 2)
        program = check_bytes(bundle.record.train)
        start = {name: np.zeros(kind.shape, DTYPES[kind.dtype]) for name, _, kind in program.state} | bundle.start
        batch = config.rows.data.take(slice(4)).fields
        state = Executor(program).run_step(start, standalone_job(program, (KEEP,)), 0, batch, [1.0]).state
        tables.add(b"".join(state[TABLE_PREFIX + name].tobytes() for name in COLUMNS[scorer]))
        traces.add(float(state[TRACE]))
    assert (len(tables), len(traces)) == (1, 2)


@pytest.mark.parametrize("is_regression", [False, True])
def test_the_work_of_a_step_does_not_grow_with_the_rows(is_regression: bool) -> None:
    features, labels = make_rows()
    config = describe_evaluation(nn.Linear(6, 3), (features, torch.randn(ROWS, 3) if is_regression else labels))

    def estimate_work(rows: int) -> int:
        with as_evaluated(config.model):
            checked = check_program(build_step(config, rows, 16))
        instructions, step = append_fast_step(Executor(checked).compute_placement())
        return sum(instructions[index].work for index in step)

    assert estimate_work(100_000) == estimate_work(1000)
