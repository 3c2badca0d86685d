"""`solvent diff` names the setting that a user has changed, with the values that the user wrote."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch
from torch import nn, optim
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.ml.certificates.diff.folders import compare_folders
from solvent.ml.submitter import Request

pytestmark = pytest.mark.extended

Train = Callable[[dict[str, Any]], Path]
ROWS = tuple(range(16))
SGD = {"kind": optim.SGD}


class Variant(NamedTuple):
    """A small training. ``bias`` has the options of the last parameter's group, and ``call`` those of the call."""

    kind: Any = optim.AdamW
    dropout: float = 0.1
    smoothing: float = 0.0
    activation: type[nn.Module] = nn.Tanh
    rows: tuple[int, ...] = ROWS
    is_frozen: bool = False
    bias: dict[str, float] | None = None
    sampler: tuple[int, ...] | None = None
    scheduler: Any = None
    call: dict[str, Any] | None = None


def train_small(folder: Path, changes: dict[str, Any]) -> None:
    """Train a `Variant`. The other ``changes`` are the optimizer's options."""
    options = dict(changes)
    variant = Variant(**{name: options.pop(name) for name in Variant._fields if name in options})
    kind, dropout, smoothing, activation, rows, is_frozen, bias, sampler, scheduler, call = variant
    torch.manual_seed(0)
    data: Any = (torch.arange(80.0).reshape(20, 4)[list(rows)] / 64, torch.tensor(rows) % 2)
    model = nn.Sequential(nn.Linear(4, 3), activation(), nn.Dropout(dropout), nn.Linear(3, 2))
    model.load_state_dict({name: torch.full_like(old, 0.5) for name, old in model.state_dict().items()})
    model[0].weight.requires_grad_(not is_frozen)
    *others, last = model.parameters()
    optimizer = kind([{"params": others}, {"params": [last], **(bias or {})}], **{"lr": 0.003, **options})
    settings = {"steps": 8, "batch_size": 4, "request": Request(seed=0), **(call or {})}
    if sampler is not None:
        data = DataLoader(TensorDataset(*data), 4, sampler=sampler)
        del settings["batch_size"]
    if scheduler is not None:
        settings |= {"scheduler": scheduler(optimizer), "schedule_interval": "step"}
    loss = nn.CrossEntropyLoss(label_smoothing=smoothing)
    solvent.train(
        model, loss, optimizer, data, **settings, compare=False, local=True, certify=folder, include_data=True
    )


@pytest.fixture(scope="module")
def train(tmp_path_factory: pytest.TempPathFactory) -> Train:
    home = tmp_path_factory.mktemp("settings")
    folders: dict[str, Path] = {}

    def train_once(changes: dict[str, Any]) -> Path:
        if repr(changes) not in folders:
            folders[repr(changes)] = home / str(len(folders))
            train_small(folders[repr(changes)], changes)
        return folders[repr(changes)]

    return train_once


def halve(optimizer: optim.Optimizer) -> Any:
    return optim.lr_scheduler.StepLR(optimizer, 2, 0.5)


def cycle(optimizer: optim.Optimizer) -> Any:
    return optim.lr_scheduler.OneCycleLR(optimizer, 0.01, total_steps=10)


