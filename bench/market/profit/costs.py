"""The cost of an honest task under the newest sealed runtime and the draft.

The shipped workers run one task of each kind, with mainnet's amounts and deadlines.
"""

from __future__ import annotations

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VERSIONS, Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.bench.market.profit.world import BANK, HONEST_BOND, POT, SUBMITTER, numbered
from solvent.bench.report import Progress, Report, Table
from solvent.runtime.parameters import TOKEN

KINDS = {
    "exact, fully audited": (TaskTerms(full_audit=True, audits=1), False),
    "exact": (TaskTerms(), False),
    "exact, kept by holders": (TaskTerms(), True),
    "tolerant": (TaskTerms(mode="tolerant"), False),
}
"""The terms of each kind of task, and whether holders keep its data. All but the first have a sampled audit."""
SOLVER = "//Solver"
VERIFIER = "//Verifier"
HOLDERS = numbered("Holder", 5)
MAX_BLOCKS = 10_000


def costs_of(version: int, terms: TaskTerms, has_holders: bool) -> dict[str, int]:
    """Return what an honest task takes: units, gas and blocks."""
    rules = Rules.of(version)
    balances = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER, BANK, *HOLDERS), 2 * POT)
    parameters = {} if has_holders else {"blobs": {"receipts": 0}}
    with PalletMarket(rules, "mainnet", balances, parameters=parameters) as market:
        market.solver(SOLVER, bond=HONEST_BOND)
        market.verifier(VERIFIER, bond=HONEST_BOND)
        if has_holders:
            for holder in HOLDERS:
                market.holder(holder)
        market.step([(BANK, rules.balances.Transfer(rules.treasury.POT, POT))])
        for _ in range(3):
            market.step()
        task_id = market.submit(SUBMITTER, terms)
        began = market.number
        fees = sum(sent.fee for sent in market.step())
        reserve = 0
        locks = {SOLVER: 0, VERIFIER: 0}
        task = market.task(task_id)
        while task.status != "settled":
            assert market.number < began + MAX_BLOCKS, f"an honest task is still {task.status}"
            fees += sum(sent.fee for sent in market.advance())
            locks = {who: max(locks[who], rules.workers.locked(market.state, account(who), task_id)) for who in locks}
            reserve = max((reserve, *(amount for _, amount in rules.workers.RESERVED.items(market.state))))
            task = market.task(task_id)
        return {
            "submitter_pays": balances[SUBMITTER] - market.wealth(SUBMITTER),
            "calls_cost": fees,
            "escrow": task.estimate.escrow,
            "solver_locks": locks[SOLVER],
            "verifier_locks": locks[VERIFIER],
            "largest_reserve": reserve,
            "gas": sum(player.gas for player in market.players.values()),
            "blocks": market.number - began,
        }


def compare(progress: Progress) -> Report:
    """Report the costs of each kind of task under both runtimes, which are one until a draft is opened."""
    figures = {}
    rows = []
    for kind, (terms, has_holders) in KINDS.items():
        progress(f"{kind}: a task under each runtime version")
        costs = [costs_of(version, terms, has_holders) for version in VERSIONS]
        figures[kind] = costs
        for name, before in costs[0].items():
            cells = [format_cost(name, version_costs[name]) for version_costs in costs]
            change = f"{100 * costs[-1][name] / before - 100:+.1f} %" if before else ""
            rows.append((kind, name.replace("_", " "), *cells, change))
            kind = ""
    columns = ("task", "", *(f">version {version}" for version in VERSIONS), ">last change")
    table = Table("Cost of an honest task: SOLV, gas, and blocks until settlement", columns, tuple(rows))
    return Report("profit", {"lines": [], "costs": figures}, (table,))


def format_cost(name: str, amount: int) -> str:
    """Format a result: gas and blocks as integers, amounts in SOLV."""
    return f"{amount:,}" if name in ("gas", "blocks") else f"{amount / TOKEN:,.2f}"
