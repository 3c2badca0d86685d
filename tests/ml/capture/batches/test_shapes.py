"""A batch that padding or filling would change keeps its shape, and gets a step program of its own."""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from hypothesis import given as for_all
from hypothesis import strategies
from torch import Tensor, nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, TensorDataset

from solvent.ml.capture.batches import step_shapes
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.stages import trace as trace_stage
from solvent.ml.capture.trace.reported_tensors import mark_reported
from solvent.ml.capture.validate import budget, reference_loop
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.metric_log import REPORT
from solvent.ml.training.local import run_locally
from solvent.ml.training.program_limit import ProgramLimit, TooManyShapes, limiting_programs
from solvent.ml.training.weights.start_weights import find_untouched
from tests.ml.capture.batches.recorded import assert_same_training, given, record, train_in_pytorch, train_in_solvent

X = torch.sin(torch.arange(160.0) ** 2).reshape(40, 4)
Batch = dict[str, Tensor]
Loss = Callable[[nn.Module, Batch], Tensor]
ONE_PROGRAM = (ProgramLimit.TOLERANT, ProgramLimit.OLD_RUNTIME)


def contrast(model: nn.Module, batch: Batch) -> Tensor:
    """The other rows of a batch are the negatives."""
    return cross_entropy(model(batch["x"]) @ batch["x"].flip(1).T, torch.arange(len(batch["x"])))


def list_updates(*rows_by_update: Sequence[int]) -> list[list[tuple[Batch, float]]]:
    return [
        [({"x": X[number + place :][:count]}, 1 / len(rows)) for place, count in enumerate(rows)]
        for number, rows in enumerate(rows_by_update)
    ]


def describe(model: nn.Module, loss: Loss, updates: Any, **settings: Any) -> TrainingConfig:
    optimizer = torch.optim.AdamW([weight for weight in given(model).parameters() if weight.requires_grad], 0.01)
    return from_recording(record(updates), model, loss, optimizer, **settings)


def train_alike(model: nn.Module, loss: Loss, updates: Any, folder: Path, **settings: Any) -> Bundle:
    config = describe(model, loss, updates, **settings)
    bundle = assert_same_training(config, folder, train_in_pytorch(model, loss, config.trainer.optimizer, updates))
    assert bundle.compared_steps
    assert (bundle.difference, list(bundle.refusals)) == ("", [])
    return bundle


@pytest.mark.extended
def test_short_batches_are_exact_anywhere_in_an_accumulated_update(tmp_path: Path) -> None:
    bundle = train_alike(nn.Linear(4, 4), contrast, list_updates([5, 5], [5, 3], [2, 5], [3]), tmp_path)
    assert [bundle.programs.index_at(step) for step in range(7)] == [0, 0, 0, 1, 2, 0, 1]


@pytest.mark.extended
@pytest.mark.thorough
def test_fields_with_several_blocks_of_rows_keep_them(tmp_path: Path) -> None:
    def loss(model: nn.Module, batch: Batch) -> Tensor:
        first, second = model(batch["pairs"]).chunk(2)
        return cross_entropy(first @ second.T, batch["index"]) * batch["count"]

    updates = [[({"pairs": X[: 2 * rows], "index": torch.arange(rows), "count": rows}, 1.0)] for rows in (4, 3, 4)]
    assert len(train_alike(nn.Linear(4, 4), loss, updates, tmp_path).programs.programs) == 2


class BySize(nn.Module):
    """Only large batches use a layer, count in a buffer and draw random numbers."""

    def __init__(self) -> None:
        super().__init__()
        self.always = nn.Linear(4, 4)
        self.large = nn.Linear(4, 4)
        self.small = nn.Linear(4, 4)
        self.register_buffer("seen", torch.zeros(()))

    def forward(self, x: Tensor) -> Tensor:
        if len(x) < 4:
            return self.always(self.small(x)) + self.seen
        self.seen.add_(0.01)
        return self.always(self.large(x)) + 0 * torch.rand(4)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["rows1"])
@pytest.mark.parametrize("rows", [([5], [3], [3], [5], [3]), ([5, 3], [3, 3], [3, 5], [5, 5], [3])])
def test_state_that_only_some_shapes_change_is_that_of_pytorch(rows: Any, tmp_path: Path) -> None:
    bundle = train_alike(BySize(), contrast, list_updates(*rows), tmp_path)
    assert [find_untouched(program) for program in bundle.programs.programs] == [set(), set()]


