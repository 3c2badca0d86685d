"""Refusing a task whose data holders could not store, before it is paid.

The chain checks that only in the call after the payment, and cancelling then loses the listing fee.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.client import Client
from solvent.ml.submitter.errors import ChainRefused
from solvent.runtime.pallets import blobs, system


def require_placeable(client: Client, blob_sizes: Sequence[int]) -> None:
    """Raise `ChainRefused` if the network has holders, and would not place blobs of these sizes with them."""
    limits = client.read(system.PARAMETERS).blobs
    if not limits.receipts:
        return
    sizes = [size for size in blob_sizes if size]
    if len(sizes) > limits.maximum_items or sum(sizes) > limits.maximum_bytes:
        raise ChainRefused(
            f"the task was not submitted: its samples, step scalars and start state take {sum(sizes):,} bytes in "
            f"{len(sizes):,} blobs, but this network's holders store at most {limits.maximum_bytes:,} bytes in "
            f"{limits.maximum_items:,} for one task; use fewer samples or a smaller model"
        )
    registered = len(client.read(blobs.ROSTER))
    if registered < limits.receipts:
        raise ChainRefused(
            f"the task was not submitted: its data needs {limits.receipts} holders, but this network has {registered}; "
            "try again when more nodes run with --holder"
        )
