"""The digest of a trainer's metrics changes with their code and the values that it reads, and with nothing else."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from solvent.ml.capture.frontends.trainers.metric_code import digest_metrics

SCRIPT = """
import functools, re, torch

LIMIT = 0.5
UNREAD = 7
trained = torch.nn.Linear(2, 2)

def helper(value, scale=2):
    return value * scale

class Scorer(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.layer = trained
        self.judge = torch.nn.Linear(2, 2, bias=False)
        torch.nn.init.constant_(self.judge.weight, 19)
        self._weights = torch.tensor([11.0])
        self.pattern = re.compile("abc")

    def score(self, value):
        return max(value) * self._weights

def build(offset):
    def metric(value, power):
        return [helper(item) > LIMIT + offset + trainer.margin for item in scorer.score(value)]
    return functools.partial(metric, power=3)

scorer = Scorer()
trainer.margin = 13
trainer.began = 17
metric = build(0.25)
"""


def digest(script: str) -> str:
    names: dict[str, Any] = {"__name__": "__main__", "trainer": SimpleNamespace()}
    exec(script, names)
    return digest_metrics(names["trainer"], names["trained"], [names["metric"]])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("0.5", "0.6"),
        ("0.25", "0.75"),
        ("scale=2", "scale=3"),
        ("power=3", "power=4"),
        ("value * scale", "value + scale"),
        ("max(", "min("),
        ("11.0", "12.0"),
        ("abc", "abd"),
        ("13", "14"),
        ("19", "20"),
    ],
)
def test_a_changed_metric_has_another_digest(old: str, new: str) -> None:
    assert digest(SCRIPT.replace(old, new)) != digest(SCRIPT)


def test_line_numbers_trained_weights_and_unread_variables_do_not_count() -> None:
    assert digest("\n\n" + SCRIPT.replace("= 7", "= 8").replace("17", "18")) == digest(SCRIPT)
