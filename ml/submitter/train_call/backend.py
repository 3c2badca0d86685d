"""`NetworkBackend`: a call of `solvent.train` as paid tasks.

Only a `PaidTraining` pays. A task's id and fingerprint are on disk before it is sent, so after a crash `identify` finds
it, and no other is submitted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.backend.objects.optimizer_state import digest_optimizer_roots
from solvent.ml.backend.objects.origin import remember_advanced
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.backend.training import Backend, Checkpoint, Identified, Missing, Result, Resumed, Script, Training
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.inputs.continued_format import list_outdated_files
from solvent.ml.submitter.inputs.start_state import choose_start
from solvent.ml.submitter.train_call.budget_check import identify_within_budget
from solvent.ml.submitter.train_call.call import PaidCall
from solvent.ml.submitter.train_call.model_origin import has_optimizer_state, is_state_deleted
from solvent.ml.submitter.train_call.open_run import open_run
from solvent.ml.submitter.train_call.paid_result import find_paid_result
from solvent.ml.submitter.train_call.paid_training import PaidTraining
from solvent.ml.submitter.train_call.reuse.recorded_seeds import list_earlier_positions
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining, identify_training
from solvent.ml.submitter.train_call.trainers.trainer_checkpoints import InterruptedRuns, Position
from solvent.ml.submitter.train_call.trainers.unsettled_parts import settle_checkpoints
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets import tasks


class NetworkBackend(Backend):
    """Has the network train. Mutable."""

    call: PaidCall
    at_no_cost = ", and nothing is paid"

    def __init__(self, call: PaidCall) -> None:
        self.call = call
        self._client = call.payer.client
        self._first_origin = call.origin
        self._journal_extras: Mapping[str, str] = {}
        """What the journal of a new run keeps for a later `resume`."""
        self._question = ""
        """What the user must decide before a new run is paid, if `resume` has found one that may continue."""

    def prepare_resume(self, script: Script, checkpoint: Path | None) -> None:
        """Wait for the proofs behind an interrupted call's checkpoint. Raises `NoResult` if one is refuted."""
        if checkpoint is None or not checkpoint.exists():
            return
        settle_checkpoints(self._client, checkpoint.parent)
        if not checkpoint.exists():
            raise NoResult(
                f"{checkpoint} had the weights of a refuted proof, and was renamed. Resume from an earlier checkpoint, "
                "or repeat the call without one: no part up to the refuted one is paid again"
            )

    def note_checkpoint(self) -> None:
        self.call = replace(self.call, has_checkpoint=True)  # this finds the origin of the loaded weights

    def resume(self, script: Script, checkpoint: Checkpoint) -> Resumed | None:
        interrupted = InterruptedRuns(self.call, checkpoint.loop, checkpoint.settings)
        checkpoint.load_optimizer()
        self._journal_extras = interrupted.extras
        if not interrupted.has_candidates:
            return None
        objects = script.describe()  # the run has its own batches and program, so this only prepares the replay
        position = interrupted.resume()
        if position is None:
            self._question = interrupted.question
            return None
        return Resumed(PaidTraining(self.call, position), objects)

    def identify(self, script: Script) -> Identified:
        call = self.call
        earlier_seeds = list_earlier_positions(call.seed, call.own_name) if call.is_trainer else []
        for seed in (*earlier_seeds, call.seed):
            call.seed = seed
            requested = self._identify(script, script.describe())
            if is_paid := requested.is_paid:
                break
        if self._question and not is_paid:
            raise InvalidRequest(self._question)
        return Identified(requested.objects, requested.identity.bundle, is_paid, partial(self._open, requested))

    def _identify(self, script: Script, described: UserObjects) -> RequestedTraining:
        """Compile a training, and take the fingerprint that a repeated call shares. A refusal costs nothing."""
        stops = script.read_stops()

        def compile_and_identify(objects: UserObjects) -> RequestedTraining:
            return identify_training(self.call, objects, script.compile(objects), script.default_name, stops)

        task_ends = stops.required if stops.may_intervene else ()
        return identify_within_budget(self.call.payer, described, compile_and_identify, task_ends)

    def _open(self, requested: RequestedTraining) -> Training:
        """Reopen the run of an earlier call, or price a new one. That writes its journal, and pays nothing yet."""
        return PaidTraining(self.call, Position(open_run(self.call, requested, **self._journal_extras)))

    def find_base(self, with_optimizer: bool) -> bytes | None:
        candidates = self.call.origin.tasks
        if with_optimizer and candidates:
            digest = digest_optimizer_roots(self.call.carried)
            candidates = tuple(task_id for task_id in candidates if has_optimizer_state(task_id, digest))
        return candidates[0] if candidates and not is_state_deleted(candidates[0]) else None

    def fit_continuation(self, bundle: Bundle, start: Start) -> tuple[Bundle, bytes] | None:
        assert start.base is not None
        if list_outdated_files(self._client, bundle, start.base):
            return None
        return choose_start(self._client, bundle, start), self._client.read(tasks.TASKS, start.base).spec.program

    def finish(self) -> None:
        if self.call.advances:
            remember_advanced(self.call.model)

    def find_result(self) -> Result | Missing:
        return find_paid_result(self.call, self._first_origin)
