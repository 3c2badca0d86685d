"""Within `solvent.record`, an unchanged loop trains as in plain PyTorch, and its folder replays."""

from __future__ import annotations

import copy
import math
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.nn.utils import clip_grad_norm_
from torch.optim import SGD, Adam, AdamW, lr_scheduler
from torch.utils.checkpoint import checkpoint
from torch.utils.data import DataLoader, TensorDataset

import solvent
from tests.ml.loops.own_loops import (
    Loop,
    Recorder,
    assert_as_in_pytorch,
    assert_certifies,
    build_classifier,
    copy_weights,
    descend,
    draw_batches,
    draw_rows,
    measure,
    run_loop,
)

pytestmark = pytest.mark.extended
cross_entropy = functional.cross_entropy


def accumulation_clipping_and_manual_rates(recorder: Recorder) -> list[float]:
    model, log = build_classifier(), []
    optimizer = AdamW(model.parameters())
    with recorder(model, optimizer):
        for update in range(12):
            optimizer.param_groups[0]["lr"] = 1e-2 * min(update / 3, 0.5 + 0.5 * math.cos(math.pi * update / 12))
            for inputs, targets in draw_batches(2):
                loss = cross_entropy(model(inputs), targets) / 2
                loss.backward()
            log += [loss.item(), clip_grad_norm_(model.parameters(), 0.5).item()]
            optimizer.step()
            log.append(model[0].weight.grad.norm().item())
            optimizer.zero_grad()
    return log


def early_stopping_with_a_short_batch(recorder: Recorder) -> list[float]:
    model, (inputs, targets), log = build_classifier(), draw_rows(300), []
    optimizer = Adam(model.parameters(), 0.1)
    plateau = lr_scheduler.ReduceLROnPlateau(optimizer, patience=0, factor=0.5)
    with recorder(model, optimizer):
        while len(log) < 3 or min(log[-3:]) == min(log):
            model.train()
            for rows, labels in DataLoader(TensorDataset(inputs[:50], targets[:50]), 16, shuffle=True):
                descend(optimizer, cross_entropy(model(rows), labels))
            model.eval()
            with torch.no_grad():
                log.append(cross_entropy(model(inputs[50:]), targets[50:]).item())
            plateau.step(log[-1])
            if log[-1] == min(log):
                best = copy.deepcopy(model.state_dict())
        model.load_state_dict(best)
    return log


def batch_norm_with_mixup_and_an_average(recorder: Recorder) -> list[float]:
    model = nn.Sequential(nn.Conv2d(1, 4, 3, bias=False), nn.BatchNorm2d(4), nn.ReLU(), nn.Flatten(), nn.Linear(64, 3))
    images, targets, log = torch.randn(43, 1, 6, 6), torch.randint(3, (43,)), []
    criterion = nn.CrossEntropyLoss(torch.tensor([1.0, 2.0, 0.5]), label_smoothing=0.1)
    optimizer = SGD(model.parameters(), 0.05, momentum=0.9, weight_decay=1e-3)
    with recorder(model, optimizer):
        average = copy.deepcopy(model).eval()
        for _ in range(2):
            for rows, labels in DataLoader(TensorDataset(images, targets), 8, shuffle=True):
                share, others = np.random.beta(1, 1), torch.randperm(len(rows))
                logits = model(share * rows + (1 - share) * rows[others])
                descend(optimizer, share * criterion(logits, labels) + (1 - share) * criterion(logits, labels[others]))
                with torch.no_grad():
                    for slow, fast in zip(average.parameters(), model.parameters(), strict=True):
                        slow.lerp_(fast, 0.1)
            log += [criterion(average(images), targets).item(), model[1].num_batches_tracked.item()]
    return log


def one_cycle_built_within_the_block(recorder: Recorder) -> None:
    model = build_classifier()
    optimizer = Adam([{"params": model[0].parameters()}, {"params": model[2].parameters()}])
    with recorder(model, optimizer):
        scheduler = lr_scheduler.OneCycleLR(optimizer, [0.05, 0.01], 10)
        for inputs, targets in draw_batches(10):
            descend(optimizer, cross_entropy(model(inputs), targets))
            scheduler.step()


