"""The listing of operators that models call, on two models of our own."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor, nn

from solvent.bench.report import silent
from solvent.bench.training.operators import NothingChosen, run
from solvent.bench.training.public_models import Built, PublicModel


class Strange(nn.Linear):
    """Asks for what has no rule, and for a shape that depends on data."""

    def forward(self, x: Tensor) -> Tensor:
        found = super().forward(torch.special.i0(x))
        return torch.unique(found)


def build(layer: type[nn.Linear]) -> Built:
    return layer(3, 2), {"": torch.ones(2, 3)}


OWN = [PublicModel("own", "plain", lambda: build(nn.Linear)), PublicModel("own", "strange", lambda: build(Strange))]


@pytest.mark.extended
def test_operators_are_listed_by_use_and_those_without_a_rule_first() -> None:
    lines: list[str] = []
    report = run(False, lines.append, models=OWN)
    figures = report.figures
    assert (figures["models"], figures["lowered"], figures["failed"]) == (2, 1, {})
    assert {"aten.i0.default", "aten._unique2.default"} <= {*figures["refused"]["own strange"]}
    rows = report.tables[0].rows
    assert [row[0] for row in rows if row[2] != "0"] == [row[0] for row in rows][
        : len(figures["refused"]["own strange"])
    ]
    assert figures["operators"]["aten.addmm.default"] == {"models": 2, "refused": 0}
    assert lines[0] == "1 of 2: own plain: all operators have rules"
    assert "it depends on the data" in lines[1]


@pytest.mark.extended
def test_a_model_that_fails_is_left_out_with_the_reason() -> None:
    def fail() -> Built:
        raise ValueError("no such size")

    figures = run(False, silent, models=[*OWN[:1], PublicModel("own", "broken", fail)]).figures
    assert figures["failed"] == {"own broken": "ValueError: no such size"}
    assert figures["models"] == 1


def test_an_unknown_name_is_reported_with_the_known_ones() -> None:
    with pytest.raises(NothingChosen, match="'resnet99'; libraries are transformers, torchvision"):
        run(True, silent, only="resnet99")
