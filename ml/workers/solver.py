"""The solver: accepts tasks, trains them, registers the proof, and defends it until it is paid.

``assigned -> accept -> train, with checkpoints on disk -> upload -> register -> deliver the model -> defend``. Each
turn looks at the chain and does what is due, so it does not matter where an earlier run of the same worker ended.
Checkpoints that are not in its folder are restored (`solvent.ml.workers.audit.lost_states`).
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import cache, partial
from itertools import count, pairwise

import numpy as np

from solvent.client import ClientError
from solvent.connection.pacing import due_at
from solvent.formats.state_files import METRICS_FRAGMENT
from solvent.ml.dispute import Defender
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.tolerant.magnitudes import MagnitudeMeter, to_float
from solvent.ml.training.checkpoints.full_manifests import rebuild_full_manifest
from solvent.ml.training.checkpoints.loss_log import LOSS_FILE
from solvent.ml.training.checkpoints.metric_log import METRIC_FILE
from solvent.ml.training.checkpoints.store import Manifest, encode_manifest
from solvent.ml.training.proof import Blobs, checkpoint_steps, upload_manifest, upload_proof
from solvent.ml.training.replay import State, StepRunner
from solvent.ml.workers.admission.declining import prepare_or_decline
from solvent.ml.workers.admission.resting import list_unstaked, plan_or_wake
from solvent.ml.workers.admission.resuming import readmit, reserve_disputes
from solvent.ml.workers.admission.upload_room import require_upload_room
from solvent.ml.workers.audit.dispute_loop import Player, play_disputes
from solvent.ml.workers.audit.lost_states import ProofStore
from solvent.ml.workers.audit.withheld_checkpoints import AGAIN_SECONDS, StateMissing, deliver
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.duties import Action, Duty, list_solver_duties, list_storage_duties
from solvent.ml.workers.inputs.kept_activations import KeptActivations
from solvent.ml.workers.inputs.own_start import find_own_start, link_start
from solvent.ml.workers.inputs.private_tasks import (
    blobs_of,
    find_readers,
    naming_of,
    require_real_proof,
    require_unserved,
)
from solvent.ml.workers.inputs.task_inputs import TaskInputs, fetch_task_inputs
from solvent.ml.workers.proved_task import ProvedTask, TaskEntry
from solvent.ml.workers.registration import Offer, pause, refresh_registration
from solvent.ml.workers.service.agenda import Assignments, Attempts, do_first, do_unless, start_jobs
from solvent.ml.workers.service.jobs import ThreadedJobs, Work
from solvent.ml.workers.service.session import CallFailed, Session
from solvent.ml.workers.service.strategy import HasStrategy, Strategy
from solvent.ml.workers.solving.lazy_upload import LazyUploader
from solvent.ml.workers.solving.publishing import Heartbeats, Publisher
from solvent.ml.workers.solving.training import Trainer
from solvent.ml.workers.telemetry.metrics import TaskProgress
from solvent.ml.workers.tolerant.challenges import answer_reports, find_next_accusation
from solvent.ml.workers.tolerant.training import may_train_tolerantly, train_tolerantly
from solvent.reads.caching import CachingClient, last_known
from solvent.reads.proven import read_task
from solvent.runtime.codec import encode
from solvent.runtime.codec import replace as change
from solvent.runtime.commitments import tensor_root
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallets import disputes, groups, proofs, system, tasks, workers
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.tasks import Task, segment_job
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK
from solvent.runtime.pallets.tasks.storage import ASSIGNED, AUDITING, DISPUTED, LIVE, PROVED, TRAINING
from solvent.runtime.vm.job import Job

ROLE = workers.SOLVER
CHECKED = (PROVED, AUDITING, DISPUTED)
"""Statuses in which others may need the states of a proof."""
FINED_FOR = {ASSIGNED: "accept", TRAINING: "train"}
"""Status of a task -> what a solver is fined for missing, for the log."""
HEARTBEAT = "tasks.Heartbeat"
ACCEPT = "tasks.Accept"
REPORTS_SHARE = 10
"""Heartbeats between the first and the last step may cost the solver's fee divided by this."""


