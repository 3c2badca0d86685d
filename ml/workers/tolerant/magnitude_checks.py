"""Checking the magnitudes that a tolerant solver claims: how far each segment moved the state.

A worker that has the states for another reason also checks their magnitude. Whistleblowers also *survey* a range of
segments that nobody drew, which needs only the checkpoints and no replay. One wrong magnitude suffices, and is cached.
"""

from __future__ import annotations

from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.tolerant.magnitudes import MagnitudeMeter, to_float
from solvent.ml.training.hashing import list_roots
from solvent.ml.training.replay import State
from solvent.ml.workers.audit.commit_reveal import Misstated
from solvent.ml.workers.audit.replaying import Replayer
from solvent.ml.workers.audit.result_cache import proof_note
from solvent.ml.workers.proved_task import ProvedTask
from solvent.runtime.codec import decode, encode
from solvent.runtime.pallets import proofs
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.random_draws import derive_number
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.job import Job

SURVEYED_BYTES = 256 * 1024 * 1024
"""The bytes of checkpoints that a survey of one proof fetches. It always fetches those around one segment."""


class MagnitudeChecker:
    """Checks magnitudes by replays. Mutable: it keeps the meters of its tasks, which can be rebuilt."""

    def __init__(self, replayer: Replayer) -> None:
        self.replayer = replayer
        self._meters: dict[bytes, MagnitudeMeter] = {}

    def forget(self, task_ids: set[bytes]) -> None:
        """Drop the cached data of all tasks except these."""
        for task_id in set(self._meters) - task_ids:
            self._meters.pop(task_id, None)

    def find(self, task_id: bytes, attempt: int) -> Misstated | None:
        """Return the segment of a proof that was found to be misstated."""
        proof: Proof | None = self.replayer.session.chain.read(proofs.PROOFS, task_id)
        if proof is None or proof.attempt != attempt:
            return None
        data = self.replayer.result_cache.read(task_id, proof_note("misstated", proof))
        return None if data is None else decode(data, Misstated)

    def check(self, proved: ProvedTask, segment: int, start: State, end: State) -> None:
        """Compare a segment's claimed magnitude with its states, and cache the first that is wrong."""
        claimed = proved.proof.magnitudes[segment - 1]
        measured = self.replayer.run(proved.id, self.meter(proved.id, proved.spec).measure, start, end)
        if claimed == measured or self.find(proved.id, proved.proof.attempt) is not None:
            return
        self.replayer.keep_state(proved, segment, dict(start), is_disputed=True)
        self.replayer.keep_state(proved, segment + 1, dict(end), is_disputed=True)
        misstated = Misstated(segment, list_roots(start), list_roots(end))
        self.replayer.result_cache.write(proved.id, proof_note("misstated", proved.proof), encode(misstated))
        fields = {"said": to_float(claimed), "found": to_float(measured)}
        self.replayer.session.log.event("magnitude_misstated", task=proved.id.hex(), segment=segment, **fields)

    def survey(self, proved: ProvedTask) -> None:
        """Check as many consecutive segments as `SURVEYED_BYTES` allow, from a position that no solver can predict.
        Raises `StateMissing`."""
        count = len(proved.proof.magnitudes)
        size = sum(kind.bytes for _, _, kind in self.replayer.runner(proved.id, proved.spec, 1).steps.first.state)
        length = min(count, max(1, SURVEYED_BYTES // max(size, 1)))
        secret = hash_tagged(b"solvent:recheck", self.replayer.session.secret_key + proved.id)
        first = 1 + derive_number(secret, b"survey", count - length + 1)
        end = self.replayer.state_before(proved, first)
        for segment in range(first, first + length):
            start = end
            end = self.replayer.state_before(proved, segment + 1)
            self.check(proved, segment, start, end)
        self.replayer.session.log.event("surveyed", task=proved.id.hex(), first=first, segments=length)

    def tracer(self, proved: ProvedTask, segment: int, job: Job) -> ExecutorTracer:
        """Return the tracer for a dispute about a segment's magnitude. Raises `StateMissing`."""
        magnitude_meter = self.meter(proved.id, proved.spec)
        start = self.replayer.state_before(proved, segment)
        end = self.replayer.state_before(proved, segment + 1)
        return ExecutorTracer(magnitude_meter.runner, job, magnitude_meter.lay_out(start, end))

    def meter(self, task_id: bytes, spec: TaskSpec) -> MagnitudeMeter:
        """Return a task's meter. All its disputes share one, since each has buffers of three times the state."""
        if task_id not in self._meters:
            task_inputs = self.replayer.inputs_of(task_id, spec)
            # A backend serves one thread at a time, and that of the task's runner may be replaying another segment.
            backend = task_inputs.allocation.backend(task_inputs.threads)
            self._meters[task_id] = MagnitudeMeter(task_inputs.program, backend)
        return self._meters[task_id]
