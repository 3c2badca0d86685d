"""A loop that does something else than the certified training is refused at that update, with cause and line."""

from __future__ import annotations

import copy
import inspect
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.nn.utils import clip_grad_norm_, clip_grad_value_

import solvent
from solvent.ml.loops.errors import LoopRefused
from tests.ml.loops.own_loops import assert_certifies, build_classifier, copy_weights, descend, draw_batches

pytestmark = pytest.mark.extended
LATE = 4
"""The update in which a loop goes wrong."""


@dataclass
class State:
    """What a loop's lines can reach. Mutable."""

    model: Any
    optimizer: Any
    inputs: Any = None
    logits: Any = None
    first_state: Any = None
    weights: list[dict[str, Tensor]] = field(default_factory=list)


class Case(NamedTuple):
    place: str
    """Where in the update the ``act`` runs."""
    act: Callable[[State], object]
    cause: str
    has_own_line: bool = True
    """Whether the refusal names the act's line. Otherwise it names the call that finds it."""


def scale_unseen(state: State) -> None:
    state.logits.grad_fn.register_prehook(lambda gradients: (gradients[0] * 1.005,))


def add_to_logits(find: Callable[[State], Tensor]) -> Callable[[State], None]:
    return lambda state: setattr(state, "logits", state.logits + find(state))


CASES = {
    "gradient": Case("step", lambda s: s.model[0].bias.grad.mul_(1.0001), "gradient of 0.bias"),
    "gradient through NumPy": Case("step", lambda s: s.model[0].bias.grad.numpy().fill(1), "gradient of 0.bias", False),
    "gradient removed": Case("step", lambda s: setattr(s.model[0].bias, "grad", None), "gradient of 0.bias"),
    "clipping by value": Case("step", lambda s: clip_grad_value_(s.model.parameters(), 1e-3), "gradient of 0.weight"),
    "clipping of a part": Case("step", lambda s: clip_grad_norm_(s.model[0].parameters(), 1e-3), "one clipping"),
    "parameter hook": Case("forward", lambda s: s.model[0].bias.register_hook(lambda g: g * 1.0001), "a hook"),
    "tensor hook": Case("backward", lambda s: s.logits.register_hook(lambda g: g * 1.0001), "a hook"),
    "node hook": Case("backward", scale_unseen, "a backward hook", False),
    "weight": Case("forward", lambda s: s.model[0].bias.data.add_(1e-6), "weight 0.bias"),
    "weight before the step": Case("step", lambda s: nn.init.zeros_(s.model[0].bias), "weight 0.bias"),
    "rollback": Case("forward", lambda s: s.model.load_state_dict(s.weights[0]), "weight 0.weight"),
    "second optimizer": Case("step", lambda s: torch.optim.SGD([s.model[0].bias], 1).step(), "second optimizer"),
    "unfreezing": Case("forward", lambda s: s.model.requires_grad_(), "weight 4.bias was frozen"),
    "buffer": Case("forward", lambda s: s.model[2].running_mean.add_(1e-3), "buffer 2.running_mean"),
    "evaluation in training mode": Case("forward", lambda s: torch.no_grad()(s.model)(s.inputs), "model.eval()"),
    "moment": Case("step", lambda s: s.optimizer.state[s.model[0].bias]["exp_avg"].zero_(), "state of 0.bias"),
    "step count": Case("step", lambda s: s.optimizer.state[s.model[0].bias]["step"].zero_(), "0.bias (step)"),
    "state cleared": Case("step", lambda s: s.optimizer.state.clear(), "optimizer's state", False),
    "state loaded": Case("step", lambda s: s.optimizer.load_state_dict(s.first_state), "optimizer's state"),
    "critic": Case("backward", lambda s: setattr(s, "logits", nn.Linear(3, 3)(s.logits)), "submodule of the model"),
    "unsupported operator": Case("backward", lambda s: s.logits.add_(s.logits.clone().svd().S), "decomposition"),
    "divergence": Case("backward", add_to_logits(lambda _: torch.tensor(torch.nan)), "diverged", False),
}


def train(state: State, case: Case) -> None:
    def reach(place: str) -> None:
        if (place, update) == (case.place, LATE):
            case.act(state)

    for update, (inputs, targets) in enumerate(draw_batches(LATE + 2), 1):  # noqa: B007 - `reach` reads it
        state.inputs = inputs
        state.optimizer.zero_grad()
        reach("forward")
        state.logits = state.model(inputs)
        reach("backward")
        functional.cross_entropy(state.logits, targets).backward()
        reach("step")
        state.optimizer.step()
        state.weights.append(copy_weights(state.model))


def build_state() -> State:
    model = build_classifier(nn.BatchNorm1d(16), nn.Dropout(0.2))
    model[4].bias.requires_grad_(False)
    optimizer = torch.optim.Adam(model.parameters(), 0.01)
    return State(model, optimizer, first_state=optimizer.state_dict())


