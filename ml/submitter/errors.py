"""What can go wrong between a submitter and a trained model. Nothing was paid unless the error says so.

A word in backticks, such as ```until```, is an argument. The command line names its option in that place.
"""

from __future__ import annotations

from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks import TaskSpec


class SubmitterError(SolventError):
    """Base of the submitter's errors."""


class WrongRequest(SubmitterError):
    """What is asked for contradicts itself, or the task file."""


class AlreadyCompiled(SubmitterError):
    """Somebody wants other figures of a task that is compiled already."""


class CaptureFailed(SubmitterError):
    """The task file could not be turned into programs; the message is what its process said."""


class DoesNotFit(SubmitterError):
    """What is to go on differs from what was there before; the message says in what."""


class StartMissing(SubmitterError):
    """No node has the state that is to be continued."""


class NotMeasurable(SubmitterError):
    """A rule asks for a figure that the task's test set does not give."""


class TooDear(SubmitterError):
    """A task may cost more than its submitter allowed."""


class TooLarge(SubmitterError):
    """No block of the network has room for a task's programs."""


class ChainRefused(SubmitterError):
    """The chain refused a call of the submitter's; the message says why."""


class MarketBusy(ChainRefused):
    """The market is full for now."""


class RunBusy(SubmitterError):
    """Another process or loop is advancing the run."""


class JournalUnreadable(SubmitterError):
    """A run's journal is missing or damaged."""


class NoResult(SubmitterError):
    """The task has no model yet, or never will."""


class PartFailed(SubmitterError):
    """A part ended without a model, or with one that is not worth going on from. ``spec`` is what it was to do."""

    def __init__(self, message: str, spec: TaskSpec) -> None:
        super().__init__(message)
        self.spec = spec
