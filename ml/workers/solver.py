"""The solver: accepts tasks, trains them, registers the proof, and defends it until it is paid.

``assigned -> accept -> train, with checkpoints on disk -> upload -> register -> defend``. Each turn looks at the chain
and does what is due, so it does not matter where an earlier run of the same worker ended.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cache, partial
from itertools import count, pairwise

import numpy as np

from solvent.caching import CachingClient, last_known
from solvent.client import ClientError
from solvent.ml.dispute import Defender
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.exact.devices import DeviceMissing
from solvent.ml.tolerant.magnitudes import Ruler, to_float
from solvent.ml.training.checkpoints import Manifest
from solvent.ml.training.full_checkpoints import list_whole, put_whole
from solvent.ml.training.loss_log import LOSS_FILE
from solvent.ml.training.partial_checkpoints import Elsewhere
from solvent.ml.training.proof import INTERIM, READS_PARTIAL, Blobs, checkpoint_steps, upload_manifest, upload_proof
from solvent.ml.training.replay import State, StepRunner
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.audit.answering import answer_reports
from solvent.ml.workers.audit.auditing import Auditor
from solvent.ml.workers.audit.disputing import Player, play_disputes
from solvent.ml.workers.audit.withheld import deliver
from solvent.ml.workers.caution import CautiousLearner, TooCoarse, explain_risk
from solvent.ml.workers.common.closed import blobs_of, find_readers, naming_of
from solvent.ml.workers.common.declining import prepare_or_decline
from solvent.ml.workers.common.figures import TaskProgress
from solvent.ml.workers.common.jobs import ThreadedJobs
from solvent.ml.workers.common.limits import TaskRefused
from solvent.ml.workers.common.materials import Materials, fetch_materials
from solvent.ml.workers.common.publishing import Heartbeats, Publisher
from solvent.ml.workers.common.session import CallFailed, Session
from solvent.ml.workers.common.shelf import Shelf
from solvent.ml.workers.common.strategy import HasStrategy, Strategy
from solvent.ml.workers.common.training import Trainer
from solvent.ml.workers.registration import Offer, attend, pause
from solvent.pacing import due_at
from solvent.runtime.codec import replace as change
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallets import disputes, groups, proofs, system, tasks, workers
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.tasks import Task, segment_job
from solvent.runtime.pallets.tasks.duties import ACCEPT_TASK
from solvent.runtime.pallets.tasks.storage import ASSIGNED, AUDITING, DISPUTED, PROVED, TRAINING
from solvent.runtime.vm.job import Job

ROLE = workers.SOLVER
DUE = {
    tasks.EXACT: (ASSIGNED, TRAINING, DISPUTED),
    tasks.TOLERANT: (ASSIGNED, TRAINING, AUDITING, DISPUTED),
}
"""Statuses in which something is asked of a solver, by the task's mode."""
CHECKED = (PROVED, AUDITING, DISPUTED)
"""Statuses in which others may need the states of a proof."""
DUTIES = {ASSIGNED: "accept", TRAINING: "train"}
"""Status of a task -> what a solver is fined for missing, for the log."""
HEARTBEAT = "tasks.Heartbeat"
REPORTS_SHARE = 10
"""Reports between the first and the last step may cost this part of what a task pays its solver."""
RULES_OF_0_2_0 = 2
"""The newest runtime version that a task of release 0.2.0 can need, as it does for uploaded weights."""
TRAINED_EXACTLY = "exactly"
"""The note that ordinary kernels are too coarse for a tolerant task."""


