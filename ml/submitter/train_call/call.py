"""The state of one call of `solvent.train`: who pays, where the model comes from, and loading results back into it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path
from shlex import quote
from typing import Any

from torch import nn
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LRScheduler

from solvent.client import Client
from solvent.development import describe_interruption
from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.backend.objects.optimizer_state import (
    advance_scheduler,
    digest_optimizer_roots,
    load_optimizer,
    read_optimizer_state,
    without_state,
)
from solvent.ml.backend.objects.user_objects import UserObjects, digest_weight_roots, digest_weights, warn_of_difference
from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.trainers.stop_history import KeepPolicy
from solvent.ml.capture.optim.initial_state import ParameterState
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.capture.validate.mode_switches import with_training_weights
from solvent.ml.progress import stage
from solvent.ml.samples.loaders import advance_generators
from solvent.ml.submitter.accounting.task_names import TASK_ID, read_note
from solvent.ml.submitter.errors import InvalidRequest, NoResult, PartFailed
from solvent.ml.submitter.events import TaskProgress, TaskReplaced
from solvent.ml.submitter.inputs.continued_format import list_outdated_files
from solvent.ml.submitter.inputs.start_state import FRESH, Start, choose_start
from solvent.ml.submitter.plan import CheckpointStops
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import Waiting, patiently
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import Trained, load_weights
from solvent.ml.submitter.tasks.settled_audits import require_audited
from solvent.ml.submitter.tasks.task_files import remember_delivered
from solvent.ml.submitter.train_call.model_origin import (
    Origin,
    RecordingSeed,
    StateDigests,
    is_state_deleted,
    remember_advanced,
    remember_checkpoint,
    remember_result,
    was_loaded_by_this_process,
)
from solvent.ml.submitter.train_call.paid_result import CertifiedFolder
from solvent.ml.submitter.train_call.reuse.fingerprint import FIRST_CALL
from solvent.ml.submitter.train_call.reuse.named_seeds import choose_first_seed, choose_later_seed
from solvent.ml.submitter.train_call.reuse.seeds import find_user_seed, mark_stream
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    find_last_task,
    find_owner_name,
    list_loop_calls,
    list_series,
    read_fingerprint,
)
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Difference, Kind
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import tasks
from solvent.text.terminal import print_line

SEED_HOLDS = (
    "The training {name!r} was begun with {earlier}, and that holds: this call's seed {ours} is not used. A new `name` "
    "trains with it."
)


@dataclass(frozen=True)
class Payer:
    """Who pays for a call and on which terms: the account's ``secret_key``, and the ``budget`` in nano-SOLV."""

    secret_key: bytes
    client: Client
    request: Request
    budget: int | None
    name: str | None


@dataclass(frozen=True)
class LoopStops:
    """Where a library's loop reads the weights, in updates, and what it does there. A plain call has `NO_STOPS`."""

    required: Sequence[int] = ()
    """Where it must get them. The last update may be left out."""
    optional: Sequence[int] = ()
    """Where it saves them only if a part ends there anyway."""
    may_intervene: bool = False
    """Whether it may stop or change the training there."""
    keep_policy: KeepPolicy = field(default_factory=KeepPolicy)


NO_STOPS = LoopStops()


