"""Views of workers: their on-chain records, with earnings from the index."""

from __future__ import annotations

from collections import Counter
from itertools import islice

from solvent.rpc.answers.explorer import WorkerJson
from solvent.rpc.node_view import NodeView
from solvent.rpc.views.eligibility import LATEST_TASKS, Eligibility
from solvent.rpc.views.pages import indexed_from, require_index
from solvent.rpc.views.presence import find_last_renewal, find_presence, render_sighting
from solvent.rpc.views.render import hex_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import system, workers
from solvent.runtime.pallets.workers import Worker, presence
from solvent.runtime.state import State


def render_worker(node: NodeView, state: State, worker: Worker) -> WorkerJson:
    """Render one account in one worker role."""
    known = workers.KNOWLEDGE.get(state, (worker.account, worker.role))
    earned = None if node.indexes is None else str(require_index(node).sums(worker.account).earned)
    last_renewal = find_last_renewal(state, worker.account, worker.role)
    return {
        "account": to_ss58(worker.account),
        "role": worker.role,
        "price": str(worker.price),
        "capacity": worker.capacity,
        "bond": str(worker.bond),
        "locked": str(worker.locked),
        "since": hex(worker.since),
        "jobs": [hex_of(job) for job in worker.jobs],
        "completed": worker.completed,
        "faults": worker.faults,
        "slashed": str(worker.slashed),
        "rules": known.rules if known else system.FIRST_RULES,
        "presence": find_presence(state, worker),
        "overdue": presence.is_overdue(state, worker.account, worker.role),
        "lastSeen": render_sighting(node.ledger, state, last_renewal) if last_renewal else None,
        "earned": earned,
        "earnedInRole": render_role_earnings(node, worker.account, worker.role),
        "indexedFrom": None if node.indexes is None else indexed_from(node.indexes),
    }


def render_role_earnings(node: NodeView, account: bytes, role: str) -> str | None:
    earned = None if node.indexes is None else node.indexes.earned_in_role(account, role)
    return None if earned is None else str(earned)


def workers_of(node: NodeView, account: bytes) -> list[WorkerJson]:
    """Render an account in each of its worker roles."""
    state = node.ledger.state()
    records = [workers.WORKERS.get(state, (account, role)) for role in workers.ROLES]
    return [render_worker(node, state, worker) for worker in records if worker is not None]


def list_eligibilities(state: State, account: bytes) -> list[Eligibility]:
    """Return an account's eligibility in each of its worker roles."""
    network, clock, eligibilities = system.parameters(state), system.CLOCK.get(state), []
    runtime_version = system.RUNTIME_VERSION.get(state)
    for role in workers.ROLES:
        worker = workers.WORKERS.get(state, (account, role))
        if worker is not None:
            known = workers.KNOWLEDGE.get(state, (account, role))
            leaving = workers.UNBONDING.get(state, (account, role)) or ()
            rules = known.rules if known else system.FIRST_RULES
            agreed = workers.TERMS.get(state, (account, role)), workers.PAUSED.contains(state, (account, role))
            is_overdue = presence.is_overdue(state, account, role)
            eligibilities.append(
                Eligibility(worker, rules, leaving, network, clock, *agreed, runtime_version, is_overdue)
            )
    return eligibilities


def latest_reasons(node: NodeView, state: State, eligibility: Eligibility) -> Counter[str]:
    """Return why a worker did not get the latest tasks, with a count per reason; empty without an index."""
    reasons: Counter[str] = Counter()
    if node.indexes is not None:
        for _, name in islice(node.indexes.rows(b"l"), LATEST_TASKS):
            if reason := eligibility.passed_by(state, name):
                reasons[reason] += 1
    return reasons
