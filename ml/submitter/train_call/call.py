"""`PaidCall`: who pays for a call of `solvent.train`, its name and seed, and which results it has loaded."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from torch.optim import Optimizer

from solvent.client import Client
from solvent.ml.backend.call import Call, Loaded
from solvent.ml.backend.inputs.start_state import FRESH
from solvent.ml.backend.objects.digests import digest_weight_roots
from solvent.ml.backend.objects.origin import StateDigests
from solvent.ml.backend.objects.seeds import FIRST_CALL, RecordingSeed, find_user_seed
from solvent.ml.backend.objects.user_objects import warn_of_difference
from solvent.ml.backend.trained_state import TrainedState
from solvent.ml.progress import stage
from solvent.ml.submitter.accounting.task_names import TASK_ID, read_note
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.task_files import remember_delivered
from solvent.ml.submitter.train_call.model_origin import (
    find_origin,
    remember_checkpoint,
    remember_result,
    was_loaded_by_this_process,
)
from solvent.ml.submitter.train_call.reuse.named_seeds import choose_first_seed, choose_later_seed
from solvent.ml.submitter.train_call.reuse.recorded_seeds import recall_seed
from solvent.ml.submitter.train_call.reuse.seeds import mark_stream
from solvent.ml.submitter.train_call.reuse.stored_tasks import (
    find_last_task,
    find_owner_name,
    list_loop_calls,
    list_series,
    read_fingerprint,
)
from solvent.runtime.crypto import public_key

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


@dataclass(kw_only=True)
class PaidCall(Call):
    """A call that the network trains. Mutable."""

    payer: Payer
    own_name: str | None = field(init=False)
    """The user's name for this very training; None without one, or if the call before had it too."""
    confirmed_loop: str = field(init=False)
    """If the user's name is the id of an earlier call's task in this loop, the name of that task; otherwise empty."""
    script_seed: int | None = field(init=False, default=None)
    """The seed from which that of the task is derived; None if the script has set none, or the request has one."""
    replaced_seed: int | None = field(init=False, default=None)
    """The seed that the script has set, if `script_seed` is an earlier call's instead."""
    stream: str = field(init=False, default_factory=mark_stream)
    """Where PyTorch's generator was when the call began."""
    loaded_tasks: list[bytes] = field(init=False, default_factory=list)
    """The tasks whose results the call has loaded, in order."""
    last_result: TrainedState | None = field(init=False, default=None)

    def __post_init__(self) -> None:
        request = self.payer.request
        if self.advances and request.start != FRESH:
            raise InvalidRequest(
                "this call starts from the model and the optimizer as they are: leave `start` out of the request, and "
                "load an earlier task's weights with `Trained.load_into`"
            )
        with stage("identifying the weights"):
            self.origin = find_origin(self.payer.client, self.model)
        if named_task := self._find_named_task():
            self.payer = replace(self.payer, name=f"0x{named_task.hex()}")
        self.confirmed_loop = "" if named_task else self._find_confirmed_loop()
        self.own_name = None if self.confirmed_loop or self._shares_name_with_previous_call() else self.payer.name
        start_weights = self.start_digest if self.trains_further else FIRST_CALL
        user_seed = find_user_seed(request.seed, self.own_seed)
        if user_seed is not None and request.seed is None and self.payer.name:
            user_seed = self._adopt_seed(self.payer.name, user_seed)
        self.script_seed = user_seed if request.seed is None else None
        self.seed = RecordingSeed.choose(self.model, start_weights, user_seed)
        if user_seed is None:
            self.seed = recall_seed(self.seed, self.own_name)
        if self.replaced_seed is not None:
            self.adopted_seed = self.script_seed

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

    def load_state(self, trained: TrainedState, optimizer: Optimizer, updates: int) -> Loaded:
        try:
            return super().load_state(trained, optimizer, updates)
        except NoResult:  # it has diverged, and that is the outcome of the later parts too
            remember_delivered(find_last_task(trained.name))
            raise

    @stage("loading the weights")
    def load_checkpoint(self, checkpoint: TrainedState, step: int, optimizer: Optimizer, updates: int) -> None:
        """Load the state after a ``step`` in the middle of a task, as `load` does with a result."""
        roots, optimizer_digest = self.load_state(checkpoint, optimizer, updates)
        weights_digest = digest_weight_roots(self.model, roots)
        # By these digests a call that resumes from what the trainer saves now finds its run.
        remember_checkpoint(checkpoint.name, step, StateDigests(weights_digest, optimizer_digest))

    @stage("loading the weights")
    def load(self, trained: TrainedState, optimizer: Optimizer, updates: int) -> None:
        """Load the result of ``updates`` updates into the model and, if the call advances, into the optimizer."""
        roots, optimizer_digest = self.load_state(trained, optimizer, updates)
        # By these digests a later call finds the task that its objects come from, and uploads nothing.
        remember_result(trained.name, self.model, optimizer_digest, roots)
        self.loaded_tasks.append(trained.name)
        self.last_result = trained
