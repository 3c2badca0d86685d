"""An encoder skips its padding only where that is proven, and then trains as before."""

import math
from contextlib import closing
from dataclasses import replace
from random import Random

import numpy as np
import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader

import solvent
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.frontends.recordings import from_recording
from solvent.ml.capture.passes.padding_facts import CHANGED, KEPT, Facts, Tokens, Unproven, follow_view
from solvent.ml.capture.passes.unpadding import unpad_program
from solvent.ml.capture.stages import passes as passes_stage
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.views import View
from solvent.ml.tolerant.runner import TorchRunner
from solvent.ml.training.job import standalone_job
from solvent.ml.training.local import local_job, run_locally
from solvent.ml.training.replay import Inputs
from solvent.runtime import codec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm import check
from solvent.runtime.vm.check import check_program
from tests.ml.capture.batches.recorded import assert_same_training, given, record, train_in_pytorch
from tests.ml.capture.passes.padded_encoder import LENGTH, LENGTHS, Encoder, build_batch, compute_loss
from tests.support.notebook import Notebook


def configure(model, batches=None, **settings):
    updates = [[(batch, 1)] for batch in batches or map(build_batch, LENGTHS)]
    optimizer = torch.optim.SGD(given(model).parameters(), lr=0.1)
    nn.init.zeros_(model.gate)
    return from_recording(record(updates), model, compute_loss, optimizer, **settings), updates


def is_unpadded(bundle):
    return bundle.record != bundle.padded.record


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["options0-False", "options4-True"])
@pytest.mark.parametrize(
    ("options", "is_left"),
    [
        ({"head": "first"}, False),
        ({"head": "last"}, False),
        ({"head": "mean", "masked": torch.finfo(torch.float32).min}, True),
        ({"head": "tokens", "heads": 1}, False),
        ({"head": "tokens", "heads": LENGTH}, True),
    ],
)
def test_an_encoder_trains_as_in_pytorch_for_less_gas(tmp_path, options, is_left):
    model = Encoder(**options)
    config, updates = configure(model, [build_batch(lengths, is_left) for lengths in LENGTHS])
    wanted = train_in_pytorch(model, compute_loss, config.trainer.optimizer, updates)
    bundle = assert_same_training(config, tmp_path, wanted)
    share = check_bytes(bundle.record.train).gas / check_bytes(bundle.padded.record.train).gas
    assert share < 0.8
    assert f"saves {1 - share:.0%} of the computation" in bundle.unpadding_note
    earlier = bundle.with_program(check_bytes(bundle.padded.record.train).root)
    assert "saves" not in earlier.comparison_note + earlier.unpadding_note


@pytest.mark.extended
def test_dropout_drops_the_same_elements_as_with_padding(tmp_path):
    bundle = compile_task(configure(Encoder("tokens", dropout=0.3))[0], tmp_path)
    assert is_unpadded(bundle)
    losses = []
    _, state = run_locally(bundle, 7, 1, lambda _, metrics: losses.append(float(metrics["loss"])))
    _, padded_state = run_locally(bundle.padded, 7, 1, lambda _, metrics: losses.append(float(metrics["loss"])))
    assert losses[0] == losses[len(LENGTHS)]
    for name, tensor in state.items():
        np.testing.assert_allclose(tensor, padded_state[name], atol=1e-6, err_msg=name)


@pytest.mark.extended
def test_tolerant_mode_finds_the_same_tokens_at_low_precision(tmp_path):
    bundle = compile_task(configure(Encoder("tokens"))[0], tmp_path)
    _, state = run_locally(bundle, 7, 1, lambda *_: None)
    losses = []
    for form in (bundle, bundle.padded):
        program = check_bytes(form.record.train)
        job, inputs = local_job(form, program, 7)
        runner = TorchRunner(program, job, Inputs(inputs.arrays, inputs.table), "bf16")
        runner.load(state)
        losses.append([float(runner.advance(step)["loss"]) for step in range(len(LENGTHS))])
    assert is_unpadded(bundle)
    np.testing.assert_allclose(*losses, rtol=5e-3)


@pytest.mark.extended
@pytest.mark.thorough
def test_later_rounds_of_a_loop_skip_padding_too(tmp_path, monkeypatch):
    model = given(Encoder("tokens"))
    optimizer = torch.optim.Adam(model.parameters())
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        for lengths in ([3, 12, 2, 4], [3, 12, 2, 4], [3, 12, 2, 4], [1, 12, 1, 1]):
            loader = DataLoader(lengths * 2, 4, collate_fn=build_batch)
            solvent.train(model, None, optimizer, loader, epochs=1, advance=True, **notebook.terms)
        assert len(notebook.tasks) == 4
        for task_id, spec in notebook.tasks.items():
            bundle = kept_bundle(task_id)
            assert check_bytes(bundle.record.train).root == spec.program
            assert is_unpadded(bundle)


