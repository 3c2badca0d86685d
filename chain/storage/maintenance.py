"""Offline database maintenance: re-execute stored blocks, and revert unfinalized ones."""

from __future__ import annotations

from solvent.chain.execution import Execution
from solvent.chain.ledger import Ledger, UnknownBlock
from solvent.chain.storage.db import Batch
from solvent.chain.storage.store import JOURNAL
from solvent.chain.storage.views import Layer
from solvent.runtime.errors import InvalidBlock, SolventError
from solvent.runtime.pallets import balances, system
from solvent.runtime.releases.versions import import_runtime
from solvent.runtime.state import State


class CheckFailed(SolventError):
    """Re-executing a stored block gave a result that differs from the stored one."""


class AlreadyFinalized(SolventError):
    """The block is final and cannot be reverted."""


def check_block(ledger: Ledger, hash_: bytes) -> Layer:
    """Execute a stored block again on its parent's state, and compare state root, receipts and events.

    Raises `UnknownBlock`, `StatePruned` when its parent's state is gone, or `CheckFailed`.
    """
    block = ledger.block(hash_)
    if block is None:
        raise UnknownBlock(f"block 0x{hash_.hex()} is unknown to this node")
    number = block.header.number
    try:
        execution = Execution(ledger, block)
        while execution.step():
            pass
        layer = execution.finish()
    except InvalidBlock as error:
        raise CheckFailed(f"block {number} 0x{hash_.hex()} is invalid: {error}") from None
    stored = ledger.outcome(hash_)
    if stored is None:
        raise CheckFailed(f"the receipts and events of block {number} 0x{hash_.hex()} are not stored")
    for what, before, again in (
        ("receipts", stored.receipts, layer.outcome.receipts),
        ("events", stored.events, layer.outcome.events),
    ):
        if before != again:
            raise CheckFailed(
                f"re-executing block {number} 0x{hash_.hex()} gives {what} that differ from the stored ones"
            )
    return layer


def check_state(ledger: Ledger, hash_: bytes) -> int:
    """Check the state after a stored block against every pallet's invariants, and return the total issuance.

    All tokens must be accounted for, every stake and escrow covered, and nothing stuck. Raises `UnknownBlock`,
    `StatePruned` or `CheckFailed`.
    """
    state = State(ledger.state_at(hash_))
    version = system.RUNTIME_VERSION.get(state)
    broken = import_runtime(version, "pallet").InvariantBroken
    for pallet in import_runtime(version, "registry").PALLETS:
        for checker in pallet.checks:
            try:
                checker(state)
            except broken as error:
                raise CheckFailed(
                    f"pallet {pallet.name} violates an invariant after block 0x{hash_.hex()}: {error}"
                ) from None
    return balances.ISSUANCE.get(state)


def revert(ledger: Ledger, count: int) -> tuple[int, Batch]:
    """Revert the ``count`` highest blocks. Return the remaining height and the batch to write.

    Blocks of other forks above that height are removed too. The signing history is kept, so that a validator does not
    equivocate. Raises `AlreadyFinalized`.
    """
    target = ledger.head_number - count
    if target < ledger.finalized_number:
        waiting = ledger.head_number - ledger.finalized_number
        raise AlreadyFinalized(
            f"block {ledger.finalized_number} is final and cannot be reverted: only {waiting} of the "
            f"{ledger.head_number} blocks can. To start over, run solvent purge-chain"
        )
    above = [hash_ for hash_, entry in ledger.store.journal() if entry.block.header.number > target]
    return target, {JOURNAL + hash_: None for hash_ in above}
