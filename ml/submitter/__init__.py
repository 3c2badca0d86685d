"""Submitting trainings: `Run` prices, submits, follows and resumes one.

Errors are a `SubmitterError` or a `ClientError`. Warnings go to the loggers ``solvent.capture`` and ``solvent.run``.
"""

from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter.account import Submitter
from solvent.ml.submitter.errors import SubmitterError
from solvent.ml.submitter.plan import Rule, Score
from solvent.ml.submitter.pricing.offer import Offer
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.tasks.snapshots import Snapshot
from solvent.ml.submitter.tasks.task_files import Hosting

__all__ = [
    "Hosting",
    "Offer",
    "Request",
    "Rule",
    "Score",
    "Snapshot",
    "Start",
    "Submitter",
    "SubmitterError",
    "Trained",
]