@dataclass(kw_only=True)
class Call(ABC):
    """A call that trains ``model``, on the network or locally, and compiles into the temporary ``folder``. Mutable."""

    request: Request
    model: nn.Module
    folder: Path
    advances: bool
    """Whether the call is one of a loop: the optimizer state goes in and comes back, and a model that was trained
    before trains further."""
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
    script_seed: int | None = field(init=False, default=None)
    """The seed from which that of the task is derived; None if the script has set none, or the request has one."""
    replaced_seed: int | None = field(init=False, default=None)
    """The seed that the script has set, if `script_seed` is an earlier call's instead."""
    stream: str = field(init=False, default_factory=mark_stream)
    """Where PyTorch's generator was when the call began."""
    origin: Origin = field(init=False)
    """The weights that the model had when the call began, and the tasks that produced them."""
    seed: RecordingSeed = field(init=False)
    """The seed under which the batches are recorded."""
    trains_further: bool = field(init=False)
    """Whether the call advances a model that was trained before."""

    @cached_property
    def start_digest(self) -> str:
        """The `digest_weights` that tells the calls of a loop apart. Read it before any result is loaded."""
        return digest_weights(self.model)

    @property
    def continues_training(self) -> bool:
        """Whether the start weights and optimizer state are part of the training's identity."""
        return self.trains_further or bool(self.carried)

    def announce_continuation(self) -> None:
        """Say so if an earlier call has trained the model, as when a notebook's cell is run twice."""
        if not self.origin.is_trained or self.has_checkpoint:  # the user has asked to resume from that
            return
        note = read_note(self.origin.task) if self.origin.task else None
        earlier = "an earlier call" if note is None else repr(note.name)
        print_line(f"This call continues from the weights of {earlier}. To start again, build the model again.")

    def describe(self, arguments: Sequence[Any], settings: Mapping[str, Any]) -> UserObjects:
        """Return the training of (model, loss, optimizer, data). Raises as `UserObjects.of`."""
        _, _, optimizer, _ = arguments
        if self.advances and isinstance(optimizer, Optimizer):
            with without_state(optimizer):  # `compile_training` adds the state
                return UserObjects.of(*arguments, seed=self.seed.value, advances=True, **settings)
        return UserObjects.of(*arguments, seed=self.seed.value, **settings)

    def report_difference(self, difference: Difference, outcome: str) -> None:
        """Refuse a difference that shows only in the training, with the call's ``outcome``. Warn if it is accepted."""
        require_accepted([difference], self.accepted, outcome)
        warn_of_difference(difference.text)

    @abstractmethod
    def find_task_with_weights(self) -> bytes | None:
        """Return an earlier task that the call's weights can be taken from."""

    @abstractmethod
    def find_task_with_state(self) -> bytes | None:
        """Return an earlier task that has both the call's weights and its optimizer state."""

    @abstractmethod
    def read_program(self, base_id: bytes) -> bytes:
        """Return the root of the training program of such a task."""

    @abstractmethod
    def list_outdated_files(self, bundle: Bundle, base_id: bytes) -> list[str]:
        """Return the files that a continuation of such a task would keep, although the bundle's model has others."""

    @abstractmethod
    def fit(self, bundle: Bundle, start: Start) -> Bundle:
        """Return the bundle with the init program that starts from such a task. Raises `IncompatibleStart`."""

    def _load_state(self, trained: Trained, optimizer: Optimizer, updates: int) -> tuple[dict[int, bytes], str]:
        """Load the state after some ``updates`` into the model and, if the call advances, into the optimizer.

        :returns: the roots that are known, as `digest_weight_roots` takes them, and any digest of the optimizer.
        """
        model = unwrap(self.model)
        with with_training_weights(model):
            roots = load_weights(trained, model)
        if not self.advances:
            return roots, ""
        roots |= load_optimizer(optimizer, model, trained, self.carried, updates)
        return roots, digest_optimizer_roots(read_optimizer_state(model, optimizer), roots)

    def advance(self, data: Any, scheduler: LRScheduler | None, config: TrainingConfig) -> None:
        """Advance a plain loop's scheduler and loader, as its training would have. A library's loop does so itself."""
        recording = config.arrangement.recording if config.arrangement else None
        advance_generators(data, recording)
        if scheduler is not None:
            advance_scheduler(scheduler, config.steps, config.interval)

    @abstractmethod
    def finish(self) -> None:
        """Record that the training has ended, so that the next call trains further."""

    @abstractmethod
    def certify(self) -> None:
        """Write the certified folder of the model, if the user named one."""


