"""The optimizers of Transformers and bitsandbytes make their library's own updates, or are refused by name."""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from bitsandbytes import optim as bitsandbytes
from torch import Tensor, nn
from torch.utils.data import DataLoader, TensorDataset
from transformers.optimization import Adafactor
from transformers.training_args import OptimizerNames

import solvent
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.libraries import optimizer_names
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.capture.optim.optimizers import UnsupportedOptimizer
from tests.finetuning.trainers_in_parts import EVERY_TWO, Reporter, X, Y, make
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
TRAINED = ["adafactor", *optimizer_names.OF_BITSANDBYTES]
ADAFACTOR = partial(Adafactor, relative_step=False)
OPTIMIZERS: dict[str, Callable[..., Any]] = {
    "adafactor": partial(ADAFACTOR, beta1=0.8, weight_decay=0.5, clip_threshold=0.7, decay_rate=-0.6),
    "adam": partial(bitsandbytes.PagedAdam32bit, weight_decay=0.5),
    "ademamix": partial(bitsandbytes.AdEMAMix32bit, betas=(0.8, 0.99, 0.95), t_alpha=5, t_beta3=6),
    "lion": partial(bitsandbytes.PagedLion, weight_decay=0.5),
    "rmsprop": partial(bitsandbytes.RMSprop32bit, alpha=0.9, momentum=0.5, weight_decay=0.5),
}


def assert_same_state(ours: Any, theirs: Any) -> None:
    """Adafactor's ``RMS`` is left out: each step computes it again before reading it."""
    states = [copy.deepcopy(optimizer.state_dict()["state"]) for optimizer in (ours, theirs)]
    for state in (*states[0].values(), *states[1].values()):
        state.pop("RMS", None)
    torch.testing.assert_close(*states, rtol=1e-4, atol=1e-6)


@pytest.mark.thorough(except_cases=["adafactor", "paged_adamw_32bit"])
@pytest.mark.parametrize("optim", TRAINED)
def test_a_trainer_ends_in_the_librarys_weights_and_state_and_verifies(
    optim: str, notebook: Notebook, tmp_path: Path
) -> None:
    options = {"optim": optim, "weight_decay": 0.3, "learning_rate": 0.02}
    plain = make(tmp_path / "plain", **options)
    plain.train()
    trainer = make(tmp_path / "ours", **options)
    solvent.train(trainer, certify=tmp_path / "result", **notebook.terms)
    torch.testing.assert_close(trainer.model.state_dict(), plain.model.state_dict(), rtol=0, atol=1e-6)
    assert_same_state(trainer.optimizer, plain.optimizer)
    assert not verify_accepting(tmp_path / "result", notebook.site.genesis).weights.uncertified


@pytest.mark.thorough
@pytest.mark.parametrize("optim", ["adafactor", "paged_adamw_32bit", "ademamix"])
def test_checkpoints_resume_on_the_network_and_locally(optim: str, notebook: Notebook, tmp_path: Path) -> None:
    options = {"optim": optim, "learning_rate": 0.02} | EVERY_TWO
    plain = make(tmp_path / "plain", **options)
    plain.train()
    trainer = make(tmp_path / "ours", Reporter(interrupts=5), **options)
    with pytest.raises(KeyboardInterrupt):
        solvent.train(trainer, resume_from_checkpoint=tmp_path / "plain" / "checkpoint-2", **notebook.terms)

    resumed = make(tmp_path / "ours", Reporter(), **options)
    solvent.train(resumed, resume_from_checkpoint=True, **notebook.terms)
    assert len(notebook.tasks) == 2
    local = make(tmp_path / "local", **options)
    local.train(resume_from_checkpoint=str(tmp_path / "ours" / "checkpoint-4"))
    for other in (resumed, local):
        torch.testing.assert_close(other.model.state_dict(), plain.model.state_dict(), rtol=0, atol=1e-6)


