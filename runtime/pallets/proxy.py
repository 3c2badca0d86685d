"""Proxy pallet: an account names a key that signs a worker's calls or a submitter's for it, within a cap (`caps`).

The key needs no tokens. It has its own nonce, and the account pays its fees. A proxied call has the class, events and
error of the call that it carries. An account has one worker key, since all of its jobs share their bonds.

Storage, declared in `caps`: each account's `PROXIES`, the uses of their `KEYS`, the `BUDGETS` that holds count against,
and the sum `HELD` for each budget.

Calls: the account signs `add_proxy` and `remove_proxy`, and the key signs `proxy`.

Start at `PERMITTED` and `validate_proxied`, then read `caps`.
"""

from __future__ import annotations

from collections import Counter
from functools import cached_property, partial

from solvent.runtime.block import Call
from solvent.runtime.codec import U63, AccountId, Record, replace
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import CallDefinition, Context, InvariantBroken
from solvent.runtime.pallets import balances, caps, disputes, groups, nonces, tasks, utility, workers
from solvent.runtime.pallets.caps import KEYS, KINDS, PROXIES, SUBMITTER, WORKER, CapExceeded, Proxy
from solvent.runtime.pallets.caps import PALLET as PALLET
from solvent.runtime.pallets.workers.bonds import put_worker
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.weights import CALLS

SINCE = 4
"""The first runtime version that has proxies."""
MAXIMUM_PROXIES = 16
DEPOSIT = TOKEN // 10
"""The units held for each proxy."""
REASON = b"proxy"
"""The reason under which those deposits are held."""
ALL = ("*",)
PERMITTED = {
    WORKER: {
        "workers": ("register", "set_ask", "declare", "set_limits", "set_terms", "take_tolerant", "bond_more", "renew"),
        "tasks": ("accept", "decline", "heartbeat", "attach_losses"),
        "proofs": (
            "register",
            "accept_audit",
            "decline",
            "submit_verdict",
            "open_witness",
            "open_sample",
            "take_share",
        ),
        "blobs": ("challenge_chunk",),
        "disputes": (
            "open",
            "commit",
            "reveal",
            "play",
            "demand_state",
            "place_state",
            "place_sealed",
            "reject_state",
        ),
        "reports": ALL,
        "magnitudes": ALL,
        "profiles": ALL,
        "jackpot": ALL,
    },
    SUBMITTER: {
        "tasks": (
            "submit",
            "submit_counted",
            "submit_for",
            "submit_with_options",
            "submit_with_requirements",
            "submit_with_frozen",
            "submit_with_plan",
            "store_program",
            "place_data",
            "place_unhosted",
            "locate",
            "name",
            "cancel",
        ),
        "proofs": ("trace_start",),
        "groups": ("change_keys",),
        "disputes": ("demand_state", "reject_state", "release_model", "open", "commit", "reveal", "play"),
        "jackpot": ("contest_pass",),
        "reports": ("reveal",),
        "magnitudes": ("reveal",),
        "blobs": ("challenge_chunk",),
    },
}
"""Kind of proxy -> pallet -> the calls that it may sign."""

# --- events


@PALLET.event
class ProxyAdded(Record):
    """An account named a proxy, or changed its cap."""

    account: AccountId
    """The account that the proxy signs for."""
    key: AccountId
    """The proxy's public key."""
    kind: str
    """``worker`` or ``submitter``."""
    cap: U63
    """The most units that the account can lose through it."""


@PALLET.event
class ProxyRemoved(Record):
    """An account revoked a proxy."""

    account: AccountId
    """The account that the proxy signed for."""
    key: AccountId
    """The proxy's public key."""
    kind: str
    """``worker`` or ``submitter``."""
    lost: U63
    """The units that counted as lost through it."""


# --- errors


@PALLET.error
class NotProxy(DispatchError):
    """The key is not a proxy of the account."""


@PALLET.error
class NotPermitted(DispatchError):
    """A proxy of this kind may not make the call. Sign it with the account's own key."""


@PALLET.error
class BadProxy(DispatchError):
    """The proxy cannot be added: its kind is unknown, its key has another use, or the account has enough proxies."""


# --- calls


class AddProxy(Record):
    """Let ``key`` sign the calls of a ``kind``, "worker" or "submitter". At most ``cap`` units can be lost by it."""

    key: AccountId
    """The proxy's public key, which must differ from the account's."""
    kind: str
    """``worker`` or ``submitter``."""
    cap: U63
    """The most units that may be lost or at risk through it."""


class RemoveProxy(Record):
    """Revoke the proxy ``key``."""

    key: AccountId
    """The proxy's public key."""


class Proxied(Record, dict=True):
    """Make ``call`` as the account ``real``, whose proxy the signer is."""

    real: AccountId
    """The account that makes the call and pays the fee."""
    call: Call
    """A call that this kind of proxy may sign, or a batch of such calls."""

    @cached_property
    def resolved(self) -> utility.Resolved:
        """The decoded call. It is kept, because the weight of a byte covers decoding it only once."""
        return utility.resolve(self.call)


