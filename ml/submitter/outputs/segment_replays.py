"""The replays of `solvent task verify`: choosing segments, replaying them, and keeping the findings on disk."""

from __future__ import annotations

from solvent.ml.submitter.tasks.results import keep_end
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import replay
from solvent.ml.workers.audit.result_cache import ResultCache
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.proved_task import ProvedTask
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.tasks import TaskSpec, first_segment, segment_count
from solvent.runtime.trees import hash_tagged


def count_segments(spec: TaskSpec) -> int:
    """Count as a certificate does: the initialization is a segment, unless the task continues another one."""
    return segment_count(spec) - first_segment(spec)


def choose_segments(task_id: bytes, spec: TaskSpec, sample_size: int | None, secret_key: bytes) -> list[int]:
    """Return the segments to replay: all, or else the initialization, the last one and a secret sample of the others.

    The last one is always included, because a solver can plant weights there without any training.
    """
    first = first_segment(spec)
    last = segment_count(spec) - 1
    if sample_size is None or sample_size >= last:
        return list(range(first, last + 1))
    # The solver cannot predict this draw, and a repeated call makes the same one.
    randomness = hash_tagged(b"solvent:recheck", secret_key + task_id)
    drawn = proofs.draw_segments(randomness, last, sample_size - 1)
    return [*drawn[first:], last]


class SegmentReplays:
    """Replays segments of one task's proof, and remembers across restarts which of them hold. Mutable."""

    def __init__(self, task_id: bytes, auditor: Auditor, cache: ResultCache) -> None:
        self._task_id = task_id
        self._auditor = auditor
        self._cache = cache
        self._proof: Proof | None = None
        self.findings: dict[int, bool] = {}
        """Replayed segment -> whether it ended in the registered root."""

    @property
    def false_segment(self) -> int | None:
        """The segment whose replay ended in another root than the solver registered, if any."""
        return next((segment for segment, holds in self.findings.items() if not holds), None)

    def load_findings(self, spec: TaskSpec, attempt: int, proof: Proof | None) -> None:
        """Read what an interrupted check of the same attempt has found.

        On another fork, or under a reused task id, that attempt's ``proof`` may claim other roots than were replayed.
        """
        current = proof if proof is not None and proof.attempt == attempt else None
        if self.findings and current in (None, self._proof):
            return
        self._proof = current
        self.findings = {}
        for segment in range(segment_count(spec)):
            stored = self._cache.read(self._task_id, _finding_key(attempt, segment))
            if stored and (current is None or stored[1:] == _join_claimed_roots(current, segment)):
                self.findings[segment] = bool(stored[0])

    def list_remaining(self, spec: TaskSpec, proof: Proof, chosen: list[int], is_chained: bool) -> list[int]:
        """Return those of the ``chosen`` segments that must still be replayed.

        If they are chained, each starts from the end of the one before. An interrupted check then goes back to the
        latest start state that is on disk.
        """
        remaining = [segment for segment in chosen if segment not in self.findings]
        if not is_chained or not remaining:
            return remaining
        resume_at = self._find_stored_start(spec, proof, remaining[0])
        return [segment for segment in chosen if segment >= resume_at]

    def _find_stored_start(self, spec: TaskSpec, proof: Proof, latest: int) -> int:
        """Return the last segment up to ``latest`` whose start state is on disk; 0 if there is none."""
        stored_roots = self._auditor.inputs_of(self._task_id, spec).store.roots()
        steps = checkpoint_steps(spec)
        for segment in range(latest, 0, -1):
            if stored_roots.get(steps[segment - 1]) == proof.checkpoints[segment - 1]:
                return segment
        return 0

    def replay(self, proved: ProvedTask, segment: int, is_chained: bool) -> None:
        """Replay a segment, and keep what a dispute or the next segment starts from. Raises `StateMissing`."""
        spec = proved.spec
        proof = proved.proof
        auditor = self._auditor
        inputs = auditor.inputs_of(proved.id, spec)
        start = inputs.start() if segment == first_segment(spec) else auditor.state_before(proved, segment)
        job = tasks.segment_job(spec, proof.checkpoints, segment)
        end = replay(auditor.runner(proved.id, spec, segment), job, start)
        root = compute_state_root(end)
        holds = root == proof.checkpoints[segment]

        # The state is stored before the finding, so a crash in between only repeats this segment.
        if not holds:
            auditor.keep_state(proved, segment, start, is_disputed=True)
        elif segment + 1 == len(proof.checkpoints):
            keep_end(proved.id, root, end)
        elif is_chained:
            auditor.keep_state(proved, segment + 1, end, is_disputed=True)
        self.findings[segment] = holds
        finding = bytes([holds]) + _join_claimed_roots(proof, segment)
        self._cache.write(proved.id, _finding_key(proof.attempt, segment), finding)

        if segment > 0 and self.false_segment is None:  # no dispute will need this start state
            inputs.store.path(job.first_step, job.start).unlink(missing_ok=True)


def _join_claimed_roots(proof: Proof, segment: int) -> bytes:
    """Return the roots that a proof claims before and after a segment. The task's id fixes the start of segment 0."""
    return b"".join(proof.checkpoints[max(segment - 1, 0) : segment + 1])


def _finding_key(attempt: int, segment: int) -> str:
    return f"holds-{attempt}-{segment}"
