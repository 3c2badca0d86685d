"""``explorer_account*`` and ``explorer_validators``: an account's balances and history, and the validator set."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from solvent.chain.runtime_upgrades.schedule import newest_rules
from solvent.rpc.answers.basic_types import PageJson
from solvent.rpc.answers.chain import EventJson
from solvent.rpc.answers.explorer import (
    AccountDetailJson,
    ActionJson,
    CandidateJson,
    HistoryItemJson,
    HoldJson,
    StakeJson,
    ValidatorEarningsJson,
    ValidatorJson,
    ValidatorsJson,
)
from solvent.rpc.index.follower import mention_of
from solvent.rpc.index.rows import place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT
from solvent.rpc.table import MethodTable
from solvent.rpc.views import blocks
from solvent.rpc.views.call_subjects import find_task_of_call
from solvent.rpc.views.pages import CURSOR, LIMIT, require_index, rows_page
from solvent.rpc.views.presence import render_validator_presence
from solvent.rpc.views.render import hex_of
from solvent.rpc.views.workers import workers_of
from solvent.runtime.block import Slot
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, blobs, governance, proxy, session, staking, system, tasks, workers
from solvent.runtime.parameters import PARTS
from solvent.runtime.state import State

TABLE = MethodTable()
MAX_HOLDS = 200
"""Reasons for holds that are looked through for one account."""


@TABLE.method("explorer_account", account=ACCOUNT)
def account(node: NodeView, account: bytes) -> AccountDetailJson:
    """Return an account's balances, holds, next nonce, and roles as a worker or validator. A validator's entry includes
    its earnings."""
    state = node.ledger.state()
    record = balances.ACCOUNTS.get(state, account)
    money = record or balances.EMPTY
    return {
        "account": to_ss58(account),
        "publicKey": hex_of(account),
        "exists": record is not None,
        "nonce": system.nonce(state, account),
        "free": str(money.free),
        "held": str(money.held),
        "holds": [_hold(reason, amount) for reason, amount in _holds(node, state, account, money.held)],
        "workers": workers_of(node, account),
        "validator": _validator(state, account),
    }


def _holds(node: NodeView, state: State, account: bytes, amount_held: int) -> Iterator[tuple[bytes, int]]:
    """Return (reason, amount) of all holds. Those that only an index can find are one sum without a reason."""
    bonds = (workers.bond_reason(role) for role in workers.ROLES)
    reasons = [staking.REASON, *bonds, blobs.HOLDER_REASON, governance.REASON, staking.REWARD_REASON, proxy.REASON]
    if node.indexes is not None:
        node.indexes.refresh()
        prefix = b"f" + account
        reasons += [key[len(prefix) :] for key, _ in islice(node.indexes.rows(prefix), MAX_HOLDS)]
    for reason in dict.fromkeys(reasons):
        amount = balances.held(state, account, reason)
        amount_held -= amount
        if amount:
            yield reason, amount
    if amount_held:
        yield b"other", amount_held


def _hold(reason: bytes, amount: int) -> HoldJson:
    """Render a hold and its purpose: the kind of reason, then a task, a dispute, a placement or a role."""
    word, _, rest = reason.partition(b":")
    name = word.decode("ascii", "replace")
    return {
        "reason": name,
        "amount": str(amount),
        "task": hex_of(rest[:32]) if name in ("task", "witness") else None,
        "placement": hex_of(rest) if name == "place" else None,
        "dispute": int.from_bytes(rest, "big") if name == "dispute" else None,
        "role": rest.decode("ascii", "replace") if name == "bond" else None,
    }


def _validator(state: State, account: bytes) -> StakeJson | None:
    ledger, keys = staking.LEDGERS.get(state, account), session.KEYS.get(state, account)
    earnings = render_earnings(state, account)
    if ledger is None and keys is None and earnings is None:
        return None
    return {
        "stake": str(ledger.stake if ledger else 0),
        "sessionKey": to_ss58(keys.key) if keys else None,
        "active": any(member.account == account for member in session.MEMBERS.get(state)),
        "earnings": earnings,
        **render_validator_presence(state, account),
    }


@TABLE.method("explorer_accountHistory", account=ACCOUNT, limit=LIMIT, cursor=CURSOR)
def account_history(
    node: NodeView, account: bytes, limit: int | None, cursor: bytes | None
) -> PageJson[HistoryItemJson]:
    """List the extrinsics that an account signed or that involve it, newest first. The hooks of a block count as one
    item."""

    def show(key: bytes, value: bytes) -> HistoryItemJson:
        height, index = place_of(key)
        mention = mention_of(value)
        executed = blocks.at_height(node.ledger, height)
        action = _action(node, executed, index) if index >= 0 else None
        events = [blocks.event_of(executed, event) for event in mention.events]
        return {
            "block": hex(height),
            "blockHash": hex_of(executed.hash),
            "time": executed.time,
            "index": index,
            "signed": mention.signed,
            "extrinsic": action,
            "events": events,
            "taskNames": _list_task_names(node, action, events),
        }

    return rows_page(require_index(node), b"a" + account, limit, cursor, show)


def _list_task_names(node: NodeView, action: ActionJson | None, events: list[EventJson]) -> list[str]:
    """Return the public names of the tasks that a call or its events are about."""
    ids = [action["task"] if action else None, *(event["fields"].get("task") for event in events)]
    state = node.ledger.state()
    names = (tasks.NAMES.get(state, bytes.fromhex(id_[2:])) for id_ in dict.fromkeys(ids) if isinstance(id_, str))
    return [name for name in names if name]


def _action(node: NodeView, executed: blocks.ExecutedBlock, index: int) -> ActionJson:
    shown = blocks.list_extrinsic(node.ledger, executed, index)
    task = find_task_of_call(node, require_index(node), executed, index)
    return {
        "hash": shown["hash"],
        "signer": shown["signer"],
        "pallet": shown["pallet"],
        "call": shown["call"],
        "ok": shown["ok"],
        "fee": shown["fee"],
        "task": None if task is None else hex_of(task),
    }


@TABLE.method("explorer_validators")
def validators(node: NodeView) -> ValidatorsJson:
    """Return the active validator set with its weights, the waiting candidates, and the current finality round."""
    state = node.ledger.state()
    if system.has_one_author(state):
        authors = [item.author for item in node.ledger.head_header().digest if isinstance(item, Slot)]
        rules = system.RUNTIME_VERSION.get(state)
        known: list[ValidatorJson] = [
            {
                "account": None,
                "sessionKey": to_ss58(key),
                "weight": "1",
                "share": PARTS,
                "newestRules": rules,
                **render_validator_presence(state, None),
            }
            for key in authors
        ]
        return {
            "hasOneAuthor": True,
            "session": 0,
            "epoch": 0,
            "era": 0,
            "setId": 0,
            "validators": known,
            "waiting": [],
            "finality": None,
        }
    current, members = session.current(state), session.MEMBERS.get(state)
    total, heard = sum(member.weight for member in members) or 1, node.rules_heard()
    return {
        "hasOneAuthor": False,
        "session": current.index,
        "epoch": current.epoch,
        "era": current.era,
        "setId": current.set_id,
        "validators": [
            {
                "account": to_ss58(member.account),
                "sessionKey": to_ss58(member.key),
                "weight": str(member.weight),
                "share": member.weight * PARTS // total,
                "newestRules": newest_rules(state, member, heard),
                **render_validator_presence(state, member.account),
            }
            for member in members
        ],
        "waiting": _waiting_candidates(state),
        "finality": node.round_state(),
    }


def _waiting_candidates(state: State) -> list[CandidateJson]:
    """Return the candidates outside the active set, absent ones too, ranked by stake as in an election."""
    active = {member.account for member in session.MEMBERS.get(state)}
    waiting = [candidate for candidate in staking.CANDIDATES.get(state) if candidate not in active]
    stakes = {candidate: staking.stake_of(state, candidate) for candidate in waiting}
    ranked = staking.elect(stakes.items(), len(stakes))
    return [
        {"account": to_ss58(candidate), "stake": str(stakes[candidate]), **render_validator_presence(state, candidate)}
        for candidate in ranked
    ]


def render_earnings(state: State, account: bytes) -> ValidatorEarningsJson | None:
    """Return what a validator has earned, or None if the chain has counted no block of it."""
    earned = staking.EARNINGS.get(state, account)
    if earned is None:
        return None
    return {
        "blocks": earned.blocks,
        "taskFees": str(earned.task_fees),
        "transactionFees": str(earned.transaction_fees),
        "unpaidBlocks": earned.unpaid_blocks,
        "pending": str(staking.pending_rewards(state).get(account, 0)),
    }