@PALLET.call(weight=CALLS["proxy.add_proxy"] + CALLS["proxy.remove_proxy"])
def add_proxy(ctx: Context, origin: AccountId, args: AddProxy) -> None:
    """Add a proxy and hold its deposit, or change the cap of an existing one. The cap must cover what is at risk.

    Its weight pays for the removal in advance.
    """
    proxies = PROXIES.get(ctx.state, origin) or ()
    existing = find_key(ctx.state, origin, args.key)
    others = tuple(other for other in proxies if other != existing)
    if args.kind not in KINDS or args.key == origin:
        raise BadProxy(f"a proxy is another key than the account's, of kind {' or '.join(KINDS)}")
    if existing is not None and existing.kind != args.kind:
        raise BadProxy(f"the key is a {existing.kind} proxy of this account already")
    if args.kind == WORKER and any(other.kind == WORKER for other in others):
        raise BadProxy("the account has a worker proxy already; remove that one first")
    if len(others) >= MAXIMUM_PROXIES:
        raise BadProxy(f"the account has {MAXIMUM_PROXIES} proxies already")
    added = Proxy(key=args.key, kind=args.kind, cap=args.cap, lost=existing.lost if existing else 0)
    if (missing := -caps.headroom(ctx.state, origin, added)) > 0:
        raise CapExceeded(f"{args.cap + missing} units are spent or at risk already, more than {args.cap} units")
    if existing is None:
        balances.hold(ctx, origin, REASON, DEPOSIT)
        KEYS.put(ctx.state, args.key, (KEYS.get(ctx.state, args.key) or 0) + 1)
        nonces.on_opened(ctx.state, args.key)
    PROXIES.put(ctx.state, origin, (*others, added))
    ctx.deposit(ProxyAdded(account=origin, key=args.key, kind=args.kind, cap=args.cap))


def _is_known(state: State, origin: bytes, args: RemoveProxy) -> bool:
    return find_key(state, origin, args.key) is not None


@PALLET.call(weight=CALLS["proxy.remove_proxy"], free=_is_known)
def remove_proxy(ctx: Context, origin: AccountId, args: RemoveProxy) -> None:
    """Revoke a proxy, and release its deposit. It is free, and so goes ahead of any tip that a thief could pay. It is
    not operational: anybody can add and revoke keys at will, and could pause the clock with that.

    Running jobs and tasks continue. Revoking a worker key pauses the account's asks, which the key may have set and
    which no cap would limit any more.
    """
    removed = require_key(ctx.state, origin, args.key)
    if others := tuple(other for other in PROXIES.get(ctx.state, origin) or () if other != removed):
        PROXIES.put(ctx.state, origin, others)
    else:
        PROXIES.delete(ctx.state, origin)
    if uses := (KEYS.get(ctx.state, args.key) or 0) - 1:
        KEYS.put(ctx.state, args.key, uses)
    else:
        KEYS.delete(ctx.state, args.key)
        if not balances.ACCOUNTS.contains(ctx.state, args.key):
            nonces.on_closed(ctx, args.key)
    balances.release(ctx, origin, REASON, DEPOSIT)
    if removed.kind == WORKER:
        _pause_asks(ctx, origin)
    ctx.deposit(ProxyRemoved(account=origin, key=args.key, kind=removed.kind, lost=removed.lost))


def _pause_asks(ctx: Context, account: bytes) -> None:
    """Set an account's capacity to 0 in each of its roles, so that it is drawn for no new job."""
    for role in workers.ROLES:
        worker = workers.WORKERS.get(ctx.state, (account, role))
        if worker is not None and worker.capacity:
            put_worker(ctx.state, replace(worker, capacity=0, since=ctx.number))
            ctx.deposit(workers.AskChanged(account=account, role=role, price=worker.price, capacity=0))


def _weigh_carried(state: State, args: Proxied) -> int:
    definition, carried = args.resolved
    return definition.compute_weight(state, carried)


def _is_operational(state: State, origin: bytes, args: Proxied) -> bool:
    definition, carried = args.resolved
    return definition.is_operational(state, args.real, carried)


def _is_free(state: State, origin: bytes, args: Proxied) -> bool:
    definition, carried = args.resolved
    return definition.is_free(state, args.real, carried)


@PALLET.call(weight=CALLS["proxy.proxy"], operational=_is_operational, load=_weigh_carried, free=_is_free)
def proxy(ctx: Context, origin: AccountId, args: Proxied) -> None:
    """Make a call as another account, which pays the fee. The extrinsic fails if that call fails. One that the signer
    may not make is invalid, and costs nothing."""
    signing = require_key(ctx.state, args.real, origin)
    definition, carried = args.resolved
    run = partial(_dispatch, ctx, args.real, signing)
    if isinstance(carried, utility.BatchAll):
        utility.execute_batch(ctx, carried, run)
    else:
        run(definition, carried)
    # The call may have changed what the proxy has lost, so read it again to check the cap.
    caps.require_headroom(ctx.state, args.real, require_key(ctx.state, args.real, origin), 0)


