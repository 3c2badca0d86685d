"""Balances pallet: free balances, holds, transfers and total issuance.

*Free* units can be spent; *held* units belong to the account but back a promise (an escrow, a bond) under a reason.
An account exists while its free balance is at least the *existential deposit*; below that it is removed and the rest,
the *dust*, is burned. Holds keep an account alive: nothing may take its free balance below the deposit while they
last, so releasing a hold never fails. Every unit is in exactly one account: `ISSUANCE` is their sum, below 2^63.

Bonded units can also back votes; they are then *pledged*. Pledged units that a bond releases move to the governance
hold, so unbonding escapes no lock. A unit backs either votes or a job, because a job's slash pays other accounts, which
may be the voter's own. A validator's pledged stake can be slashed: its votes then shrink.

Storage: `ACCOUNTS`, their `HOLDS` by reason, their `PLEDGED` units, and `ISSUANCE`.

Calls: `transfer`, `transfer_keep_alive` and `transfer_all`.

Start at the functions with which other pallets move tokens::

    free -> held                    hold
    held -> free                    release
    held -> another account's free  move_held (payments out of escrow, and slashes)
    free -> another account's free  transfer, pay
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.runtime.codec import U63, AccountId, Record
from solvent.runtime.crypto import from_ss58
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context, InvariantBroken, Pallet
from solvent.runtime.pallets import caps, nonces, system
from solvent.runtime.state import Map, State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.weights import CALLS

PALLET = Pallet("balances")
MAX_ISSUANCE = 2**63 - 1
TREASURY = hash_tagged(b"solvent:account", b"treasury")
"""The treasury's account, known here so that pallets before the treasury's own can pay into it."""
BONDS = (b"stake", b"bond:solver", b"bond:verifier", b"bond:holder")
"""Reasons of the holds that can be pledged: the bonds of validators, workers and holders."""
GOVERNANCE = b"governance"
"""The reason under which voters' and candidates' other tokens are held."""
AT_WORK: list[Callable[[State, bytes], int]] = []
"""Functions that return how much of an account's bonds its jobs lock. The pallets with such jobs register them."""


class Account(Record):
    """An account's balances."""

    free: U63
    """The units that are not held, including the existential deposit."""
    held: U63
    """The sum of its holds."""


EMPTY = Account(free=0, held=0)

# --- storage

ACCOUNTS: Map[bytes, Account] = PALLET.map("accounts", AccountId, Account)
"""Account -> its balances."""
HOLDS: Map[tuple[bytes, bytes], int] = PALLET.map("holds", tuple[AccountId, bytes], U63)
"""(account, reason) -> the units held. Empty holds are not stored."""
ISSUANCE = PALLET.value("issuance", U63, 0)
"""The sum of all free and held units."""
PLEDGED: Map[bytes, int] = PALLET.map("pledged", AccountId, U63)
"""The units of an account's bonds that back its governance locks."""

# --- events


@PALLET.event
class Transferred(Record):
    """Free balance was transferred from one account to another."""

    source: AccountId
    """The payer."""
    to: AccountId
    """The payee."""
    amount: U63
    """The units transferred."""


@PALLET.event
class AccountRemoved(Record):
    """An account fell below the existential deposit and was reaped; its ``dust`` was burned."""

    account: AccountId
    """The reaped account."""
    dust: U63
    """The units that were left in it."""


@PALLET.event
class DustBurned(Record):
    """A payment was burned because it was too small to create the account."""

    account: AccountId
    """The payee, which does not exist."""
    amount: U63
    """The units burned."""


@PALLET.event
class Held(Record):
    """Free balance was put on hold."""

    account: AccountId
    """The owner."""
    reason: bytes
    """What the hold is for."""
    amount: U63
    """The units added to the hold."""


@PALLET.event
class Released(Record):
    """Held balance was released."""

    account: AccountId
    """The owner."""
    reason: bytes
    """What the hold was for."""
    amount: U63
    """The units that became free."""


@PALLET.event
class HeldMoved(Record):
    """Held balance of one account was moved to the free balance of another, as a payment or a slash."""

    account: AccountId
    """The payer."""
    reason: bytes
    """The hold that the units came from."""
    to: AccountId
    """The payee."""
    amount: U63
    """The units moved."""


@PALLET.event
class Burned(Record):
    """Tokens were burned, which reduces total issuance."""

    account: AccountId
    """The account that lost them."""
    amount: U63
    """The units burned."""


# --- errors


@PALLET.error
class InsufficientBalance(DispatchError):
    """The free balance does not cover the amount."""


