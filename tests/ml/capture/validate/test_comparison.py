"""A task file trains as PyTorch would train it, or is refused with the cause: never something else in silence."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch
from torch import nn

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.optim.optimizers import UnsupportedOptimizer
from solvent.ml.capture.user_step.eager import Training, restoring_state
from solvent.ml.capture.user_step.objective import ObjectiveError, find_objective
from solvent.ml.capture.validate import budget, comparison
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.capture.validate.kept_states import keep_state
from solvent.ml.exact.executor import Executor
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import local_job, programs

TEMPLATE = """
import random
import numpy as np
import torch
from torch import nn, optim

BATCH_SIZE, STEPS = 8, 20

def DATA():
    rng = np.random.default_rng(0)
    x, label = rng.random((64, 16), dtype=np.float32), rng.integers(0, 4, 64, dtype=np.int32)
    return {{"x": x, "label": label}}, None

class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.body, self.head = nn.Linear(16, 16), nn.Linear(16, 4)
        {init}

    def forward(self, x):
        {forward}

def build():
    model = Net()
    optimizer = optim.AdamW(model.parameters(), lr=0.01, weight_decay=0.1)
    {build}
    return model, {loss}, optimizer{schedule}
"""
PLAIN = "return self.head(self.body(x).relu())"


def compared(folder: Path, more: str = "", **parts: str) -> int:
    """Over how many steps the captured program trained as PyTorch does. Raises `DifferentTraining`."""
    file = folder / "mine.py"
    usual = {"forward": PLAIN, "init": "pass", "build": "pass", "loss": "nn.CrossEntropyLoss()", "schedule": ""}
    file.write_text(TEMPLATE.format(**usual | parts) + more)
    capture_file(file, folder / "out")
    return Bundle.open(folder / "out").compared_steps


SAME = {
    "a plain model": {},
    "dropout": {"forward": "return self.head(nn.functional.dropout(self.body(x), 0.3, self.training))"},
    "noise": {"forward": "return self.head(self.body(x + torch.randn_like(x) if self.training else x))"},
    "random integers": {
        "forward": "return self.head(self.body(x * torch.randint(-2, 5, (len(x), 1)) if self.training else x))"
    },
    "random integers like others": {
        "forward": "return self.head(self.body(x + torch.randint_like(x, 3) if self.training else x))"
    },
    "a frozen batch norm": {
        "init": "self.norm = nn.BatchNorm1d(16).eval()",
        "forward": "return self.head(self.norm(self.body(x)))",
    },
    "a model wholly in evaluation": {
        "init": "self.norm = nn.BatchNorm1d(16)",
        "forward": "return self.head(self.norm(self.body(x)))",
        "build": "model.eval()",
    },
    "a batch norm over all batches so far": {
        "init": "self.norm = nn.BatchNorm1d(16, momentum=None)",
        "forward": "return self.head(self.norm(self.body(x)))",
    },
    "a decoder with a mask that is causal": {
        "init": "self.decoder = nn.TransformerDecoder(nn.TransformerDecoderLayer(4, 2, 8, batch_first=True), 1)",
        "forward": "y = self.body(x).view(-1, 4, 4); mask = nn.Transformer.generate_square_subsequent_mask(4); "
        "return self.head(self.decoder(y, y, mask).flatten(1))",
    },
    "an encoder that leaves out the ends of sequences": {
        "init": "self.encoder = nn.TransformerEncoder(nn.TransformerEncoderLayer(4, 2, 8, batch_first=True), 1)",
        "forward": "y = self.body(x).view(-1, 4, 4); ends = torch.arange(4) > 1 + (x[:, :1] > 0.5); "
        "return self.head(self.encoder(y, src_key_padding_mask=ends).flatten(1))",
    },
    "a layer with two names": {
        "init": "self.norm = nn.BatchNorm1d(16); self.again = nn.Sequential(self.body, self.norm)",
        "forward": "return self.head(self.again(self.body(x).relu()))",
    },
    "checkpointed layers": {
        "forward": "from torch.utils.checkpoint import checkpoint as again; "
        "return self.head(again(self.body, again(self.body, x, use_reentrant=True), use_reentrant=False))",
    },
    "sums of bools": {"forward": "return self.head(self.body(x * ((x > 0.2) + (x > 0.5))))"},
    "a part without a gradient": {"init": "self.spare = nn.Linear(16, 4)"},
    "a hook of a parameter": {
        "init": "mask = torch.arange(16.0) % 2; self.head.weight.register_hook(lambda gradient: gradient * mask)"
    },
    "a hook of the optimizer": {
        "build": "optimizer.register_step_post_hook(lambda *_: model.head.bias.data.clamp_(-1e-3, 1e-3))",
        "schedule": ", optim.lr_scheduler.OneCycleLR(optimizer, 0.02, total_steps=20)",
    },
    "weights of classes": {"loss": "nn.CrossEntropyLoss(torch.tensor([1.0, 2.0, 0.5, 1.0]))"},
    "RMSprop": {"build": "optimizer = optim.RMSprop(model.parameters(), momentum=0.5, centered=True)"},
    "Adagrad": {"build": "optimizer = optim.Adagrad(model.parameters(), initial_accumulator_value=0.5)"},
    "Adamax": {"build": "optimizer = optim.Adamax(model.parameters())"},
    "NAdam": {"build": "optimizer = optim.NAdam(model.parameters())"},
    "NAdam at its highest rate": {
        "build": "optimizer = optim.NAdam(model.parameters(), momentum_decay=0.1)",
        "schedule": ", optim.lr_scheduler.LinearLR(optimizer, 0.1, total_iters=15)",
    },
    "RAdam at its highest rate": {
        "build": "optimizer = optim.RAdam(model.parameters())",
        "schedule": ", optim.lr_scheduler.LinearLR(optimizer, 0.1, total_iters=15)",
    },
    "Adafactor": {"build": "optimizer = optim.Adafactor(model.parameters())"},
    "Adafactor of pictures": {
        "init": "self.filters = nn.Conv1d(1, 2, 3, padding=1)",
        "forward": "return self.head(self.filters(self.body(x).unsqueeze(1)).amax(1))",
        "build": "optimizer = optim.Adafactor(model.parameters(), lr=0.1, weight_decay=0.1)",
    },
    "a table with rows of bounded length": {
        "init": "self.table = nn.Embedding(9, 4, max_norm=0.5)",
        "forward": "return self.head(self.body(x)) + self.table((x[:, 0] * 9).long())",
    },
    "a write into a parameter": {
        "forward": "with torch.no_grad(): self.head.weight[0].mul_(0.9)\n        return self.head(self.body(x))"
    },
    "a condition that spares a mean of nothing": {
        "forward": "y = self.body(x); high = x[:, 0] > 0.5\n        "
        "if high.any(): y = y + y[high].mean()\n        return self.head(y)",
    },
    "a condition that raises an error": {
        "forward": "y = self.body(x)\n        if y.isnan().any(): raise ValueError(y)\n        return self.head(y)",
    },
    "a bound that no number passes": {
        "forward": "if x.max() >= 2 or x.min() < 0: raise ValueError(x)\n        return self.head(self.body(x))",
    },
    "attention of tokens that may look nowhere, as those that pad on the left": {
        "forward": "y = self.body(x).view(-1, 1, 4, 4); seen = torch.ones(4, 4).tril(-1) > 0; "
        "return self.head(nn.functional.scaled_dot_product_attention(y, y, y, seen).flatten(1))"
    },
    "a penalty on weights in the loss": {
        "loss": "lambda out, label: nn.functional.cross_entropy(out, label) + model.head.weight.abs().sum()"
    },
    "a hook that only reads a gradient": {
        "build": "model.head.bias.register_post_accumulate_grad_hook(lambda bias: print(bias.grad.norm()))"
    },
    "a counter without effect": {
        "init": "self.calls = 0",
        "forward": "self.calls += 1; return self.head(self.body(x))",
    },
}


@pytest.mark.extended(except_cases=["NAdam"])
@pytest.mark.thorough(
    except_cases=[
        "NAdam",
        "a plain model",
        "dropout",
        "a frozen batch norm",
        "checkpointed layers",
        "a hook of the optimizer",
        "a condition that spares a mean of nothing",
    ]
)
@pytest.mark.parametrize("name", SAME)
def test_agreement_with_pytorch_is_reported(name: str, tmp_path: Path) -> None:
    assert compared(tmp_path, **SAME[name]) == 5


TURNED = "model.head.bias.register_post_accumulate_grad_hook(lambda bias: setattr(bias, 'grad', -bias.grad))"
REFUSED = {
    "step of Net is Python state": {
        "init": "self.step = 0",
        "forward": "self.step += 1; return self.head(self.body(x)) / (1 + self.step)",
    },
    "NumPy's random numbers": {"forward": "return self.head(self.body(x) if random.random() < 0.9 else x)"},
    "integer sums are exact only up to": {"forward": "return self.head(x * ((x * 9e7).long().cumsum(1) % 5))"},
    r"head\.weight has a hook": {
        "build": "model.head.weight.register_post_accumulate_grad_hook(lambda w: setattr(w, 'grad', w.grad.fmod(9)))"
    },
    r"body\.weight has a hook": {
        "build": "model.body.weight.register_post_accumulate_grad_hook(lambda w: setattr(w, 'data', w.data - w.grad))"
    },
    r"body\.bias has a hook": {
        "build": "model.body.bias.register_hook(torch.nan_to_num); optimizer.register_step_post_hook(lambda *_: None)"
    },
    r"after step 1, \S+ is off by .*integers are 32-bit": {
        "forward": "return self.head(x[:, (torch.arange(16) + (x[0, 0] > 2)) * 1000000007 % 13] @ torch.ones(16, 16))"
    },
    "a condition such as `if mask.any..` decides whether a layer is updated at all": {
        "forward": "y = self.head(x); high = x[:, 0] > 0.5\n        "
        "if high.any(): y = y + self.head(self.body(x) * high[:, None]) * 0\n        return y",
    },
    "a condition such as `if mask.any..` affects more than the masked rows": {
        "forward": "y = self.body(x)\n        if (x[:, 0] > 0.5).any(): y = y * 2\n        return self.head(y)",
    },
    "a condition such as `if mask.any..` affects more than the masked rows, but": {
        "forward": "y = self.body(x)\n        if x.max() > 0.9999: y = y * 2\n        return self.head(y)",
    },
    r"head\.bias has a hook": {"forward": "x -= 1; return self.head(self.body(x))", "build": TURNED},
    "IndexError: index out of range in self; label holds 0 to 3": {
        "init": "self.table = nn.Embedding(2, 16)",
        "forward": "return self.head(self.body(x) + self.table(torch.full((len(x),), 9)))",
    },
}


@pytest.mark.extended(except_cases=["step of Net is Python state", "integer sums are exact only up to"])
@pytest.mark.parametrize("words", REFUSED)
def test_behaviour_that_a_program_cannot_follow_is_refused_with_its_cause(words: str, tmp_path: Path) -> None:
    with pytest.raises(DifferentTraining, match=words):
        compared(tmp_path, **REFUSED[words])


@pytest.mark.extended
@pytest.mark.thorough
def test_an_unsupported_option_is_named_instead_of_a_supported_write(tmp_path: Path) -> None:
    parts = SAME["a table with rows of bounded length"]
    with pytest.raises(UnsupportedOperator, match="scale_grad_by_freq"):
        compared(tmp_path, **parts | {"init": "self.table = nn.Embedding(9, 4, max_norm=0.5, scale_grad_by_freq=True)"})


def begin(folder: Path, **parts: str) -> dict[str, np.ndarray]:
    """The model's tensors with which the captured task begins."""
    compared(folder, **parts)
    bundle = Bundle.open(folder / "out")
    train, init = programs(bundle)
    job, inputs = local_job(bundle, train, 1)
    return bundle.export(Executor(init).run_step(bundle.start, job, 0, {}, inputs.scalars(0)).state)


