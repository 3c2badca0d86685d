"""Storage of the proxy pallet, and the rule that bounds what a proxy key can cost: **lost + at risk <= cap.**

Tokens leave an account in two ways only: straight from its free balance, or out of a hold. So `balances` reports every
such movement here, and no other pallet has to know how a key might lose money.

- *At risk* is what could still be taken without another signature: the holds that the key's calls made, and for a
  worker key also the part of the bonds that jobs lock, and the account's dispute bonds and bets, whoever signed them.
- *Lost* is what has left the account, from those holds or in the key's calls, less what its work has earned since.
  It is never below zero, so a key saves up no credit.

A loss only turns an amount at risk into a lost one. The sum grows when the key pays, when a hold is made and when a job
is drawn, and each of these is refused beyond the cap. Nothing that must succeed, such as a slash, is ever refused.
"""

from __future__ import annotations

from collections.abc import Callable

from solvent.runtime.codec import U32, U63, AccountId, Record, replace
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.state import Map, State

PALLET = Pallet("proxy")
KINDS = WORKER, SUBMITTER = "worker", "submitter"
WORK = b"work"
"""The budget of an account's worker key. It passes from one such key to the next, as the running jobs do."""
WORKER_BONDS = (b"bond:solver", b"bond:verifier")
"""The hold reasons of a worker's bonds."""
CONTESTED = (b"commit:", b"dispute:", b"demand:", b"witness:", b"tab:")
"""Prefixes of the holds that a worker key can lose by a bad move, also if it did not make them."""
LOCKED: list[Callable[[State, bytes], int]] = []
"""Functions that return how much of an account's `WORKER_BONDS` its jobs lock."""


class Proxy(Record):
    """A key that may sign some of an account's calls."""

    key: AccountId
    """The key's own account id."""
    kind: str
    """Which calls it may sign: `WORKER` or `SUBMITTER`."""
    cap: U63
    """The most that the account can lose through the key, in units."""
    lost: U63
    """How much of the cap is lost."""


PROXIES: Map[bytes, tuple[Proxy, ...]] = PALLET.map("proxies", AccountId, tuple[Proxy, ...])
"""Account -> its proxies."""
KEYS: Map[bytes, int] = PALLET.map("keys", AccountId, U32)
"""Key -> the number of accounts that it is a proxy of. Such a key keeps its nonce, and may upload blobs."""
BUDGETS: Map[tuple[bytes, bytes], bytes] = PALLET.map("budgets", tuple[AccountId, bytes], bytes)
"""(account, reason) -> the budget that this hold counts against: `WORK`, or a submitter key."""
HELD: Map[tuple[bytes, bytes], int] = PALLET.map("held", tuple[AccountId, bytes], U63)
"""(account, budget) -> the sum of its holds."""


@PALLET.error
class CapExceeded(DispatchError):
    """The account could lose more through its proxy than the cap allows. Raise the cap, or wait until tasks end."""


def budget_of(proxy: Proxy) -> bytes:
    """Return the budget that a proxy's holds count against."""
    return WORK if proxy.kind == WORKER else proxy.key


def find(state: State, account: bytes, budget: bytes) -> Proxy | None:
    """Return the account's proxy with this budget, or None."""
    return next((proxy for proxy in PROXIES.get(state, account) or () if budget_of(proxy) == budget), None)


def at_risk(state: State, account: bytes, proxy: Proxy) -> int:
    """Return the units that the account could still lose by what a proxy has done so far."""
    locked = sum(count(state, account) for count in LOCKED) if proxy.kind == WORKER else 0
    return locked + (HELD.get(state, (account, budget_of(proxy))) or 0)


def headroom(state: State, account: bytes, proxy: Proxy) -> int:
    """Return the units of a cap that are neither lost nor at risk."""
    return proxy.cap - proxy.lost - at_risk(state, account, proxy)


