"""The exploit search's check that a private task publishes no more than ``docs/guides/private-data.md`` lists.

The secrets are the samples and trained checkpoints of the honest submitter's private tasks. They leak if

- two neighbouring values are in a call, or in a blob that is plain or opens with the coalition's key;
- a worker publishes a loss or a proof of another account's task that reads them. That account chose the program, and
  so can encode them in any way.

The moves in a private task's own disputes are exempt: the runtime decides what they open.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

import numpy as np

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Sent
from solvent.bench.market.harness.tasks import build_task, key_of
from solvent.bench.market.profit.findings import LEAK, Fault
from solvent.bench.market.profit.world import LEADER, SECRET_DATASET, SUBMITTER, World
from solvent.ml.privacy.encryption import is_sealed, unseal
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import StepRunner, replay
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.runtime.codec import encode
from solvent.runtime.pallets import disputes, tasks

VALUE_BYTES = 4
PAIR_BYTES = 2 * VALUE_BYTES
"""A single value would also turn up by chance."""


class LeakCheck:
    """Follows what one game publishes. Mutable."""

    def __init__(self, world: World) -> None:
        self.market = world.market
        self._secret_task = build_task(world.plain_terms()._replace(dataset=SECRET_DATASET), {})
        self._private: dict[bytes, tasks.TaskSpec] = {}
        self._computed: list[tasks.TaskSpec] = []
        """Other accounts' tasks of which a result is public."""
        self._calls: list[bytes] = []

    def observe(self, events: Sequence[Any], sent: Sequence[Sent]) -> None:
        """Note the calls and events of a block."""
        for event in events:
            kind = type(event).__name__
            if kind not in ("Submitted", "Progressed", "ProofRegistered"):
                continue
            task = self.market.task(event.task)
            if task.submitter != account(SUBMITTER):
                if kind != "Submitted":
                    self._computed.append(task.spec)
            elif task.spec.data.root == self._secret_task.spec.data.root:
                self._private[event.task] = task.spec
        if self._private:
            self._calls += [encode(extrinsic.call) for extrinsic in sent if not self._is_exempt(extrinsic)]

    def list_faults(self) -> Iterator[Fault]:
        """Yield the leaks of a game that is over."""
        if not self._private:
            return
        checkpoints = [state for spec in self._private.values() for state in self._train(spec)]
        if any(spec.data.root == self._secret_task.spec.data.root for spec in self._computed):
            yield Fault(LEAK, "samples", detail="another account's task has read them")
        if {spec.start for spec in self._computed}.intersection(map(compute_state_root, checkpoints)):
            yield Fault(LEAK, "weights", detail="another account's task has read them")
        secrets = {
            "samples": self._secret_task.inputs.fields["x"].tobytes(),
            "weights": b"".join(state["w"].tobytes() for state in checkpoints),
        }
        for place, contents in (("a call", self._calls), ("a blob", list(self._read_blobs()))):
            public = np.sort(_list_pairs(b"".join(contents), stride=1))
            for name, secret in secrets.items():
                pairs = _list_pairs(secret, stride=VALUE_BYTES)
                if np.any(public.searchsorted(pairs, "left") < public.searchsorted(pairs, "right")):
                    yield Fault(LEAK, name, detail=f"they are in {place}")

    def _is_exempt(self, extrinsic: Sent) -> bool:
        if not extrinsic.ok or not isinstance(extrinsic.call, disputes.Play):
            return False
        return self.market.dispute(extrinsic.call.dispute).task in self._private

    def _train(self, spec: tasks.TaskSpec) -> Iterator[Tensors]:
        """Yield a private task's checkpoints, except the first, which follows from its public seed."""
        tiny = self._secret_task
        state: Tensors = {}
        roots: list[bytes] = []
        for segment in range(tasks.segment_count(spec)):
            job = tasks.segment_job(spec, tuple(roots), segment)
            program = tiny.program if segment else tiny.init_program
            state = replay(StepRunner(program, job, tiny.inputs), job, state)
            roots.append(compute_state_root(state))
            if segment:
                yield state

    def _read_blobs(self) -> Iterator[bytes]:
        """Yield every blob that was ever served, and what the coalition can decrypt of it."""
        for blob in list(self.market.hosts.blobs.values()):
            yield blob
            if is_sealed(blob):
                with suppress(ArtifactError):
                    yield b"".join(unseal((key_of(LEADER),), blob))


def _list_pairs(content: bytes, stride: int) -> np.ndarray:
    """Return the `PAIR_BYTES` at every ``stride``-th offset, as integers."""
    count = max((len(content) - PAIR_BYTES) // stride + 1, 0)
    return np.ndarray((count,), "<u8", content, strides=(stride,))