@pytest.mark.parametrize("padding", [0, 3])
def test_padding_rows_begin_as_zeros(padding: int, tmp_path: Path) -> None:
    table = f"self.table = nn.Embedding(11, 16, padding_idx={padding}); nn.init.normal_(self.table.weight, std=0.02)"
    weights = begin(tmp_path, init=f"{table}; self.table.weight.data[{padding}].zero_()")["table.weight"]
    assert [row for row in range(11) if not weights[row].any()] == [padding]
    assert 0.01 < weights.std() < 0.03


LOADED = """self.mine, elsewhere = nn.Linear(16, {0}), nn.Linear(16, {0})
        nn.init.uniform_(elsewhere.weight, 0.01, 0.02)
        self.mine.load_state_dict(elsewhere.state_dict())"""


@pytest.mark.extended
def test_small_loaded_layers_keep_their_values(tmp_path: Path) -> None:
    first, second = (begin(tmp_path, init="torch.manual_seed(1); " + LOADED.format(16)) for _ in range(2))
    assert np.array_equal(first["mine.weight"], second["mine.weight"])
    assert first["mine.weight"].min() >= 0.01


@pytest.mark.extended
def test_weights_loaded_in_half_precision_are_reported_as_widened(tmp_path: Path) -> None:
    load = (
        "torch.set_default_dtype(torch.bfloat16); self.more = nn.Linear(16, 16); torch.set_default_dtype(torch.float32)"
    )
    assert compared(tmp_path, init=load, forward="return self.head(self.more(self.body(x)))") == 5
    assert "promoted to float32" in Bundle.open(tmp_path / "out").comparison_note


