"""Training a task: from the last checkpoint on disk to the end, with heartbeats on the way."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np

from solvent.ml.training.checkpoints.checkpoint_writer import CheckpointWriter
from solvent.ml.training.checkpoints.loss_log import LossLog
from solvent.ml.training.proof import checkpoint_steps
from solvent.ml.training.replay import Runner, keep_unchanged, replay
from solvent.ml.training.tensors import Tensors, has_nan
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.ml.workers.inputs.task_inputs import TaskInputs
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.pallets.tasks import MAXIMUM_CURVE_STEPS, segment_job

HEARTBEAT_SECONDS = (0.2, 30.0)
"""Shortest and longest time between heartbeats; in between, a tenth of the time trained so far: each costs a fee."""

Heartbeat = Callable[[int, int], None]
"""heartbeat(steps done, bits of the last loss)."""
Saved = Callable[[int, Path, bytes], None]
"""saved(step, its checkpoint's file, the root of that)."""


@dataclass(frozen=True)
class Trainer:
    """Trains one task; ``runner`` decides how a step is computed (honestly, or not)."""

    task_inputs: TaskInputs
    runner: Runner
    log: EventLog
    heartbeat: Heartbeat
    stopped: Callable[[], bool]
    saved: Saved

    def train(self) -> bool:
        """Bring the checkpoints on disk up to the last step; False when told to stop before. Resumable at any time."""
        task_inputs = self.task_inputs
        with CheckpointWriter(task_inputs.store, find_untouched(task_inputs.program), task_inputs.left_out) as saver:
            return self._advance(saver, self._begin(saver))

    def _begin(self, saver: CheckpointWriter) -> int:
        """Load the last state on disk, or else the first one, and return its step."""
        last = self.task_inputs.store.last()
        if last is None:
            step = checkpoint_steps(self.task_inputs.spec)[0]
            state = initial_state(self.task_inputs)
        else:
            step, _, state = last
            spec = self.task_inputs.spec
            is_inherited = spec.base and step == spec.first_step  # see `solvent.ml.workers.inputs.own_start`
            if not is_inherited:
                self.log.event("resumed", step=step, steps=spec.steps)
        saver.begin(state)
        if last is None:
            saver.save(step, self._on_saved)
        self.runner.load(state)
        return step

    def _on_saved(self, step: int, root: bytes, blob: bytes, loss: float | None = None) -> None:
        self.saved(step, self.task_inputs.store.path(step, root), blob)
        if loss is not None:
            self.log.event("checkpoint", step=step, root=root.hex(), loss=loss)

    def _advance(self, saver: CheckpointWriter, step: int) -> bool:
        """Train from a step to the end. Return False if told to stop before."""
        checkpoints = checkpoint_steps(self.task_inputs.spec)
        first = checkpoints[0]
        end = checkpoints[-1]
        segment_ends = frozenset(checkpoints)
        began = time.monotonic()
        last_heartbeat = began
        shortest, longest = HEARTBEAT_SECONDS
        losses = LossLog(self.task_inputs.folder, step - first) if end - first <= MAXIMUM_CURVE_STEPS else None
        latest = Tensors()  # the metrics with a loss, which stand in for those of a last batch without labels
        while step < end:
            if self.stopped():
                self.log.event("stopped_training", step=step)
                return False
            saver.check()
            metrics = self.runner.advance(step)
            step += 1
            now = time.monotonic()
            interval = min(longest, max(shortest, (now - began) / 10))
            is_due = now - last_heartbeat > interval or step in (first + 1, end)
            if not math.isnan(loss_of(metrics)):
                latest = metrics
            if metrics and is_due:  # a task that only merges models has no loss
                last_heartbeat = now
                is_unlabelled = step == end and latest and latest is not metrics and not has_nan(self.runner.state())
                self.heartbeat(step - first, loss_bits(latest if is_unlabelled else metrics))
            if metrics and losses:
                losses.add(loss_bits(metrics))
            if step in segment_ends:
                if losses:
                    losses.flush()
                saver.take(self.runner.state)
                saver.save(step, partial(self._on_saved, loss=loss_of(metrics)))
        return True


def initial_state(task_inputs: TaskInputs) -> Tensors:
    """Return the state of the first checkpoint: that of the task's base, or what the init program makes of it and the
    seed."""
    start = task_inputs.start()
    if task_inputs.init_program is None:
        return start
    room = keep_unchanged(task_inputs.init_program, start, 1)
    state = replay(task_inputs.initializer, segment_job(task_inputs.spec, (), 0), start, room)
    task_inputs.initializer.executor.release()
    return state


def loss_of(metrics: dict[str, np.ndarray]) -> float:
    """Return the metric ``loss``, else the first one; NaN where a program reports none."""
    if not metrics:
        return float("nan")
    value = metrics["loss"] if "loss" in metrics else next(iter(metrics.values()))
    return float(np.asarray(value).reshape(-1)[0])


def loss_bits(metrics: dict[str, np.ndarray]) -> int:
    """Return the loss as f32 bits, which heartbeats carry."""
    return int(np.float32(loss_of(metrics)).view(np.uint32))
