"""Pinned blobs: those that the chain names, which the store must not evict even if it has only fetched them."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from solvent.node.blobs.catalog import list_keys
from solvent.node.blobs.eviction import CACHED
from solvent.runtime.pallets import blobs, proofs, tasks
from solvent.runtime.pallets.proofs.demands import BACKLOG
from solvent.runtime.pallets.tasks.placing import start_items
from solvent.runtime.state import State


def find_pinned(
    state: State, owners: Mapping[bytes, str], holder: bytes = b"", session_keys: Collection[bytes] = ()
) -> set[bytes]:
    """Return those of the stored blobs (root -> owner's address) that must not be evicted.

    These are the inputs and manifests of open tasks, the blobs that the node's ``holder`` has a seat for, the data and
    models that one of its ``session_keys`` has signed for, and uploads that an open task starts from or a committee has
    yet to fetch. It does not matter who uploaded them.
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
        is_holder = any(seat.holder == holder for seat in placement.seats)
        if is_holder or _is_kept(state, placement_id, placement, session_keys):
            named |= {item.root for item in blobs.ITEMS.get(state, placement_id) or ()}
        elif placement.status in (blobs.PlacementStatus.DRAWING, blobs.PlacementStatus.PLACING):
            awaited |= {item.root for item in blobs.ITEMS.get(state, placement_id) or ()}
    return {root for root, owner in owners.items() if root in named or (owner != CACHED and root in awaited)}


def _is_kept(state: State, placement_id: bytes, placement: blobs.Placement, session_keys: Collection[bytes]) -> bool:
    """Return whether a validator with one of these keys has signed for a lasting placement."""
    if not session_keys or not blobs.KEEPING.contains(state, placement_id):
        return False
    accounts = (member.account for member in blobs.asked_validators(state, placement_id) if member.key in session_keys)
    return any(blobs.Seat(account, True) in placement.seats for account in accounts)


def find_starts(state: State) -> set[bytes]:
    """Return the blobs that open tasks start from: tensors, or the encrypted blobs of a private task."""
    return {item.root for task in tasks.list_open(state) for item in start_items(state, task)}


def find_delivered(state: State) -> set[bytes]:
    """Return the tensors of demanded states that committees hold, and that no other placement waits for."""
    delivered, awaited = set[bytes](), set[bytes]()
    for placement_id, placement in blobs.PLACEMENTS.items(state):
        is_state = blobs.FALLBACKS.contains(state, placement_id) and not blobs.KEEPING.contains(state, placement_id)
        is_delivered = is_state and placement.status == blobs.PLACED
        (delivered if is_delivered else awaited).update(
            item.root for item in blobs.ITEMS.get(state, placement_id) or ()
        )
    return delivered - awaited


def owes_states(state: State, address: str) -> bool:
    """Return whether a demand for a state is open against an account, or against one whose proxy it is."""
    return any(address in list_keys(state, solver) for solver in BACKLOG.keys(state))
