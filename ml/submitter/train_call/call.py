"""One call of `solvent.train`: from the user's objects to a run, and from its results back into the objects."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import closing, nullcontext, suppress
from dataclasses import dataclass, field, replace
from itertools import takewhile
from pathlib import Path
from shlex import quote
from typing import Any

from torch import nn
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LRScheduler

from solvent.client import Client
from solvent.keys import account_of
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.optim.initial_state import Carried, carrying
from solvent.ml.capture.trace.wrappers import unwrap
from solvent.ml.samples.loaders import advance_generators
from solvent.ml.samples.recording import seeded
from solvent.ml.samples.released_loaders import count_released
from solvent.ml.submitter.compat.shuffled_loaders import find_released_base, resumes_released
from solvent.ml.submitter.engine.cost_cap import Cap
from solvent.ml.submitter.engine.retry import Waiting
from solvent.ml.submitter.engine.task_names import read_note
from solvent.ml.submitter.errors import IncompatibleStart, InvalidRequest, NoResult, PartFailed
from solvent.ml.submitter.events import Display, TaskProgress
from solvent.ml.submitter.inputs.start_state import FRESH, Start, choose_start
from solvent.ml.submitter.outputs.certified_folder import CertifiedFolder
from solvent.ml.submitter.outputs.results import Trained
from solvent.ml.submitter.plan import Single, Stops
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.train_call.deduplication import Call, Wanted, has_restarted, list_released
from solvent.ml.submitter.train_call.model_origin import Origin, RecordingSeed, remember_advanced, remember_result
from solvent.ml.submitter.train_call.optimizer_state import (
    advance_scheduler,
    digest_carried,
    load_optimizer,
    read_carried,
    without_state,
)
from solvent.ml.submitter.train_call.user_objects import Setup, stand_ins
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.terminal import print_line

SHUFFLED = (
    "Release 0.2.0 submitted this training, and shuffled the loader's samples. Another `name` trains on the loader's "
    "own batches."
)


@dataclass(frozen=True)
class Payer:
    """Who pays for a call and on which terms: the account's ``seed``, and the ``cap`` on the call's cost."""

    seed: bytes
    client: Client
    request: Request
    cap: Cap
    name: str | None


@dataclass
class TrainingCall:
    """A call that trains ``model``, and compiles into ``folder``. Mutable.

    If it ``advances``, the optimizer state goes in and comes back, and a model that was trained before trains further.
    """

    payer: Payer
    model: nn.Module
    folder: Path
    advances: bool
    own_seed: int | None = None
    """The seed of the batches, if the user's objects have one."""
    carried: dict[str, Carried] = field(default_factory=dict)
    """The optimizer state at the start."""
    has_checkpoint: bool = False
    """Whether the model holds a checkpoint. Its weights then identify the training, as those of an earlier task do."""
    certified: CertifiedFolder = field(default_factory=CertifiedFolder)
    """Where the result is written."""

    def __post_init__(self) -> None:
        payer = self.payer
        if self.advances and payer.request.start != FRESH:
            raise InvalidRequest(
                "this call starts from the model and the optimizer as they are: leave `start` out of the request, and "
                "load an earlier task's weights with `Trained.load_into`"
            )
        self.origin = Origin.of(payer.client, self.model)
        is_trained = self.origin.is_trained or self.has_checkpoint
        self._weights = self.origin.weights if self.advances and is_trained else ""
        note = read_note(self.origin.task) if self._weights and self.origin.task else None
        is_shared = note and payer.name and re.fullmatch(rf"{re.escape(payer.name)}(-\d+)?(\.\d+)?", note.name)
        self._own_name = None if is_shared else payer.name  # the rounds of a loop may share a name
        given = self.own_seed if payer.request.seed is None else payer.request.seed
        self.seed = RecordingSeed.choose(self.model, self._weights, self._own_name, given)

    def describe(self, objects: Sequence[Any], settings: Mapping[str, Any]) -> Setup:
        """Return the training of (model, loss, optimizer, data). Raises as `Setup.of`."""
        optimizer = objects[2]
        with without_state(optimizer) if self.advances and isinstance(optimizer, Optimizer) else nullcontext():
            return Setup.of(*objects, seed=self.seed.value, **settings)

    def open(self, setup: Setup, label: str, stops: Sequence[int] = (), **extras: str) -> Run:
        """Compile the training, and return the run of an earlier call, or else a new one within the cap.

        It has a task up to each of the ``stops``, in updates, and one for the rest. ``label`` is the default name.
        A new run's journal keeps the ``extras``.
        """
        if setup.config.arrangement:
            extras |= self.seed.extras
        return self._open(self._want(setup, label, stops), extras)

    def _open(self, wanted: Wanted, extras: Mapping[str, str]) -> Run:
        self.certified.validate_owner([wanted.known.task] if wanted.known else [], self.origin, self.advances)
        return wanted.open(self.payer.cap, extras)

    def open_released(
        self, setup: Setup, objects: Sequence[Any], settings: Mapping[str, Any]
    ) -> tuple[Setup, Run] | None:
        """Return the setup and run of this call if 0.2.0, which did not record loaders, has paid for it or for the task
        that it continues."""
        loader: Any = setup.config.given.data if setup.config.given and setup.config.arrangement else None
        samples = count_released(loader)
        if self.advances or not samples:
            return None
        start = self.payer.request.start
        paid = list_released(self.payer.client, samples, self._own_name)
        base = find_released_base(self.payer.client, start)
        if not paid and base is None:
            return None
        label = type(self.model).__name__
        try:
            with seeded(self.seed.value):
                released = Setup.of(*objects, is_released=True, **settings)
            wanted = self._want(released, label)
        except Exception:  # whatever the user's code raises: then 0.2.0 could not train this either
            return None
        if paid and wanted.known is not None and wanted.known.task in paid:
            if base is None:  # else another name would be shuffled too
                print_line(SHUFFLED)
            return released, self._open(wanted, {})
        if base is None or wanted.call.given.record.data_root != base.data.root:
            return None
        # Release 0.4.0 started such a schedule again, on the recorded batches. What it paid for is not paid again.
        if has_restarted(start.base) and replace(self, folder=self.folder / "recorded")._want(setup, label).is_paid:
            return None
        if not resumes_released(wanted.call.given, start, base):
            return None
        return released, self._open(wanted, {})

    def _want(self, setup: Setup, label: str, stops: Sequence[int] = ()) -> Wanted:
        payer, config = self.payer, setup.config
        if self.advances and config.mapped:
            raise InvalidRequest("`advance` cannot be combined with `mapped`: the moments would be of mapped weights")
        self.carried = read_carried(unwrap(self.model), setup.trainer.optimizer) if self.advances else {}
        optimizer, account = digest_carried(self.carried), account_of(payer.seed)
        start, given = self._compile(setup, self.origin.find_whole(optimizer) if self.advances else None)
        ends = tuple(given.update_ends[stop - 1] for stop in sorted({*stops, config.steps}) if 0 < stop <= config.steps)
        fingerprint = replace(
            setup.take_fingerprint(account, payer.request, given, config.initial),
            origin=f"{self.origin.weights} {optimizer}" if self._weights or self.carried else "",
            stops=" ".join(map(str, ends[:-1])),
            is_released=setup.is_released,
        )
        call = Call(account, payer.request, given, fingerprint, Stops(ends) if ends[1:] else Single())
        request, name = replace(payer.request, start=start), payer.name or label
        return Wanted(payer.seed, payer.client, call, request, name, self._own_name is not None)

    def _compile(self, setup: Setup, whole: bytes | None) -> tuple[Start, Bundle]:
        """Return the cheapest start with its bundle: the ``whole`` state of a task, a task's weights, or uploads."""
        before, start = self.origin.task, self.payer.request.start
        own = {} if self._weights or self.carried else setup.config.initial or {}
        inheriting = replace(setup, config=replace(setup.config, initial=stand_ins(unwrap(self.model)) | dict(own)))
        uploading = replace(setup, config=replace(setup.config, initial=own or None))
        if whole is not None:
            counts = {name: Carried(one.updates) for name, one in self.carried.items()}
            given, continued = self._compile_carrying(inheriting, counts), Start(continues=whole, first_step=0)
            with suppress(IncompatibleStart):  # such as after a layer was unfrozen
                chosen = choose_start(self.payer.client, given, continued)
                if check_bytes(chosen.record.train).root != self.payer.client.read(tasks.TASKS, whole).spec.program:
                    self._compare(inheriting)
                return continued, given
        if self.carried:
            self._compare(uploading)
            return start, self._compile_carrying(uploading, self.carried)
        if before is None:
            return start, uploading.compile(self.folder)
        return Start(fine_tunes=before) if start == FRESH else start, inheriting.compile(self.folder)

    def _compile_carrying(self, setup: Setup, carried: Mapping[str, Carried]) -> Bundle:
        with carrying(carried), without_state(setup.trainer.optimizer):
            return setup.compile_quietly(self.folder)

    def _compare(self, setup: Setup) -> None:
        """Compare the program with PyTorch from a fresh optimizer. Carried state changes only the program's inputs."""
        if setup.config.compare:
            with without_state(setup.trainer.optimizer):
                setup.compile(self.folder / "compared")

    def load(self, trained: Trained, optimizer: Optimizer, updates: int) -> None:
        """Load the result of so many updates into the model and, if the call advances, into the optimizer."""
        model = trained.load_into(unwrap(self.model))
        if self.advances:
            load_optimizer(optimizer, model, trained, self.carried, updates)
        state = digest_carried(read_carried(model, optimizer)) if self.advances else ""
        remember_result(trained.name, self.model, state)
        self.certified.note_loaded(trained)

    def advance(self, data: Any, scheduler: LRScheduler | None, config: TrainingConfig) -> None:
        """Move a plain loop's scheduler and loader on, as its training would have. A library's loop does so itself."""
        advance_generators(data, config.arrangement.recording if config.arrangement else None)
        if scheduler is not None:
            advance_scheduler(scheduler, config.steps, config.interval)

    def finish(self) -> None:
        """Note that the call has ended, so that the next one is another round."""
        if self.advances:
            remember_advanced(self.model)


def follow_round(run: Run, number: int, display: Display) -> Trained:
    """Show a run's progress until round ``number`` has its model. Nothing is paid for a later round."""
    try:
        if len(run.journal.rounds) <= number:
            with run.editing() as journal:
                journal.is_finished = False  # an earlier call may have stopped early
            with closing(run.follow()) as events:
                for event in takewhile(lambda _: len(run.journal.rounds) <= number, events):
                    if isinstance(event, TaskProgress | Waiting):
                        display(event)
            with run.editing() as journal:
                journal.is_finished = True  # only the caller knows whether another part is wanted
        return run.trained(run.journal.rounds[number].ranking[0])
    except PartFailed as error:
        raise NoResult(f"{error}; the same call submits it again") from None
    except KeyboardInterrupt:
        advice = f"Repeat the call to resume, or follow it with `solvent task watch {quote(run.name)}`"
        raise KeyboardInterrupt(f"{run.name!r} continues on the network. {advice}") from None
