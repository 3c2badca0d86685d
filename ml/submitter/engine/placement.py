"""Placing a task's data with holders or validators, and refusing before the payment what they could not store.

The chain checks that only in the call after the payment, and cancelling then loses the listing fee.
"""

from __future__ import annotations

from collections.abc import Sequence, Set

from solvent.client import Client
from solvent.ml.submitter.errors import ChainRefused
from solvent.ml.submitter.tasks.keepers import places_data
from solvent.runtime.pallets import blobs, system, tasks


def require_placeable(client: Client, blob_sizes: Sequence[int]) -> None:
    """Raise `ChainRefused` if the network places tasks' data, and would not place blobs of these sizes."""
    if not places_data(client):
        return
    limits = client.read(system.PARAMETERS).blobs
    sizes = [size for size in blob_sizes if size]
    if len(sizes) > limits.maximum_items or sum(sizes) > limits.maximum_bytes:
        keepers = "holders" if limits.receipts else "validators"
        hosting = "" if limits.receipts else ", or host a public task's files yourself (--data-url, --start-url)"
        raise ChainRefused(
            f"the task was not submitted: its samples, step scalars and start state take {sum(sizes):,} bytes in "
            f"{len(sizes):,} blobs, but this network's {keepers} store at most {limits.maximum_bytes:,} bytes in "
            f"{limits.maximum_items:,} for one task; use fewer samples or a smaller model{hosting}"
        )
    registered = len(client.read(blobs.ROSTER))
    if registered < limits.receipts:
        raise ChainRefused(
            f"the task was not submitted: its data needs {limits.receipts} holders, but this network has {registered}; "
            "try again when more nodes run with --holder"
        )


def build_placement(
    client: Client, spec: tasks.TaskSpec, data_size: int, hosted_roots: Set[bytes]
) -> tasks.PlaceData | tasks.PlaceUnhosted:
    """Return the call that places a submitted task's data. Validators are spared the blobs that URLs serve."""
    task_id = tasks.compute_task_id(spec)
    if not hosted_roots or client.read(system.PARAMETERS).blobs.receipts:
        return tasks.PlaceData(task_id, data_size)
    start = [
        spec.start if spec.start in hosted_roots else item.root for item in client.read(tasks.STARTS, task_id) or ()
    ]
    roots = (spec.data_blob, spec.scalars_blob, *start)
    return tasks.PlaceUnhosted(task_id, data_size, tuple(at for at, root in enumerate(roots) if root in hosted_roots))
