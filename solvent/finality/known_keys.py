"""Recognising a test network whose founding validators' keys everybody knows."""

from __future__ import annotations

from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import session
from solvent.runtime.state import State

KNOWN_VALIDATORS = ("Alice", "Bob", "Charlie", "Dave", "Eve", "Ferdie")
"""The validators of test networks, as in `solvent.node.networks`, which the SDK may not import."""


def has_known_keys(genesis: State) -> bool:
    """Return whether anybody can sign as one of the validators of a genesis state."""
    known = {public_key(derive_seed(f"//{name}//session")) for name in KNOWN_VALIDATORS}
    return any(member.key in known for member in session.MEMBERS.get(genesis))
