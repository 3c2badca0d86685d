"""`solvent.train(advance=True)` continues as a PyTorch loop does, and a rerun of the loop pays nothing."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn, optim
from torch.utils.data import DataLoader, RandomSampler, TensorDataset, default_collate

import solvent
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.backend.objects.optimizer_state import (
    digest_optimizer_roots,
    digest_optimizer_state,
    load_optimizer,
    read_optimizer_state,
    without_state,
)
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.optim.initial_state import using_optimizer_state
from solvent.ml.submitter import Request, Start
from solvent.ml.submitter.accounting.task_names import read_note, write_note
from solvent.ml.submitter.errors import InvalidRequest, KnownDifference, NothingTrained, TrainingDiffers
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.train_call.model_origin import remember_result
from solvent.ml.training.checkpoints.partial_checkpoints import note_roots
from solvent.ml.training.local import run_locally
from tests.support.notebook import Notebook
from tests.support.restarts import crashing_before_load, restart_process
from tests.support.seeds import start_unseeded
from tests.support.submitting import fetch_model

pytestmark = pytest.mark.extended
GUIDE = Path(__file__).resolve().parents[4] / "docs" / "guides" / "continuing.md"
X = torch.sin(torch.arange(96.0) ** 2).reshape(16, 6)
Y = X[:, :3].argmax(1)
LOSS = nn.functional.cross_entropy
OPTIMIZERS: dict[str, Callable[..., optim.Optimizer]] = {
    "sgd": partial(optim.SGD, momentum=0.9, dampening=0.5),
    "adamw": partial(optim.AdamW, amsgrad=True),
    "adamax": optim.Adamax,
    "nadam": optim.NAdam,
    "radam": optim.RAdam,
    "adagrad": partial(optim.Adagrad, lr_decay=0.1, initial_accumulator_value=0.1),
    "rmsprop": partial(optim.RMSprop, centered=True, momentum=0.5),
    "adafactor": optim.Adafactor,
    "adadelta": optim.Adadelta,
    "asgd": partial(optim.ASGD, t0=2, lambd=0.1),
    "rprop": optim.Rprop,
}


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def build() -> nn.Sequential:
    """Return a model whose weights are the same at each call."""
    model = nn.Sequential(nn.Linear(6, 5), nn.Tanh(), nn.Linear(5, 3))
    with torch.no_grad():
        for one in model.parameters():
            one.copy_(torch.cos(torch.arange(one.numel()) ** 2.0).view_as(one) / 2)
    return model


def step_locally(model: nn.Module, optimizer: optim.Optimizer, steps: int, scheduler: Any = None) -> None:
    for _ in range(steps):
        optimizer.zero_grad()
        LOSS(model(X), Y).backward()  # type: ignore[no-untyped-call]
        optimizer.step()
        if scheduler:
            scheduler.step()


def assert_alike(ours: optim.Optimizer, theirs: optim.Optimizer) -> None:
    """Check weights, state and learning rates."""
    for one, other in zip(ours.param_groups, theirs.param_groups, strict=True):
        torch.testing.assert_close(one["params"], other["params"], rtol=1e-3, atol=1e-5)
        assert one["lr"] == pytest.approx(other["lr"])
    torch.testing.assert_close(ours.state_dict()["state"], theirs.state_dict()["state"], rtol=1e-3, atol=1e-5)


@pytest.mark.parametrize("kind", OPTIMIZERS)
def test_an_optimizer_goes_in_as_it_is_and_comes_back_as_in_pytorch(kind: str, tmp_path: Path) -> None:
    model = build()
    optimizer = OPTIMIZERS[kind](model.parameters(), lr=0.02)
    model[0].requires_grad_(False)
    step_locally(model, optimizer, 4)
    model[0].weight.requires_grad_(True)  # so its updates count from another number than the others'
    step_locally(model, optimizer, 2)
    model[0].bias.requires_grad_(True)
    plain, theirs = copy.deepcopy((model, optimizer))
    step_locally(plain, theirs, 3)

    carried = read_optimizer_state(model, optimizer)
    with using_optimizer_state(carried), without_state(optimizer):
        bundle = UserObjects(from_objects(model, LOSS, optimizer, (X, Y), steps=3)).compile_quietly(tmp_path)
    trained = Trained(bytes(32), run_locally(bundle, 0, 1, lambda *_: None)[1], bundle)
    load_optimizer(optimizer, trained.load_into(model), trained, carried, 3)

    assert_alike(optimizer, theirs)


def test_a_loop_of_epochs_trains_as_in_pytorch_and_its_rerun_pays_nothing(notebook: Notebook) -> None:
    def script(rounds: int, train: Callable[..., object]) -> optim.Optimizer:
        model = build()
        optimizer = optim.Adam(model.parameters(), lr=0.05)
        scheduler = optim.lr_scheduler.OneCycleLR(optimizer, 0.05, total_steps=20)
        for _ in range(rounds):
            train(model, optimizer, 4, scheduler)
        return optimizer

    def train(model: nn.Module, optimizer: optim.Optimizer, steps: int, scheduler: Any) -> None:
        more = {"scheduler": scheduler, "name": "loop", "advance": True} | notebook.terms
        solvent.train(model, LOSS, optimizer, (X, Y), steps=steps, **more)

    script(2, train)
    restart_process()
    assert_alike(script(3, train), script(3, step_locally))
    (first, _), (second, middle), (_, last) = notebook.tasks.items()
    assert [(one.base, one.init_program) for one in (middle, last)] == [(first, b""), (second, b"")]


def test_a_state_with_the_digests_that_0_4_0_stored_is_uploaded_and_trains_further(notebook: Notebook) -> None:
    model = build()
    optimizer = optim.Adam(model.parameters(), lr=0.05)
    solvent.train(model, LOSS, optimizer, (X, Y), steps=2, advance=True, **notebook.terms)
    (first,) = notebook.tasks
    remember_result(first, model, digest_optimizer_state(read_optimizer_state(model, optimizer)))
    write_note(first, replace(read_note(first), model=digest_weights(model)))

    solvent.train(model, LOSS, optimizer, (X, Y), steps=2, advance=True, **notebook.terms)

    _, second = notebook.tasks.values()
    assert not second.base
    assert {int(state["step"]) for state in optimizer.state.values()} == {4}


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_cached_roots_give_the_digest_that_hashing_the_optimizer_gives(dtype: torch.dtype, tmp_path: Path) -> None:
    model = build()
    model.unused = nn.Parameter(torch.ones(2))
    optimizer = optim.Adam(model.parameters())
    bundle = UserObjects(from_objects(model, LOSS, optimizer, (X, Y), steps=2)).compile_quietly(tmp_path)
    trained = Trained(bytes(32), note_roots(run_locally(bundle, 0, 1, lambda *_: None)[1]), bundle)
    optimizer.state[model.unused] = {"step": torch.tensor(1.0), "exp_avg": torch.ones(2)}  # the task's are zeros

    roots = load_optimizer(optimizer, model.to(dtype), trained, {}, 2)

    assert len(roots) == (8 if dtype == torch.float32 else 0)
    loaded = read_optimizer_state(model, optimizer)
    assert digest_optimizer_roots(loaded, roots) == digest_optimizer_roots(loaded)


def test_local_steps_and_a_layer_that_is_unfrozen_between_rounds_are_carried(notebook: Notebook) -> None:
    def script(train: Callable[..., object]) -> optim.Optimizer:
        model = build()
        optimizer = optim.AdamW(model.parameters(), lr=0.05)
        model[0].requires_grad_(False)
        step_locally(model, optimizer, 2)
        train(model, optimizer, 2)
        model[0].requires_grad_(True)
        train(model, optimizer, 2)
        step_locally(model, optimizer, 1)
        return optimizer

    def train(model: nn.Module, optimizer: optim.Optimizer, steps: int) -> None:
        solvent.train(model, LOSS, optimizer, (X, Y), steps=steps, advance=True, **notebook.terms)

    assert_alike(script(train), script(step_locally))


def test_a_model_in_half_precision_keeps_its_dtype_and_continues_from_the_tasks_state(notebook: Notebook) -> None:
    model = nn.Sequential(nn.Linear(6, 200).requires_grad_(False), nn.Linear(200, 3)).bfloat16()
    optimizer = optim.Adam(model.parameters(), lr=0.05)
    for _ in range(2):
        solvent.train(model, LOSS, optimizer, (X, Y), steps=2, advance=True, **notebook.terms)
    kept = [optimizer.state[one] for one in model[1].parameters()]
    assert {one.dtype for one in (*model.parameters(), *(entry["exp_avg"] for entry in kept))} == {torch.bfloat16}
    assert {int(entry["step"]) for entry in kept} == {4}
    (first, _), (_, second) = notebook.tasks.items()
    assert (second.base, second.init_program) == (first, b"")
    assert "model.0.weight:bf16" in fetch_model(notebook.me, list(notebook.tasks)[1]).state


@pytest.mark.thorough(except_cases=["True"])
@pytest.mark.parametrize("has_generator", [False, True])
def test_each_round_records_other_batches_and_an_unseeded_restart_the_same(
    has_generator: bool, notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    def add_noise(rows: list[Any]) -> tuple[Tensor, Tensor]:
        x, y = default_collate(rows)
        return x + torch.randn(x.shape, generator=generator), y

    for seed in (1, 2):
        restart_process()
        start_unseeded(seed)
        model, generator = build(), torch.Generator().manual_seed(0) if has_generator else None
        optimizer = optim.Adam(model.parameters(), lr=0.05)
        scheduler = optim.lr_scheduler.ExponentialLR(optimizer, 0.5)
        loader = DataLoader(TensorDataset(X, Y), 6, shuffle=True, collate_fn=add_noise, generator=generator)
        more = {"scheduler": scheduler, "schedule_interval": "epoch", "advance": True} | notebook.terms
        for _ in range(2):
            solvent.train(model, LOSS, optimizer, loader, epochs=1, **more)
        assert (scheduler.get_last_lr(), optimizer.state[model[0].bias]["step"]) == ([0.0125], 6)
        assert len(notebook.tasks) == len({spec.data.root for spec in notebook.tasks.values()}) == 2
    assert "3 updates on recorded batches cost" in capsys.readouterr().out


def test_the_guides_loop_lowers_the_loss_in_each_round(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(solvent, "train", partial(solvent.train, account=notebook.me))
    exec(GUIDE.read_text("utf-8").split("```python\n")[1].split("```")[0], {})
    first, second = map(float, re.findall(r"^loss (\S+)", capsys.readouterr().out, re.MULTILINE))
    assert second < first


def test_without_the_option_a_repeated_call_asks_and_names_it(notebook: Notebook) -> None:
    model = build()
    optimizer = optim.Adam(model.parameters(), lr=0.05)
    train = partial(solvent.train, model, LOSS, optimizer, (X, Y), steps=2, **notebook.terms)
    train()
    with pytest.raises(InvalidRequest, match=r"already holds the result.*Pass advance=True"):
        train()
    with pytest.warns(NothingTrained, match=r"nothing was trained or paid\. Pass advance=True") as warned:
        train(name=f"0x{next(iter(notebook.tasks)).hex()}")
    assert (warned[0].filename, len(notebook.tasks), len(optimizer.state)) == (__file__, 1, 0)
    with pytest.raises(KnownDifference, match=r"moments and its schedule would start again\. Pass advance=True"):
        train(name="further")
    assert len(notebook.tasks) == 1
    train(name="further", accept="loop")
    with pytest.raises(InvalidRequest, match="leave `start` out"):
        train(advance=True, request=Request(start=Start(until=1)))
    with pytest.raises(InvalidRequest, match="`advance` cannot be combined with `mapped`"):
        train(advance=True, mapped=True)


@pytest.mark.parametrize("size", [4, 5])
def test_later_rounds_take_the_order_of_a_loaders_own_generator(size: int, notebook: Notebook) -> None:
    def build_loader() -> Any:
        generator = torch.Generator().manual_seed(0)
        sampler = RandomSampler(range(16), replacement=False, num_samples=12, generator=generator)
        return DataLoader(TensorDataset(X, Y), size, sampler=sampler, generator=generator)

    ours, theirs, model = build_loader(), build_loader(), build()
    optimizer = optim.SGD(model.parameters(), lr=0.1)
    solvent.train(model, LOSS, optimizer, ours, epochs=1, advance=True, **notebook.terms)
    list(theirs)
    torch.testing.assert_close(list(ours), list(theirs))


def test_a_restart_with_other_random_frozen_weights_loads_the_result(notebook: Notebook) -> None:
    def train(seed: int, is_fresh: bool = True) -> Tensor:
        start_unseeded(seed)
        model = nn.Sequential(nn.Linear(6, 5).requires_grad_(False), nn.Tanh(), nn.Linear(5, 3))
        model[0] = model[0] if is_fresh else build()[0].requires_grad_(False)
        return solvent.train(model, LOSS, optim.Adam(model[2].parameters()), (X, Y), steps=2, **notebook.terms)[
            0
        ].weight

    with crashing_before_load():
        train(1)
    resumed = train(2)
    start_unseeded(1)
    assert torch.equal(resumed, nn.Linear(6, 5).weight)
    with pytest.raises(InvalidRequest, match="from other initial weights"):
        train(1, is_fresh=False)
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_every_call_announces_a_known_difference(notebook: Notebook, capsys: pytest.CaptureFixture[str]) -> None:
    model = nn.Sequential(nn.AdaptiveAvgPool1d(1), nn.Flatten(), nn.Linear(4, 2))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
    loader = DataLoader([(torch.randn(2, 4, length), torch.arange(2)) for length in range(1, 10)], None)
    more = {"epochs": 1, "advance": True, "accept": "padding"} | notebook.terms
    for _ in range(3):
        with pytest.warns(TrainingDiffers):
            solvent.train(model, nn.CrossEntropyLoss(), optimizer, loader, **more)
        assert "".join(capsys.readouterr()).count("differs from PyTorch's in 8 of 9 updates") == 1