def adadelta_with_an_earlier_state(recorder: Recorder) -> None:
    model = build_classifier()
    optimizer = torch.optim.Adadelta(model.parameters())
    scheduler = lr_scheduler.StepLR(optimizer, 2, 0.7)
    for inputs, targets in draw_batches(3):
        descend(optimizer, cross_entropy(model(inputs), targets))
    with recorder(model, optimizer):
        for inputs, targets in draw_batches(6):
            descend(optimizer, cross_entropy(model(inputs), targets))
            scheduler.step()


def distillation_from_a_teacher_with_gradients(recorder: Recorder) -> None:
    model, teacher = build_classifier(), build_classifier()
    optimizer = SGD(model.parameters(), 0.5)
    with recorder(model, optimizer):
        for inputs, _ in draw_batches(4):
            wanted = teacher(inputs).div(2).softmax(1)
            descend(optimizer, functional.kl_div(model(inputs).log_softmax(1), wanted, reduction="batchmean"))


def skipped_batches_and_a_changed_loss(recorder: Recorder) -> None:
    model = build_classifier(nn.BatchNorm1d(16))
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        for number, (inputs, targets) in enumerate(draw_batches(9)):
            loss = cross_entropy(model(inputs), targets)
            if number > 5:
                loss += 1e-2 * sum(parameter.square().sum() for parameter in model.parameters())
            if number != 2:
                descend(optimizer, loss)


class Tempered(nn.Module):
    """It keeps a term of the loss in an attribute, and replaces its buffer."""

    mean: Tensor

    def __init__(self) -> None:
        super().__init__()
        self.layers, self.temperature = build_classifier(), 1.0
        self.register_buffer("mean", torch.zeros(3))

    def forward(self, inputs: Tensor) -> Tensor:
        logits = self.layers(inputs) / self.temperature
        self.mean = 0.9 * self.mean + 0.1 * logits.detach().mean(0)
        self.penalty = logits.square().mean()
        return logits - self.mean


def a_number_in_the_model_that_changes_in_every_update(recorder: Recorder) -> None:
    model = Tempered()
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        for inputs, targets in draw_batches(12):
            model.temperature *= 0.9
            descend(optimizer, cross_entropy(model(inputs), targets) + 0.1 * model.penalty)


def a_recurrent_state_that_is_carried_on(recorder: Recorder) -> list[float]:
    model = nn.ModuleList([nn.Embedding(9, 5), nn.LSTM(5, 5), nn.Linear(5, 9)])
    model[2].weight = model[0].weight
    optimizer, state, log = AdamW(model.parameters(), 0.02), (torch.zeros(1, 2, 5), torch.zeros(1, 2, 5)), []
    with recorder(model, optimizer):
        for number, tokens in enumerate(torch.randint(9, (8, 4, 2))):
            outputs, state = model[1](model[0](tokens[:-1]), tuple(part.detach() for part in state))
            loss = cross_entropy(model[2](outputs).view(-1, 9), tokens[1:].view(-1))
            loss.backward()
            log.append(loss.item())
            if number % 2:
                optimizer.step()
                model.zero_grad()
    return log


def outputs_that_are_written_into_a_tensor(recorder: Recorder) -> None:
    model = build_classifier(nn.ReLU(inplace=False), nn.Linear(16, 16), nn.ReLU(inplace=True))
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        for inputs, targets in draw_batches(4):
            outputs = torch.empty(2, 8, 3)
            for half in range(2):
                outputs[half] = model.forward(inputs * (half + 1))
            outputs[:, :, 0] *= 2
            picked = outputs.mean(0).log_softmax(1)[range(8), targets.tolist()]
            descend(optimizer, functional.l1_loss(picked, torch.zeros(8), weight=torch.rand(8)))


class Reversed(torch.autograd.Function):
    @staticmethod
    def forward(_: Any, source: Tensor) -> Tensor:
        return source.view_as(source)

    @staticmethod
    def backward(_: Any, *gradients: Tensor) -> Tensor:
        return -0.5 * gradients[0]


def an_autograd_function_and_two_backward_passes_of_one_forward_pass(recorder: Recorder) -> None:
    model = build_classifier(nn.BatchNorm1d(16))
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        for inputs, targets in draw_batches(4):
            optimizer.zero_grad()
            logits = model(inputs)
            cross_entropy(logits + (logits.round() - logits).detach(), targets).backward(retain_graph=True)
            Reversed.apply(logits).backward(torch.full((8, 3), 0.01))
            optimizer.step()