@pytest.mark.extended
@pytest.mark.thorough
def test_a_custom_step_has_a_program_for_each_shape(tmp_path: Path) -> None:
    def step(model: nn.Module, optimizer: torch.optim.Optimizer, x: Tensor) -> Tensor:
        optimizer.zero_grad()
        loss = contrast(model, {"x": x})
        loss.backward()
        optimizer.step()
        return loss

    model = given(BySize())
    objects = model, torch.optim.Adam(model.parameters(), 0.01)
    own = copy.deepcopy(objects)
    loader = DataLoader([{"x": x} for x in X[:13]], 5)
    names = {"DATA": loader, "EPOCHS": 3, "build": lambda: objects, "step": step}
    bundle, weights, losses = train_in_solvent(from_settings(names, tmp_path), tmp_path)
    np.testing.assert_allclose(losses, [step(*own, **batch).item() for _ in range(3) for batch in loader], rtol=1e-4)
    for name, tensor in own[0].state_dict().items():
        np.testing.assert_allclose(weights[name], tensor, atol=2e-5, err_msg=name)
    assert bundle.programs.order == b"\0\0\1"
    assert bundle.compared_steps


@pytest.mark.extended
@pytest.mark.thorough
def test_a_report_of_each_row_ends_in_zeros_for_a_short_batch(tmp_path: Path) -> None:
    def loss(model: nn.Module, batch: Batch) -> Tensor:
        sums = batch["x"].sum(1)
        mark_reported("sums", sums)
        return contrast(model, batch) + 0 * sums.sum()

    model = nn.Sequential(nn.Linear(4, 64), nn.Linear(64, 4))
    bundle = compile_task(describe(model, loss, list_updates([5], [3]), has_reports=True), tmp_path)
    sums = []
    run_locally(bundle, 0, 1, lambda _, metrics: sums.append(metrics[f"{REPORT}sums"].copy()))
    np.testing.assert_allclose(sums, [X[:5].sum(1), [*X[1:4].sum(1), 0, 0]], atol=1e-6)