@dataclass(kw_only=True)
class TrainingCall(Call):
    """A call that the network trains. Mutable."""

    payer: Payer
    own_name: str | None = field(init=False)
    """The user's name for this very training; None without one, or if the call before had it too."""
    confirmed_loop: str = field(init=False)
    """If the user's name is the id of an earlier call's task in this loop, the name of that task; otherwise empty."""

    def __post_init__(self) -> None:
        request = self.request
        if self.advances and request.start != FRESH:
            raise InvalidRequest(
                "this call starts from the model and the optimizer as they are: leave `start` out of the request, and "
                "load an earlier task's weights with `Trained.load_into`"
            )
        with stage("identifying the weights"):
            self.origin = Origin.of(self.payer.client, self.model)
        self.trains_further = self.advances and (self.origin.is_trained or self.has_checkpoint)
        if named_task := self._find_named_task():
            self.payer = replace(self.payer, name=f"0x{named_task.hex()}")
        self.confirmed_loop = "" if named_task else self._find_confirmed_loop()
        self.own_name = None if self.confirmed_loop or self._shares_name_with_previous_call() else self.payer.name
        start_weights = self.start_digest if self.trains_further else FIRST_CALL
        user_seed = find_user_seed(request, self.own_seed)
        if user_seed is not None and request.seed is None and self.payer.name:
            user_seed = self._adopt_seed(self.payer.name, user_seed)
        self.script_seed = user_seed if request.seed is None else None
        self.seed = RecordingSeed.choose(self.model, start_weights, self.own_name, user_seed)

    def _adopt_seed(self, name: str, seed: int) -> int | None:
        """Return the seed that holds under the call's ``name``, and note if that replaces the script's."""
        client = self.payer.client
        signer = public_key(self.payer.secret_key)
        if self.own_name is not None:
            held = choose_first_seed(client, signer, name, seed, self.has_checkpoint)
        else:
            checkpoint_tasks = self.origin.tasks if self.has_checkpoint else ()
            held = choose_later_seed(client, signer, name, seed, self.start_digest, checkpoint_tasks)
        self.replaced_seed = None if held == seed else seed
        return held

    def warn_of_replaced_seed(self) -> None:
        if self.replaced_seed is not None:
            earlier = "a random seed" if self.script_seed is None else f"the seed {self.script_seed}"
            warn_of_difference(SEED_HOLDS.format(name=self.payer.name, earlier=earlier, ours=self.replaced_seed))

    def _find_named_task(self) -> bytes | None:
        """Return this call's task, if the user's name is its id or that of a later call's task in its loop."""
        name = self.payer.name
        if not self.advances or self.has_checkpoint or not name or not TASK_ID.fullmatch(name):
            return None
        calls = list_loop_calls(self.payer.client, bytes.fromhex(name.removeprefix("0x")))
        if not self.trains_further:
            return calls[-1] if calls else None
        return next((task for task in calls if read_fingerprint(task).start_weights == self.start_digest), None)

    def _find_confirmed_loop(self) -> str:
        name = self.payer.name
        if not self.trains_further or self.has_checkpoint or not name or not TASK_ID.fullmatch(name):
            return ""
        task_id = bytes.fromhex(name.removeprefix("0x"))
        note = read_note(task_id)
        return find_owner_name(task_id, note) if note and was_loaded_by_this_process(task_id) else ""

    def _shares_name_with_previous_call(self) -> bool:
        """Return whether the weights come from a task of a call with this call's name."""
        name = self.payer.name
        if not self.trains_further or not name:
            return False
        return not list_series(name).isdisjoint(self.origin.tasks)

    def find_task_with_weights(self) -> bytes | None:
        task_id = self.origin.task
        return None if task_id is None or is_state_deleted(task_id) else task_id

    def find_task_with_state(self) -> bytes | None:
        origin = self.origin
        if not self.advances or not origin.tasks:
            return None
        task_id = origin.find_full_state(digest_optimizer_roots(self.carried))
        return None if task_id is None or is_state_deleted(task_id) else task_id

    def read_program(self, base_id: bytes) -> bytes:
        program: bytes = self.payer.client.read(tasks.TASKS, base_id).spec.program
        return program

    def list_outdated_files(self, bundle: Bundle, base_id: bytes) -> list[str]:
        return list_outdated_files(self.payer.client, bundle, base_id)

    def fit(self, bundle: Bundle, start: Start) -> Bundle:
        return choose_start(self.payer.client, bundle, start)

    def _load_state(self, trained: Trained, optimizer: Optimizer, updates: int) -> tuple[dict[int, bytes], str]:
        try:
            return super()._load_state(trained, optimizer, updates)
        except NoResult:  # it has diverged, and that is the outcome of the later parts too
            remember_delivered(find_last_task(trained.name))
            raise

    @stage("loading the weights")
    def load_checkpoint(self, checkpoint: Trained, step: int, optimizer: Optimizer, updates: int) -> None:
        """Load the state after a ``step`` in the middle of a task, as `load` does with a result."""
        roots, optimizer_digest = self._load_state(checkpoint, optimizer, updates)
        weights_digest = digest_weight_roots(self.model, roots)
        # By these digests a call that resumes from what the trainer saves now finds its run.
        remember_checkpoint(checkpoint.name, step, StateDigests(weights_digest, optimizer_digest))

    @stage("loading the weights")
    def load(self, trained: Trained, optimizer: Optimizer, updates: int) -> None:
        """Load the result of ``updates`` updates into the model and, if the call advances, into the optimizer."""
        roots, optimizer_digest = self._load_state(trained, optimizer, updates)
        # By these digests a later call finds the task that its objects come from, and uploads nothing.
        remember_result(trained.name, self.model, optimizer_digest, roots)
        self.certified.note_loaded(trained)

    def finish(self) -> None:
        if self.advances:
            remember_advanced(self.model)

    def certify(self) -> None:
        """Write the certified folder of the model or, if the user named none, print how to get one."""
        self.certified.finish(self.payer.client, self.model, self.origin)


