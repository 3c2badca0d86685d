"""The submitter's exceptions, with those of `solvent.ml.errors`. Nothing was paid unless the message says so.

In messages, a word in backticks is a Python argument. The command line shows the matching option instead.
"""

from __future__ import annotations

from solvent.ml.errors import (
    IncompatibleStart,
    InvalidRequest,
    KnownDifference,
    NoResult,
    SubmitterError,
    TrainingDiffers,
)
from solvent.runtime.pallets.tasks import TaskSpec

__all__ = [
    "AlreadyCompiled",
    "BudgetExceeded",
    "CaptureFailed",
    "ChainRefused",
    "IncompatibleStart",
    "InvalidRequest",
    "JournalUnreadable",
    "KnownDifference",
    "MarketBusy",
    "NewerFormat",
    "NoResult",
    "NotMeasurable",
    "NothingTrained",
    "PartFailed",
    "RunBusy",
    "StartMissing",
    "SubmitterError",
    "TaskTooLarge",
    "TrainingDiffers",
    "UnsupportedRuntime",
]


class AlreadyCompiled(SubmitterError):
    """A setting such as ``steps`` was given for a task that is already compiled."""


class CaptureFailed(SubmitterError):
    """The task file does not compile. The message is the compiler's."""


class StartMissing(SubmitterError):
    """No node has the state that is to be continued."""


class NotMeasurable(SubmitterError):
    """A stopping rule needs a metric that the task's test set cannot provide."""


class BudgetExceeded(SubmitterError):
    """The price may exceed the budget, or the user has declined it."""


class TaskTooLarge(SubmitterError):
    """The task's programs do not fit in a block of this network, or its blobs do not fit on the node."""


class UnsupportedRuntime(SubmitterError):
    """The chain's runtime is older or newer than the one on which this release submits tasks. Paid tasks continue."""


class ChainRefused(SubmitterError):
    """The chain rejected one of the submitter's calls. The message says why."""


class MarketBusy(ChainRefused):
    """The chain has fallen too far behind with its tasks, and takes no new one for now."""


class RunBusy(SubmitterError):
    """Another process or loop is advancing the run."""


class JournalUnreadable(SubmitterError):
    """A run's journal is missing or damaged."""


class NewerFormat(JournalUnreadable):
    """A later release of Solvent wrote a journal, or another record of what was paid. The file is left as it is."""


class PartFailed(SubmitterError):
    """A task of a run ended without a model, or diverged. ``spec`` is that task's specification."""

    def __init__(self, message: str, spec: TaskSpec) -> None:
        super().__init__(message)
        self.spec = spec


class NothingTrained(UserWarning):
    """A call of `solvent.train` left the model as it was, because the model already held that call's result."""
