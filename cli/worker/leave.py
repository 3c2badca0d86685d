"""``solvent worker leave``: stop taking tasks, unbond, and withdraw the bond."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.cli.output import format_amount
from solvent.cli.worker.status import free_at, read_eligibilities
from solvent.client import Client
from solvent.errors import SubmissionRefused
from solvent.extrinsics.balance_checks import require_balance
from solvent.extrinsics.sending import describe_refusal, send_and_wait
from solvent.keys import account_of
from solvent.runtime.codec import Record
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import workers


class LeavingFailed(SolventError):
    """The chain refused a call that takes a worker out of a role."""


def leave(client: Client, secret_key: bytes, account: bytes) -> Iterator[str]:
    """Take the account out of every role as far as possible now, yielding each step and what remains.

    Call it again later to finish.
    """
    for eligibility in read_eligibilities(client, account):
        worker = eligibility.worker
        role = eligibility.worker.role
        if any(chunk.release <= eligibility.clock for chunk in eligibility.leaving):
            yield from _call(
                client, secret_key, workers.Withdraw(role), f"withdrew the unbonded part of the {role}'s bond"
            )
        if worker.bond and (worker.capacity or eligibility.is_paused):
            yield from _call(
                client, secret_key, workers.SetAsk(role, worker.price, 0), f"the {role} takes no more tasks"
            )
        if worker.jobs:
            count = len(worker.jobs)
            yield (
                f"the {role} still has {count} task{'s' if count > 1 else ''}: keep it running, or start it with "
                "--capacity 0, which exits when they end; then run `solvent worker leave` again"
            )
        elif worker.bond:
            yield from _call(client, secret_key, workers.Unbond(role, worker.bond), f"unbonded the {role}'s bond")
    for eligibility in read_eligibilities(client, account):
        for chunk in eligibility.leaving:
            if chunk.release > eligibility.clock:
                yield (
                    f"{format_amount(chunk.amount)} can be withdrawn from {free_at(eligibility, chunk)}: "
                    "run `solvent worker leave` again then"
                )


def _call(client: Client, secret_key: bytes, args: Record, done: str) -> Iterator[str]:
    try:
        outcome = send_and_wait(client, secret_key, "workers", args)
    except SubmissionRefused as error:
        if error.reason == "unaffordable":
            require_balance(client, account_of(secret_key))  # its error says how much to send, and where
        raise
    if not outcome.ok:
        raise LeavingFailed(f"the chain refused {type(args).__name__}: {describe_refusal(outcome)}")
    yield done
