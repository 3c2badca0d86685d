"""The exceptions of a training or an evaluation, wherever it runs. Nothing was paid unless the message says so.

In messages, a word in backticks is a Python argument. The command line shows the matching option instead.
"""

from __future__ import annotations

from solvent.runtime.errors import SolventError


class SubmitterError(SolventError):
    """Base class of the exceptions of training, evaluating and submitting."""


class InvalidRequest(SubmitterError):
    """The arguments are out of range, or conflict with each other or with the task file."""


class KnownDifference(SubmitterError):
    """The training would differ from its script, or may, and ``accept`` does not name that difference."""


class IncompatibleStart(SubmitterError):
    """The task or state to continue has not settled, or does not match the model."""


class NoResult(SubmitterError):
    """The task has no model yet, or never will, or its audit is incomplete, or its weights are NaN or infinite."""


class TrainingDiffers(UserWarning):
    """The model that a call of `solvent.train` has loaded is not, or may not be, what PyTorch would have trained."""