def _dispatch(ctx: Context, real: bytes, signing: Proxy, definition: CallDefinition, args: Record) -> None:
    """Run a call. A key could spoil any task or dispute that it may touch, so these must count against its cap."""
    task = getattr(args, "task", None) if signing.kind == SUBMITTER else None
    if task is not None and _find_manager(ctx.state, real, task, args) != signing.key:
        raise NotPermitted(f"task {task.hex()} is over, or was not submitted with this proxy")
    if (reason := _bond_at_stake(args)) is not None:
        budget = caps.BUDGETS.get(ctx.state, (real, reason)) or caps.WORK
        if budget != caps.budget_of(signing):
            raise NotPermitted(f"this dispute does not count against the {signing.kind} proxy's cap")
    utility.dispatch(ctx, real, definition, args)


def _find_manager(state: State, real: bytes, task_id: bytes, args: Record) -> bytes | None:
    """Return the submitter key that may make a call about a task. Only its model's release outlasts its escrow."""
    if isinstance(args, disputes.ReleaseModel):
        return groups.SIGNERS.get(state, task_id)
    return caps.BUDGETS.get(state, (real, tasks.escrow_reason(task_id)))


def _bond_at_stake(args: Record) -> bytes | None:
    """Return the reason of the bond of the dispute or commitment that a call names, if it names one."""
    if (dispute := getattr(args, "dispute", None)) is not None:
        return disputes.bond_reason(dispute)
    number = getattr(args, "number", None)
    return None if number is None else disputes.commitment_reason(number)


# --- functions for the executive


def find_key(state: State, account: bytes, key: bytes) -> Proxy | None:
    """Return the account's proxy with this key, or None."""
    return next((entry for entry in PROXIES.get(state, account) or () if entry.key == key), None)


def require_key(state: State, account: bytes, key: bytes) -> Proxy:
    """Return the account's proxy with this key. Raises `NotProxy`."""
    found = find_key(state, account, key)
    if found is None:
        raise NotProxy("the key is not a proxy of this account: it was revoked, or never added")
    return found


def is_permitted(kind: str, pallet: str, name: str) -> bool:
    """Return whether a kind of proxy may sign a call."""
    names = PERMITTED[kind].get(pallet, ())
    return names == ALL or name in names


def validate_proxied(state: State, key: bytes, args: Proxied, fee: int) -> Proxy:
    """Return the proxy that may sign this call and pay its fee. Raises `NotProxy`, `NotPermitted` or `CapExceeded`."""
    signing = require_key(state, args.real, key)
    _, carried = args.resolved
    calls = carried.calls if isinstance(carried, utility.BatchAll) else (args.call,)
    for call in calls:
        if not is_permitted(signing.kind, call.pallet, call.name):
            raise NotPermitted(f"a {signing.kind} proxy may not sign {call.pallet}.{call.name}; use the account's key")
    caps.require_headroom(state, args.real, signing, fee)
    return signing


@PALLET.on_upgrade(4)
def count_contested(state: State) -> None:
    """Count the dispute bonds and bets that are held already, for the worker keys that their accounts may add."""
    for (who, reason), amount in balances.HOLDS.items(state):
        if reason.startswith(caps.CONTESTED) and not caps.BUDGETS.contains(state, (who, reason)):
            caps.count_hold(state, who, reason, caps.WORK, amount)


@PALLET.check
def check(state: State) -> None:
    """Check that no cap is exceeded, that budgets add up to their holds, and that each proxy has its deposit."""
    sums = Counter[tuple[bytes, bytes]]()
    uses = Counter[bytes]()
    for (who, reason), budget in caps.BUDGETS.items(state):
        if not (amount := balances.held(state, who, reason)):
            raise InvariantBroken(f"{who.hex()} has a budget for {reason!r}, under which nothing is held")
        sums[who, budget] += amount
    if sums != dict(caps.HELD.items(state)):
        raise InvariantBroken("the budgets of proxies do not add up to their holds")
    for who, proxies in PROXIES.items(state):
        uses.update(entry.key for entry in proxies)
        if balances.held(state, who, REASON) != DEPOSIT * len(proxies):
            raise InvariantBroken(f"the deposits of {who.hex()} are not those of {len(proxies)} proxies")
        for entry in proxies:
            if caps.headroom(state, who, entry) < 0:
                raise InvariantBroken(f"{entry} of {who.hex()} has {caps.at_risk(state, who, entry)} units at risk")
    if uses != dict(KEYS.items(state)):
        raise InvariantBroken("the uses of proxy keys are miscounted")
