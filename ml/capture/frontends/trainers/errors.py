"""The error of all front ends for trainers."""

from __future__ import annotations

from solvent.ml.samples.sources import TaskFileError


class UnsupportedTrainer(TaskFileError):
    """An argument, callback or method of a trainer cannot be honoured. The message names it."""
