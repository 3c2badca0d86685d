"""The trainers of TRL and Sentence Transformers that Solvent cannot train, each with the reason."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.runtime.errors import SolventError

GENERATES = "it trains on text that the model generates during training, which only GRPO and RLOO may do"
REFUSED_TRAINERS = {
    "AsyncGRPOTrainer": GENERATES,
    "OnlineDPOTrainer": GENERATES,
    "DistillationTrainer": GENERATES,
    "AsyncDistillationTrainer": GENERATES,
    "GKDTrainer": f"unless lmbda=0 and seq_kd=False, {GENERATES}",
    "GOLDTrainer": GENERATES,
    "IWOPDTrainer": GENERATES,
    "SDFTTrainer": GENERATES,
    "SDPOTrainer": GENERATES,
    # TRL has since removed these.
    "PPOTrainer": GENERATES,
    "A2POTrainer": GENERATES,
    "SSDTrainer": GENERATES,
}
"""The libraries' classes that are refused, with all their subclasses."""
ONLINE_TRAINERS = ("GRPOTrainer", "RLOOTrainer")
"""The classes that generate too, and that `solvent.ml.online` runs. No task file can hold their training."""


def _list_library_classes(trainer: Any) -> list[type]:
    """Return the classes of TRL or Sentence Transformers that a trainer is an instance of, the most specific first."""
    return [kind for kind in type(trainer).__mro__ if kind.__module__.startswith(("trl.", "sentence_transformers."))]


def find_online_class(trainer: Any) -> type | None:
    """Return the one of the `ONLINE_TRAINERS` that a trainer is an instance of; None if it is of neither."""
    return next((kind for kind in reversed(_list_library_classes(trainer)) if kind.__name__ in ONLINE_TRAINERS), None)


def validate_kind(trainer: Any) -> None:
    """Raise `UnsupportedTrainer` for a trainer whose method of training cannot be a task."""
    if find_online_class(trainer):
        raise UnsupportedTrainer(
            f"{type(trainer).__name__} samples while it trains, so it cannot be compiled in advance: pass it to "
            "solvent.train in a script"
        )
    for kind in _list_library_classes(trainer):
        if kind.__name__ == "GKDTrainer" and not trainer.lmbda and not trainer.seq_kd:
            continue
        if reason := REFUSED_TRAINERS.get(kind.__name__):
            name = type(trainer).__name__
            base = "" if name == kind.__name__ else f", a {kind.__name__},"
            raise UnsupportedTrainer(f"{name}{base} is not supported: {reason}. Train it locally with trainer.train()")


@contextmanager
def naming_trainer(trainer: Any, *unrelated: type[Exception]) -> Iterator[None]:
    """Put the name of a trainer of these libraries before a refusal, except one of the ``unrelated`` types.

    Their losses are the libraries' code, so an operator or a field alone would not tell the user what is refused.
    """
    name = type(trainer).__name__
    try:
        yield
    except unrelated:
        raise
    except SolventError as error:
        is_trainer = any(kind.__name__.endswith("Trainer") for kind in _list_library_classes(trainer))
        if is_trainer and name not in str(error):
            error.args = (f"{name}: {error}",)
        raise