def label_padding(batch):
    return batch | {"labels": batch["labels"].clamp(min=0)}


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["options0-None", "options3-None", "options7-last7", "options9-last9"])
@pytest.mark.parametrize(
    ("options", "last"),
    [
        ({"head": "unmasked"}, None),
        ({"masked": -5.0}, None),
        ({"mixing": lambda x: x.roll(1, 1), "head": "mean"}, None),
        ({"mixing": lambda x: x.flip(1)}, None),
        ({"mixing": lambda x: x.mean(1, keepdim=True)}, None),
        ({"mixing": lambda x: x.flip(0), "head": "tokens"}, None),
        ({"masked": torch.finfo(torch.float32).min, "window": 1}, None),
        ({"head": "tokens"}, label_padding(build_batch([2, 3, 4, 5]))),
        ({"head": "last"}, build_batch([2, 3, 4, 5], is_left=True)),
        ({"head": "first"}, build_batch([2, 3, 4, 5], is_left=True)),
        ({"masked": torch.finfo(torch.float32).min, "head": "tokens"}, build_batch([2, 0, 4, 5])),
        ({}, build_batch([LENGTH] * 4)),
    ],
)
def test_padding_that_may_matter_is_computed_even_if_no_compared_step_shows_it(tmp_path, options, last):
    batches = [build_batch(lengths) for lengths in LENGTHS * 4]
    config, _ = configure(Encoder(**options), [*batches, last or batches[0]], compare=False)
    bundle = compile_task(config, tmp_path)
    assert not (bundle.folder / "forms.bin").exists()


@pytest.mark.extended
def test_padding_is_computed_unless_the_comparison_confirms_the_other_program(tmp_path, monkeypatch):
    config, _ = configure(Encoder())
    confirmed = compile_task(config, tmp_path / "confirmed")
    unpadded_root = check_bytes(confirmed.record.train).root
    uncompared = compile_task(replace(config, compare=False), tmp_path / "uncompared")
    assert uncompared.record == confirmed.padded.record != confirmed.record
    assert uncompared.with_program(unpadded_root).record == confirmed.record

    def unpad_wrongly(program, read_batches):
        return unpad_program(program, lambda: list(read_batches())[1:2])  # too small for the first batch

    monkeypatch.setattr(passes_stage, "unpad_program", unpad_wrongly)
    refuted = compile_task(config, tmp_path / "refuted")
    assert refuted.record == uncompared.record
    assert refuted.compared_steps == len(LENGTHS)
    assert "saves" not in refuted.comparison_note + refuted.unpadding_note


def compute_batch_loss(program, bundle, batch):
    checked = check_program(program)
    _, state = run_locally(bundle, 7, 1, lambda *_: None)
    fields = {name: tensor.int().numpy() for name, tensor in batch.items()}
    scalars = np.frombuffer(bundle.scalars, "<f4", len(bundle.record.scalar_names))
    job = standalone_job(checked, bundle.record.scalar_names)
    return float(Executor(checked).run_step(state, job, 0, fields, scalars).metrics["loss"])


@pytest.mark.extended
def test_the_spare_rows_of_every_matmul_repeat_so_that_the_kernel_skips_them(tmp_path):
    bundle = compile_task(configure(Encoder("tokens", dropout=0.3))[0], tmp_path)
    checked = check_bytes(bundle.record.train)
    _, state = run_locally(bundle, 7, 1, lambda *_: None)
    fields = {name: tensor.int().numpy() for name, tensor in build_batch([3, 2, 1, 4]).items()}
    scalars = np.frombuffer(bundle.scalars, "<f4", len(bundle.record.scalar_names))
    job = standalone_job(checked, bundle.record.scalar_names)
    values = Executor(checked).run_step(state, job, 0, fields, scalars, keep_values=True).values
    matmuls = [node for node in checked.program.nodes if node.op == "matmul"]
    assert len(matmuls) == 18
    for node in matmuls:
        is_weight_gradient = node.attributes == (1, 0)
        for value in node.inputs if is_weight_gradient else node.inputs[:1]:
            spare_rows = values[value][10:]
            assert len(spare_rows) == 11
            assert len({row.tobytes() for row in spare_rows}) == 1


