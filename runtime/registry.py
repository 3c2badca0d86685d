"""The runtime's pallets, in dependency order: a pallet imports only those before it, and hooks run in this order."""

from __future__ import annotations

from solvent.runtime.codec import Record
from solvent.runtime.pallet import CallDefinition, EventRecord, Pallet
from solvent.runtime.pallets import (
    balances,
    blobs,
    council,
    democracy,
    disputes,
    governance,
    groups,
    jackpot,
    magnitudes,
    offences,
    payments,
    profiles,
    proofs,
    proxy,
    randomness,
    reports,
    session,
    staking,
    system,
    tasks,
    timestamp,
    transaction_payment,
    treasury,
    utility,
    workers,
)

PALLETS: tuple[Pallet, ...] = (
    system.PALLET,
    timestamp.PALLET,
    balances.PALLET,
    transaction_payment.PALLET,
    session.PALLET,
    staking.PALLET,
    offences.PALLET,
    randomness.PALLET,
    treasury.PALLET,
    blobs.PALLET,
    workers.PALLET,
    groups.PALLET,
    tasks.PALLET,
    proofs.PALLET,
    disputes.PALLET,
    reports.PALLET,
    magnitudes.PALLET,
    profiles.PALLET,
    jackpot.PALLET,
    governance.PALLET,
    payments.PALLET,
    democracy.PALLET,
    council.PALLET,
    utility.PALLET,
    proxy.PALLET,
)

BY_NAME = {pallet.name: pallet for pallet in PALLETS}


def find_call(pallet: str, name: str) -> CallDefinition | None:
    """Return the call of that name, or None."""
    return BY_NAME[pallet].calls.get(name) if pallet in BY_NAME else None


utility.FINDERS.append(find_call)


def find_inherent(pallet: str, name: str) -> CallDefinition | None:
    """Return the inherent of that name, or None."""
    return BY_NAME[pallet].inherents.get(name) if pallet in BY_NAME else None


def decode_event(event: EventRecord) -> Record:
    """Return the record that an event of a block carries."""
    return BY_NAME[event.pallet].decode_event(event)
