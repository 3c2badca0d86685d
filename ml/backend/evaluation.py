"""The interface between `solvent.evaluate` and the place where it runs.

An `Evaluator` serves one call, which scores one model on one or several sets of rows. It opens an `EvaluationRun` for
each, and that ends in an `Evaluated`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from solvent.certificates.texts import Text
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.program_limit import ProgramLimit
from solvent.ml.training.tensors import Tensors
from solvent.runtime.vm.job import DataSource


class Destination(NamedTuple):
    """The folder that gets the scores, and whether it gets the rows too."""

    path: Path
    include_data: bool


class ScoreRecord(NamedTuple):
    """What a folder says of a score: the ``results`` of all rows, and the rows themselves if they are generated."""

    scorer: str
    results: bytes
    dataset: str
    drafts: Sequence[Text]


class Evaluator(ABC):
    """Where one call evaluates. Its methods are in the order in which the stages use them. Mutable."""

    name: str
    """What evaluates, as the subject of a sentence."""
    publishes: bool
    """Whether everybody can read the weights that it evaluates."""

    def __init__(self, checkpoint_interval: int | None) -> None:
        self.checkpoint_interval = checkpoint_interval
        """The interval that the user has asked for."""
        self.contexts = ExitStack()
        """They end with the last run."""

    def may_be_committed(self) -> bool:
        """Return whether any run that it opens may be `EvaluationRun.is_committed`."""
        return False

    def read_genesis(self) -> bytes | None:
        """Return the genesis hash of the chain that a folder's model must be from, if any."""
        return None

    @abstractmethod
    def choose_base(self, model: Any, destination: Destination | None) -> bytes | None:
        """Begin a call. Return the task whose final state has the weights to evaluate, if there is one."""

    @abstractmethod
    def choose_limit(self) -> ProgramLimit:
        """Return the limit under which the evaluations are compiled."""

    @abstractmethod
    def compile(self, compile_into: Callable[[Path], list[Bundle]], intervals: Sequence[int]) -> list[Bundle]:
        """Have the evaluations compiled into a temporary folder. ``intervals`` are those of their checkpoints."""

    @abstractmethod
    def open(self, bundles: Sequence[Bundle]) -> list[EvaluationRun]:
        """Return a run for each bundle: that of an earlier call, or a new one. None is started."""

    @abstractmethod
    def start(self) -> None:
        """Start the runs, unless they only compute in `EvaluationRun.finish`. It may refuse, or ask the user."""

    def describe(self) -> list[str]:
        """Return the last lines that the call prints."""
        return []


class EvaluationRun(ABC):
    """The evaluation of one set of rows."""

    def is_committed(self) -> bool:
        """Return whether an earlier call has passed the point where a refusal would save anything."""
        return False

    @abstractmethod
    def name_statement(self) -> str | None:
        """Return the path of its score in a folder; None if its task has no id yet."""

    @abstractmethod
    def finish(self) -> Evaluated:
        """Run to the end. Raises `NoResult` if there is no result."""


class Evaluated(ABC):
    """A finished evaluation."""

    task_id: bytes
    state: Tensors
    """Its final state, which has the results."""
    data: DataSource
    cost = 0
    """As `Evaluation.cost`."""
    cost_note = ""
    """The sentence that gives the cost, if there is any."""
    not_written: str
    """The message if the folder ``{path}`` cannot be written because of an ``{error}``."""

    @abstractmethod
    def write_model(self, destination: Destination) -> None:
        """Write the model into a new folder, with the certificate of its training if it has one."""

    @abstractmethod
    def write_score(self, destination: Destination, score: ScoreRecord) -> None:
        """Add the score and its inputs to the model's folder."""