CASES: dict[str, tuple[dict[str, Any], dict[str, Any], list[str]]] = {
    "decay": ({}, {"weight_decay": 0.1}, ["weight decay: 0.01 in A, 0.1 in B"]),
    "no decay": ({}, {"weight_decay": 0.0}, ["weight decay: 0.01 in A, 0 in B"]),
    "tiny decay": ({"lr": 2e-5}, {"weight_decay": 0.1}, ["weight decay: about 0.01 in A, 0.1 in B"]),
    "group": ({}, {"bias": {"weight_decay": 0.0}}, ["weight decay: 0.01 in A, 0 in B, for `3.bias`"]),
    "coupled": ({"kind": optim.Adam}, {"weight_decay": 1e-4}, ["weight decay: 0 in A, 0.0001 in B"]),
    "decoupled": (
        {"weight_decay": 0.1},
        {"kind": optim.Adam},
        ["weight decay: 0.1 (decoupled, as in AdamW) in A, 0.1 (added to the gradient) in B"],
    ),
    "rate": ({}, {"lr": 5e-4}, ["learning rates: 0.003 in A, 0.0005 in B"]),
    "schedule": (
        {},
        {"scheduler": halve},
        ["learning rates: the schedules first differ at step 3: 0.003 in A, 0.0015 in B"],
    ),
    "beta1": ({}, {"betas": (0.8, 0.999)}, ["betas: beta1 is 0.9 in A, 0.8 in B"]),
    "beta2": ({}, {"betas": (0.9, 0.95)}, ["betas: beta2 is 0.999 in A, 0.95 in B"]),
    "cycle": ({"scheduler": cycle}, {"weight_decay": 0.05}, ["weight decay: 0.01 in A, 0.05 in B"]),
    "eps": ({}, {"eps": 1e-6}, ["eps: 1e-08 in A, 1e-06 in B"]),
    "clipping": ({}, {"call": {"clip_norm": 1.0}}, ["gradient clipping: none in A, to norm 1 in B"]),
    "norm": (
        {"call": {"clip_norm": 1.0}},
        {"call": {"clip_norm": 0.3}},
        ["gradient clipping: to norm 1 in A, to norm 0.3 in B"],
    ),
    "dropout": ({}, {"dropout": 0.3}, ["dropout: 0.1 in A, 0.3 in B"]),
    "no dropout": ({}, {"dropout": 0.0}, ["dropout: 0.1 in A, 0 in B"]),
    "smoothing": ({"smoothing": 0.1}, {"smoothing": 0.2}, ["label smoothing: 0.1 in A, 0.2 in B"]),
    "no smoothing": ({}, {"smoothing": 0.2}, ["label smoothing: 0 in A, 0.2 in B"]),
    "optimizer": ({}, SGD, ["optimizer: AdamW in A, SGD in B"]),
    "radam": ({}, {"kind": optim.RAdam}, ["optimizer: AdamW in A, RAdam in B"]),
    "nadam": ({"kind": optim.NAdam}, {"betas": (0.8, 0.999)}, ["betas: beta1 is 0.9 in A, 0.8 in B"]),
    "momentum": (SGD, {"momentum": 0.9}, ["momentum: 0 in A, 0.9 in B"]),
    "nesterov": (SGD | {"momentum": 0.9}, {"nesterov": True}, ["nesterov: False in A, True in B"]),
    "dampening": (SGD | {"momentum": 0.9}, {"dampening": 0.1}, ["dampening: 0 in A, 0.1 in B"]),
    "model and batch": (
        {},
        {"activation": nn.ReLU, "call": {"batch_size": 2}},
        ["program: the model or the loss differs", "batch size: 4 in A, 2 in B"],
    ),
    "sgd decay": (SGD, {"weight_decay": 5e-4}, ["weight decay: 0 in A, 0.0005 in B"]),
    "alpha": ({"kind": optim.RMSprop}, {"alpha": 0.9}, ["alpha: 0.99 in A, 0.9 in B"]),
    "frozen": ({}, {"is_frozen": True}, ["frozen weights: only A trains `0.weight`"]),
    "several": (
        {},
        {"betas": (0.8, 0.999), "lr": 0.01, "weight_decay": 0.2},
        [
            "betas: beta1 is 0.9 in A, 0.8 in B",
            "learning rates: 0.003 in A, 0.01 in B",
            "weight decay: 0.01 in A, 0.2 in B",
        ],
    ),
    "order": ({}, {"rows": (0, 1, *ROWS[:1:-1])}, ["order: the same rows are in another order, from A's row 2 on"]),
    "sampler": (
        {"sampler": ROWS[::2] + ROWS[1::2]},
        {"sampler": ROWS[::-1]},
        ["order: the same rows are in another order, from A's row 0 on"],
    ),
    "removed": (
        {},
        {"rows": ROWS[:5] + ROWS[6:]},
        ["rows: 16 rows in A, 15 in B", "rows: A has 1 row that B lacks; the first is its row 5"],
    ),
    "replaced and moved": (
        {},
        {"rows": (19, *ROWS[:0:-1])},
        [
            "rows: A has 1 row that B lacks; the first is its row 0",
            "rows: B has 1 row that A lacks; the first is its row 0",
            "order: the 15 rows that both have are in another order, from A's row 1 on",
        ],
    ),
}


@pytest.mark.thorough(except_cases=["several", "order"])
@pytest.mark.parametrize("case", CASES)
def test_what_the_user_changed_is_the_only_cause(train: Train, case: str) -> None:
    common, change, expected = CASES[case]
    report = compare_folders(train(common), train(common | change))
    assert [f"{cause.subject}: {cause.text}" for cause in report.causes] == expected


@pytest.mark.thorough
@pytest.mark.parametrize("change", [{"eps": 1e-6}, {"dropout": 0.0}, {"smoothing": 0.1}])
def test_a_setting_does_not_hide_another_model(train: Train, change: dict[str, Any]) -> None:
    report = compare_folders(train({}), train(change | {"activation": nn.ReLU}))
    assert [cause.subject for cause in report.causes][1:] == ["program"]
    assert report.causes[-1].text.startswith("the model or the loss differs; ")