class Solver(HasStrategy):
    """One solver. Mutable: it keeps the inputs of its tasks, and its players, which can all be rebuilt."""

    def __init__(self, session: Session, offer: Offer, strategy: Strategy | None = None, states_url: str = "") -> None:
        """Create a solver. ``states_url`` is where the session's folder is served, if it is."""
        self.session = session
        self.states_url = states_url.rstrip("/")
        self.offer = offer
        self.uploader = LazyUploader(session)
        self._task_inputs: dict[bytes, TaskInputs] = {}
        self._admitted: dict[bytes, TaskInputs] = {}
        """The tasks that have their reservations. These inputs may lack the samples."""
        self._fetching: dict[bytes, threading.Lock] = {}
        self._stores: dict[bytes, ProofStore] = {}
        self._deliveries: dict[bytes, dict[bytes, str]] = {}
        """Task -> the ``uploads`` of `deliver`."""
        self._attempts = Attempts()
        self._assignments = Assignments()
        self._untrained: dict[bytes, Task] = {}
        """Accepted tasks that may still need training, nearest deadline first."""
        self._published: set[bytes] = set()
        """Tasks whose proofs this process has uploaded."""
        self.auditor = Auditor(session)
        """Checks what verifiers report about tolerant tasks, and keeps all players."""
        self.strategy = strategy

    @property
    def states_url(self) -> str:
        """Where the session's folder is served; empty if it is not."""
        return self.session.secrecy.served_at

    @states_url.setter
    def states_url(self, url: str) -> None:
        self.session.secrecy.served_at = url

    def turn(self) -> bool:
        """Begin what is due for each of this worker's tasks, for disputes first, and then by deadline."""
        block = self.session.chain.head().number
        task_ids = refresh_registration(self.session, ROLE, self.offer)
        own_tasks = self._read_own_tasks(task_ids)
        self._forget(self._attempts.update(own_tasks))
        self._assignments.update(own_tasks, block)

        by_deadline = sorted(own_tasks.items(), key=lambda pair: pair[1].deadline)
        self._untrained = {task_id: task for task_id, task in by_deadline if task.status == TRAINING}
        if self._untrained:  # fill the client's cache, so that their training can start without the node
            self.session.prefetch(groups.READERS, self._untrained)
            self.session.chain.read(system.PARAMETERS)
        proved = [task_id for task_id, task in own_tasks.items() if task.status in CHECKED]
        self.session.prefetch(proofs.PROOFS, proved)

        planned = plan_or_wake(self.session, ROLE, own_tasks, self._list_duties, self._perform)
        admitted = [task_id for task_id in proved if task_id in self._admitted]
        self._serve_states([*admitted, *filter(self._serves_resting, list_unstaked(self.session, ROLE))])
        return start_jobs(self.session.jobs, planned)

    def _list_duties(self, entry: TaskEntry) -> Iterator[Duty]:
        """Reserve room for a task that this worker owes, and yield its duties."""
        task = entry.task
        self.session.metrics.duties[entry.id] = FINED_FOR.get(task.status, "")
        self.session.metrics.compute_deadlines[entry.id] = task.deadline if task.status == TRAINING else 0
        if task.status != ASSIGNED and task.status in LIVE:
            self._admit(entry.id, task)
        kept = self.session.chain.read(tasks.KEPT_MODELS, entry.id) if task.status == PROVED else None
        yield from list_solver_duties(task, owes_model=kept is not None and kept.status == tasks.ModelStatus.AWAITED)
        if task.status in CHECKED:
            lacks_states = bool(self._store_of(entry.id, task).list_missing())
            can_lose_blobs = isinstance(self.session.chain, CachingClient)  # only a real node can
            yield from list_storage_duties(task, lacks_states, entry.id in self._published or not can_lose_blobs)

    def _perform(self, entry: TaskEntry, duty: Duty) -> bool:
        """Do a duty, unless the job before this one just did it. Return whether anything was done."""
        task = read_task(self.session.chain, entry.id) if duty.status else entry.task
        if task is None or (duty.status and task.status != duty.status):
            return False
        handlers: dict[Action, Callable[[bytes, Task], bool]] = {
            "accept": self._accept,
            "train": self._train_while_own,
            "answer reports": self._answer_reports,
            "defend": self._defend,
            "deliver states": self._deliver,
            "restore states": self._restore,
            "republish": self._republish,
        }
        return handlers[duty.action](entry.id, task)

    def _read_own_tasks(self, task_ids: Sequence[bytes]) -> dict[bytes, Task]:
        """Return those of the tasks whose solver this account still is."""
        own_tasks = {}
        for task_id in task_ids:
            task = read_task(self.session.chain, task_id)
            if task is not None and task.solver == self.session.account:
                own_tasks[task_id] = task
        return own_tasks

    def turn_offline(self) -> None:
        """Start the training of accepted tasks while no node answers."""
        for task_id, task in list(self._untrained.items()):
            if task_id in self._task_inputs:
                with due_at(task.deadline):
                    self.session.jobs.run(task_id, partial(self._train_while_own, task_id, task), True)

    def _serve_states(self, task_ids: list[bytes]) -> None:
        """Upload the states of these tasks that somebody asks for."""
        self.uploader.upload_requested(task_ids)

    def _serves_resting(self, task_id: bytes) -> bool:
        """Return whether a task rests, and has files that a later verifier may ask for."""
        if task_id in self._admitted or not (self.session.folder / task_id.hex()).exists():
            return False
        return not self.states_url or self._serves_folder(task_id)  # nothing is decrypted into a served folder

    def leave(self) -> None:
        """Take no new tasks. The current ones resume when the worker restarts."""
        pause(self.session, ROLE)

    def inputs_of(self, task_id: bytes, task: Task) -> TaskInputs:
        """Return the task's programs and data, fetched once."""
        with self._fetching.setdefault(task_id, threading.Lock()):  # several of its jobs may ask
            if task_id not in self._task_inputs:
                is_taken = task.status != ASSIGNED
                self._require_unserved_if_private(task_id)
                task_inputs = fetch_task_inputs(self.session, task_id, task.spec, trains=True, is_taken=is_taken)
                if not is_taken:
                    self._take_own_start(task_inputs)
                self._task_inputs[task_id] = task_inputs
                self._admitted[task_id] = task_inputs
                self.auditor.adopt(task_inputs)
            return self._task_inputs[task_id]

    def _admit(self, task_id: bytes, task: Task) -> TaskInputs:
        """Reserve room for an accepted task, once. The result can read states without waiting for the samples."""
        if task_id not in self._admitted:
            self._require_unserved_if_private(task_id)
            self._admitted[task_id] = readmit(self.session, task_id, task.spec, trains=True)
        return self._admitted[task_id]

    def _require_unserved_if_private(self, task_id: bytes) -> None:
        if self.states_url and find_readers(self.session, task_id) is not None:
            require_unserved(self.session, task_id)

    def _store_of(self, task_id: bytes, task: Task) -> ProofStore:
        """Return the checkpoints of the proof that is on chain."""
        proof: Proof | None = self.session.chain.read(proofs.PROOFS, task_id)
        if proof is None:
            raise CallFailed(f"task {task_id.hex()} is {task.status} but has no proof")
        store = self._stores.get(task_id)
        if store is None or store.proof != proof:
            store = ProofStore(self.session, self._admit(task_id, task), proof)
            self._stores[task_id] = store
        return store

    def _once_restored(self, duty: Work) -> bool:
        """Do a duty, or put it off while a state is missing. The job that restores it reports any failure."""
        try:
            return duty()
        except StateMissing:
            self.session.wake_timer.within(AGAIN_SECONDS)
            return False

    def _take_own_start(self, task_inputs: TaskInputs) -> None:
        """Begin with this solver's own file of the start state, if it has one. Raises if something is unavailable."""
        own_start = find_own_start(self.session, task_inputs.task, task_inputs.spec)
        if own_start is None:
            return
        first_checkpoint = task_inputs.store.path(task_inputs.spec.first_step, task_inputs.spec.start)
        if link_start(own_start, first_checkpoint, task_inputs.left_out):
            task_inputs.find(task_inputs.left_out)
        else:
            task_inputs.start()

    def _accept(self, task_id: bytes, task: Task) -> bool:
        def prepare() -> None:
            task_inputs = self.inputs_of(task_id, task)
            reserve_disputes(self.session, task_inputs)
            require_upload_room(self.session, task_inputs, list(self._task_inputs.values()), self._keeps_states)
            task_inputs.reserve()

        if not prepare_or_decline(self.session, ACCEPT_TASK, task.deadline, prepare, "tasks", tasks.Decline(task_id)):
            return True
        self.session.call("tasks", tasks.Accept(task_id))
        samples = task.spec.data.sample_count
        self.session.log.event("accepted", task=task_id.hex(), steps=task.spec.steps, samples=samples)
        return True

    def _train_while_own(self, task_id: bytes, task: Task) -> bool:
        """Train a task, and stop at the next step once a turn finds that the chain has taken it away."""
        return do_unless(partial(self._assignments.is_lost, task_id), partial(self._train, task_id, task))

    def _train(self, task_id: bytes, task: Task) -> bool:
        """Train a task and register its proof. Only other threads talk to the node until the last step is done."""
        self._untrained.pop(task_id, None)
        session = self.session
        task_inputs = self.inputs_of(task_id, task)
        session.reservations.wait_for_borrowers()
        step_runner = self._training_runner(task_inputs)
        store = task_inputs.store
        checkpoints = checkpoint_steps(task_inputs.spec)
        store.forget_after_gap(checkpoints)  # such as the final state of a task with this id on a purged chain
        # Decided on first use, by the publisher's thread, since it needs the node.
        keeps_states = cache(partial(self._keeps_states, task_id, task_inputs))
        threaded_jobs = session.jobs if isinstance(session.jobs, ThreadedJobs) else None

        def stays_local(step: int) -> bool:
            return step < checkpoints[-1] and keeps_states()

        with ExitStack() as stack:
            send = self._heartbeat_sender(task_id, task)
            heartbeats: Heartbeats | None = None
            if threaded_jobs:
                heartbeats = Heartbeats(send)
                stack.callback(heartbeats.stop)

            def heartbeat(step: int, bits: int) -> None:
                loss = float(np.uint32(bits).view(np.float32))
                session.metrics.progress[task_id] = TaskProgress(step, task.spec.steps, loss)
                session.log.event("progress", task=task_id.hex(), step=step, steps=task.spec.steps, loss=loss)
                if heartbeats:
                    heartbeats.add(step, bits)
                else:
                    send(step, bits)

            with last_known():
                blobs = self._blobs_for(task_id)
                publisher = Publisher(blobs, session.secret_key, session.log, stays_local, naming_of(session, task_id))
                stack.callback(publisher.stop)
                for step, root in store.roots().items():  # from before a restart
                    publisher.add(step, store.path(step, root))
                runner = task_inputs.allocation.wrap(step_runner, checkpoints)
                trainer = Trainer(task_inputs, runner, session.log, heartbeat, session.stopped, publisher.add)
                if step_runner is task_inputs.trainer:
                    is_trained = task_inputs.allocation.retry(partial(self._train_by_mode, trainer, task))
                else:  # a strategy has replaced the runner
                    is_trained = task_inputs.allocation.retry(trainer.train)
            if is_trained:
                if threaded_jobs and heartbeats:
                    threaded_jobs.free_slot(task_id)
                    heartbeats.finish()
                publisher.finish()
                self._register(task_id, task_inputs, publisher.roots, keeps_states())
        return True

    def _heartbeat_sender(self, task_id: bytes, task: Task) -> Callable[[int, int], None]:
        """Return the function that posts a step's loss. Steps other than the first and the last are left out if their
        fees or the node's rate limit are better spent otherwise."""
        session = self.session
        allowance = task.estimate.gas * task.price // REPORTS_SHARE
        optional_count = count(1)
        # After a restart, the chain may already have a later step than the checkpoint that training resumes from.
        read_earlier_progress = cache(partial(session.chain.read, tasks.PROGRESS, task_id))
        is_failing = False

        def is_worth_sending(step: int) -> bool:
            earlier = read_earlier_progress()
            if earlier is not None and step < earlier.step:
                return False
            if step in (1, task.spec.steps):
                return True
            if session.is_rate_limited:
                return False
            last_fees = session.metrics.last_fees
            # Many heartbeats may be sent before the first is in a block. An acceptance costs about as much.
            return bool(next(optional_count) * last_fees.get(HEARTBEAT, last_fees.get(ACCEPT, 0)) <= allowance)

        def send(step: int, bits: int) -> None:
            nonlocal is_failing
            try:
                with due_at(task.deadline):
                    if not is_worth_sending(step):
                        return
                    session.post("tasks", tasks.Heartbeat(task_id, step, bits))
                is_failing = False
            except ClientError as error:
                if not is_failing:
                    session.log.warn("heartbeat_lost", error=str(error))
                is_failing = True

        return send

    def _training_runner(self, task_inputs: TaskInputs) -> StepRunner:
        """Return the runner for the steps after the last checkpoint on disk."""
        return task_inputs.trainer

    def _keeps_states(self, task_id: bytes, task_inputs: TaskInputs) -> bool:
        """Return whether the states of a task stay here until somebody needs them."""
        return self._serves_folder(task_id) or self.uploader.takes(task_inputs)

    def _serves_folder(self, task_id: bytes) -> bool:
        """Return whether verifiers get the URL of this solver's folder, which they do not for a private task."""
        return bool(self.states_url) and find_readers(self.session, task_id) is None

    def _train_by_mode(self, trainer: Trainer, task: Task) -> bool:
        """Train with PyTorch's kernels while the task allows them and that is safe, and otherwise exactly."""
        if may_train_tolerantly(self.auditor, trainer.task_inputs.task, task):
            return train_tolerantly(self.auditor, trainer, task)
        if trainer.runner is not trainer.task_inputs.trainer:  # it computes on a cluster
            return trainer.train()
        with closing(KeptActivations(self.session, trainer.task_inputs)) as activations:
            return replace(trainer, runner=activations.borrow_runner()).train()

    def _register(
        self, task_id: bytes, task_inputs: TaskInputs, blob_roots: Mapping[int, bytes], is_kept: bool
    ) -> None:
        """Register the proof. ``blob_roots`` has the roots of its checkpoint files by step. The node should have those
        blobs, or only the last one if the others are kept here."""
        session = self.session
        spec = task_inputs.spec
        manifest, blob = self._publish(task_id, task_inputs, blob_roots, is_kept)
        roots = tuple(state.root for state in manifest.states)
        magnitudes: tuple[int, ...] = ()
        if spec.mode == tasks.TOLERANT:
            magnitudes = self._measure_magnitudes(task_inputs)
            moved = [f"{to_float(magnitude):.4g}" for magnitude in magnitudes]
            session.log.event("magnitudes", task=task_id.hex(), moved=moved)
        self._published.add(task_id)
        self._attach_losses(task_inputs)
        session.call("proofs", proofs.RegisterProof(task_id, roots, magnitudes, blob))
        session.log.event("proof_registered", task=task_id.hex(), checkpoints=len(roots), manifest=blob.hex())

    def _republish(self, task_id: bytes, task: Task) -> bool:
        """Upload a proof that an earlier process registered, since the node that had it may be gone."""
        task_inputs = self.inputs_of(task_id, task)
        manifest, blob = self._publish(task_id, task_inputs, {}, self._keeps_states(task_id, task_inputs))
        registered = self._store_of(task_id, task).proof.manifest
        if registered != blob and find_readers(self.session, task_id) is None:
            full_manifest = rebuild_full_manifest(manifest, task_inputs.folder, task_inputs.find)
            if tensor_root(encode_manifest(full_manifest)) == registered:
                upload_manifest(self.session.chain, self.session.secret_key, full_manifest)
        self._published.add(task_id)
        return True

    def _publish(
        self, task_id: bytes, task_inputs: TaskInputs, blob_roots: Mapping[int, bytes], is_kept: bool
    ) -> tuple[Manifest, bytes]:
        """Upload what the node lacks of a proof. Return its manifest, and the manifest's blob root."""
        session = self.session
        spec = task_inputs.spec
        shared = self._blobs_for(task_id)
        self._share_start(task_inputs)
        store = task_inputs.store
        naming = naming_of(session, task_id)
        if is_kept:
            blob_roots = {
                step: blob_roots.get(step) or naming(store.path(step, root), None)
                for step, root in store.roots().items()
            }
        manifest = upload_proof(shared, session.secret_key, task_id, spec, store, is_kept, blob_roots)
        if self._serves_folder(task_id):
            manifest = change(manifest, url=f"{self.states_url}/{task_id.hex()}")
        if (metrics_root := self._upload_metrics(task_inputs)) is not None:
            manifest = change(manifest, url=f"{manifest.url}{METRICS_FRAGMENT}{metrics_root.hex()}")
        blob = upload_manifest(shared, session.secret_key, manifest)
        return manifest, blob

    def _attach_losses(self, task_inputs: TaskInputs) -> None:
        """Upload the loss of every step, and name it on chain. The proof does not wait for that, or depend on it."""
        session = self.session
        path = task_inputs.folder / LOSS_FILE
        if not task_inputs.program.program.metrics:
            return
        try:
            if path.exists() and session.chain.read(tasks.CURVES, task_inputs.task) is None:
                blob = session.chain.put_blob(path, session.secret_key)
                session.post("tasks", tasks.AttachLosses(task_inputs.task, blob))
        except ClientError as error:
            session.log.warn("losses_lost", task=task_inputs.task.hex(), error=str(error))

    def _upload_metrics(self, task_inputs: TaskInputs) -> bytes | None:
        """Upload what the steps have reported, if anything, and return its blob root. The proof does not depend on it.

        The root is returned even if the upload fails, so that a manifest is the same whenever it is published.
        """
        session = self.session
        path = task_inputs.folder / METRIC_FILE
        if not path.exists():
            return None
        root = naming_of(session, task_inputs.task)(path, None)
        try:
            self._blobs_for(task_inputs.task).put_blob(path, session.secret_key, root)
        except ClientError as error:
            session.log.warn("metrics_lost", task=task_inputs.task.hex(), error=str(error))
        return root

    def _share_start(self, task_inputs: TaskInputs) -> None:
        if task_inputs.start_state is not None:
            task_inputs.start_state.share(task_inputs.left_out)

    def _measure_magnitudes(self, task_inputs: TaskInputs) -> tuple[int, ...]:
        """Return each segment's magnitude, for a tolerant proof."""
        store = task_inputs.store
        roots = task_inputs.store.roots()
        magnitude_meter = MagnitudeMeter(task_inputs.program, task_inputs.trainer.executor.backend)
        states = (store.load(step, roots[step]) for step in checkpoint_steps(task_inputs.spec))
        return tuple(task_inputs.allocation.run(magnitude_meter.measure, start, end) for start, end in pairwise(states))

    def _answer_reports(self, task_id: bytes, task: Task) -> bool:
        """Dispute what verifiers falsely report of a tolerant task."""
        if task.spec.mode != tasks.TOLERANT:
            return False
        self.inputs_of(task_id, task)
        return answer_reports(self.auditor, task_id, task)

    def _defend(self, task_id: bytes, task: Task) -> bool:
        """Answer every dispute and accusation in which it is this worker's turn."""
        # Accusations and disputes share one queue of replays on chain, so the earliest deadline goes first.
        accusation = find_next_accusation(self.auditor, task_id, task)
        before = math.inf if accusation is None else accusation.report.until
        play = partial(play_disputes, self.session, task_id, partial(self._player, task_id, task), before)
        return do_first([partial(self._once_restored, play), partial(self._answer_reports, task_id, task)])

    def _deliver(self, task_id: bytes, task: Task) -> bool:
        return self._deliver_to(self._blobs_for(task_id), task_id, task)

    def _deliver_to(self, shared: Blobs, task_id: bytes, task: Task) -> bool:
        uploads = self._deliveries.setdefault(task_id, {})
        place = partial(deliver, self.session, shared, task_id, task, self._store_of(task_id, task))
        return self._once_restored(partial(place, uploads))

    def _restore(self, task_id: bytes, task: Task) -> bool:
        return self._store_of(task_id, task).restore_next(partial(self.inputs_of, task_id, task))

    def _blobs_for(self, task_id: bytes) -> Blobs:
        """Return the blob store for this solver's states of a task."""
        return blobs_of(self.session, task_id)

    def _player(self, task_id: bytes, task: Task, dispute: Dispute, game: Game) -> Player:
        store = self._store_of(task_id, task)
        task_inputs = self.inputs_of(task_id, task)
        require_real_proof(self.session, task_id, store.proof)
        if dispute.kind == disputes.REPORT:
            return self.auditor.player(ProvedTask(task_id, task, store.proof), dispute, game)
        build = partial(self._build_defender, task_inputs, store, dispute, game)
        return self.auditor.players.activate(task_id, encode(game.claim), build)

    def _build_defender(self, task_inputs: TaskInputs, store: ProofStore, dispute: Dispute, game: Game) -> Defender:
        segment = dispute.segment
        if dispute.kind == disputes.MAGNITUDE:
            return self._build_magnitude_defender(task_inputs, store, segment, game.claim.job)
        job = segment_job(task_inputs.spec, store.proof.checkpoints, segment)
        start = store.load(job.first_step, job.start) if segment else task_inputs.start()
        return Defender(self._tracer(task_inputs, segment, job, start))

    def _build_magnitude_defender(self, task_inputs: TaskInputs, store: ProofStore, segment: int, job: Job) -> Defender:
        """Return the player that defends this solver's claim of a segment's magnitude."""
        proof = store.proof
        steps = checkpoint_steps(task_inputs.spec)
        magnitude_meter = self.auditor.magnitude_checker.meter(task_inputs.task, task_inputs.spec)
        start = store.load(steps[segment - 1], proof.checkpoints[segment - 1])
        end = store.load(steps[segment], proof.checkpoints[segment])
        claimed = proof.magnitudes[segment - 1]
        return Defender(self._magnitude_tracer(magnitude_meter, job, magnitude_meter.lay_out(start, end), claimed))

    def _tracer(self, task_inputs: TaskInputs, segment: int, job: Job, start: State) -> ExecutorTracer:
        """Return the replay from which a dispute about a segment is answered."""
        return ExecutorTracer(task_inputs.runner(segment), job, start)

    def _magnitude_tracer(
        self, magnitude_meter: MagnitudeMeter, job: Job, state: State, magnitude: int
    ) -> ExecutorTracer:
        """Return the measurement from which a dispute about a registered ``magnitude`` is answered."""
        return ExecutorTracer(magnitude_meter.runner, job, state)

    def _forget(self, current_ids: set[bytes]) -> None:
        for by_task in (self._task_inputs, self._admitted, self._fetching, self._stores, self._deliveries):
            for task_id in set(by_task) - current_ids:
                del by_task[task_id]
        self._published.intersection_update(current_ids)
        self.auditor.forget(current_ids)
