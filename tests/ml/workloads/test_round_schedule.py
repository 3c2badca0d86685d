"""Trainings in shards: what each one does, and that the mean of their models is a program like any other."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

import numpy as np
import pytest

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.exact.executor import Executor
from solvent.ml.submitter.engine.builder import make_builder
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.request import DEFAULT_REQUEST
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root, hash_tensors
from solvent.ml.training.job import standalone_job
from solvent.ml.training.local import run_locally
from solvent.ml.training.tensor_files import parse_tensors
from solvent.ml.training.tensors import Tensors, layout_of
from solvent.ml.workloads.merging import Base, Mix, trace_ends
from solvent.ml.workloads.round_schedule import RoundSchedule, Scheme, schedule_rounds, suited_merging
from solvent.ml.workloads.sweep import Sweep
from solvent.runtime.commitments import state_leaf
from solvent.runtime.trees import verify_path
from solvent.runtime.vm.check import check_program, decode_program

SOURCE = """
import numpy as np
from torch import nn, optim
def DATA():
    x = np.arange(240, dtype="float32").reshape(40, 6) / 240
    y = (x[:, 0] > 0.5).astype("int32")
    return {"x": x, "y": y}, {"x": x[::2], "y": y[::2]}
BATCH_SIZE, STEPS = 9, 40
def build():
    model = nn.Sequential(nn.Linear(6, 8), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, 2))
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=0.05)
"""
RECORDED = """
import torch
from torch import nn, optim
from torch.utils.data import DataLoader, TensorDataset
X = torch.arange(129.0).view(43, 3).sin()
EPOCHS, DATA = 1, DataLoader(TensorDataset(X, -X), 16)
def build():
    model = nn.Sequential(nn.{layer}(3), nn.Linear(3, 3))
    return model, nn.MSELoss(), optim.Adam(model.parameters(), lr=0.05)
