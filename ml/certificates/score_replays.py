"""Running a certified score's own program on its published rows.

That shows what the program gives, without any worker. It does not make the score checked: the publisher chose the rows
and wrote the program, which may copy the labels.
"""

from __future__ import annotations

import numpy as np

from solvent.certificates import Verified
from solvent.certificates.claims import Standing
from solvent.certificates.evidence import count
from solvent.certificates.score_findings import assume_workers, name_score
from solvent.certificates.scores import Score
from solvent.ml.certificates.replay_ends import validate_scored
from solvent.ml.certificates.replay_inputs import InputFinder
from solvent.ml.certificates.segments import StepListener, TaskReplay, require_replayable, run_segments
from solvent.ml.exact.backend import Backend
from solvent.ml.training.tensors import DTYPES, Tensors


def plan_score(score: Score, limit: int | None, finder: InputFinder) -> TaskReplay:
    """Plan the first ``limit`` segments of a score, or all. Raises `CannotReplay` or `InvalidCertificate`.

    Its initialization is left out: `prove_score` has shown that it ends in the state of `build_first_state`.
    """
    segments = range(1, score.task.segments.stop)[:limit]
    require_replayable(score.certified, score.task, segments)
    inputs = finder.find(score.task)
    return TaskReplay(score.certified, score.task, segments, lambda: inputs)


def build_first_state(replay: TaskReplay, model: Tensors) -> Tensors:
    """Return a model's tensors with an evaluation's empty tables and counters."""
    state = replay.get_programs(replay.segments[0]).first.start_state
    return model | {name: np.zeros(kind.shape, DTYPES[kind.dtype]) for name, _, kind in state if name not in model}


def rescore(score: Score, replay: TaskReplay, state: Tensors, backend: Backend, on_step: StepListener) -> None:
    """Run a plan from its first ``state``. A whole one must end in the folder's results. Raises as `run_segments`."""
    end = run_segments(replay, state, backend, on_step)
    if replay.reaches_end:
        validate_scored(score, end)


def report_score(verified: Verified, score: Score, replay: TaskReplay) -> None:
    """Add a replay that has matched to the findings."""
    findings = verified.findings
    if not replay.reaches_end:
        findings.remark(score.path, f"you replayed only {count(len(replay.segments), 'segment')} of its program")
        return
    findings.record_replay(score.path)
    how = "you replayed it bit for bit, but its program and rows are the publisher's"
    if any(doubt.subject == score.path for doubt in findings.doubts):
        findings.remark(score.path, how)
    else:
        findings.record(score.path, Standing.PUBLISHER, how)
    findings.established.append(f"On this machine, the program of {name_score(score)} gives its results bit for bit.")
    findings.drop_assumptions([assume_workers(score)])