@pytest.mark.extended
def test_a_batch_with_too_many_tokens_gives_nan_and_is_never_cut(tmp_path):
    bundle = compile_task(configure(Encoder())[0], tmp_path)
    padded, unpadded = (check_bytes(form.record.train).program for form in (bundle.padded, bundle))
    fitting = build_batch([6, 5, 5, 5])
    assert compute_batch_loss(unpadded, bundle, fitting) == compute_batch_loss(padded, bundle, fitting)
    assert math.isnan(compute_batch_loss(unpadded, bundle, build_batch([6, 5, 5, 6])))


@pytest.mark.extended
def test_a_program_that_only_evaluates_is_unpadded_too(tmp_path):
    bundle = compile_task(configure(Encoder("tokens"), compare=False)[0], tmp_path)
    forward = codec.replace(check_bytes(bundle.record.train).program, state=())
    batch = build_batch([1, 2, 3, 8])
    unpadded = unpad_program(forward, lambda: [{name: tensor.int().numpy() for name, tensor in batch.items()}])
    assert compute_batch_loss(unpadded, bundle, batch) == compute_batch_loss(forward, bundle, batch)


@pytest.mark.extended
def test_unpadding_makes_no_program_deep(tmp_path, monkeypatch):
    bundle = compile_task(configure(Encoder("tokens"), compare=False)[0], tmp_path)
    padded = check_bytes(bundle.padded.as_traced.record.train).program
    batches = [{name: tensor.int().numpy() for name, tensor in build_batch([1, 2, 3, 8]).items()}]
    monkeypatch.setattr(check, "MAX_NODES", len(padded.nodes))
    assert unpad_program(padded, lambda: batches) is None
    monkeypatch.setattr(check, "MAX_NODES", len(padded.nodes) - 1)
    assert unpad_program(padded, lambda: batches) is not None


@pytest.mark.extended
def test_held_out_batches_fit_even_if_they_are_fuller(tmp_path):
    def build_loader(lengths):
        return DataLoader(lengths, 4, collate_fn=build_batch)

    model = given(Encoder("tokens"))
    loaders = build_loader([3, 12, 2, 4, 5, 1, 6, 2]), build_loader([1, 1, 1, 1, 8, 8, 8, 4])
    config = from_objects(model, None, torch.optim.SGD(model.parameters(), lr=0.1), loaders, epochs=1)
    bundle = compile_task(config, tmp_path)
    _, state = run_locally(bundle, 7, 1, lambda *_: None)
    assert is_unpadded(bundle)
    assert bundle.held_out_loss(state) == bundle.padded.held_out_loss(state)


def draw_view(random, shape):
    """Return a view as reshapes, permutations, slices and expansions make them."""
    view = View.whole(shape)
    for _ in range(random.randrange(4)):
        axis = random.randrange(len(view.shape))
        size = view.shape[axis]
        start = random.randrange(size)
        step = random.choice([1, 2])
        before, after = view.shape[:axis], view.shape[axis + 1 :]
        choices = [
            view.permute(random.sample(range(len(view.shape)), len(view.shape))),
            view.slice(axis, start, random.randint(1, (size - start - 1) // step + 1), step),
            view.flip([axis]),
            view.expand((2, *view.shape)),
            view.reshape((*before, 2, size // 2, *after)) if size % 2 == 0 else None,
            view.reshape((*before, size * after[0], *after[1:])) if after else None,
        ]
        view = random.choice(choices) or view
    return view


def list_cells(facts, elements, is_real):
    """Return the cell of every element."""
    samples, length = is_real.shape
    cells = []
    for element in range(elements):
        padded = (axis for axis in facts.axes if not is_real[element * samples // elements, element // axis % length])
        cells.append(facts.at(frozenset(padded)))
    return cells


def test_the_facts_of_a_view_hold_for_each_of_its_elements():
    random = Random(0)
    is_real = np.arange(4) < np.array([[2], [3]])
    tokens = Tokens(2, 4, frozenset({0, 1}))
    shape = (2, 2, 4, 4)
    followed = 0
    for _ in range(600):
        cells = {frozenset(): KEPT, frozenset({4}): CHANGED, frozenset({1}): 0.0, frozenset({1, 4}): 1.0}
        facts = Facts.build(random.choice([[1], [4], [1, 4]]), cells.__getitem__)
        view = draw_view(random, shape)
        try:
            result = follow_view(facts, math.prod(shape), view, tokens)
        except Unproven:
            continue
        source = list_cells(facts, math.prod(shape), is_real)
        actual = [source[view.offset + np.dot(index, view.strides)] for index in np.ndindex(view.shape)]
        for claimed, cell in zip(list_cells(result, len(actual), is_real), actual, strict=True):
            assert claimed == cell or (claimed is KEPT and cell is not CHANGED), view
        followed += bool(result.axes) and view != View.whole(shape)
    assert followed > 30