class Branching(nn.Module):
    """It has parameters of 0 to 3 dimensions, and a head that only some batches use."""

    def __init__(self) -> None:
        super().__init__()
        self.filters = nn.Conv1d(2, 4, 2)
        self.scale = nn.Parameter(torch.tensor(0.7))
        self.common = nn.Linear(8, 3)
        self.rare = nn.Linear(8, 3)

    def forward(self, x: Tensor) -> Tensor:
        hidden = self.filters(x.view(-1, 2, 3)).flatten(1).tanh() * self.scale
        logits: Tensor = self.common(hidden)
        is_rare = x[:, 0] > 0.9
        if is_rare.any():
            logits[is_rare] = self.rare(hidden[is_rare])
        return logits


@pytest.mark.thorough(except_cases=["ademamix"])
@pytest.mark.parametrize("name", OPTIMIZERS)
def test_a_plain_loop_continues_with_any_options_and_with_skipped_parameters(name: str, notebook: Notebook) -> None:
    loader = DataLoader(TensorDataset(X, Y), batch_size=4)
    assert 0 < sum(bool((x[:, 0] > 0.9).any()) for x, _ in loader) < len(loader)
    loss = nn.CrossEntropyLoss()
    model = Branching()
    for parameter in model.parameters():
        parameter.data = parameter.data.round(decimals=2)
    plain = copy.deepcopy(model)
    optimizer, plain_optimizer = (OPTIMIZERS[name](side.parameters(), lr=0.02) for side in (model, plain))
    for _ in range(2):
        solvent.train(model, loss, optimizer, loader, epochs=1, advance=True, **notebook.terms)
        for x, y in loader:
            plain_optimizer.zero_grad()
            loss(plain(x), y).backward()
            plain_optimizer.step()
    torch.testing.assert_close(model.state_dict(), plain.state_dict(), rtol=0, atol=2e-6)
    assert_same_state(optimizer, plain_optimizer)


def test_every_other_optim_is_refused_by_its_name_with_a_reason_and_one_that_trains(tmp_path: Path) -> None:
    accepted = (*optimizer_names.BUILT_IN, *optimizer_names.OF_BITSANDBYTES)
    trainer = make(tmp_path)
    for optim in OptimizerNames:
        if optim.value in accepted:
            continue
        trainer.args.optim = optim
        advice = f"use optim='({'|'.join(accepted)})'"
        with pytest.raises(
            UnsupportedTrainer, match=f"^optim='{optim.value}' is not supported: .+; {advice}"
        ) as caught:
            find_loop(trainer).record()
        assert "no definition of its update" not in str(caught.value)


def test_a_missing_bitsandbytes_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    trainer = make(tmp_path, optim="paged_adamw_32bit")
    monkeypatch.setitem(sys.modules, "bitsandbytes", None)
    with pytest.raises(UnsupportedTrainer, match=r"^optim='paged_adamw_32bit' needs bitsandbytes.*pip install"):
        find_loop(trainer).record()


def build_overridden(parameters: Any) -> Any:
    optimizer = bitsandbytes.AdamW32bit(parameters)
    optimizer.mng = copy.copy(optimizer.mng)  # or the override would outlive the test
    optimizer.mng.index2config = {(0, 1): {"lr": 0.5}}
    return optimizer


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (bitsandbytes.PagedAdamW8bit, "PagedAdamW8bit.* quantizes its state.*; use PagedAdamW32bit$"),
        (partial(bitsandbytes.Lion, optim_bits=8), "Lion.* optim_bits=32"),
        (build_overridden, "AdamW32bit.* overrides the lr of a parameter"),
        (bitsandbytes.LAMB, "LAMB.* bitsandbytes' AdamW"),
        (Adafactor, "Adafactor.* pass relative_step=False"),
    ],
    ids=["8-bit class", "8-bit option", "override", "lamb", "relative step"],
)
def test_an_optimizer_that_is_passed_is_refused_with_its_setting(
    build: Callable[..., Any], message: str, notebook: Notebook, tmp_path: Path
) -> None:
    trainer = make(tmp_path)
    trainer.optimizer = build(trainer.model.parameters())
    with pytest.raises(UnsupportedTrainer, match=message):
        solvent.train(trainer, **notebook.terms)
    model = nn.Linear(6, 3)
    loader = DataLoader(TensorDataset(X, Y), batch_size=4)
    with pytest.raises(UnsupportedOptimizer, match=message):
        solvent.train(model, nn.CrossEntropyLoss(), build(model.parameters()), loader, epochs=1, **notebook.terms)
    assert not notebook.tasks