def await_round(run: Run, number: int, display: TrainingBar, validate: Callable[[], None] = lambda: None) -> None:
    """Show a run's progress until round ``number`` has its model. Nothing is paid for a later round.

    :param validate: is called after each event, and may raise before the run pays for anything else.
    """
    with explaining_interruption(run):
        if len(run.journal.rounds) <= number:
            _run_until_round(run, number, display, validate)


def follow_round(run: Run, number: int, display: TrainingBar) -> Trained:
    """Do as `await_round`, and return the round's model."""
    await_round(run, number, display)
    with explaining_interruption(run):
        best = run.journal.rounds[number].ranking[0]
        if not best.job.is_interim:  # an earlier release may have journaled the round
            patiently(run.client, partial(require_audited, run.client, best.task))
        final = patiently(run.client, partial(run.builder.read_end, best))
        return replace(run.trained(best), state=final.view_end())  # with the roots from its download


@contextmanager
def explaining_interruption(run: Run) -> Iterator[None]:
    """Say how a run continues if this block is interrupted, or its task fails."""
    try:
        yield
    except PartFailed as error:
        raise NoResult(f"{error}; the same call submits it again") from None
    except KeyboardInterrupt:
        advice = f"Repeat the call to resume, or follow it with `solvent task watch {quote(run.name)}`"
        if isinstance(run.plan, CheckpointStops):  # `task watch` downloads only the final model
            advice = (
                f"Repeat the call, or run `solvent task resume {quote(run.name)}`, before it settles: after that, the "
                "trainer's checkpoints have to be computed on this machine"
            )
        raise KeyboardInterrupt(describe_interruption(run.client.url, run.name, advice)) from None


def _run_until_round(run: Run, number: int, display: TrainingBar, validate: Callable[[], None]) -> None:
    with run.editing() as journal:
        journal.is_finished = False  # an earlier call may have stopped early
    with closing(run.follow()) as events, display.ticking():
        for event in events:
            validate()
            if len(run.journal.rounds) > number:
                break  # a run pays only while it is iterated
            if isinstance(event, TaskProgress | TaskReplaced | Waiting):
                display(event)
    with run.editing() as journal:
        # Only the caller knows whether another part is wanted. A finished run's model has settled.
        journal.is_finished = not journal.rounds[number].ranking[0].job.is_interim
