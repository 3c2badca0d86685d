"""Duties, which are the calls that the chain requires of an account: **none needs a free balance, and all are paid.**

- An answer to a demand, bet or chunk challenge, a dispute's move and a reveal are *free* for their sender. Whoever
  caused them pays (`solvent.runtime.pallets.disputes.fees`).
- The other operational calls of a job, such as a proof or a verdict, are the worker's own cost. If it cannot pay one
  now, the fee goes on the job's *tab*, which it pays when the job ends (`workers.bonds.owe`).

Both hold only for a call that succeeds, and the transaction pool keeps one such call for each duty.
"""

from __future__ import annotations

from solvent.runtime.codec import Record, encode
from solvent.runtime.pallets import balances, caps, proxy
from solvent.runtime.pallets.workers.bonds import can_owe, spendable_at_work
from solvent.runtime.state import State

SUBJECT_FIELDS = ("task", "segment", "verifier", "dispute", "number", "placement", "item", "chunk", "key", "role")
"""The arguments that say which duty a call is for. All others say how it is fulfilled."""


def find_tab(state: State, signer: bytes, arguments: Record, fee: int) -> tuple[bytes, bytes] | None:
    """Return the account and the job on whose tab an operational call's ``fee`` goes; None if the fee is due now."""
    account, call = _unwrap(signer, arguments)
    task_id = getattr(call, "task", None)
    if task_id is None or not can_owe(state, account, task_id, fee):
        return None
    spendable = balances.spendable(state, account)
    if isinstance(arguments, proxy.Proxied):
        signing = proxy.find_key(state, account, signer)
        if signing is None or signing.kind != caps.WORKER:  # a tab counts against the worker key's cap
            return None
        spendable = spendable_at_work(state, account)
    return (account, task_id) if spendable < fee else None


def duty_tag(signer: bytes, arguments: Record) -> bytes:
    """Return the pool's tag of the duty that a call fulfils, which does not depend on its nonce or on a proxy."""
    account, call = _unwrap(signer, arguments)
    subject = tuple(getattr(call, field) for field in SUBJECT_FIELDS if hasattr(call, field))
    return encode((account, type(call).__name__, subject))


def _unwrap(signer: bytes, arguments: Record) -> tuple[bytes, Record]:
    """Return the account that makes a call, and the call without its proxy."""
    if isinstance(arguments, proxy.Proxied):
        return arguments.real, arguments.resolved[1]
    return signer, arguments
