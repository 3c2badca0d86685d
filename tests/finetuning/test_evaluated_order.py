"""A trainer that evaluates has the batches of the library's own loop, and so its weights."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import lightning
import pytest
import torch
from torch.utils.data import DataLoader, Dataset, TensorDataset
from transformers import default_data_collator, set_seed

import solvent
from tests.finetuning.trainers_in_parts import ROWS, Lit, X, Y, assert_alike, make

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
PAIRS = TensorDataset(X, Y)


class Noisy(Dataset[Any]):
    def __len__(self) -> int:
        return len(X)

    def __getitem__(self, index: int) -> Any:
        return X[index] + torch.randn(6), Y[index]


class Reusing(Lit):
    def validation_step(self, batch: Any, index: int, dataloader_idx: int = 0) -> None:
        self.log("val_loss", self.training_step(batch, index))


def shuffled(generator: torch.Generator | None = None) -> DataLoader[Any]:
    return DataLoader(PAIRS, 4, shuffle=True, generator=generator)


def persisting() -> DataLoader[Any]:
    return DataLoader(PAIRS, 4, shuffle=True, num_workers=1, persistent_workers=True)


CASES: dict[str, tuple[Callable[[], Any], dict[str, Any]]] = {
    "plain": (lambda: (shuffled(), DataLoader(PAIRS, 4)), {}),
    "two loaders": (lambda: (shuffled(), [shuffled(), DataLoader(PAIRS, 4)]), {"val_check_interval": 2}),
    "augmented": (lambda: (DataLoader(Noisy(), 4, True), DataLoader(Noisy(), 4)), {"limit_val_batches": 3}),
    "one generator": (lambda: (shuffled(generator := torch.Generator().manual_seed(1)), shuffled(generator)), {}),
    "own generator": (lambda: (shuffled(), shuffled(torch.Generator().manual_seed(1))), {}),
    "workers": (lambda: (shuffled(), DataLoader(PAIRS, 4, num_workers=1)), {"check_val_every_n_epoch": 2}),
    "persistent": (lambda: (shuffled(), persisting()), {}),
    "persistent unchecked": (lambda: (shuffled(), persisting()), {"num_sanity_val_steps": 0}),
}


@pytest.mark.thorough(except_cases=["plain"])
@pytest.mark.parametrize("case", CASES)
def test_lightning_shuffles_as_fit_does_after_a_validation_that_calls_training_step(case: str) -> None:
    def fit(run: Callable[..., Any]) -> Any:
        build_loaders, options = CASES[case]
        quiet = {"logger": False, "enable_checkpointing": False, "enable_progress_bar": False}
        trainer = lightning.Trainer(max_epochs=3, accelerator="cpu", **quiet, **options)
        module = Reusing()
        lightning.seed_everything(0)
        run(trainer, module, *build_loaders())
        return module.state_dict(), torch.rand(1)

    ours = fit(lambda *arguments: solvent.train(*arguments, local=True))
    torch.testing.assert_close(ours, fit(lightning.Trainer.fit), rtol=1e-3, atol=1e-5)


@pytest.mark.thorough(except_cases=["steps"])
@pytest.mark.parametrize(
    "options",
    [
        {"eval_strategy": "steps", "eval_steps": 2},
        {"eval_strategy": "epoch", "eval_on_start": True, "held_out": {"a": ROWS, "b": ROWS[:3]}},
    ],
    ids=["steps", "two datasets"],
)
def test_a_random_collator_draws_as_in_transformers(options: dict[str, Any], tmp_path: Path) -> None:
    def collate(rows: list[Any]) -> Any:
        batch = default_data_collator(rows)
        return batch | {"x": batch["x"] + torch.randn(batch["x"].shape)}

    ours, theirs = (make(tmp_path, save_strategy="no", **options) for _ in range(2))
    ours.data_collator = theirs.data_collator = collate
    set_seed(theirs.args.seed)
    theirs.train()
    solvent.train(ours, local=True)
    assert_alike(ours, theirs, keys=("loss",))