def a_penalty_with_its_own_backward_pass_and_muon(recorder: Recorder) -> None:
    model = nn.Sequential(nn.Linear(6, 4, bias=False), nn.Tanh(), nn.Linear(4, 3, bias=False))
    optimizer = torch.optim.Muon(model.parameters(), 0.02)
    with recorder(model, optimizer):
        for inputs, _ in draw_batches(3):
            optimizer.zero_grad()
            model(inputs).square().mean().backward()
            (0.1 * model[0].weight.square().sum()).backward()
            optimizer.step()


def adversarial_examples_whose_gradients_are_dropped(recorder: Recorder) -> None:
    model = build_classifier(nn.BatchNorm1d(16))
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        for rows, targets in draw_batches(4):
            optimizer.zero_grad()
            inputs = rows.clone().requires_grad_()
            cross_entropy(model(inputs), targets).backward()
            descend(optimizer, cross_entropy(model(rows + inputs.grad), targets))


def a_gradient_penalty(recorder: Recorder) -> None:
    model = build_classifier()
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        for rows, targets in draw_batches(3):
            inputs = rows.clone().requires_grad_()
            loss = cross_entropy(model(inputs), targets)
            (slopes,) = torch.autograd.grad(loss, inputs, create_graph=True)
            descend(optimizer, loss + slopes.square().sum())


def q_learning_with_a_target_network(recorder: Recorder) -> None:
    model = build_classifier()
    target, optimizer = copy.deepcopy(model), AdamW(model.parameters(), 0.01, amsgrad=True)
    with recorder(model, optimizer):
        for states, actions in draw_batches(6):
            values, continues = torch.zeros(8), torch.rand(8) < 0.7
            with torch.no_grad():
                values[continues] = target(states[continues] + 1).max(1).values
            optimizer.zero_grad()
            functional.smooth_l1_loss(model(states).gather(1, actions[:, None]), 1 + 0.9 * values[:, None]).backward()
            nn.utils.clip_grad_value_(model.parameters(), 100)
            optimizer.step()
            own, slow = model.state_dict(), target.state_dict()
            target.load_state_dict({name: 0.1 * own[name] + 0.9 * slow[name] for name in own})


def a_closure_hooks_that_only_read_and_a_layer_that_is_frozen_late(recorder: Recorder) -> list[float]:
    model, log = build_classifier(), []
    optimizer = Adam(model.parameters(), 0.02)
    model[2].weight.register_hook(lambda gradient: log.append(gradient.norm().item()))
    model[0].register_forward_hook(lambda *arguments: log.append(arguments[2].mean().item()))
    optimizer.register_step_post_hook(lambda *_: log.append(model[2].bias.sum().item()))
    with recorder(model, optimizer):
        for number, (inputs, targets) in enumerate(draw_batches(6)):
            model[0].requires_grad_(number < 3)
            optimizer.zero_grad()
            optimizer.step(lambda: cross_entropy(model(inputs), targets).backward())  # noqa: B023
    return log


def weights_that_are_loaded_within_the_block_and_swapped_for_an_evaluation(recorder: Recorder) -> list[float]:
    model, other, log = build_classifier(nn.BatchNorm1d(16)), build_classifier(nn.BatchNorm1d(16)), []
    other(torch.randn(8, 6))
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        model.load_state_dict(other.state_dict())
        for inputs, targets in draw_batches(3):
            descend(optimizer, cross_entropy(model.train()(inputs), targets))
            kept = copy.deepcopy(model.state_dict())
            model.load_state_dict(other.state_dict())
            log.append(cross_entropy(model.eval()(inputs), targets).item())
            model.load_state_dict(kept)
    return log


def a_gradient_penalty_with_a_scaler(recorder: Recorder) -> None:
    model = build_classifier()
    optimizer, scaler = SGD(model.parameters(), 0.1), torch.amp.GradScaler("cpu")
    with recorder(model, optimizer):
        for inputs, targets in draw_batches(3):
            optimizer.zero_grad()
            loss = cross_entropy(model(inputs), targets)
            (gradient,) = torch.autograd.grad(scaler.scale(loss), model[0].weight, create_graph=True)
            scaler.scale(loss + (gradient / scaler.get_scale()).square().sum()).backward()
            scaler.step(optimizer)
            scaler.update()


