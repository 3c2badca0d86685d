"""The plan `Sweep`: successive halving over settings of a task file."""

from __future__ import annotations

import itertools
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.plan import Job, Plan, Round, Schedules

MAX_VARIANTS = 64
SHORT_NAMES = {"learning_rate": "lr"}
"""What PyTorch's optimizers call options that people spell out."""


@dataclass(frozen=True)
class Sweep(Plan):
    """Train every combination of values, as in ``Sweep({"lr": [0.01, 0.1]})``, halving the candidates each round.

    A name is an option of the optimizer or a constant of the task file. Values are kept as text.
    """

    values: Mapping[str, Sequence[int | float | str]]
    ranks_models: ClassVar[bool] = True

    def __post_init__(self) -> None:
        texts: dict[str, list[str]] = {}
        for name, values in self.values.items():
            if isinstance(values, str) or not hasattr(values, "__iter__"):
                raise InvalidRequest(f"the values of {name} are {values!r}; give a list, such as [0.01, 0.1]")
            texts.setdefault(SHORT_NAMES.get(name, name), []).extend(map(str, values))
        object.__setattr__(self, "values", texts)
        if not 2 <= (count := math.prod(map(len, self.values.values()))) <= MAX_VARIANTS:
            raise InvalidRequest(f"{count} variants: 2 to {MAX_VARIANTS} can be compared")

    @classmethod
    def parse(cls, choices: Sequence[str]) -> Sweep:
        """Parse arguments of the form ``NAME=VALUE,VALUE``. Raises `InvalidRequest`."""
        values: dict[str, list[str]] = {}
        for choice in choices:
            name, _, listed = choice.partition("=")
            if not name or not listed.strip(","):
                raise InvalidRequest(f"{choice!r} is not of the form NAME=VALUE,VALUE, such as lr=0.001,0.003")
            values.setdefault(name, []).extend(filter(None, listed.split(",")))
        return cls(values)

    @property
    def variants(self) -> Mapping[str, Sequence[str]]:
        lists = [[f"{name}={value}" for value in values] for name, values in self.values.items()]
        return {", ".join(overrides): overrides for overrides in itertools.product(*lists)}

    def next(self, schedules: Schedules, done: Sequence[Round]) -> Sequence[Job]:
        rounds = 1 + math.ceil(math.log2(len(schedules)))
        steps = {name: schedule.start for name, schedule in schedules.items()}
        if done:
            ranking = done[-1].ranking
            steps = {finished.job.key: finished.step for finished in ranking[: -(-len(ranking) // 2)]}
        if any(step >= schedules[name].stop for name, step in list(steps.items())[:1]):
            return []  # the leader has finished its schedule
        stops = {name: schedules[name].stop for name, step in steps.items() if step < schedules[name].stop}
        return [Job(min(steps[name] + -(-stop // rounds), stop), name, name) for name, stop in stops.items()]
