"""Fetching what a task's steps have reported besides the loss. Like the loss, it is the solver's word."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from solvent.certificates.saved_evidence import evidence_folder
from solvent.client import Client
from solvent.errors import BadAnswer, BlobFailed
from solvent.formats.state_files import split_metrics_root
from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.ml.submitter.tasks.private_tasks import readable_blobs
from solvent.ml.submitter.tasks.results import find_end
from solvent.ml.training.checkpoints.metric_log import MetricTable, measure_table
from solvent.ml.training.proof import find_partial_manifest, read_manifest
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import CheckedProgram


def fetch_metrics(client: Client, task_id: bytes, program: CheckedProgram) -> MetricTable | None:
    """Return the table of a task with the reports of this program; None if its solver has sent no valid one.

    It is kept on this machine, since a repeated `solvent.train` logs it again when the node may have deleted it.
    """
    task: tasks.Task | None = client.read(tasks.TASKS, task_id)
    if task is None:
        return None
    steps = task.spec.steps
    size = measure_table(program, steps)
    end = find_end(client, task_id) if size else None
    if end is None:
        return None
    path = _locate_table(task_id, end.manifest)
    with suppress(OSError, ArtifactError):
        return MetricTable(program, steps, path.read_bytes())
    try:
        blobs = readable_blobs(client, task_id)
        manifest = find_partial_manifest(blobs, read_manifest(blobs, end.manifest))
        _, root = split_metrics_root(manifest.url)
        if root is None:
            return None
        table = MetricTable(program, steps, blobs.get_blob(root, size))
    except (BlobFailed, BadAnswer, ArtifactError):
        return None
    with suppress(OSError):  # a full disk must not end a paid training
        write_atomically(path, table.content, PRIVATE)
    return table


def _locate_table(task_id: bytes, manifest: bytes) -> Path:
    """The manifest tells the attempts of a task apart."""
    return evidence_folder() / "metrics" / f"{task_id.hex()}-{manifest.hex()[:16]}.f32"
