"""The payments of a dispute: its bond when it ends, and the loser's stake once all disputes have ended."""

from __future__ import annotations

from itertools import pairwise, takewhile
from typing import Any

from solvent.rpc.answers.disputes import SumJson
from solvent.rpc.index.earnings import find_earnings
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import dispute_key, place_key, place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.views import blocks
from solvent.rpc.views.blocks import ExecutedBlock
from solvent.rpc.views.disputes.replay import Replay
from solvent.runtime import registry
from solvent.runtime.codec import Record
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallet import EventRecord
from solvent.runtime.pallets import disputes, jackpot, profiles, proofs, treasury
from solvent.runtime.pallets.disputes import ClaimKind, Dispute
from solvent.runtime.pallets.tasks import Paid
from solvent.runtime.pallets.workers import Slashed

PUNISHED: dict[str, tuple[type[Record], str]] = {
    ClaimKind.PROOF: (proofs.ProofVoided, "solver"),
    ClaimKind.MAGNITUDE: (proofs.ProofVoided, "solver"),
    ClaimKind.WITNESS: (jackpot.WitnessRefuted, "verifier"),
    ClaimKind.REPORT: (proofs.VerifierRefuted, "verifier"),
    ClaimKind.PROFILE: (profiles.ProfileRefuted, "verifier"),
}
"""Kind of a false claim -> the event that reports its author's slash, and the field that names the author."""
BILLED = ("DisputeOpened", "MovePlayed")
"""The events of calls whose fee a dispute's bond pays, in the event before."""


def read_money(
    node: NodeView, indexes: Indexes, number: int, dispute: Dispute, played: Replay
) -> tuple[list[SumJson], list[SumJson]]:
    """Return a dispute's (payments, slashes), from the events of the two blocks."""
    if played.ended is None:
        return [], []
    executed = blocks.at_height(node.ledger, played.ended[0])
    if dispute.status == disputes.CHALLENGER_WON:
        place = _find_punishment(node, indexes, dispute, played.ended)
        return ([], []) if place is None else _read_punishment(dispute.task, *place)
    events = executed.outcome.events
    moved = (
        _decode(event)
        for event, following in pairwise(events)
        if event.name == "HeldMoved" and following.name not in BILLED
    )
    reason = disputes.bond_reason(number)
    return [_sum(transfer.to, "bond", transfer.amount) for transfer in moved if transfer.reason == reason], []


def read_fees(node: NodeView, indexes: Indexes, number: int) -> int:
    """Return the units that a dispute's bond has paid the treasury so far, as the fees of both sides' calls."""
    total = 0
    for key, _ in indexes.rows(b"d" + dispute_key(number)):
        height, position = place_of(key)
        events = blocks.at_height(node.ledger, height).outcome.events
        if events[position].name in BILLED:
            earnings = find_earnings(_decode(events[position]), [_decode(events[position - 1])])
            total += sum(earning.amount for earning in earnings)
    return total


def _find_punishment(
    node: NodeView, indexes: Indexes, dispute: Dispute, ended: tuple[int, int]
) -> tuple[ExecutedBlock, int] | None:
    """Return the event after the end of a dispute that says what its loser paid."""
    prefix = b"t" + dispute.task
    for key, _ in indexes.rows(prefix, prefix + place_key(*ended), newest_first=False):
        height, position = place_of(key)
        executed = blocks.at_height(node.ledger, height)
        if _loser(_decode(executed.outcome.events[position])) == dispute.defender:
            return executed, position
    return None


def read_reward(node: NodeView, indexes: Indexes, number: int, dispute: Dispute) -> int:
    """Return the share of the loser's stake that the winning challenger of a pruned dispute received."""
    last = next(iter(indexes.rows(b"d" + dispute_key(number))), None)
    place = None if last is None else _find_punishment(node, indexes, dispute, place_of(last[0]))
    if place is None:
        return 0
    told = _decode(place[0].outcome.events[place[1]])
    return int(told.share)


def _loser(record: Record) -> bytes | None:
    """Return the loser whose slash an event reports, if it reports one."""
    fields = (field for event, field in PUNISHED.values() if isinstance(record, event))
    return next((getattr(record, field) for field in fields), None)


def _read_punishment(task: bytes, executed: ExecutedBlock, position: int) -> tuple[list[SumJson], list[SumJson]]:
    """Return an event's payments and slashes: from the previous event of its kind to the payments right after it."""
    records = [_decode(event) for event in executed.outcome.events]
    before = list(takewhile(lambda record: _loser(record) is None, reversed(records[:position])))
    after = takewhile(lambda record: isinstance(record, Paid), records[position + 1 :])
    payments, slashes, to_treasury = list[SumJson](), list[SumJson](), 0
    for record in (*reversed(before), *after):
        match record:
            case Paid() if record.task == task:
                payments.append(_sum(record.account, record.role, record.amount))
            case Slashed() if record.job == task:
                slashes.append(_sum(record.account, record.role, record.amount))
                to_treasury += record.to_treasury
    return payments + ([_sum(treasury.ACCOUNT, "treasury", to_treasury)] if to_treasury else []), slashes


def _decode(event: EventRecord) -> Any:
    return registry.decode_event(event)


def _sum(account: bytes, role: str, amount: int) -> SumJson:
    return {"account": to_ss58(account), "role": role, "amount": str(amount)}