def a_graph_that_is_traced_for_tensorboard(recorder: Recorder) -> None:
    model = build_classifier()
    optimizer = SGD(model.parameters(), 0.1)
    with recorder(model, optimizer):
        for inputs, targets in draw_batches(2):
            descend(optimizer, cross_entropy(model(inputs), targets))
            with warnings.catch_warnings(action="ignore"):  # TorchScript is deprecated
                torch.jit.trace(model, inputs)


LOOPS = [
    accumulation_clipping_and_manual_rates,
    early_stopping_with_a_short_batch,
    batch_norm_with_mixup_and_an_average,
    one_cycle_built_within_the_block,
    adadelta_with_an_earlier_state,
    distillation_from_a_teacher_with_gradients,
    skipped_batches_and_a_changed_loss,
    a_number_in_the_model_that_changes_in_every_update,
    a_recurrent_state_that_is_carried_on,
    outputs_that_are_written_into_a_tensor,
    an_autograd_function_and_two_backward_passes_of_one_forward_pass,
    adversarial_examples_whose_gradients_are_dropped,
    a_gradient_penalty,
    a_gradient_penalty_with_a_scaler,
    a_graph_that_is_traced_for_tensorboard,
    q_learning_with_a_target_network,
    a_closure_hooks_that_only_read_and_a_layer_that_is_frozen_late,
    weights_that_are_loaded_within_the_block_and_swapped_for_an_evaluation,
]


@pytest.mark.thorough(except_cases=[loop.__name__ for loop in LOOPS[:3]])
@pytest.mark.parametrize("loop", LOOPS)
def test_a_loop_trains_as_in_pytorch_and_is_certified(loop: Loop, tmp_path: Path) -> None:
    assert_as_in_pytorch(loop, tmp_path / "model")


def dropout(recorder: Recorder) -> list[float]:
    model = build_classifier(nn.Dropout(0.2))
    optimizer = Adam(model.parameters(), 0.02)
    with recorder(model, optimizer):
        return [descend(optimizer, cross_entropy(model(inputs), targets)) for inputs, targets in draw_batches(48, 50)]


class Noisy(nn.Module):
    """It draws in many ways, also for a head that the loss does not read."""

    def __init__(self) -> None:
        super().__init__()
        self.first = nn.Linear(3, 8)
        self.attention = nn.TransformerEncoderLayer(8, 2, 8, 0.1, batch_first=True)
        self.recurrent = nn.GRU(8, 8, 2, dropout=0.1, batch_first=True)
        self.last = nn.Linear(16, 3)

    def forward(self, inputs: Tensor) -> tuple[Tensor, Tensor]:
        hidden = functional.dropout1d(self.first(inputs.view(-1, 2, 3)), 0.05)
        unread = functional.dropout(hidden)
        hidden = checkpoint(self.attention, hidden, use_reentrant=False)
        hidden = checkpoint(lambda source: self.recurrent(source)[0], hidden, use_reentrant=True)
        hidden = hidden + 0.1 * torch.randn_like(hidden) + torch.empty_like(hidden).uniform_(-0.1, 0.1)
        return self.last(hidden.flatten(1)), unread


def many_kinds_of_draws(recorder: Recorder) -> list[float]:
    model = Noisy()
    optimizer, log = Adam(model.parameters(), 0.02), []
    with recorder(model, optimizer):
        for inputs, targets in draw_batches(48, 50):
            log.append(descend(optimizer, cross_entropy(functional.dropout(model(inputs)[0], 0.05), targets)))
    return log


@pytest.mark.thorough(except_cases=["dropout"])
@pytest.mark.parametrize("loop", [dropout, many_kinds_of_draws])
def test_a_loop_that_draws_learns_as_much_as_in_pytorch(loop: Loop, tmp_path: Path) -> None:
    plain, recorded = run_loop(loop, None), run_loop(loop, tmp_path / "model")
    own, wanted = recorded.log[-12:].mean(), plain.log[-12:].mean()
    assert abs(own - wanted) < 0.25 * (plain.log[0] - wanted)
    assert_certifies(tmp_path / "model", recorded.last)


