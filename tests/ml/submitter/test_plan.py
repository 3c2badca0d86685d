"""Plans are pure, so they are tested without a chain."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
import numpy as np
import pytest

from solvent import Parts, Rule, Shards, Single, Sweep
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.plan import Finished, Job, Plan, Round, Score


def play(plan: Plan, loss: Callable[[Job], float]) -> list[dict[str, int]]:
    """Return the step at which each job stops, round by round, in a schedule of 100 steps."""
    done: list[Round] = []
    while jobs := plan.next(dict.fromkeys(plan.variants, range(100)), done):
        tasks = {job.key: Finished(job, b"", job.until, score=Score(None, loss(job))) for job in jobs}
        done.append(Round(tasks, Round(tasks).ranking[0].score))
    return [{key: finished.step for key, finished in past.tasks.items()} for past in done]


@pytest.mark.parametrize(
    ("plan", "rounds"),
    [
        (Single(), [{"": 100}]),
        (Parts(40), [{"": 40}, {"": 80}, {"": 100}]),
        (Parts(until=Rule(loss=1 / 30)), [{"": 20}, {"": 40}]),
        (Shards(2, 2, "mean"), [{"1": 50, "2": 50}, {"1": 100, "2": 100}, {"merged": 1}]),
        (Shards(2, 2, "momentum", Rule(loss=1 / 30)), [{"1": 6}, {"1": 53, "2": 53}, {"merged": 1}]),
    ],
)
def test_a_plan_ends_with_its_schedule_or_its_rule(plan: Plan, rounds: list[dict[str, int]]) -> None:
    assert play(plan, lambda job: 1 / job.until) == rounds


def test_a_sweep_keeps_the_better_half_and_drops_what_diverged() -> None:
    losses = {"lr=1": 0.3, "lr=2": 0.1, "lr=3": float("nan")}
    assert play(Sweep({"lr": [1, 2, 3]}), lambda job: losses[job.key]) == [
        {"lr=1": 34, "lr=2": 34, "lr=3": 34},
        {"lr=2": 68, "lr=1": 68},
        {"lr=2": 100},
    ]


def test_a_sweep_takes_arrays_and_any_literal_and_comes_back_from_a_journal() -> None:
    values: Any = {"lr": np.array([0.5]), "learning_rate": range(1, 2), "nesterov": [True], "betas": [(0.5, 0.9)]}
    sweep = Sweep(values)
    assert list(sweep.variants.values()) == [(lr, "nesterov=True", "betas=(0.5, 0.9)") for lr in ("lr=0.5", "lr=1")]
    assert msgspec.convert(msgspec.to_builtins(sweep), Sweep) == sweep


@pytest.mark.parametrize(
    ("kind", "argument", "message"),
    [(Sweep, {"lr": 0.1}, "give a list"), (Sweep, {"lr": "0.1"}, "give a list"), (Shards, 0, "at least 2")],
)
def test_a_wrong_plan_is_refused_when_it_is_made(kind: Any, argument: object, message: str) -> None:
    with pytest.raises(InvalidRequest, match=message):
        kind(argument)
