"""Block execution: apply a block's extrinsics to its parent's state, and check the resulting state root."""

from __future__ import annotations

from collections.abc import Callable

from solvent.chain.ledger import Ledger, UnknownBlock
from solvent.chain.rules import rules_for
from solvent.chain.storage.store import read_outcome
from solvent.chain.storage.views import Layer, ReadCache
from solvent.runtime import merkle
from solvent.runtime.block import Block, header_hash
from solvent.runtime.errors import InvalidBlock
from solvent.runtime.pallet import Context, Defect
from solvent.runtime.seals import validate_seal
from solvent.runtime.state import State


class Execution:
    """The import of one block as a job that can be paused between extrinsics. Mutable; `step` until it is False."""

    def __init__(
        self,
        ledger: Ledger,
        block: Block,
        is_verified: Callable[[Context, bytes], bool] | None = None,
        is_sealed: bool = False,
    ) -> None:
        """Start a block's execution. ``is_sealed`` says that the caller has verified the seal.

        Raises `UnknownBlock` if the parent is unknown, or `InvalidBlock` for a wrong header or seal.
        """
        parent = ledger.header(block.header.parent)
        if parent is None:
            raise UnknownBlock(f"the parent {block.header.parent.hex()} of block {block.header.number} is unknown")
        self._view = ledger.state_at(block.header.parent)
        self._state = State(ReadCache(self._view))
        if not is_sealed:
            validate_seal(block.header, ledger.genesis_hash, ledger.verify)
        self._defects: list[Defect] = []
        rules = rules_for(self._state, block, ledger.upgrades, self._defects)
        self._execution = rules.BlockExecution(self._state, parent, block, is_verified)

    def step(self) -> bool:
        """Execute the next part, and return whether more remains. Raises `InvalidBlock`."""
        return self._execution.step()

    def finish(self) -> Layer:
        """Compute the state root and compare it with the header's. Raises `InvalidBlock`."""
        execution = self._execution
        changes = self._state.changes()
        update = merkle.update(self._view.get_node, changes)
        header = execution.block.header
        if update.root != header.state_root:
            raise InvalidBlock(
                f"block {header.number} claims state root {header.state_root.hex()}, but execution gives "
                f"{update.root.hex()}"
            )
        outcome, defects = read_outcome(execution.receipts, execution.context, self._defects)
        return Layer(header_hash(header), execution.block, outcome, changes, update.nodes, defects)
