"""A check that a node can run on a genesis file. The runtime accepts some parameters with which no block can be made.

It refuses only what stops a node, so the genesis file of every working network passes.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Any

from solvent.chain.author import BlockBuilder
from solvent.chain.consensus.slots import SlotClock, is_primary
from solvent.chain.effects import Commit
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.pool import Pool
from solvent.node.keystore import development_signer
from solvent.node.simulation.disk import MemoryDatabase
from solvent.runtime import vrf
from solvent.runtime.block import BeaconOutput, Slot
from solvent.runtime.genesis import GenesisError, build_genesis, expand_parameters
from solvent.runtime.pallets import randomness, system
from solvent.runtime.parameters import PRESETS, Parameters
from solvent.runtime.releases.versions import UnknownRules

TRIAL_BLOCKS = 3
"""The first block follows genesis, which has no slot and no time, so later ones meet other rules."""


@dataclass(frozen=True, slots=True)
class _StandIn:
    """Signs for an authority without its key. Only an importer checks seals and VRF proofs; the runtime does not."""

    public: bytes

    def sign(self, message: bytes) -> bytes:
        return bytes(64)

    def prove(self, alpha: bytes) -> bytes:
        return development_signer("Alice").prove(alpha)


def validate_startable(genesis: dict[str, Any]) -> None:
    """Author a chain's first blocks in memory. Raises `GenesisError`, which names the parameters, if that fails.

    The trial ends early at an upgrade to a runtime that this release lacks, which a node reports by itself.
    """
    parameters = system.parameters(build_genesis(genesis))
    _validate_parameters(parameters)
    try:
        ledger = open_ledger(MemoryDatabase("trial"), genesis, is_primary=is_primary)
        clock = SlotClock(parameters.block.slot_milliseconds)
        first_slot = clock.slot_at(time.time())
        for slot in range(first_slot, first_slot + TRIAL_BLOCKS):
            _author_block(ledger, clock, slot)
    except UnknownRules:
        return
    except Exception as error:  # the runtime trusts its parameters, so a wrong one may raise anything
        changes = ", ".join(_list_changes(parameters)) or "none"
        raise GenesisError(
            f"no block can be made ({type(error).__name__}: {error}); check the parameters that differ from the "
            f"preset {parameters.preset}: {changes}"
        ) from None


def _validate_parameters(parameters: Parameters) -> None:
    block = parameters.block
    consensus = parameters.consensus
    if block.slot_milliseconds == 0:
        raise GenesisError("parameters.block.slot_milliseconds: must be at least 1, not 0")
    if block.instant_finality:
        return
    if block.minimum_period_milliseconds > block.slot_milliseconds:
        raise GenesisError(
            f"parameters.block.minimum_period_milliseconds: must be at most slot_milliseconds "
            f"({block.slot_milliseconds}), not {block.minimum_period_milliseconds}"
        )
    if consensus.primary_denominator < max(consensus.primary_numerator, 1):
        raise GenesisError(
            "parameters.consensus: primary_numerator / primary_denominator must be a probability from 0 to 1, not "
            f"{consensus.primary_numerator} / {consensus.primary_denominator}"
        )


def _author_block(ledger: Ledger, clock: SlotClock, slot: int) -> None:
    state = ledger.state()
    output = None
    if system.has_one_author(state):
        author = _StandIn(system.AUTHORITIES.get(state)[0])
        milliseconds = time.time_ns() // 1_000_000
    else:
        author = _StandIn(randomness.epoch_at(state, slot).authorities[0].key)
        milliseconds = clock.milliseconds_of(slot)
        proof = author.prove(str(slot).encode())
        output = BeaconOutput(vrf.output(proof), proof)
    builder = BlockBuilder(ledger, Pool(ledger.validate), Slot(slot, author.public), milliseconds, 0.0, output)
    for effect in ledger.on_executed(builder.finish(author), finalize=True):
        if isinstance(effect, Commit):
            ledger.store.database.write(effect.batch, sync=True)


def _list_changes(parameters: Parameters) -> list[str]:
    """Return the parameters that differ from their preset's, as ``group.name = value``."""
    defaults = expand_parameters(PRESETS.get(parameters.preset, parameters))
    return [
        f"{group}.{name} = {value}"
        for group, values in expand_parameters(parameters).items()
        for name, value in values.items()
        if value != defaults[group][name]
    ]
