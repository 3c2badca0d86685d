"""The fees that a task's submitter pays apart from its escrow: for its calls about the task, and for storage."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from solvent.chain.storage.store import Outcome
from solvent.rpc.causes import unwrap
from solvent.rpc.index.earnings import DEMAND, HASH_BYTES, POT, PREPAID
from solvent.runtime import registry
from solvent.runtime.block import Call, Extrinsic, decode_extrinsic
from solvent.runtime.codec import Record, decode
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets import balances, transaction_payment
from solvent.runtime.pallets.tasks.storage import Continued, Submitted
from solvent.runtime.pallets.tasks.stored_programs import DEPOSIT_PREFIX


class Fee(NamedTuple):
    """``amount`` units that an account, or its proxy, paid for a ``subject``: a task or a placement.

    The subject of storing a plan's program is the reason of its deposit, since no task names it yet.
    """

    account: bytes
    subject: bytes
    amount: int


def fees_key(task: bytes) -> bytes:
    """Return the key of a task's sum. A task has none if an earlier release indexed its submission."""
    return b"E" + task


def storing_key(account: bytes, reason: bytes) -> bytes:
    """Return the key of what an account has paid to store a program, while its deposit is held under that reason."""
    return b"F" + account + reason


def find_refunds(outcome: Outcome, records: Sequence[Record]) -> Iterator[tuple[balances.Released, bytes]]:
    """Return the refunds of programs' deposits in a block, each with the task that took the program; empty if none."""
    refunds: list[tuple[int, balances.Released]] = []
    for event, record in zip(outcome.events, records, strict=True):
        if isinstance(record, balances.Released) and record.reason.startswith(DEPOSIT_PREFIX):
            refunds.append((event.extrinsic, record))
        elif isinstance(record, Submitted):
            yield from ((refund, record.task if cause == event.extrinsic else b"") for cause, refund in refunds)
            refunds = []
    yield from ((refund, b"") for _, refund in refunds)


def find_fees(body: Sequence[bytes], outcome: Outcome, records: Sequence[Record]) -> Iterator[Fee]:
    """Return the fees in a block that are about a task or a placement. ``records`` are its decoded events."""
    transaction_fees: dict[int, int] = {}
    subjects: dict[int, list[bytes]] = {}
    for event, record in zip(outcome.events, records, strict=True):
        if isinstance(record, transaction_payment.FeePaid):
            transaction_fees[event.extrinsic] = record.fee
        elif isinstance(record, balances.HeldMoved):
            if record.reason.startswith((POT, DEMAND, PREPAID)) and record.to != record.account:
                yield Fee(record.account, record.reason[-HASH_BYTES:], record.amount)
        elif not isinstance(record, Continued):  # that is an event of the base, in its successor's submission
            subjects.setdefault(event.extrinsic, []).extend(_subjects_of(record))

    for index, amount in transaction_fees.items():
        if subjects.get(index) or not outcome.receipts[index].ok:
            yield from _share_fee(body[index], subjects.get(index, []), amount)


def _share_fee(raw: bytes, subjects: Sequence[bytes], amount: int) -> Iterator[Fee]:
    """Divide an extrinsic's fee equally, since a batch can be about several tasks. A failed call has no events."""
    extrinsic = decode_extrinsic(raw)
    if not isinstance(extrinsic, Extrinsic):
        return
    real, call = unwrap(extrinsic.call)
    distinct = list(dict.fromkeys(subjects or _subjects_of_call(call)))
    for number, subject in enumerate(distinct):
        share = (amount + number) // len(distinct)  # these add up to the amount
        yield Fee(real or extrinsic.signer, subject, share)


def _subjects_of_call(call: Call) -> list[bytes]:
    definition = registry.find_call(call.pallet, call.name)
    with suppress(CodecError):
        return _subjects_of(decode(call.arguments, definition.arguments)) if definition else []
    return []


def _subjects_of(record: Record) -> list[bytes]:
    if isinstance(record, balances.Held) and record.reason.startswith(DEPOSIT_PREFIX):
        return [record.reason]
    subject = getattr(record, "task", None) or getattr(record, "placement", None)
    return [subject] if isinstance(subject, bytes) else []
