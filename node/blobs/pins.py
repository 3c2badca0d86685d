"""Pinned blobs: those that open tasks need, which the store must not evict."""

from __future__ import annotations

from collections.abc import Mapping

from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import blobs, proofs, tasks
from solvent.runtime.pallets.proofs.demands import BACKLOG
from solvent.runtime.state import State


def find_pinned(state: State, owners: Mapping[bytes, str], holder: bytes = b"") -> set[bytes]:
    """Return those of the stored blobs (root -> owner's address) that must not be evicted.

    These are the blobs that an open task names, that the node's ``holder`` has a seat for, and that the submitter or
    solver of an open task stored: the chain names a proof's manifest, and only the manifest names the checkpoints. Once
    a demanded state is placed, the solver's copy may be evicted: else third parties could fill its node by demanding
    every state. One that is lost that way can be demanded again.
    """
    named: set[bytes] = set()
    parties: set[str] = set()
    for task in tasks.list_open(state):
        record = tasks.require_task(state, task)
        named |= {record.spec.data_blob, record.spec.scalars_blob}
        parties.add(to_ss58(record.submitter))
        if record.solver:
            parties.add(to_ss58(record.solver))
        proof = proofs.PROOFS.get(state, task)
        if proof is not None:
            named.add(proof.manifest)
    for name, placement in blobs.PLACEMENTS.items(state) if holder else ():
        if any(seat.holder == holder for seat in placement.seats):
            named |= {item.root for item in blobs.ITEMS.get(state, name) or ()}
    spare = _find_delivered(state)
    return {root for root, owner in owners.items() if root in named or (owner in parties and root not in spare)}


def _find_delivered(state: State) -> set[bytes]:
    """Return the tensors of demanded states that committees hold, and that no other placement waits for."""
    delivered, awaited = set[bytes](), set[bytes]()
    for name, placement in blobs.PLACEMENTS.items(state):
        is_delivered = placement.status == blobs.PLACED and blobs.FALLBACKS.contains(state, name)
        (delivered if is_delivered else awaited).update(item.root for item in blobs.ITEMS.get(state, name) or ())
    return delivered - awaited


def owes_states(state: State, address: str) -> bool:
    """Return whether a demand for a state is open against an account."""
    return any(to_ss58(solver) == address for solver in BACKLOG.keys(state))