class Solver(HasStrategy):
    """One solver. Mutable: it keeps the materials of its tasks, and its players, which can all be rebuilt."""

    def __init__(self, session: Session, offer: Offer, strategy: Strategy | None = None, states_url: str = "") -> None:
        """Create a solver. ``states_url`` is where the session's folder is served, if it is."""
        self.session = session
        self.states_url = states_url.rstrip("/")
        self.offer = offer
        self.shelf = Shelf(session, self._find_frozen)
        self._materials: dict[bytes, Materials] = {}
        self._players: dict[tuple[bytes, int, int], Defender] = {}
        self._untrained: dict[bytes, Task] = {}
        """Accepted tasks that may still need training, nearest deadline first."""
        self._published: set[bytes] = set()
        """Tasks whose proofs this process has uploaded."""
        self.auditor = Auditor(session)
        """Looks into what verifiers report of tolerant tasks."""
        self.strategy = strategy

    def turn(self) -> bool:
        """Begin what is due for each of this worker's tasks, for disputes first, and then by deadline."""
        names = attend(self.session, ROLE, self.offer)
        self._forget(names)
        found = [(name, self.session.chain.read(tasks.TASKS, name)) for name in names]
        mine = [(name, task) for name, task in found if task is not None and task.solver == self.session.account]
        self.session.figures.duties |= {name: DUTIES.get(task.status, "") for name, task in mine}
        checked = {name: task for name, task in mine if task.status in CHECKED}
        self._serve_states(list(checked))
        if isinstance(self.session.chain, CachingClient):  # only a real node can lose blobs
            for name in checked.keys() - self._published:
                self.session.jobs.run(name + b"blobs", partial(self._republish, name, checked[name]))
        due = [(name, task) for name, task in mine if task.status in DUE[task.spec.mode]]
        due.sort(key=lambda pair: _deadline_of(pair[1]))
        self._untrained = {name: task for name, task in due if task.status == TRAINING}
        if self._untrained:  # so that their training can start without the node
            self.session.prefetch(groups.READERS, self._untrained)
            self.session.chain.read(system.PARAMETERS)
        for name, task in due:
            blocks = max(task.spec.training_blocks, task.estimate.training_blocks)
            heavy = task.status == TRAINING and self.session.may_queue(task.deadline, blocks)
            with due_at(_deadline_of(task)):
                if self.session.jobs.run(name, partial(self._work, name, task.status), heavy):
                    return True
        return False

    def turn_offline(self) -> None:
        """Start the training of accepted tasks while no node answers."""
        for name, task in list(self._untrained.items()):
            if name in self._materials:
                with due_at(task.deadline):
                    self.session.jobs.run(name, partial(self._train, name, task), True)

    def _serve_states(self, names: list[bytes]) -> None:
        """Upload the states of these tasks that somebody asks for."""
        self.shelf.bring(names)

    def _work(self, name: bytes, status: str) -> bool:
        """Do what a task asks of its solver, unless the job before this one just did it."""
        task: Task | None = self.session.chain.read(tasks.TASKS, name)
        if task is None or task.status != status:
            return False
        acts = {ASSIGNED: self._accept, TRAINING: self._train, AUDITING: self._answer, DISPUTED: self._defend}
        return acts[status](name, task)

    def leave(self) -> None:
        """Take no new tasks. The current ones resume when the worker restarts."""
        pause(self.session, ROLE)

    def materials(self, name: bytes, task: Task) -> Materials:
        """Return the task's programs and data, fetched once."""
        if name not in self._materials:
            is_taken = task.status != ASSIGNED
            is_served = self.states_url and not self.states_url.startswith("file:")  # that is for this machine alone
            if is_served and find_readers(self.session, name) is not None:
                raise TaskRefused(
                    f"task {name.hex()} is private, and this solver serves its folder at "
                    f"{self.states_url}: omit --states-url to work on private tasks"
                )
            found = fetch_materials(self.session, name, task.spec, trains=True, is_taken=is_taken)
            # Verifiers of release 0.1.0 read whole files, which are made when they ask: where states can stay here.
            self._materials[name] = replace(found, may_be_lean=found.may_be_lean or self.shelf.takes(found))
            self.auditor.adopt(self._materials[name])
        return self._materials[name]

    def _find_frozen(self, name: bytes, wanted: Sequence[Elsewhere]) -> Tensors:
        return self.materials(name, self.session.chain.read(tasks.TASKS, name)).find(wanted)

    def _accept(self, name: bytes, task: Task) -> bool:
        fetch, decline = lambda: self.materials(name, task).reserve(), tasks.Decline(name)
        if not prepare_or_decline(self.session, ACCEPT_TASK, task.deadline, fetch, "tasks", decline):
            return True
        self.session.call("tasks", tasks.Accept(name))
        samples = task.spec.data.sample_count
        self.session.journal.event("accepted", task=name.hex(), steps=task.spec.steps, samples=samples)
        return True

    def _train(self, name: bytes, task: Task) -> bool:
        """Train a task and register its proof. Only other threads talk to the node until the last step is done."""
        self._untrained.pop(name, None)
        session, materials = self.session, self.materials(name, task)
        exact, store = self._training_runner(materials), materials.store
        is_kept, last = cache(partial(self._keeps, name, materials)), checkpoint_steps(materials.spec)[-1]
        jobs = session.jobs if isinstance(session.jobs, ThreadedJobs) else None
        with ExitStack() as stack:
            send = self._heartbeat_sender(name, task)
            heartbeats = jobs and Heartbeats(send)
            if heartbeats:
                stack.callback(heartbeats.stop)

            def heartbeat(step: int, bits: int) -> None:
                loss = float(np.uint32(bits).view(np.float32))
                session.figures.progress[name] = TaskProgress(step, task.spec.steps, loss)
                session.journal.event("progress", task=name.hex(), step=step, steps=task.spec.steps, loss=loss)
                (heartbeats.add if heartbeats else send)(step, bits)

            with last_known():
                shared, naming = self._shared(name), naming_of(session, name)
                publisher = Publisher(
                    shared, session.seed, session.journal, lambda step: step < last and is_kept(), naming
                )
                stack.callback(publisher.stop)
                for step, root in store.roots().items():
                    publisher.add(step, store.path(step, root))
                runner = materials.allocation.wrap(exact, checkpoint_steps(materials.spec))
                trainer = Trainer(materials, runner, session.journal, heartbeat, session.stopped, publisher.add)
                train = partial(self._train_cautiously, trainer, task) if exact is materials.trainer else trainer.train
                is_trained = materials.allocation.retry(train)
            if is_trained:
                if jobs and heartbeats:
                    jobs.free_slot(name)
                    heartbeats.finish()
                publisher.finish()
                self._register(name, materials, publisher.roots, is_kept())
        return True

    def _heartbeat_sender(self, name: bytes, task: Task) -> Callable[[int, int], None]:
        """Return the function that posts a step's loss. Steps other than the first and the last are left out if their
        fees or the node's rate limit are better spent otherwise."""
        session, ends, sent = self.session, (1, task.spec.steps), count(1)
        allowance = task.estimate.gas * task.price // REPORTS_SHARE
        reported = cache(partial(session.chain.read, tasks.PROGRESS, name))
        is_failing = False

        def send(step: int, bits: int) -> None:
            nonlocal is_failing
            try:
                with due_at(task.deadline):
                    if reported() is not None and step < reported().step:
                        return
                    if step not in ends and (
                        session.is_rate_limited or next(sent) * session.figures.last_fees.get(HEARTBEAT, 0) > allowance
                    ):
                        return
                    session.post("tasks", tasks.Heartbeat(name, step, bits))
                is_failing = False
            except ClientError as error:
                if not is_failing:
                    session.journal.warn("heartbeat_lost", error=str(error))
                is_failing = True

        return send

    def _training_runner(self, materials: Materials) -> StepRunner:
        """Return the runner for the steps after the last checkpoint on disk."""
        return materials.trainer

    def _keeps(self, name: bytes, materials: Materials) -> bool:
        """Return whether the states of a task stay here until somebody needs them."""
        return self._serves(name) or self.shelf.takes(materials)

    def _serves(self, name: bytes) -> bool:
        """Return whether verifiers get the URL of this solver's folder, which they do not for a private task."""
        return bool(self.states_url) and find_readers(self.session, name) is None

    def _train_cautiously(self, trainer: Trainer, task: Task) -> bool:
        """Train with ordinary kernels where the task allows them, as long as that is safe; else exactly."""
        materials, notebook = trainer.materials, self.auditor.notebook
        name, spec = materials.task, materials.spec
        if spec.mode != tasks.TOLERANT or notebook.read(name, TRAINED_EXACTLY) is not None:
            return trainer.train()
        if reason := explain_risk(task, self.session.chain.read(system.PARAMETERS).market):
            self.session.journal.warn("training_exactly", task=name.hex(), reason=reason)
            return trainer.train()
        meter = self.auditor.reporter.meter(name, spec)
        try:
            ordinary = materials.allocation.wrap(materials.learner, checkpoint_steps(spec))
            learner = CautiousLearner(ordinary, meter, spec, self.session.journal, materials.allocation)
            return replace(trainer, runner=learner).train()
        except DeviceMissing as error:
            self.session.journal.warn("training_exactly", task=name.hex(), reason=str(error))
            return trainer.train()
        except TooCoarse as error:
            self.session.journal.warn("training_exactly", task=name.hex(), step=error.step, reason=str(error))
            materials.store.forget_after(error.step)
            notebook.write(name, TRAINED_EXACTLY, b"")
            return False  # the next turn goes on from there

    def _register(self, name: bytes, materials: Materials, known: Mapping[int, bytes], is_kept: bool) -> None:
        """Register the proof. ``known`` has its states' blob roots by step. The node should have those blobs, or only
        the last one if the others are kept here."""
        session, spec = self.session, materials.spec
        manifest, blob = self._publish(name, materials, known, is_kept)
        roots = tuple(state.root for state in manifest.states)
        moved = self._measure(materials) if spec.mode == tasks.TOLERANT else ()
        if spec.mode == tasks.TOLERANT:
            session.journal.event("magnitudes", task=name.hex(), moved=[f"{to_float(one):.4g}" for one in moved])
        self._attach_losses(materials)
        session.call("proofs", proofs.RegisterProof(name, roots, moved, blob))
        session.journal.event("proof_registered", task=name.hex(), checkpoints=len(roots), manifest=blob.hex())

    def _republish(self, name: bytes, task: Task) -> bool:
        """Upload a proof that an earlier process registered, since the node that had it may be gone."""
        materials = self.materials(name, task)
        self._publish(name, materials, {}, self._keeps(name, materials))
        return True

    def _publish(
        self, name: bytes, materials: Materials, known: Mapping[int, bytes], is_kept: bool
    ) -> tuple[Manifest, bytes]:
        """Upload what the node lacks of a proof. Return its manifest, and the blob that the chain names."""
        session, spec = self.session, materials.spec
        shared = self._shared(name)
        self._share_start(materials)
        store, naming = materials.store, naming_of(session, name)
        if is_kept:
            known = {
                step: known.get(step) or naming(store.path(step, root), None) for step, root in store.roots().items()
            }
        manifest = upload_proof(shared, session.seed, name, spec, store, is_kept, known)
        if self._serves(name):
            manifest = change(manifest, url=f"{self.states_url}/{name.hex()}")
        blob = upload_manifest(shared, session.seed, manifest)
        if materials.program.newest.since == system.FIRST_RULES and find_readers(session, name) is None:
            blob = self._list_whole(materials, manifest, blob)
        self._published.add(name)
        return manifest, blob

    def _attach_losses(self, materials: Materials) -> None:
        """Upload the loss of every step, and name it on chain. The proof does not wait for that, or depend on it."""
        session, path = self.session, materials.folder / LOSS_FILE
        if not materials.program.program.metrics or session.chain.read(system.RUNTIME_VERSION) < tasks.CURVES_SINCE:
            return
        try:
            if path.exists() and session.chain.read(tasks.CURVES, materials.task) is None:
                session.post("tasks", tasks.AttachLosses(materials.task, session.chain.put_blob(path, session.seed)))
        except ClientError as error:
            session.journal.warn("losses_lost", task=materials.task.hex(), error=str(error))

    def _share_start(self, materials: Materials) -> None:
        if materials.start_state is not None:
            materials.start_state.share(materials.left_out)

    def _list_whole(self, materials: Materials, lean: Manifest, root: bytes) -> bytes:
        """Store what programs of release 0.1.0 expect of a task that they can read: a manifest of whole files, whose
        root is returned, and the last of these if 0.1.0 or 0.2.0 may have submitted the task: a result outlives it."""
        shared, seed = self._shared(materials.task), self.session.seed
        whole = list_whole(lean, root, materials.folder, materials.find)
        if whole.states == lean.states:
            return root
        last = whole.states[-1]
        needed = self.session.chain.read(tasks.NEEDS, materials.task) or system.FIRST_RULES
        is_newer = needed > RULES_OF_0_2_0
        if last != lean.states[-1] and not is_newer and not materials.spec.salt.startswith((INTERIM, READS_PARTIAL)):
            put_whole(shared, seed, materials.store.path(last.step, last.root), materials.find, last.blob)
        return upload_manifest(shared, seed, whole)

    def _measure(self, materials: Materials) -> tuple[int, ...]:
        """Return each segment's magnitude, for a tolerant proof."""
        store, known = materials.store, materials.store.roots()
        ruler = Ruler(materials.program, materials.trainer.executor.backend)
        states = (store.load(step, known[step]) for step in checkpoint_steps(materials.spec))
        return tuple(materials.allocation.run(ruler.measure, start, end) for start, end in pairwise(states))

    def _answer(self, name: bytes, task: Task) -> bool:
        """Dispute what verifiers falsely report of a tolerant task."""
        if task.spec.mode != tasks.TOLERANT:
            return False
        self.materials(name, task)
        return answer_reports(self.auditor, name, task)

    def _defend(self, name: bytes, task: Task) -> bool:
        """Place the states that are demanded, and answer every dispute in which it is this worker's turn."""
        if self._deliver(name, task):
            return True
        if self._answer(name, task):
            return True
        return play_disputes(self.session, name, partial(self._player, name, task))

    def _deliver(self, name: bytes, task: Task) -> bool:
        return deliver(self.session, self._shared(name), name, task, self.materials(name, task).store)

    def _shared(self, name: bytes) -> Blobs:
        """Return the blob store for this solver's states of a task."""
        return blobs_of(self.session, name)

    def _player(self, name: bytes, task: Task, dispute: Dispute, game: Game) -> Player:
        key = (name, dispute.attempt, dispute.segment)
        proof: Proof | None = self.session.chain.read(proofs.PROOFS, name)
        if proof is None:
            raise CallFailed(f"task {name.hex()} is disputed but has no proof")
        if dispute.kind == disputes.REPORT:
            return self.auditor.player(name, task.spec, proof, dispute, game)
        if key not in self._players and dispute.kind == disputes.MAGNITUDE:
            self._players[key] = self._measurer(self.materials(name, task), proof, dispute.segment, game.claim.job)
        if key not in self._players:
            materials, segment = self.materials(name, task), dispute.segment
            job = segment_job(task.spec, proof.checkpoints, segment)
            start = materials.store.load(job.first_step, job.start) if segment else materials.start()
            self._players[key] = Defender(self._tracer(materials, segment, job, start))
        return self._players[key]

    def _measurer(self, materials: Materials, proof: Proof, segment: int, job: Job) -> Defender:
        """Return the player that defends this solver's claim of a segment's magnitude."""
        steps, ruler = checkpoint_steps(materials.spec), Ruler(materials.program, materials.trainer.executor.backend)
        start, end = (materials.store.load(steps[at], proof.checkpoints[at]) for at in (segment - 1, segment))
        said = proof.magnitudes[segment - 1]
        return Defender(self._magnitude_tracer(ruler, job, ruler.lay_out(start, end), said))

    def _tracer(self, materials: Materials, segment: int, job: Job, start: State) -> ExecutorTracer:
        """Return the replay from which a dispute about a segment is answered."""
        return ExecutorTracer(materials.runner(segment), job, start)

    def _magnitude_tracer(self, ruler: Ruler, job: Job, state: State, magnitude: int) -> ExecutorTracer:
        """Return the measurement from which a dispute about a registered ``magnitude`` is answered."""
        return ExecutorTracer(ruler.runner, job, state)

    def _forget(self, jobs: tuple[bytes, ...]) -> None:
        for name in set(self._materials) - set(jobs):
            del self._materials[name]
        for key in [key for key in self._players if key[0] not in jobs]:
            del self._players[key]
        self._published.intersection_update(jobs)
        self.auditor.forget(set(jobs))


def _deadline_of(task: Task) -> int:
    """Return the clock height by which a task's solver must act; disputes come before everything."""
    return -1 if task.status == DISPUTED else task.deadline
