"""Pinned blobs: those that the chain names, which the store must not evict even if it has only fetched them."""

from __future__ import annotations

from collections.abc import Mapping

from solvent.node.blobs.catalog import list_keys
from solvent.node.blobs.eviction import CACHED
from solvent.runtime.pallets import blobs, proofs, tasks
from solvent.runtime.pallets.proofs.demands import BACKLOG
from solvent.runtime.pallets.tasks.calls import start_items
from solvent.runtime.state import State


def find_pinned(state: State, owners: Mapping[bytes, str], holder: bytes = b"") -> set[bytes]:
    """Return those of the stored blobs (root -> owner's address) that must not be evicted.

    These are the inputs and manifests of open tasks, the blobs that the node's ``holder`` has a seat for, and uploads
    that an open task starts from or a committee has yet to fetch. It does not matter who uploaded them.
    `solvent.node.blobs.retention` keeps what else open tasks need.
    """
    named: set[bytes] = set()
    for task in tasks.list_open(state):
        record = tasks.require_task(state, task)
        named |= {record.spec.data_blob, record.spec.scalars_blob}
        proof = proofs.PROOFS.get(state, task)
        if proof is not None:
            named.add(proof.manifest)
    awaited = find_starts(state)
    for placement_id, placement in blobs.PLACEMENTS.items(state):
        if any(seat.holder == holder for seat in placement.seats):
            named |= {item.root for item in blobs.ITEMS.get(state, placement_id) or ()}
        elif placement.status in (blobs.PlacementStatus.DRAWING, blobs.PlacementStatus.PLACING):
            awaited |= {item.root for item in blobs.ITEMS.get(state, placement_id) or ()}
    return {root for root, owner in owners.items() if root in named or (owner != CACHED and root in awaited)}


def find_starts(state: State) -> set[bytes]:
    """Return the blobs that open tasks start from: tensors, or the encrypted blobs of a private task."""
    return {item.root for task in tasks.list_open(state) for item in start_items(state, task)}


def find_delivered(state: State) -> set[bytes]:
    """Return the tensors of demanded states that committees hold, and that no other placement waits for."""
    delivered, awaited = set[bytes](), set[bytes]()
    for placement_id, placement in blobs.PLACEMENTS.items(state):
        is_delivered = placement.status == blobs.PLACED and blobs.FALLBACKS.contains(state, placement_id)
        (delivered if is_delivered else awaited).update(
            item.root for item in blobs.ITEMS.get(state, placement_id) or ()
        )
    return delivered - awaited


def owes_states(state: State, address: str) -> bool:
    """Return whether a demand for a state is open against an account, or against one whose proxy it is."""
    return any(address in list_keys(state, solver) for solver in BACKLOG.keys(state))
