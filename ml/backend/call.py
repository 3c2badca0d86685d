"""`Call`: what the stages and the backend both know of one call of `solvent.train`."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from torch import nn
from torch.optim import Optimizer

from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.backend.folders.certified_folder import CertifiedFolder
from solvent.ml.backend.inputs.start_state import FRESH, Start
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.backend.objects.optimizer_state import digest_optimizer_roots, load_optimizer, read_optimizer_state
from solvent.ml.backend.objects.origin import Origin
from solvent.ml.backend.objects.seeds import RecordingSeed
from solvent.ml.backend.objects.user_objects import warn_of_difference
from solvent.ml.backend.trained_state import TrainedState, load_weights
from solvent.ml.capture.optim.initial_state import ParameterState
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.capture.validate.mode_switches import with_training_weights
from solvent.ml.training.differences import Difference, Kind
from solvent.text.terminal import print_line


class Loaded(NamedTuple):
    """The ``roots`` that are known of loaded tensors, as `digest_weight_roots` takes them, and any optimizer digest."""

    roots: dict[int, bytes]
    optimizer: str


@dataclass(kw_only=True)
class Call:
    """A call that trains ``model``, and compiles into the temporary ``folder``. Mutable.

    Its backend sets the fields from `origin` on.
    """

    model: nn.Module
    folder: Path
    advances: bool
    """Whether the call is one of a loop: the optimizer state goes in and comes back, and a model that was trained
    before trains further."""
    requested_seed: int | None = None
    """The seed that the user has given the task itself."""
    requested_start: Start = FRESH
    """The task that the user has asked to start from."""
    is_private: bool = False
    """Whether the programs must hold none of the model's tensors."""
    own_seed: int | None = None
    """The seed of the library's trainer, if it has one."""
    carried: dict[str, ParameterState] = field(default_factory=dict)
    """The optimizer state at the start, by parameter name."""
    has_checkpoint: bool = False
    """Whether the model holds a checkpoint. Its weights then identify the training, as those of an earlier task do."""
    certified: CertifiedFolder = field(default_factory=CertifiedFolder)
    """Where the result is written."""
    accepted: frozenset[Kind] = frozenset()
    """The known differences that the user allows."""
    is_trainer: bool = False
    """Whether a library's loop trains the model."""
    origin: Origin = field(init=False)
    """The weights that the model had when the call began, and the tasks that produced them."""
    seed: RecordingSeed = field(init=False)
    """The seed under which the batches are recorded."""
    adopted_seed: int | None = field(init=False, default=None)
    """The seed of an interrupted call, if that replaces the one which the script has set."""

    @cached_property
    def start_digest(self) -> str:
        """The `digest_weights` that tells the calls of a loop apart. Read it before any result is loaded."""
        return digest_weights(self.model)

    @property
    def trains_further(self) -> bool:
        """Whether the call advances a model that was trained before."""
        return self.advances and (self.origin.is_trained or self.has_checkpoint)

    @property
    def continues_training(self) -> bool:
        """Whether the start weights and optimizer state are part of the training's identity."""
        return self.trains_further or bool(self.carried)

    def announce_continuation(self, name: str | None = None) -> None:
        """Say so if an earlier call, perhaps with a ``name``, has trained the model, as when a cell is run twice."""
        if self.origin.is_trained and not self.has_checkpoint:  # the user has asked to resume from that
            earlier = "an earlier call" if name is None else repr(name)
            print_line(f"This call continues from the weights of {earlier}. To start again, build the model again.")

    def report_difference(self, difference: Difference, outcome: str) -> None:
        """Refuse a difference that shows only in the training, with the call's ``outcome``. Warn if it is accepted."""
        require_accepted([difference], self.accepted, outcome)
        warn_of_difference(difference.text)

    def load_state(self, trained: TrainedState, optimizer: Optimizer, updates: int) -> Loaded:
        """Load the state after some ``updates`` into the model and, if the call advances, into the optimizer."""
        model = unwrap(self.model)
        with with_training_weights(model):
            roots = load_weights(trained, model)
        if not self.advances:
            return Loaded(roots, "")
        roots |= load_optimizer(optimizer, model, trained, self.carried, updates)
        return Loaded(roots, digest_optimizer_roots(read_optimizer_state(model, optimizer), roots))
