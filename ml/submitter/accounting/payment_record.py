"""Telling a task that was never paid from one that was paid and then pruned. The chain lacks both.

The chain prunes a task a week after it has ended without settling. So the journal records when the paying call was
sent, and with which nonce. A task cannot have been pruned before a week has passed, nor while that nonce is unused.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from solvent.client import Client, Outcome
from solvent.ml.submitter.accounting.budget import Budget, read_nonce
from solvent.ml.submitter.accounting.journal import Entry, EntryState, Journal, PayingCall
from solvent.ml.submitter.accounting.task_names import read_note
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.crypto import public_key
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import system, tasks, timestamp


@dataclass(frozen=True)
class TaskSender:
    """The `Sender` of one task's calls. It records in the task's ``entry`` the call that pays.

    That is the call which is sent while the chain lacks the task: all others need the task to be there, except for
    the probe that measures the clock, which is a remark or a cancellation, and those that store step programs.
    """

    client: Client
    budget: Budget
    """Sends the calls. It writes the journal before each, and with it the record."""
    entry: Entry
    save: Callable[[], None]

    def foresee(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Failure | None:
        return self.budget.foresee(seed, pallet, args, anchor=anchor)

    def submit(self, seed: bytes, pallet: str, args: Record, *, anchor: Header | None = None) -> Any:
        # The nonce is read first. If an earlier attempt's call arrives in between, the record then has that call's.
        signer = public_key(seed)
        call = PayingCall(signer, read_nonce(self.client, signer))
        may_pay = not isinstance(args, system.Remark | tasks.Cancel | tasks.StoreProgram)
        if may_pay and not _is_on_chain(self.client, self.entry):
            self.entry.may_be_paid = True
            self.entry.paying_call = call
            self.entry.sent_at = self.client.read(system.CLOCK)
        return self.budget.submit(seed, pallet, args, anchor=anchor)

    def wait(self, submitted: Any, timeout: float = 60.0) -> Outcome:
        outcome = self.budget.wait(submitted, timeout)
        if not outcome.ok:
            clear_failed_payment(self.client, self.entry)
            self.save()
        return outcome


def may_be_pruned(client: Client, journal: Journal, entry: Entry) -> bool:
    """Return whether the chain lacks a task of a run, but may have had it."""
    is_unsent = entry.state is EntryState.SENDING and not entry.may_be_paid
    if is_unsent or _is_on_chain(client, entry):
        return False
    if entry.paying_call is not None and not _is_nonce_used(client, entry.paying_call):
        return False
    sent_at = entry.sent_at
    if sent_at is None:
        note = read_note(entry.task)  # it was written just before the task was uploaded
        sent_at = _estimate_clock(client, note.written if note else journal.created)
    clock: int = client.read(system.CLOCK)
    return clock >= tasks.kept_until(sent_at)


def clear_failed_payment(client: Client, entry: Entry) -> None:
    """Mark a task as never sent if its paying call has failed. The call must have left the mempool within the week.

    The record of a call that was dropped stays: another node may still have it, as long as its nonce is unused.
    """
    call = entry.paying_call
    if call is not None and _is_nonce_used(client, call) and not _is_on_chain(client, entry):
        entry.may_be_paid = False
        entry.paying_call = None
        entry.sent_at = None


def _is_on_chain(client: Client, entry: Entry) -> bool:
    return client.read(tasks.TASKS, entry.task) is not None


def _is_nonce_used(client: Client, call: PayingCall) -> bool:
    return read_nonce(client, call.signer) > call.nonce


def _estimate_clock(client: Client, seconds: float) -> int:
    """Return the chain's clock at a time in seconds since 1970. Slots without a block make the estimate too early.

    It counts back from the time of the node's best block, so a node that is behind seems to have pruned nothing.
    """
    milliseconds_ago: int = client.read(timestamp.NOW) - int(seconds * 1000)
    slots_ago: int = milliseconds_ago // client.read(system.PARAMETERS).block.slot_milliseconds
    clock: int = client.read(system.CLOCK)
    return max(clock - slots_ago, 0)