def require_headroom(state: State, account: bytes, proxy: Proxy, amount: int) -> None:
    """Raise `CapExceeded` unless ``amount`` more units may be lost or put at risk."""
    if amount > (left := headroom(state, account, proxy)):
        raise CapExceeded(
            f"{amount} units are needed, but the {proxy.kind} proxy has {left} units left of its cap of {proxy.cap} "
            f"units: {proxy.lost} units are spent, and {at_risk(state, account, proxy)} units are at risk"
        )


def limit(state: State, account: bytes, most: int) -> int:
    """Return ``most``, or the headroom of the account's worker key if it has one with less."""
    proxy = find(state, account, WORK)
    return most if proxy is None else min(most, headroom(state, account, proxy))


# --- what `balances` reports


def on_withdrawal(ctx: Context, who: bytes, amount: int) -> None:
    """Count free units that a proxy's extrinsic pays. Raises `CapExceeded`."""
    if (proxy := _signing(ctx, who)) is not None:
        require_headroom(ctx.state, who, proxy, amount)
        _add_loss(ctx.state, who, budget_of(proxy), amount)


def on_hold(ctx: Context, who: bytes, reason: bytes, before: int, amount: int) -> None:
    """Count ``amount`` units that are added to a hold of ``before``. Raises `CapExceeded`.

    A bond is at risk only as far as jobs lock it. Still a proxy cannot raise one above its cap, or it could tie up the
    whole balance.
    """
    signing = _signing(ctx, who)
    if reason in WORKER_BONDS:
        if signing is not None and before + amount > signing.cap:
            raise CapExceeded(f"a proxy bonds at most its cap of {signing.cap} units, not {before + amount} units")
        return
    known = BUDGETS.get(ctx.state, (who, reason)) if before else None
    if known is None and signing is None and not reason.startswith(CONTESTED):
        return
    budget = known or (WORK if signing is None else budget_of(signing))
    added = amount if known else before + amount
    if (proxy := find(ctx.state, who, budget)) is not None:
        require_headroom(ctx.state, who, proxy, added)
    count_hold(ctx.state, who, reason, budget, added)


def count_hold(state: State, who: bytes, reason: bytes, budget: bytes, amount: int) -> None:
    """Count units of a hold against a budget."""
    BUDGETS.put(state, (who, reason), budget)
    HELD.put(state, (who, budget), (HELD.get(state, (who, budget)) or 0) + amount)


def on_unhold(state: State, who: bytes, reason: bytes, amount: int, left: int, is_lost: bool) -> None:
    """Count units that leave a hold, back to the free balance or out of the account."""
    budget = WORK if reason in WORKER_BONDS else BUDGETS.get(state, (who, reason))
    if budget is None:
        return
    if is_lost:
        _add_loss(state, who, budget, amount)
    if reason in WORKER_BONDS:
        return
    if not left:
        BUDGETS.delete(state, (who, reason))
    if held := (HELD.get(state, (who, budget)) or 0) - amount:
        HELD.put(state, (who, budget), held)
    else:
        HELD.delete(state, (who, budget))


def on_earned(state: State, who: bytes, amount: int) -> None:
    """Offset a worker key's losses by what another account has paid for the account's work."""
    _add_loss(state, who, WORK, -amount)


def _signing(ctx: Context, who: bytes) -> Proxy | None:
    """Return the proxy that signed the running extrinsic for this account, or None."""
    if ctx.proxy is None:
        return None
    account, budget = ctx.proxy
    return find(ctx.state, who, budget) if account == who else None


def _add_loss(state: State, who: bytes, budget: bytes, amount: int) -> None:
    """Add ``amount``, which is negative for earnings, to the loss of the proxy with this budget."""
    before = PROXIES.get(state, who) or ()
    after = tuple(
        replace(proxy, lost=max(proxy.lost + amount, 0)) if budget_of(proxy) == budget else proxy for proxy in before
    )
    if after != before:
        PROXIES.put(state, who, after)
