"""The scores of evaluations, which a node computes from their final states when somebody asks.

A solver wrote the state's file and a submitter's program filled its tables, and their metrics can take seconds. So the
node only copies the file, and a child process reads it (`solvent.certificates.state_score`), one at a time.
"""

from __future__ import annotations

import json
import logging
import math
import re
import sys
from contextlib import aclosing
from subprocess import CalledProcessError
from tempfile import NamedTemporaryFile
from typing import NamedTuple

import trio
from cachetools import FIFOCache

from solvent.formats.evaluation_format import is_evaluation
from solvent.formats.state_files import MAX_MANIFEST_BYTES, PARTIAL_PREFIX, Manifest
from solvent.rpc.answers.tasks import ScoreJson, ScoreStatus
from solvent.rpc.node_view import NodeView
from solvent.rpc.views import pruned_tasks
from solvent.runtime.codec import decode
from solvent.runtime.errors import CodecError, SolventError
from solvent.runtime.pallets import groups, tasks

COMMAND = (sys.executable, "-P", "-m", "solvent.certificates.state_score")
MAX_FILE_BYTES = 256 * 1024 * 1024
"""The tables take at most 12 MB, and a partial file has little else."""
MAX_WAITING = 256
MAX_CACHED = 4096
TIMEOUT_SECONDS = 120.0
RETRY_SECONDS = 30.0
"""How long missing files are not looked for again. A solver that still has them uploads what its node was asked for."""

logger = logging.getLogger("solvent.rpc")


class SettledState(NamedTuple):
    """All that a score depends on."""

    manifest: bytes
    root: bytes
    rows: int


class CachedScore(NamedTuple):
    """A score, and the node's time at which it is computed again."""

    score: ScoreJson
    expires: float


class Scores:
    """One node's scores. Mutable; they are computed while `run` is running."""

    def __init__(self, node: NodeView) -> None:
        self._node = node
        self._cached: FIFOCache[SettledState, CachedScore] = FIFOCache(MAX_CACHED)
        self._waiting: list[SettledState] = []
        self._wake = trio.Event()

    def get(self, task_id: bytes) -> ScoreJson | None:
        """Return what is known of an evaluation's score, and have it computed if need be. None for any other task."""
        state = self._node.ledger.state()
        task = tasks.TASKS.get(state, task_id)
        if task is None or not is_evaluation(task.spec.scalar_names):
            return None
        if groups.READERS.contains(state, task_id):
            return _without_score("private")
        result = pruned_tasks.result_of(state, task_id, task)
        if result is None:
            return _without_score("unsettled")
        if task.spec.mode != tasks.EXACT:  # audits would not have checked the bits of its tables
            return _without_score("invalid")

        manifest = bytes.fromhex(result["manifest"].removeprefix("0x"))
        settled = SettledState(manifest, task.final_root, task.spec.data.sample_count)
        cached = self._cached.get(settled)
        is_due = cached is None or cached.expires <= self._node.now()
        if is_due and settled not in self._waiting and len(self._waiting) < MAX_WAITING:
            self._waiting.append(settled)
            self._wake.set()
        return cached.score if cached else _without_score("computing")

    async def run(self) -> None:
        """Compute the scores that were asked for, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            await self.compute_waiting()

    async def compute_waiting(self) -> None:
        """Compute the scores that were asked for so far, in that order."""
        while self._waiting:
            settled = self._waiting[0]
            score = await self._compute(settled)
            expires = self._node.now() + RETRY_SECONDS if score["status"] == "unavailable" else math.inf
            self._cached[settled] = CachedScore(score, expires)
            del self._waiting[0]

    async def _compute(self, settled: SettledState) -> ScoreJson:
        try:
            with trio.fail_after(TIMEOUT_SECONDS):
                return await self._score_manifest(settled)
        except CodecError:
            return _without_score("invalid")
        except (SolventError, trio.TooSlowError):
            return _without_score("unavailable")
        except Exception as error:  # whatever fails here must not stop the node
            details = error.stderr.decode(errors="replace")[-500:] if isinstance(error, CalledProcessError) else ""
            logger.warning("cannot compute the score of state %s: %r %s", settled.root.hex(), error, details)
            return _without_score("unavailable")

    async def _score_manifest(self, settled: SettledState) -> ScoreJson:
        """Score the partial file, which omits the weights, if the manifest names one. Otherwise score the full file."""
        manifest = await self._read_manifest(settled.manifest)
        if partial := re.fullmatch(f"{PARTIAL_PREFIX}([0-9a-f]{{64}})", manifest.url):
            manifest = await self._read_manifest(bytes.fromhex(partial[1]))
        if not manifest.states:
            return _without_score("invalid")
        stored = manifest.states[-1]
        if stored.size > MAX_FILE_BYTES:  # before peers are asked for it
            return _without_score("too_large")
        blob = await self._node.find_blob(stored.blob)
        if blob.size != stored.size:
            return _without_score("invalid")

        with NamedTemporaryFile(prefix="solvent-score-") as file:
            async with aclosing(blob.read(0, blob.size)) as pieces:
                async for piece in pieces:
                    await trio.to_thread.run_sync(file.write, piece)
            file.flush()
            command = [*COMMAND, file.name, settled.root.hex(), str(settled.rows)]
            child = await trio.run_process(command, capture_stdout=True, capture_stderr=True)
        score = json.loads(child.stdout)
        if score is None:
            return _without_score("invalid")
        return {"status": "scored", "scorer": score["scorer"], "metrics": score["metrics"]}

    async def _read_manifest(self, root: bytes) -> Manifest:
        """Raises `CodecError` if the blob is no manifest. Of a long one, only enough is read to tell that."""
        blob = await self._node.find_blob(root)
        async with aclosing(blob.read(0, min(blob.size, MAX_MANIFEST_BYTES + 1))) as pieces:
            content = b"".join([piece async for piece in pieces])
        return decode(content, Manifest, MAX_MANIFEST_BYTES)


def _without_score(status: ScoreStatus) -> ScoreJson:
    return {"status": status, "scorer": None, "metrics": None}
