"""The trainers of TRL and Sentence Transformers that cannot train on the network, each with the reason."""

from __future__ import annotations

from typing import Any

from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer

GENERATES = "it trains on text that the model generates during training, but a task's batches must be known in advance"
REFUSED_TRAINERS = {
    "GRPOTrainer": GENERATES,
    "AsyncGRPOTrainer": GENERATES,
    "RLOOTrainer": GENERATES,
    "OnlineDPOTrainer": GENERATES,
    "DistillationTrainer": GENERATES,
    "AsyncDistillationTrainer": GENERATES,
    "GKDTrainer": GENERATES,
    "GOLDTrainer": GENERATES,
    "IWOPDTrainer": GENERATES,
    "SDFTTrainer": GENERATES,
    "SDPOTrainer": GENERATES,
    "CrossEncoderTrainer": "its losses tokenize the texts themselves, but a task's batches must be tensors",
}
"""The libraries' classes that are refused, with all their subclasses."""


def list_library_classes(trainer: Any) -> list[type]:
    """Return the classes of TRL or Sentence Transformers that a trainer is an instance of, the most specific first."""
    return [kind for kind in type(trainer).__mro__ if kind.__module__.startswith(("trl.", "sentence_transformers."))]


def validate_kind(trainer: Any) -> None:
    """Raise `UnsupportedTrainer` for a trainer whose method of training cannot be a task."""
    for kind in list_library_classes(trainer):
        if reason := REFUSED_TRAINERS.get(kind.__name__):
            name = type(trainer).__name__
            base = "" if name == kind.__name__ else f", a {kind.__name__},"
            raise UnsupportedTrainer(f"{name}{base} is not supported: {reason}. Train it locally with trainer.train()")