@PALLET.error
class KeepAlive(DispatchError):
    """The account would fall below the existential deposit, which this call or its holds do not allow."""


@PALLET.error
class ExistentialDeposit(DispatchError):
    """The amount is below the existential deposit, so it cannot create the receiving account."""


@PALLET.error
class InsufficientHold(DispatchError):
    """The balance held under this reason does not cover the amount."""


@PALLET.error
class IssuanceOverflow(DispatchError):
    """Total issuance would reach 2^63."""


# --- calls


class Transfer(Record):
    """Transfer ``amount`` units to ``to``. This may reap the sender's account."""

    to: AccountId
    """The payee."""
    amount: U63
    """The units to transfer."""


class TransferKeepAlive(Record):
    """Transfer ``amount`` units to ``to``, but fail rather than reap the sender's account."""

    to: AccountId
    """The payee."""
    amount: U63
    """The units to transfer."""


class TransferAll(Record):
    """Transfer the whole free balance to ``to``. With ``keep_alive``, keep the existential deposit."""

    to: AccountId
    """The payee."""
    keep_alive: bool
    """Whether to keep the existential deposit. An account with holds always keeps it."""


@PALLET.call(weight=CALLS["balances.transfer"], name="transfer")
def call_transfer(ctx: Context, origin: AccountId, args: Transfer) -> None:
    """Transfer free balance. If less than the existential deposit is left, the account is reaped and the rest
    burned."""
    transfer(ctx, origin, args.to, args.amount)


@PALLET.call(weight=CALLS["balances.transfer_keep_alive"])
def transfer_keep_alive(ctx: Context, origin: AccountId, args: TransferKeepAlive) -> None:
    """Transfer free balance, but fail rather than reap the sender's account."""
    transfer(ctx, origin, args.to, args.amount, keep_alive=True)


@PALLET.call(weight=CALLS["balances.transfer_all"])
def transfer_all(ctx: Context, origin: AccountId, args: TransferAll) -> None:
    """Transfer the whole transferable balance."""
    reserve = existential_deposit(ctx.state) if args.keep_alive or account(ctx.state, origin).held else 0
    amount = max(free(ctx.state, origin) - reserve, 0)
    transfer(ctx, origin, args.to, amount, keep_alive=args.keep_alive)


# --- hooks


@PALLET.genesis
def build(state: State, config: dict[str, Any]) -> None:
    """Create the genesis accounts from a map of SS58 address to decimal units."""
    minimum = existential_deposit(state)
    total = 0
    for address, amount in config["balances"].items():
        if not isinstance(amount, str) or not amount.isdecimal():
            raise ValueError(f"{address} starts with {amount!r}, which is not a decimal string of units")
        units = int(amount)
        if units < minimum:
            raise ValueError(f"{address} starts with {units} units, below the existential deposit of {minimum} units")
        total += units
        ACCOUNTS.put(state, from_ss58(address), Account(free=units, held=0))
    if total > MAX_ISSUANCE:
        raise ValueError(f"the genesis balances add up to {total} units; the total must be below 2^63")
    ISSUANCE.put(state, total)


@PALLET.on_initialize
def forget_nonces(ctx: Context) -> None:
    """Prune the nonces of accounts that were reaped long ago."""
    nonces.prune(ctx, lambda state, who: ACCOUNTS.contains(state, who) or caps.KEYS.contains(state, who))


# --- functions for other pallets


def existential_deposit(state: State) -> int:
    """Return the existential deposit, in units: the minimum free balance of an account."""
    return system.parameters(state).fees.existential_deposit


def account(state: State, who: bytes) -> Account:
    """Return an account's balances, or zeros if it does not exist."""
    return ACCOUNTS.get(state, who) or EMPTY


def free(state: State, who: bytes) -> int:
    """Return an account's free balance, in units."""
    return account(state, who).free


def held(state: State, who: bytes, reason: bytes) -> int:
    """Return the units of an account that are held under ``reason``."""
    return HOLDS.get(state, (who, reason)) or 0


def spendable(state: State, who: bytes) -> int:
    """Return the units that an account can transfer or hold without being reaped."""
    return max(free(state, who) - existential_deposit(state), 0)


def bonded(state: State, who: bytes) -> int:
    """Return the units in all bonds of an account, including those that are unbonding."""
    return sum(held(state, who, reason) for reason in BONDS)


def pledgeable(state: State, who: bytes) -> int:
    """Return the bonded units that back no job."""
    return bonded(state, who) - sum(count(state, who) for count in AT_WORK)


