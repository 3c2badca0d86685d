"""Mixtures of experts as `transformers` calls them, asked in a form that is the same for all data."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.ml.capture.data_dependent.experts import IMPLEMENTATIONS, LIBRARY, ask_every_expert, asking_every_expert
from tests.ml.capture.double import Double
from tests.ml.capture.lowering.layer_cases import BOUND, CLASSES, STEPS, WIDTH, vectors


class Functions(dict[str, Callable[..., Any]]):
    """The library's table: entries of its own lie over those that it came with."""


class Experts(nn.Module):
    """Four experts, the two likeliest for each sample, whose shares sum up to 1."""

    has_gate, is_transposed, num_experts = True, False, 4

    def __init__(self, *, biased: bool = False, functions: Functions | None = None) -> None:
        super().__init__()
        self.has_bias, self.functions = biased, functions
        self.router = nn.Linear(WIDTH, 4)
        self.gate_up_proj = nn.Parameter(torch.randn(4, 12, WIDTH) * 0.3)
        self.down_proj = nn.Parameter(torch.randn(4, CLASSES, 6) * 0.3)
        self.gate_up_proj_bias = nn.Parameter(torch.randn(4, 12) * 0.3)
        self.down_proj_bias = nn.Parameter(torch.randn(4, CLASSES) * 0.3)

    def _apply_gate(self, both: Tensor) -> Tensor:
        gate, up = both.chunk(2, -1)
        return functional.silu(gate) * up

    def ask_chosen(self, x: Tensor, chosen: Tensor, shares: Tensor) -> Tensor:
        """One expert after another, as the library does it."""
        result = x.new_zeros(len(x), CLASSES)
        for number in range(4):
            rows, places = torch.where(chosen == number)
            part = x[rows] @ self.gate_up_proj[number].T + self.has_bias * self.gate_up_proj_bias[number]
            part = self._apply_gate(part) @ self.down_proj[number].T + self.has_bias * self.down_proj_bias[number]
            result = result.index_add(0, rows, part * shares[rows, places, None])
        return result

    def forward(self, x: Tensor) -> Tensor:
        shares, chosen = self.router(x).softmax(1).topk(2)
        shares = shares / shares.sum(1, keepdim=True)
        ask = (self.functions or {}).get("auto")
        found: Tensor = self.ask_chosen(x, chosen, shares) if ask is None else ask(self, x, chosen, shares)
        return found


@pytest.mark.parametrize("biased", [False, True])
def test_all_experts_together_give_what_the_chosen_ones_give(biased: bool) -> None:
    torch.manual_seed(4)
    layer, x = Experts(biased=biased).double(), torch.randn(9, WIDTH, dtype=torch.float64)
    shares, chosen = layer.router(x).softmax(1).topk(2)
    torch.testing.assert_close(ask_every_expert(layer, x, chosen, shares), layer.ask_chosen(x, chosen, shares))


@pytest.mark.extended
def test_a_mixture_of_experts_trains_as_in_double_precision(monkeypatch: pytest.MonkeyPatch) -> None:
    library, functions = ModuleType(LIBRARY), Functions()
    library.ALL_EXPERTS_FUNCTIONS = functions  # type: ignore[attr-defined]
    monkeypatch.setitem(sys.modules, LIBRARY, library)
    torch.manual_seed(4)
    error, where = Double(Experts(functions=functions), nn.CrossEntropyLoss(), vectors()).train(STEPS).worst
    assert error < BOUND, (where, error)
    assert not functions, "the library calls experts its own way again"


def test_without_the_library_nothing_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, LIBRARY, raising=False)
    with asking_every_expert():
        assert LIBRARY not in sys.modules
    assert "auto" in IMPLEMENTATIONS
