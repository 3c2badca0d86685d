"""Validators' receipts for data and models, on the back ends whose nodes have no blob store of their own."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache

from solvent.bench.market.harness.accounts import secret_key_of
from solvent.bench.market.harness.connection import Connection
from solvent.bench.market.harness.rules import VALIDATORS
from solvent.node.networks import KNOWN_VALIDATORS
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import blobs

SIMULATED_VALIDATORS = 8


@cache
def _list_session_secrets() -> dict[bytes, bytes]:
    """Return the secrets of the presets' and the simulator's session keys, by public key."""
    authors = (*KNOWN_VALIDATORS, *VALIDATORS)
    sessions = (f"{name}//session" for name in authors)
    simulated = (f"//Validator//{index}//session" for index in range(SIMULATED_VALIDATORS))
    return {public_key(secret): secret for secret in map(secret_key_of, (*authors, *sessions, *simulated))}


def list_due_receipts(connection: Connection) -> Iterator[tuple[bytes, blobs.SignReceipt]]:
    """Yield (session secret, receipt) for each validator that is asked for data or a model whose blobs are served."""
    state = connection.state
    for placement_id in list(blobs.KEEPING.keys(state)):
        placement = blobs.PLACEMENTS.get(state, placement_id)
        if placement is None or placement.status != blobs.PlacementStatus.PLACING:
            continue
        if not all(connection.is_served(item.root) for item in blobs.ITEMS.get(state, placement_id) or ()):
            continue
        for validator in blobs.asked_validators(state, placement_id):
            secret = _list_session_secrets().get(validator.key)
            if secret is not None and blobs.Seat(validator.account, False) in placement.seats:
                yield secret, blobs.SignReceipt(placement_id)