@pytest.mark.thorough(except_cases=["gradient", "node hook", "weight"])
@pytest.mark.parametrize("name", CASES)
def test_a_loop_is_refused_at_its_fault_and_certified_until_then(name: str, tmp_path: Path) -> None:
    case, state = CASES[name], build_state()
    with pytest.raises(LoopRefused) as refusal:  # noqa: SIM117
        with solvent.record(state.model, state.optimizer, certify=tmp_path / "model", include_data=True):
            train(state, case)

    message, sibling = str(refusal.value), tmp_path / f"model-until-update-{LATE - 1}"
    assert message.startswith(f"Update {LATE} cannot be certified: ")
    assert case.cause in message
    assert f"{__file__}:{case.act.__code__.co_firstlineno if case.has_own_line else ''}" in message
    assert str(sibling) in message
    assert list(tmp_path.iterdir()) == [sibling]
    assert_certifies(sibling, state.weights[LATE - 2])


def record(state: State, tmp_path: Path) -> Any:
    return solvent.record(state.model, state.optimizer, certify=tmp_path / "model", include_data=True)


def descend_once(state: State, rows: int = 8) -> None:
    ((inputs, targets),) = draw_batches(1, rows)
    descend(state.optimizer, functional.cross_entropy(state.model(inputs), targets))


@pytest.mark.thorough
def test_a_refusal_that_the_loop_catches_is_raised_again_and_overwrites_no_folder(tmp_path: Path) -> None:
    state, taken = build_state(), tmp_path / "model-until-update-1"
    taken.mkdir()

    def catch() -> None:
        with record(state, tmp_path):
            descend_once(state)
            kept = copy.deepcopy(state.model.state_dict())
            state.model[0].bias.data += 1
            with suppress(Exception):
                descend_once(state)
            state.model.load_state_dict(kept)
            with pytest.raises(LoopRefused):
                descend_once(state)

    with pytest.raises(LoopRefused, match="Update 2 cannot be certified"):
        catch()
    assert sorted(path.name for path in tmp_path.iterdir()) == [taken.name, f"{taken.name}-2"]
    assert not any(taken.iterdir())


@pytest.mark.thorough
def test_weights_that_no_update_gave_are_refused_at_the_end(tmp_path: Path) -> None:
    state = build_state()

    def average() -> None:
        with record(state, tmp_path):
            descend_once(state)
            state.weights.append(copy_weights(state.model))
            state.model[0].bias.data.mul_(0.5)

    line = sum((inspect.getsourcelines(average)[1], 4))
    with pytest.raises(LoopRefused, match=f":{line}: when the block ended, the weight 0.bias had values"):
        average()
    assert_certifies(tmp_path / "model-until-update-1", state.weights[0])


def update_by_hand(state: State) -> None:
    for inputs, targets in draw_batches(2):
        state.model.zero_grad()
        functional.cross_entropy(state.model(inputs), targets).backward()
        state.model[0].bias.data.add_(state.model[0].bias.grad, alpha=-0.1)
    raise AssertionError("the refusal must not wait for the end")


def forget_to_zero(state: State) -> None:
    for inputs, targets in draw_batches(2):
        functional.cross_entropy(state.model(inputs), targets).backward()
        state.optimizer.step()


def clip_each_batch(state: State) -> None:
    for inputs, targets in draw_batches(2):
        functional.cross_entropy(state.model(inputs), targets).backward()
        clip_grad_norm_(state.model.parameters(), 1e-3)


def repeat_masks(state: State) -> None:
    for _ in range(2):
        torch.manual_seed(1)
        descend_once(state)


def vary_shapes(state: State) -> None:
    for rows in range(2, 11):
        descend_once(state, rows)


def vary_episodes(state: State) -> None:
    state.model.eval()
    for length in range(1, 10):
        descend(state.optimizer, torch.cat([state.model(torch.ones(1, 6)) for _ in range(length)]).mean())


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("loop", "cause"),
    [
        (update_by_hand, "Update 1 .* as an update by hand"),
        (forget_to_zero, r"Update 2 .* call optimizer.zero_grad\(\)"),
        (clip_each_batch, "Update 1 .* clipped before the last backward pass"),
        (repeat_masks, "Update 2 .* rewinds or seeds"),
        (vary_shapes, r"Update 9 .* \[10, 6\] after \[9, 6\]"),
        (vary_episodes, "Update 9 .* pad a sequence or an episode"),
        (lambda _: None, "without an update"),
    ],
)
def test_a_loop_of_another_form_is_refused(loop: Callable[[State], None], cause: str, tmp_path: Path) -> None:
    state = build_state()
    with pytest.raises(LoopRefused, match=cause), record(state, tmp_path):
        loop(state)
    assert not (tmp_path / "model").exists()


@pytest.mark.thorough
def test_an_embedding_that_shortens_its_rows_is_named(tmp_path: Path) -> None:
    model = nn.Embedding(5, 8, max_norm=0.5)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    with (
        pytest.raises(LoopRefused, match=r"Update 1 .* the weight weight, since its embedding has max_norm"),
        solvent.record(model, optimizer, certify=tmp_path / "model"),
    ):
        descend(optimizer, model(torch.tensor([1, 3])).sum())
