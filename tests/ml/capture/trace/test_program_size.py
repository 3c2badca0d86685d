"""Programs that unroll too many steps are refused from short traces, and no program that fits is."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn.utils.rnn import pack_padded_sequence, pad_packed_sequence

from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.task_file import from_settings
from solvent.ml.capture.trace import program_size
from solvent.ml.capture.trace.program_size import ProgramTooLarge
from solvent.ml.capture.trace.standard_step import NO_EVALUATION, CapturedTask, capture_task
from solvent.ml.submitter.pricing.block_space import build_placeholder, load_of
from solvent.runtime.codec import encode, replace
from solvent.runtime.parameters import PARTS, TESTNET
from solvent.runtime.vm.check import decode_program
from solvent.runtime.vm.job import Field

pytestmark = pytest.mark.extended


def run_ctc(_: nn.Module, x: Tensor) -> Tensor:
    lengths = torch.full((len(x),), x.shape[1])
    labels = (x[:, 0] > 0).long() + 1
    return nn.functional.ctc_loss(x.log_softmax(-1).transpose(0, 1), labels, lengths, (labels > 0).sum(1))


def run_packed(layer: nn.Module, x: Tensor) -> Tensor:
    lengths = (x[..., 0] > 0).sum(1).clamp(min=1)
    return pad_packed_sequence(layer(pack_padded_sequence(x, lengths, True, enforce_sorted=False))[0])[0]


USES = {
    "ctc": (nn.RNN, {}, run_ctc),
    "rnn": (nn.RNN, {}, lambda layer, x: layer(x)[0]),
    "lstm": (nn.LSTM, {}, lambda layer, x: layer(x)[0][:, -1]),
    "packed": (nn.GRU, {}, run_packed),
    "one-direction-read": (nn.RNN, {"bidirectional": True}, lambda layer, x: layer(x)[1][0]),
    "first-outputs-read": (nn.RNN, {}, lambda layer, x: layer(x)[0][:, :30].detach()),
    "repeated": (nn.RNN, {}, lambda layer, x: layer(x)[0] + layer(x)[0]),
    "two-lengths": (nn.RNN, {}, lambda layer, x: layer(x[:, :30], layer(x)[1])[0]),
    "unused": (nn.RNN, {}, lambda layer, x: (layer(x), x)[1]),
}


class Model(nn.Module):
    def __init__(self, use: str) -> None:
        super().__init__()
        kind, options, self.run = USES[use]
        self.first = nn.Linear(4, 4)
        self.layer = kind(4, 4, batch_first=True, **options)

    def forward(self, x: Tensor) -> Any:
        x = self.first(x)
        return self.run(self.layer, x).square().mean() + x.mean()


def capture(use: str, length: int) -> CapturedTask:
    model = Model(use)
    fields = [Field(name="x", dtype="f32", shape=(length, 4))]
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    return capture_task(model, None, optimizer, fields, batch_size=2, steps=1, evaluation_batch=NO_EVALUATION)


@pytest.mark.thorough(except_cases=["rnn"])
@pytest.mark.parametrize("use", ["rnn", "lstm", "ctc", "packed"])
def test_a_long_sequence_is_refused_with_a_length_that_fits(use: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_size, "MAX_NODES", 800)
    monkeypatch.setattr(program_size, "MAX_EXACT_NODES", 800)
    with pytest.raises(ProgramTooLarge, match=r"at least [\d,]+ nodes.* over 100,000 steps") as refusal:
        capture(use, 100_000)
    advised = int(re.search(r"about (\d+) steps would fit", str(refusal.value))[1])
    assert 600 < len(capture(use, advised).train.nodes) <= 800


@pytest.mark.thorough
@pytest.mark.parametrize("use", USES)
def test_a_program_at_the_limits_is_measured_and_stays_the_same(use: str, monkeypatch: pytest.MonkeyPatch) -> None:
    program = capture(use, 60).train
    monkeypatch.setattr(program_size, "MAX_EXACT_NODES", len(program.nodes))
    monkeypatch.setattr(program_size, "MAX_EXACT_PROGRAM_BYTES", len(encode(program)))
    monkeypatch.setattr(program_size, "may_be_too_long", lambda _: True)
    assert capture(use, 60).train == program


def test_a_program_that_no_bound_refuses_gets_its_cause_and_a_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    captured = capture("rnn", 4)
    monkeypatch.setattr(program_size, "MAX_EXACT_PROGRAM_BYTES", len(encode(captured.train)) // 2)
    with pytest.raises(ProgramTooLarge, match=r"bytes, more than the limit.*equal layers, about 44% of them"):
        captured.check()


class Looping(nn.Module):
    """A Python loop over the sequence, and layers after it that are as large for any length."""

    def __init__(self) -> None:
        super().__init__()
        self.cell = nn.Linear(2, 2, bias=False)
        self.head = nn.Sequential(*(nn.Linear(2, 2) for _ in range(8)))

    def forward(self, x: Tensor) -> Tensor:
        hidden = x[:, 0]
        for step in range(x.shape[1]):
            hidden = self.cell(hidden + x[:, step]).tanh()
        return self.head(hidden)


def count_looping_nodes(length: int, folder: Path) -> int:
    def build() -> tuple[nn.Module, nn.Module, torch.optim.Optimizer]:
        model = Looping()
        return model, nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.1)

    data = {"x": torch.rand(4, length, 2), "y": torch.rand(4, 2)}
    config = from_settings({"DATA": data, "BATCH_SIZE": 2, "STEPS": 1, "build": build}, folder)
    return len(decode_program(compile_task(config, folder, may_compare=lambda _: False).record.train).nodes)


@pytest.mark.thorough
def test_the_advised_length_of_a_python_loop_allows_for_the_fixed_part(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(program_size, "MAX_EXACT_NODES", 150)
    with pytest.raises(ProgramTooLarge, match="steps would fit, instead of 40") as refusal:
        count_looping_nodes(40, tmp_path)
    advised = int(re.search(r"about (\d+) steps would fit", str(refusal.value))[1])
    assert 120 < count_looping_nodes(advised, tmp_path) <= 150


def weigh(captured: CapturedTask) -> int:
    train, init, _ = captured.check()
    submission = build_placeholder(b"", encode(train.program), encode(init.program))
    return load_of(submission, train.distinct_nodes + init.distinct_nodes).weight


@pytest.mark.thorough
def test_only_a_deep_program_is_held_to_a_block(monkeypatch: pytest.MonkeyPatch) -> None:
    captured = capture("lstm", 40)
    limit = weigh(captured) * 3 // 4
    block = replace(TESTNET.block, weight_limit=limit, normal_share=PARTS)
    monkeypatch.setattr(program_size, "TESTNET", replace(TESTNET, block=block))
    captured.check()
    monkeypatch.setattr(program_size, "MAX_NODES", 100)
    with pytest.raises(ProgramTooLarge, match=r"ms to check, more than the \d+ of a block.* over 80 steps") as refusal:
        capture("lstm", 80)
    advised = int(re.search(r"about (\d+) steps would fit", str(refusal.value))[1])
    assert limit // 2 < weigh(capture("lstm", advised)) <= limit