@pytest.mark.extended
@pytest.mark.thorough
def test_every_program_reads_frozen_weights_in_half_precision(tmp_path: Path) -> None:
    class Adapted(nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.base = nn.Parameter(X.reshape(4, 40).repeat(1, 2).bfloat16(), requires_grad=False)
            self.head = nn.Linear(80, 4)

        def forward(self, x: Tensor) -> Tensor:
            return self.head(x @ self.base.float())

    model = Adapted()
    config = describe(model, contrast, list_updates([5], [3]))
    bundle, weights, _ = train_in_solvent(config, tmp_path)
    wanted, _ = train_in_pytorch(*copy_as_float32(model), list_updates([5], [3]))
    np.testing.assert_allclose(weights["head.weight"], wanted["head.weight"], atol=2e-5)
    assert [find_untouched(program) for program in bundle.programs.programs] == [{"model.base:bf16"}] * 2


def copy_as_float32(model: nn.Module) -> tuple[nn.Module, Loss, torch.optim.Optimizer]:
    widened = copy.deepcopy(model).float()
    return widened, contrast, torch.optim.AdamW([one for one in widened.parameters() if one.requires_grad], 0.01)


@pytest.mark.extended
@pytest.mark.thorough
def test_int8_is_in_every_program_that_gains_from_it(tmp_path: Path) -> None:
    wide = torch.randn(256, 256, generator=torch.Generator().manual_seed(0)) / 4
    updates = [[({"x": wide[:rows]}, 1.0)] for rows in (256, 255)]
    bundle = compile_task(describe(nn.Linear(256, 256), contrast, updates, matmul="int8"), tmp_path)
    assert [any("int8" in node.op for node in program.nodes) for program in bundle.programs.programs] == [True, True]
    assert "int8 gradients differ from float32's" in bundle.comparison_note


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["short updates"])
@pytest.mark.parametrize("comparison", ["short updates", "long updates", "single batches"])
def test_a_wrong_program_for_a_rare_shape_is_refused(
    comparison: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    capture = trace_stage.capture_task

    def capture_wrongly(*arguments: Any, **keywords: Any) -> Any:
        return capture(*arguments, **keywords | ({"clip_norm": 1e-3} if keywords["batch_size"] == 3 else {}))

    if comparison == "long updates":
        monkeypatch.setattr(budget, "LONG_STEP", 0)
    elif comparison == "single batches":
        monkeypatch.setattr(reference_loop, "LARGEST_VALUE", 0)
    config = describe(nn.Linear(4, 4), contrast, list_updates(*[[5]] * 6, [2], [3], [5]))
    assert compile_task(config, tmp_path / "right").compared_steps
    monkeypatch.setattr(trace_stage, "capture_task", capture_wrongly)
    with pytest.raises(DifferentTraining):
        compile_task(config, tmp_path / "wrong")


@pytest.mark.extended
@pytest.mark.thorough
def test_an_error_in_one_shape_names_it(tmp_path: Path) -> None:
    config = describe(nn.BatchNorm1d(4), contrast, list_updates([5], [1]))
    with pytest.raises(UnsupportedOperator, match=r"more than 1 value per channel(.|\n)*batches of x \[1, 4\]"):
        compile_task(config, tmp_path)


# -- Lengths ----------------------------------------------------------------------------------------------------------


class MeanToken(nn.Module):
    """Averages over all positions of a row, also over its padding."""

    def __init__(self) -> None:
        super().__init__()
        self.embed = nn.Embedding(5, 2)

    def forward(self, input_ids: Tensor) -> Any:
        return self.embed(input_ids).mean(1)


def list_texts(*shapes: tuple[int, int]) -> list[Batch]:
    texts = [torch.arange(rows * length).reshape(rows, length) % 4 + 1 for rows, length in shapes]
    return [{"input_ids": tokens, "labels": tokens[:, 0] % 2} for tokens in texts]


def describe_texts(texts: Sequence[Batch], **settings: Any) -> TrainingConfig:
    model = given(MeanToken())
    optimizer = torch.optim.Adam(model.parameters(), 0.01)
    return from_objects(model, cross_entropy, optimizer, DataLoader(texts, None), epochs=1, **settings)


@pytest.mark.extended
def test_batches_keep_their_lengths_if_padding_changes_the_loss(tmp_path: Path) -> None:
    texts = list_texts((4, 3), (4, 2), (2, 7), (4, 3))
    config = describe_texts(texts)
    wanted = train_in_pytorch(
        config.trainer.model,
        lambda model, batch: cross_entropy(model(batch["input_ids"]), batch["labels"]),
        config.trainer.optimizer,
        [[(batch, 1.0)] for batch in texts],
    )
    bundle = assert_same_training(config, tmp_path, wanted)
    assert (len(bundle.programs.programs), list(bundle.refusals), bundle.shows_lengths) == (3, [], True)


@pytest.mark.extended
def test_a_shorter_batch_is_stored_with_no_token_that_the_model_rejects(tmp_path: Path) -> None:
    model = MeanToken()
    model.embed.register_forward_pre_hook(lambda _, inputs: inputs[0] - 1)  # the tokens count from 1
    updates = [[(batch, 1.0)] for batch in list_texts((4, 3), (4, 2))]
    train_alike(
        model, lambda model, batch: cross_entropy(model(batch["input_ids"]), batch["labels"]), updates, tmp_path
    )


@pytest.mark.parametrize(("length", "is_scored"), [(3, True), (2, False), (5, False)])
def test_held_out_samples_are_not_scored_with_padding_that_changes_the_outputs(length: int, is_scored: bool) -> None:
    config = describe_texts(list_texts((4, 3), (4, 2)), validation=DataLoader(list_texts((4, length)), None))
    assert len(config.test) == 4 * is_scored
    assert any("not scored" in note for note in config.arrangement.notes) != is_scored
    assert not config.arrangement.inexact


@pytest.mark.parametrize(
    ("limit", "count", "words"),
    [
        (
            ProgramLimit.NONE,
            9,
            "at most 8 shapes. The pad_to_multiple_of",
        ),
        (ProgramLimit.PRIVATE, 2, "2 shapes, because a private task"),
        (ProgramLimit.SHARDS, 2, "2 shapes, because shards"),
        (ProgramLimit.OLD_RUNTIME, 2, "2 shapes, because this network's runtime"),
    ],
)
def test_padding_that_no_programs_can_avoid_is_refused(limit: ProgramLimit, count: int, words: str) -> None:
    with limiting_programs(limit):
        arranged = describe_texts(list_texts(*((4, length) for length in range(2, 2 + count)))).arrangement
    assert len(arranged.shapes) == 1
    assert [words in refusal for refusal in arranged.refusals] == [True]


def test_a_batch_without_tokens_is_padded_and_refused() -> None:
    empty = {"input_ids": torch.ones(4, 0, dtype=torch.long), "labels": torch.ones(4, dtype=torch.long)}
    arranged = describe_texts([*list_texts((4, 3), (4, 2)), empty]).arrangement
    assert (len(arranged.shapes), len(arranged.refusals)) == (1, 1)


def test_batches_keep_their_lengths_if_padding_changes_only_a_buffer() -> None:
    def loss(model: nn.Module, batch: Batch) -> Tensor:
        model.positions.add_(batch["input_ids"].numel())
        return model(batch["input_ids"]).pow(2).sum()

    model = nn.Embedding(5, 2, padding_idx=0)
    model.register_buffer("positions", torch.zeros(()))
    updates = [[({"input_ids": batch["input_ids"]}, 1.0)] for batch in list_texts((4, 3), (4, 2))]
    recorded = record(updates), model, loss, torch.optim.SGD(model.parameters())
    assert from_recording(*recorded).arrangement.length_count == 2
    with limiting_programs(ProgramLimit.TOLERANT):
        assert "changes the model's buffers" in from_recording(*recorded).arrangement.refusals[0]


def test_eight_lengths_are_kept() -> None:
    arranged = describe_texts(list_texts(*((4, length) for length in range(2, 10)))).arrangement
    assert (len(arranged.shapes), arranged.refusals) == (8, ())


# -- Limits -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("limit", ONE_PROGRAM)
def test_one_program_refuses_a_short_batch_that_it_cannot_fill(limit: ProgramLimit, tmp_path: Path) -> None:
    objects = nn.Linear(4, 4), contrast, list_updates([5], [3])
    unlimited = describe(*objects)
    with limiting_programs(limit):
        with pytest.raises(TooManyShapes, match=f"1 of 2 batches have fewer than 5 rows.*{limit.reason}.*drop_last"):
            describe(*objects)
        with pytest.raises(TooManyShapes):
            compile_task(unlimited, tmp_path)


def test_a_private_task_has_programs_for_short_batches() -> None:
    with limiting_programs(ProgramLimit.PRIVATE):
        assert len(describe(nn.Linear(4, 4), contrast, list_updates([5], [3])).arrangement.shapes) == 2


def test_more_than_eight_batch_sizes_are_refused() -> None:
    with pytest.raises(TooManyShapes, match=r"9 shapes, but .* at most 8 shapes: .* batches of one size"):
        describe(nn.Linear(4, 4), contrast, list_updates(*([rows] for rows in range(2, 11))))


@pytest.mark.extended
@pytest.mark.thorough
def test_shards_draw_from_the_rows_of_batches_that_keep_their_sizes(tmp_path: Path) -> None:
    model = nn.BatchNorm1d(4)
    objects = model, nn.MSELoss(), torch.optim.SGD(model.parameters()), DataLoader(TensorDataset(X, -X), 16)
    bundle = compile_task(from_objects(*objects, epochs=1, compare=False), tmp_path, shards=2)
    assert bundle.programs.plan is None
    assert bundle.record.samples == len(X) == 40


@pytest.mark.extended
@pytest.mark.thorough
def test_a_short_batch_that_can_be_filled_has_the_same_task_under_every_limit(tmp_path: Path) -> None:
    model = nn.Linear(4, 2)
    loader = DataLoader(TensorDataset(X, (X[:, 0] > 0).long()), 16)
    records = []
    for limit in (ProgramLimit.NONE, ProgramLimit.PRIVATE, *ONE_PROGRAM):
        with limiting_programs(limit):
            config = from_objects(model, cross_entropy, torch.optim.SGD(model.parameters()), loader, epochs=1)
            records.append(compile_task(replace(config, compare=False), tmp_path / limit).record)
    assert records == [records[0]] * 4


# -- The order --------------------------------------------------------------------------------------------------------


@for_all(strategies.lists(strategies.integers(0, 2), min_size=1, max_size=12))
def test_the_order_is_the_shortest_that_gives_each_step_its_program(indices: list[int]) -> None:
    repeating = (indices[:size] for size in range(1, len(indices) + 1))
    shortest = next(order for order in repeating if (order * len(indices))[: len(indices)] == indices)
    assert list(step_shapes.build_order(np.array(indices))) == shortest


def test_an_order_that_is_too_long_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(step_shapes, "MAX_ORDER", 3)
    assert step_shapes.build_order(np.array([0, 0, 1] * 5)) == b"\0\0\1"
    with pytest.raises(TooManyShapes, match="do not repeat within 3 steps"):
        step_shapes.build_order(np.array([0, 0, 0, 1]))