@pytest.mark.thorough
def test_a_pass_draws_other_masks_than_a_dropped_one_before_it(tmp_path: Path) -> None:
    masks = []

    def train(recorder: Recorder) -> None:
        model = build_classifier(nn.Dropout(), nn.BatchNorm1d(16))
        optimizer = SGD(model.parameters(), 0.1)
        with recorder(model, optimizer):
            for inputs, targets in draw_batches(2):
                for _ in range(2):
                    optimizer.zero_grad()
                    hidden = model[:3](inputs)
                    masks.append((hidden == 0).numpy().tobytes())
                    cross_entropy(model[3:](hidden), targets).backward()
                optimizer.step()

    assert_certifies(tmp_path / "model", run_loop(train, tmp_path / "model").last)
    assert len(set(masks)) == 4


@pytest.mark.thorough
def test_a_loop_with_mixed_precision_and_compilation_trains_in_float32(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def train(recorder: Recorder, is_mixed: bool = True) -> None:
        model, teacher = build_classifier(), build_classifier()
        optimizer, scaler = AdamW(model.parameters(), 0.02), torch.amp.GradScaler("cpu", enabled=is_mixed)
        compiled = torch.compile(model, backend="eager") if is_mixed else model
        with recorder(compiled, optimizer):
            for inputs, _ in draw_batches(4):
                with torch.autocast("cpu", enabled=is_mixed):
                    with torch.no_grad():
                        wanted = teacher(inputs)
                    loss = functional.mse_loss(compiled(inputs), wanted)
                scaler.scale(loss).backward()
                scaler.unscale_(optimizer)
                clip_grad_norm_(model.parameters(), 0.1)
                scaler.step(optimizer)
                scaler.update()
                optimizer.zero_grad()

    plain, recorded = run_loop(lambda recorder: train(recorder, False), None), run_loop(train, tmp_path / "model")
    assert measure(recorded.last, plain.last) < 1e-4 * measure(plain.last, plain.first)
    assert_certifies(tmp_path / "model", recorded.last)
    assert "".join(capsys.readouterr()).count("Autocast is switched off") == 1


@pytest.mark.thorough
def test_muon_differs_from_pytorch_only_by_its_bfloat16(tmp_path: Path) -> None:
    assert_as_in_pytorch(a_penalty_with_its_own_backward_pass_and_muon, tmp_path / "model", tolerance=0.05)


@pytest.mark.thorough
def test_the_call_says_that_an_average_is_not_certified(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run_loop(accumulation_clipping_and_manual_rates, tmp_path / "plain")
    assert "EMA" not in "".join(capsys.readouterr())
    run_loop(q_learning_with_a_target_network, tmp_path / "averaged")
    assert "such as an EMA or a target network, it is not certified" in "".join(capsys.readouterr())


@pytest.mark.thorough
def test_rounding_that_adam_magnifies_is_not_refused(tmp_path: Path) -> None:
    """The gradient of a bias before batch norm is only rounding, and so are all gradients once the loss is 0."""

    def train(recorder: Recorder) -> None:
        model, (inputs, targets) = (
            nn.Sequential(nn.Linear(6, 8), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, 3)),
            draw_rows(6),
        )
        optimizer = Adam(model.parameters(), 0.5, betas=(0.5, 0.9))
        with recorder(model, optimizer):
            for _ in range(300):
                descend(optimizer, cross_entropy(model(inputs), targets))

    assert_certifies(tmp_path / "model", run_loop(train, tmp_path / "model").last)


@pytest.mark.thorough
def test_a_weight_that_was_infinite_from_the_start_has_not_diverged(tmp_path: Path) -> None:
    torch.manual_seed(0)
    model = nn.Linear(6, 4)
    model.bias.data[3] = -torch.inf  # forbids a class
    optimizer = torch.optim.Adam(model.parameters(), 0.01)
    with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
        for inputs, targets in draw_batches(3):
            descend(optimizer, cross_entropy(model(inputs), targets))
    assert_certifies(tmp_path / "model", copy_weights(model))