def unpledged(state: State, who: bytes, most: int) -> int:
    """Return how many bonded units, up to ``most``, a new job can lock without touching the pledge."""
    pledge = pledged(state, who)
    return min(most, pledgeable(state, who) - pledge) if pledge else most


def pledged(state: State, who: bytes) -> int:
    """Return the bonded units that back an account's governance locks."""
    return PLEDGED.get(state, who) or 0


def set_pledge(state: State, who: bytes, amount: int) -> None:
    """Set how many bonded units back an account's governance locks."""
    if amount:
        PLEDGED.put(state, who, amount)
    elif PLEDGED.contains(state, who):
        PLEDGED.delete(state, who)


def transfer(ctx: Context, source: bytes, to: bytes, amount: int, keep_alive: bool = False) -> None:
    """Move free units. Raises `InsufficientBalance`, `KeepAlive` or `ExistentialDeposit` before any write."""
    if source == to or amount == 0:
        _require_free(ctx.state, source, amount)
        return
    if free(ctx.state, to) + amount < existential_deposit(ctx.state):
        raise ExistentialDeposit(
            f"{amount} units is too little to create the account; send at least {existential_deposit(ctx.state)} units"
        )
    withdraw(ctx, source, amount, keep_alive)
    credit(ctx, to, amount)
    ctx.deposit(Transferred(source=source, to=to, amount=amount))


def pay(ctx: Context, source: bytes, to: bytes, amount: int) -> None:
    """Pay from a system account, in a hook. If the amount cannot create the payee's account, it is burned."""
    withdraw(ctx, source, amount)
    credit(ctx, to, amount)
    ctx.deposit(Transferred(source=source, to=to, amount=amount))


def withdraw(ctx: Context, who: bytes, amount: int, keep_alive: bool = True) -> None:
    """Take free units out of an account, to be credited elsewhere by the caller in the same block."""
    before = _require_free(ctx.state, who, amount)
    if amount == 0:
        return
    caps.on_withdrawal(ctx, who, amount)
    left = before.free - amount
    if left >= existential_deposit(ctx.state):
        ACCOUNTS.put(ctx.state, who, Account(free=left, held=before.held))
        return
    if keep_alive or before.held:
        raise KeepAlive(f"{left} units would be left; keep at least {existential_deposit(ctx.state)} units")
    ACCOUNTS.delete(ctx.state, who)
    nonces.on_closed(ctx, who)
    ISSUANCE.put(ctx.state, ISSUANCE.get(ctx.state) - left)
    ctx.deposit(AccountRemoved(account=who, dust=left))


def credit(ctx: Context, who: bytes, amount: int) -> None:
    """Add units that the caller withdrew elsewhere.

    An amount too small to create the account is burned rather than refused, so that a hook's payment cannot fail.
    """
    before = account(ctx.state, who)
    if before.free + amount >= existential_deposit(ctx.state):
        if before == EMPTY:
            nonces.on_opened(ctx.state, who)
        ACCOUNTS.put(ctx.state, who, Account(free=before.free + amount, held=before.held))
    elif amount:
        ISSUANCE.put(ctx.state, ISSUANCE.get(ctx.state) - amount)
        ctx.deposit(DustBurned(account=who, amount=amount))


def hold(ctx: Context, who: bytes, reason: bytes, amount: int) -> None:
    """Put free units under a hold, adding to what the reason already holds. The account must stay alive."""
    before = _require_free(ctx.state, who, amount)
    if amount == 0:
        return
    if before.free - amount < existential_deposit(ctx.state):
        raise KeepAlive(f"holding {amount} units of {before.free} units would leave less than the existential deposit")
    already = held(ctx.state, who, reason)
    if reason != GOVERNANCE:  # votes lose nothing
        caps.on_hold(ctx, who, reason, already, amount)
    ACCOUNTS.put(ctx.state, who, Account(free=before.free - amount, held=before.held + amount))
    HOLDS.put(ctx.state, (who, reason), already + amount)
    ctx.deposit(Held(account=who, reason=reason, amount=amount))


def release(ctx: Context, who: bytes, reason: bytes, amount: int) -> None:
    """Make held units free again, except pledged ones that no other bond covers: governance holds those."""
    _unhold(ctx, who, reason, amount)
    if reason in BONDS and (uncovered := _cut_pledge(ctx.state, who)):
        ctx.consume(CALLS["balances.transfer"])  # a hold and a pledge write as much
        hold(ctx, who, GOVERNANCE, uncovered)


def _unhold(ctx: Context, who: bytes, reason: bytes, amount: int) -> None:
    """Move units from a hold to the free balance, without regard to the pledge."""
    if amount == 0:
        return
    _take_held(ctx.state, who, reason, amount, is_lost=False)
    before = account(ctx.state, who)
    ACCOUNTS.put(ctx.state, who, Account(free=before.free + amount, held=before.held))
    ctx.deposit(Released(account=who, reason=reason, amount=amount))