"""


def compile_file(file: Path, folder: Path, steps: int | None = None, shards: int = 1) -> Bundle:
    capture_file(file, folder, steps, shards=shards)
    return Bundle.open(folder)


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("whole")
    (folder / "model.py").write_text(SOURCE)
    return compile_file(folder / "model.py", folder / "out", shards=2)


def train(bundle: Bundle) -> Tensors:
    return run_locally(bundle, 1, 1, lambda *_: None)[1]


@pytest.fixture(scope="module")
def trained(whole: Bundle, tmp_path_factory: pytest.TempPathFactory) -> tuple[RoundSchedule, dict[int, Tensors]]:
    """The first of two rounds of two shards."""
    course = RoundSchedule(whole, Scheme(2, 2), tmp_path_factory.mktemp("workload"))
    return course, {shard: train(course.bundle(0, shard, {})) for shard in range(2)}


@pytest.mark.extended
def test_shards_share_every_batch_and_the_samples(
    whole: Bundle, trained: tuple[RoundSchedule, dict[int, Tensors]]
) -> None:
    course, _ = trained
    assert whole.record.batch_size == 5, "half of 9, rounded up"
    assert [shard.record.samples for shard in course.shards] == [20, 20]
    assert len({shard.record.data_root for shard in course.shards}) == 2
    assert [course.steps_of(number) for number in range(2)] == [(0, 20), (20, 40)]


@pytest.mark.extended
def test_the_next_round_starts_from_the_mean_of_the_models(trained: tuple[RoundSchedule, dict[int, Tensors]]) -> None:
    course, ends = trained
    merged = course.merged(ends)
    for name, (dtype, _) in layout_of(merged).items():
        mean = (ends[0][name] + ends[1][name]) / np.float32(2)
        expected = mean if name.startswith("model.") and dtype == "f32" else ends[0][name]
        np.testing.assert_allclose(merged[name], expected, rtol=1e-6, err_msg=name)
    later = train(course.bundle(1, 1, ends))
    assert later["model.1.num_batches_tracked"] == 40
    final = train(course.final_bundle(ends))
    assert final.keys() == {name for name in merged if name.startswith("model.")}
    assert all((final[name] == merged[name]).all() for name in final)


def test_the_inputs_of_a_merge_are_proved_to_be_in_the_final_states(
    trained: tuple[RoundSchedule, dict[int, Tensors]],
) -> None:
    course, ends = trained
    bundle, roots = course.bundle(1, 1, ends), {number: compute_state_root(end) for number, end in ends.items()}
    bases = [Base(bytes([number]) * 32, ends[number], hash_tensors(ends[number])) for number in sorted(ends)]
    calls = trace_ends(bytes(32), course.layout, bases, Mix(2, own=1))
    assert sum(len(call.tensors) for call in calls) == len(bundle.start_layout)
    for number, call in enumerate(calls):
        for one in call.tensors:
            kind = (one.dtype, one.shape, one.root)
            here, there = state_leaf(call.prefix + one.name, *kind), state_leaf(one.name, *kind)
            assert verify_path(bundle.start_root, call.width, one.place, here, one.path)
            assert verify_path(roots[number], call.base_width, one.base_place, there, one.base_path)


@pytest.fixture(scope="module")
def momentum(whole: Bundle, tmp_path_factory: pytest.TempPathFactory) -> tuple[RoundSchedule, list[dict[int, Tensors]]]:
    """A start by one trainer, and the first of two rounds of two shards."""
    folder, file = tmp_path_factory.mktemp("momentum"), whole.folder.parent / "model.py"
    course = schedule_rounds(lambda target, shards: compile_file(file, target, shards=shards), folder, 2, 2, "momentum")
    start = {0: train(course.bundle(0, 0))}
    return course, [start, {shard: train(course.bundle(1, shard, start)) for shard in range(2)}]


@pytest.mark.extended
def test_one_trainer_begins_with_whole_batches_where_merges_have_momentum(
    momentum: tuple[RoundSchedule, list[dict[int, Tensors]]],
) -> None:
    course, (start, first) = momentum
    assert course.scheme == Scheme(2, 2, alone=2, momentum=0.5), "6 % of 40 steps"
    begun, shared = course.bundle(0, 0).record, course.bundle(1, 0, start).record
    assert (begun.batch_size, begun.samples, begun.steps) == (9, 40, 2)
    assert (shared.batch_size, shared.samples, shared.steps) == (5, 20, 19)
    assert [course.steps_of(number) for number in course.scheme.numbers] == [(0, 2), (2, 21), (21, 40)]
    assert [first[shard]["model.1.num_batches_tracked"] for shard in range(2)] == [21, 21]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["Identity"])
@pytest.mark.parametrize("layer", ["Identity", "BatchNorm1d"])  # the short batch is filled, or keeps its rows
def test_one_trainer_begins_on_the_rows_of_a_recorded_loader_as_shards_do(layer: str, tmp_path: Path) -> None:
    file = tmp_path / "model.py"
    file.write_text(RECORDED.format(layer=layer))
    course = schedule_rounds(lambda target, shards: compile_file(file, target, shards=shards), tmp_path, 2, 1)
    begun = course.bundle(0, 0)
    assert (course.scheme.alone, begun.record.batch_size, course.whole.record.samples) == (1, 16, 43)
    start = train(begun)
    assert compute_state_root(train(course.bundle(1, 0, {0: start}))) != compute_state_root(start)


@pytest.mark.extended
def test_momentum_moves_only_the_weights_beyond_their_mean(
    momentum: tuple[RoundSchedule, list[dict[int, Tensors]]],
) -> None:
    course, (start, first) = momentum
    bundle = course.bundle(2, 1, first, start)
    init = check_program(decode_program(bundle.record.init))
    begun = Executor(init).run_step(bundle.start, standalone_job(init), 0, {}, ()).state
    mean = course.merged(first)
    for name in ("model.0.weight", "model.1.bias", "model.3.weight"):
        np.testing.assert_allclose(begun[name], mean[name] + 0.5 * (mean[name] - start[0][name]), atol=1e-6)
    assert (begun["model.1.running_var"] == mean["model.1.running_var"]).all(), "a variance stays above 0"
    assert (begun["square.0.weight"] == first[1]["square.0.weight"]).all(), "each keeps its own optimizer"
    final = train(course.final_bundle(first))
    assert all((final[name] == mean[name]).all() for name in final), "the last merge is the mean"


@pytest.mark.extended
def test_an_explicit_merge_method_replaces_the_default_unless_it_is_unknown(whole: Bundle, tmp_path: Path) -> None:
    def compile_for(target: Path, shards: int) -> Bundle:
        return compile_file(whole.folder.parent / "model.py", target, 20, shards=shards)

    assert schedule_rounds(compile_for, tmp_path / "suited", 2, 2).scheme.momentum > 0
    assert schedule_rounds(compile_for, tmp_path / "given", 2, 2, "mean").scheme == Scheme(2, 2)
    with pytest.raises(InvalidRequest, match="`merging` is 'median'; it must be mean or momentum"):
        schedule_rounds(compile_for, tmp_path / "other", 2, 2, cast(Any, "median"))


@pytest.mark.extended
def test_momentum_is_for_few_passes_with_optimizers_that_divide_by_the_size_of_gradients(
    whole: Bundle, tmp_path: Path
) -> None:
    assert suited_merging(whole, 2) == "mean", "10 samples a step see 40 ten times"
    file = whole.folder.parent / "model.py"
    short = compile_file(file, tmp_path / "short", 20, shards=2)
    assert suited_merging(short, 2) == "momentum"
    single = compile_file(file, tmp_path / "single", 1, shards=2)
    assert suited_merging(single, 33) == "mean", "a merge has at most 64 bases"
    for momentum in (0.9, 0):
        sgd = f"optim.SGD(model.parameters(), lr=0.1, momentum={momentum})"
        (tmp_path / "sgd.py").write_text(SOURCE.replace("optim.Adam(model.parameters(), lr=0.05)", sgd))
        plain = compile_file(tmp_path / "sgd.py", tmp_path / str(momentum), 20, shards=2)
        assert suited_merging(plain, 2) == "mean"
    with pytest.raises(InvalidRequest, match="per-weight state"):
        RoundSchedule(plain, Scheme(2, 2, 2, momentum=0.5), tmp_path)


def test_shards_begin_with_the_same_weights_and_then_draw_their_own_random_numbers() -> None:
    scheme = Scheme(4, 20)
    seeds = [[scheme.seed(7, number, shard) for shard in range(4)] for number in range(20)]
    assert set(seeds[0]) == {7}
    assert len({7, *(seed for row in seeds[1:] for seed in row)}) == 1 + 19 * 4


def test_an_invalid_division_is_refused_with_the_values(whole: Bundle, tmp_path: Path) -> None:
    with pytest.raises(InvalidRequest, match="40 steps in 41 rounds"):
        RoundSchedule(whole, Scheme(2, 41), tmp_path)
    with pytest.raises(InvalidRequest, match="40 samples in 10 parts leave 4 for each, and a batch has 5"):
        RoundSchedule(whole, Scheme(10, 2), tmp_path).bundle(0, 0, {})
    with pytest.raises(InvalidRequest, match="1 shards in 1 rounds"):
        Scheme(1, 1)


def test_rounds_that_are_shorter_than_a_pass_see_every_sample_equally_often(whole: Bundle, tmp_path: Path) -> None:
    course = RoundSchedule(whole, Scheme(2, 14), tmp_path)
    dealt = [parse_tensors(course.bundle(number, shard).data)["x"] for number in range(14) for shard in range(2)]
    assert [len(one) for one in dealt[::2]] == [5 * course.length_of(number) for number in range(14)]
    assert np.unique(np.concatenate(dealt), axis=0, return_counts=True)[1].tolist() == [10] * 40
    assert (parse_tensors(course.bundle(0, 1).data)["x"] == dealt[1]).all(), "the same after an interruption"


@pytest.mark.extended
def test_frozen_weights_are_read_once_and_keep_their_bits(tmp_path: Path) -> None:
    file = tmp_path / "model.py"
    file.write_text(SOURCE.replace("    return model,", "    model[0].requires_grad_(False)\n    return model,"))
    course = RoundSchedule(compile_file(file, tmp_path / "whole", 4, shards=3), Scheme(3, 2), tmp_path)
    ends = {shard: train(course.bundle(0, shard)) for shard in range(3)}
    later = course.bundle(1, 2, ends)
    assert [name for name in later.start_layout if name.endswith("model.0.weight")] == ["2/model.0.weight"]
    assert train(later)["model.0.weight"].tobytes() == ends[0]["model.0.weight"].tobytes()


def test_a_sweep_recognises_the_learning_rate_by_its_name_and_pays_for_no_training_twice(whole: Bundle) -> None:
    plan = Sweep.parse(["learning_rate=1e-3,3e-3"])
    assert list(plan.variants.values()) == [("lr=1e-3",), ("lr=3e-3",)]
    with pytest.raises(InvalidRequest, match="lr=1e-3 and lr=3e-3 are the same training"):
        make_builder(plan, None, whole.folder, DEFAULT_REQUEST, lambda *_: whole)
