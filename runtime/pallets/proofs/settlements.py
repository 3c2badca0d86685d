"""Settlement records: who trained a task, who replayed which segments, and what each had at stake.

The record is pruned with the task's proof. Its hash stays for ever, so a copy of the record can always be checked
against the chain (`solvent.certificates`). Archive nodes serve a pruned record from the state of its block.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, encode
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.proofs.storage import PALLET, PASSED, Board, Proof
from solvent.runtime.state import Map, State
from solvent.runtime.trees import hash_tagged


class Replay(Record):
    """One passed audit of a settled task."""

    verifier: AccountId
    """The verifier's account."""
    segments: tuple[U32, ...]
    """The segments that the verifier passed."""
    stake: U63
    """The units that it had locked."""


class Settlement(Record):
    """The record of who vouched for a settled task, and with what stake."""

    task: Hash
    """The task's id."""
    proof: Hash
    """The `hash_record` of its proof, which names the solver and the checkpoints."""
    stake: U63
    """The units that the solver had locked."""
    replays: tuple[Replay, ...]
    """Its passed audits."""


class SettlementHash(Record):
    """The permanent commitment to a settlement record."""

    record: Hash
    """The record's `hash_record`."""
    block: U63
    """The block that stored it."""


SETTLEMENTS: Map[bytes, Settlement] = PALLET.map("settlements", Hash, Settlement)
"""Settled task -> its record, until the task is pruned."""
SETTLEMENT_HASHES: Map[bytes, SettlementHash] = PALLET.map("settlement_hashes", Hash, SettlementHash)
"""Settled task -> the hash of its record; never pruned. Tasks that settled before runtime version 4 have none."""


def hash_record(record: Proof | Settlement) -> bytes:
    """Return the hash by which a settlement commits to a record."""
    return hash_tagged(b"solvent:settled", encode(record))


def note_settlement(ctx: Context, proof: Proof, board: Board) -> None:
    """Store the record of a task that settles, and its hash. Call it before the stakes are unlocked."""
    state = ctx.state
    task_id = proof.task
    replays = []
    for audit in board.audits:
        if audit.status == PASSED:
            stake = workers.locked(state, audit.verifier, task_id)
            replays.append(Replay(verifier=audit.verifier, segments=audit.segments, stake=stake))
    solver_stake = workers.locked(state, proof.solver, task_id)
    record = Settlement(task=task_id, proof=hash_record(proof), stake=solver_stake, replays=tuple(replays))
    SETTLEMENTS.put(state, task_id, record)
    SETTLEMENT_HASHES.put(state, task_id, SettlementHash(record=hash_record(record), block=ctx.number))


def _prune(state: State, task_id: bytes, task: tasks.Task) -> None:
    SETTLEMENTS.delete(state, task_id)


tasks.PRUNERS.append(_prune)