def move_held(ctx: Context, who: bytes, reason: bytes, to: bytes, amount: int) -> None:
    """Pay held units of ``who`` to the free balance of ``to``."""
    if amount == 0:
        return
    _take_held(ctx.state, who, reason, amount, is_lost=True)
    _note_loss(ctx, who)
    credit(ctx, to, amount)
    ctx.deposit(HeldMoved(account=who, reason=reason, to=to, amount=amount))


def move_hold(ctx: Context, who: bytes, reason: bytes, new_reason: bytes, amount: int) -> None:
    """Put held units of an account under another reason. They must not be pledged."""
    _unhold(ctx, who, reason, amount)
    hold(ctx, who, new_reason, amount)


def burn(ctx: Context, who: bytes, amount: int) -> None:
    """Burn free balance. This may reap the account."""
    withdraw(ctx, who, amount, keep_alive=False)
    ISSUANCE.put(ctx.state, ISSUANCE.get(ctx.state) - amount)
    ctx.deposit(Burned(account=who, amount=amount))


def burn_held(ctx: Context, who: bytes, reason: bytes, amount: int) -> None:
    """Destroy held units."""
    if amount == 0:
        return
    _take_held(ctx.state, who, reason, amount, is_lost=True)
    _note_loss(ctx, who)
    ISSUANCE.put(ctx.state, ISSUANCE.get(ctx.state) - amount)
    ctx.deposit(Burned(account=who, amount=amount))


def mint(ctx: Context, who: bytes, amount: int) -> None:
    """Create units. Raises `IssuanceOverflow` at 2^63."""
    total = ISSUANCE.get(ctx.state) + amount
    if total > MAX_ISSUANCE:
        raise IssuanceOverflow(f"total issuance would be {total} units; it must stay below 2^63")
    ISSUANCE.put(ctx.state, total)
    credit(ctx, who, amount)


def _require_free(state: State, who: bytes, amount: int) -> Account:
    owned = account(state, who)
    if not 0 <= amount <= owned.free:
        raise InsufficientBalance(f"{amount} units are needed, but only {owned.free} units are free")
    return owned


def _take_held(state: State, who: bytes, reason: bytes, amount: int, is_lost: bool) -> None:
    """Remove units from a hold. ``is_lost`` says that they leave the account. Raises `InsufficientHold`."""
    under_reason = held(state, who, reason)
    if not 0 <= amount <= under_reason:
        raise InsufficientHold(f"{amount} units are needed, but only {under_reason} units are held under {reason!r}")
    caps.on_unhold(state, who, reason, amount, under_reason - amount, is_lost)
    if under_reason == amount:
        HOLDS.delete(state, (who, reason))
    else:
        HOLDS.put(state, (who, reason), under_reason - amount)
    before = account(state, who)
    ACCOUNTS.put(state, who, Account(free=before.free, held=before.held - amount))


def _cut_pledge(state: State, who: bytes) -> int:
    """Reduce the account's pledge to what its bonds cover, and return the difference."""
    before = pledged(state, who)
    after = min(before, pledgeable(state, who)) if before else 0
    if after < before:
        set_pledge(state, who, after)
    return before - after


def _note_loss(ctx: Context, who: bytes) -> None:
    """If the account has lost pledged units, have its votes reduced at the end of the block, and count that work."""
    if _cut_pledge(ctx.state, who) and who not in ctx.unbacked:
        ctx.unbacked.append(who)
        ctx.consume(CALLS["governance.reduce"])


@PALLET.check
def check(state: State) -> None:
    """Check that holds add up to their accounts, accounts to the issuance, and that each has the existential
    deposit."""
    minimum = existential_deposit(state)
    total = 0
    sums = dict[bytes, int]()
    for (who, reason), amount in HOLDS.items(state):
        if amount == 0:
            raise InvariantBroken(f"an empty hold is stored for {who.hex()} under {reason!r}")
        sums[who] = sums.get(who, 0) + amount
    for who, owned in ACCOUNTS.items(state):
        if owned.free < minimum or owned.held != sums.pop(who, 0):
            raise InvariantBroken(f"account {who.hex()} has {owned} with a deposit of {minimum}")
        total += owned.free + owned.held
    if sums or total != ISSUANCE.get(state):
        raise InvariantBroken(f"accounts add up to {total}, issuance is {ISSUANCE.get(state)}, lost holds {len(sums)}")
