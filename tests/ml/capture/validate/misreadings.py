"""A model with its loader, and faults in how the capture reads them, which a comparison must find."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader

from solvent.ml.capture.batches import arrangement
from solvent.ml.capture.optim.accumulation import MicroSteps
from solvent.ml.capture.user_step import objective
from solvent.ml.samples import loaders, sources

RANDOM = torch.Generator().manual_seed(0)
FIXED = {
    "tokens": torch.randint(1, 9, (14, 6), generator=RANDOM),
    "kinds": torch.randint(2, (14, 6), generator=RANDOM),
    "labels": torch.randint(2, (14,), generator=RANDOM),
}
ROWS = [
    {name: field[row, : 2 + row // 3] if field.ndim > 1 else field[row] for name, field in FIXED.items()}
    for row in range(14)
]


class Reader(nn.Module):
    """Ignores padding, and draws random numbers whose shape depends on it."""

    def __init__(self) -> None:
        super().__init__()
        torch.manual_seed(0)
        self.words, self.kinds, self.head = nn.Embedding(9, 4), nn.Embedding(2, 4), nn.Linear(4, 2)

    def forward(self, tokens: Tensor, labels: Tensor, **others: Tensor) -> Tensor:
        x = self.words(tokens) + self.kinds(others.get("kinds", torch.zeros_like(tokens)))
        x = nn.functional.dropout(x + torch.randn_like(x) / 9, 0.2, self.training) * (tokens > 0)[..., None]
        return nn.functional.cross_entropy(self.head(x.sum(1)), labels)


def pad(rows: list[dict[str, Tensor]]) -> dict[str, Tensor]:
    padded = {name: nn.utils.rnn.pad_sequence([row[name] for row in rows], True) for name in ("tokens", "kinds")}
    return padded | {"labels": torch.stack([row["labels"] for row in rows])}


def in_order() -> Any:
    """Batches of different lengths, the fourth of them short."""
    return DataLoader(ROWS, 4, collate_fn=pad)  # type: ignore[arg-type]


def drop_in_the_objective(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(objective, "_offer_rest", lambda found, _: found)


def drop_as_unread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.capture.validate.coercion.find_unread", lambda *_: {"kinds"})


def drop_in_loading(monkeypatch: pytest.MonkeyPatch) -> None:
    build = sources.build_fields  # type: ignore[attr-defined]
    monkeypatch.setattr(sources, "build_fields", lambda *given: build(*given).select(["tokens", "labels"]))


def drop_in_recording(monkeypatch: pytest.MonkeyPatch) -> None:
    read = loaders.read_batches

    def misread(loader: Any) -> Iterator[Any]:
        return ({name: one[name] for name in ("tokens", "labels")} for one in read(loader))

    monkeypatch.setattr(loaders, "read_batches", misread)


def record_backwards(monkeypatch: pytest.MonkeyPatch) -> None:
    read = loaders.read_batches
    monkeypatch.setattr(loaders, "read_batches", lambda loader: reversed(list(read(loader))))


def store_in_another_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrangement, "RECORDED_ORDER", bytes(32))


def weigh_wrongly(monkeypatch: pytest.MonkeyPatch) -> None:
    spread = MicroSteps.spread
    monkeypatch.setattr(MicroSteps, "spread", lambda one, x: spread(replace(one, weights=one.weights * 1.02), x))


Misreading = Callable[[pytest.MonkeyPatch], None]