@pytest.mark.extended
def test_large_loaded_layers_are_uploaded(tmp_path: Path) -> None:
    weights = begin(tmp_path, init=LOADED.format(100))["mine.weight"]
    assert np.array_equal(weights, Bundle.open(tmp_path / "out").start["model.mine.weight"])
    assert weights.min() >= 0.01


@pytest.mark.parametrize(
    ("schedule", "words"),
    [
        ("StepLR(optimizer, 30)", "after 30 of 1000 steps"),
        ("ExponentialLR(optimizer, 0.95)", "after 45 of 1000 steps"),
        ("CosineAnnealingLR(optimizer, 50)", "T_max=50 of 1000 steps"),
    ],
)
def test_a_schedule_that_would_not_do_what_is_meant_is_refused(schedule: str, words: str, tmp_path: Path) -> None:
    with pytest.raises(TaskFileError, match=words):
        compared(tmp_path, "STEPS = 1000\n", schedule=f", optim.lr_scheduler.{schedule}")


def test_schedulers_may_count_epochs_and_be_several(tmp_path: Path) -> None:
    both = "optim.lr_scheduler.StepLR(optimizer, 2), optim.lr_scheduler.LinearLR(optimizer, 0.5, total_iters=3)"
    assert compared(tmp_path, 'EPOCHS, SCHEDULE_INTERVAL = 5, "epoch"\n', schedule=f", {both}") == 5
    scalars = np.frombuffer(Bundle.open(tmp_path / "out").scalars, "<f4").reshape(40, -1)
    factor = 0.1 ** (np.arange(40) // 16) * np.minimum(1, 0.5 + np.arange(40) // 8 / 6)
    corrected = 0.01 * factor / (1 - 0.9 ** np.arange(1, 41))
    assert np.allclose(scalars[:, 0], corrected, rtol=1e-5)


def test_another_interval_is_refused(tmp_path: Path) -> None:
    with pytest.raises(TaskFileError, match=r"SCHEDULE_INTERVAL .* got 3"):
        compared(tmp_path, "SOLVENT_SCHEDULE_INTERVAL = 3\n")


@pytest.mark.extended
@pytest.mark.parametrize("schedule", ["CosineAnnealingLR(optimizer, 1000)", "ExponentialLR(optimizer, 0.99)"])
def test_common_schedules_are_compared_at_their_highest_rate_too(schedule: str, tmp_path: Path) -> None:
    warm = f"optim.lr_scheduler.LinearLR(optimizer, 0.001, total_iters=100), optim.lr_scheduler.{schedule}"
    both = f", optim.lr_scheduler.SequentialLR(optimizer, [{warm}], [100])"
    assert compared(tmp_path, "STEPS = 1000\n", schedule=both) == 5


@pytest.mark.extended
@pytest.mark.thorough(
    except_cases=["OneCycleLR(optimizer, 0.02, total_steps=20)-AdamW", "CyclicLR(optimizer, 0.001, 0.02, 4)-SGD"]
)
@pytest.mark.parametrize(
    "kind",
    ["AdamW", "Adam", "Adamax", "RAdam", "RMSprop", "SGD", "SGD, nesterov=True, momentum=0.9, weight_decay=0.1"],
)
@pytest.mark.parametrize(
    "schedule", ["OneCycleLR(optimizer, 0.02, total_steps=20)", "CyclicLR(optimizer, 0.001, 0.02, 4)"]
)
def test_the_momentum_follows_a_schedule_too(kind: str, schedule: str, tmp_path: Path) -> None:
    name, _, options = kind.partition(",")
    build = f"optimizer = optim.{name}(model.parameters(), lr=0.01, {options})"
    assert compared(tmp_path, build=build, schedule=f", optim.lr_scheduler.{schedule}") == 5


@pytest.mark.parametrize(
    ("kind", "schedule", "words"),
    [
        ("NAdam(model.parameters())", "", "NAdam with a momentum that changes from step to step"),
        ("AdamW(model.parameters(), amsgrad=True)", "", "that changes from step to step, combined with amsgrad and"),
        ("SGD(model.parameters())", ", base_momentum=0.0", "SGD with a momentum that is 0 at some steps only"),
    ],
)
def test_a_scheduled_momentum_without_a_definition_is_refused(
    kind: str, schedule: str, words: str, tmp_path: Path
) -> None:
    cycle = f", optim.lr_scheduler.CyclicLR(optimizer, 0.01, 0.1, 4{schedule})"
    with pytest.raises(UnsupportedOptimizer, match=f"{words}.*cycle_momentum=False"):
        compared(tmp_path, build=f"optimizer = optim.{kind}", schedule=cycle)


def test_a_schedule_of_other_options_is_refused(tmp_path: Path) -> None:
    fading = """
class Fading(optim.lr_scheduler.LambdaLR):
    def step(self):
        super().step()
        self.optimizer.param_groups[0]["weight_decay"] *= 0.9
"""
    with pytest.raises(TaskFileError, match="Fading changes weight_decay or beta2"):
        compared(tmp_path, fading, schedule=", Fading(optimizer, lambda step: 1.0)")


@pytest.mark.parametrize("name", ["lr", "root", "key"])
def test_a_field_may_have_the_name_of_a_step_scalar(name: str, tmp_path: Path) -> None:
    renamed = "\nPREPARED = DATA\ndef DATA():\n    fields, _ = PREPARED()\n"
    renamed += f"    return {{'{name}': fields['x'], 'label': fields['label']}}, None\n"
    assert compared(tmp_path, renamed) == 5


def test_a_target_that_would_be_broadcast_by_accident_is_refused(tmp_path: Path) -> None:
    prices = "\nPREPARED = DATA\ndef DATA():\n    fields, _ = PREPARED()\n"
    prices += "    return {'x': fields['x'], 'price': fields['x'][:, 0].copy()}, None\n"
    with pytest.raises(ObjectiveError, match=r"shapes \[8, 1\] and \[8\], so broadcasting"):
        compared(tmp_path, prices, init="self.head = nn.Linear(16, 1)", loss="nn.MSELoss()")


def test_the_comparison_can_be_skipped(tmp_path: Path) -> None:
    hook = "optimizer.register_step_post_hook(lambda *_: model.head.bias.data.clamp_(-1e-3, 1e-3))"
    assert compared(tmp_path, "COMPARE = False\n", build=hook) == 0


def test_the_users_own_objects_are_unchanged() -> None:
    model = nn.Sequential(nn.Linear(3, 3), nn.BatchNorm1d(3))
    optimizer = torch.optim.Adam(model.parameters())
    training = Training(model, find_objective(model, nn.MSELoss(), ["x", "y"]), optimizer, rates=[0.5])
    before = {name: tensor.clone() for name, tensor in model.state_dict().items()}
    batch = {"x": torch.rand(4, 3).numpy(), "y": torch.rand(4, 3).numpy()}
    with restoring_state(training):
        model[0].register_forward_hook(lambda *_: None)
        training.step(0, batch, ())
        assert any(not torch.equal(tensor, before[name]) for name, tensor in model.state_dict().items())
    assert all(torch.equal(tensor, before[name]) for name, tensor in model.state_dict().items())
    assert not model[0]._forward_hooks
    assert not optimizer.state
    assert optimizer.param_groups[0]["lr"] == 1e-3
    assert all(parameter.grad is None for parameter in model.parameters())


@pytest.mark.extended
def test_a_difference_names_the_first_tensor(tmp_path: Path) -> None:
    with pytest.raises(DifferentTraining, match=r"after step 1, head\.bias is off by"):
        compared(
            tmp_path,
            build="turn = lambda g: g.where((g.abs() > 9) | (g.abs() < 1e-9), -g); "  # extreme gradients do not show it
            "model.head.bias.register_post_accumulate_grad_hook(lambda bias: setattr(bias, 'grad', turn(bias.grad)))",
        )


WITH_CODES = {
    "init": "self.codes = nn.Parameter(torch.arange(16).byte(), requires_grad=False)",
    "forward": "return self.head(self.body(x * self.codes.float()))",
}


@pytest.mark.extended
def test_frozen_tensors_are_not_copied_for_each_compared_step(tmp_path: Path) -> None:
    with mock.patch.object(comparison, "keep_state", wraps=keep_state) as copy:
        assert compared(tmp_path, build="model.body.requires_grad_(False)", **WITH_CODES) == copy.call_count
    copied = {name for call in copy.call_args_list for name in call.args[0]}
    assert "model.head.weight" in copied
    assert copied.isdisjoint({"model.codes", "model.body.weight"})


@pytest.mark.extended
@pytest.mark.parametrize("write", ["", "self.mask.add_(x.mean()); "], ids=["constant", "written"])
def test_a_buffer_of_infinities_hides_no_difference(write: str, tmp_path: Path) -> None:
    with pytest.raises(DifferentTraining, match="integers are 32-bit"):
        compared(
            tmp_path,
            init="self.register_buffer('mask', torch.tensor([0.0] * 15 + [-torch.inf]))",
            forward=f"{write}x = (x + self.mask).exp()[:, (torch.arange(16) + (x[0, 0] > 2)) * 1000000007 % 13]; "
            "return self.head(x)",
        )


@pytest.mark.extended
@pytest.mark.parametrize("long_step", [0, budget.LONG_STEP])
def test_codes_that_only_pytorch_writes_are_a_difference(
    long_step: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    step = Training.step

    def step_and_write(training: Training, number: int, *arguments: Any) -> float:
        loss = step(training, number, *arguments)
        if number == 1:
            training.tensors["codes"].numpy()[0] += 1
        return loss

    monkeypatch.setattr(budget, "LONG_STEP", long_step)
    monkeypatch.setattr(Training, "step", step_and_write)
    with pytest.raises(DifferentTraining, match="after step 2, codes is off by 1"):
        compared(tmp_path, **WITH_CODES)
