"""What an honest task costs its people under each version of the rules, side by side.

The shipped workers do one task of each kind, with mainnet's amounts and waits.
"""

from __future__ import annotations

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VERSIONS, Rules
from solvent.bench.market.harness.tasks import TaskPlan
from solvent.bench.market.profit_world import BANK, HONEST_BOND, POT, SUBMITTER, numbered
from solvent.bench.report import Progress, Report, Table
from solvent.runtime.parameters import TOKEN

KINDS = {"exact": ("exact", False), "exact, kept by holders": ("exact", True), "tolerant": ("tolerant", False)}
"""The mode of each kind of task, and whether holders keep its data."""
SOLVER, VERIFIER, HOLDERS = "//Solver", "//Verifier", numbered("Holder", 5)
LONGEST = 10_000


def costs_of(version: int, mode: str, has_holders: bool) -> dict[str, int]:
    """Return what an honest task takes: units, gas and blocks."""
    rules, balances = Rules.of(version), dict.fromkeys((SUBMITTER, SOLVER, VERIFIER, BANK, *HOLDERS), 2 * POT)
    parameters = {} if has_holders else {"blobs": {"receipts": 0}}
    with PalletMarket(rules, "mainnet", balances, parameters=parameters) as market:
        market.solver(SOLVER, bond=HONEST_BOND)
        market.verifier(VERIFIER, bond=HONEST_BOND)
        for holder in HOLDERS if has_holders else ():
            market.holder(holder)
        market.step([(BANK, rules.balances.Transfer(rules.treasury.POT, POT))])
        for _ in range(3):
            market.step()
        name, began = market.submit(SUBMITTER, TaskPlan(mode=mode)), market.number
        fees, reserve, locks = sum(one.fee for one in market.step()), 0, {SOLVER: 0, VERIFIER: 0}
        while (task := market.task(name)).status != "settled":
            assert market.number < began + LONGEST, f"an honest task is still {task.status}"
            fees += sum(one.fee for one in market.advance())
            locks = {who: max(locks[who], rules.workers.locked(market.state, account(who), name)) for who in locks}
            if version > 1:
                reserve = max((reserve, *(amount for _, amount in rules.workers.RESERVED.items(market.state))))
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
    """The figures of all versions of the rules for each kind of task."""
    figures, rows = {}, []
    for kind, (mode, has_holders) in KINDS.items():
        progress(f"{kind}: a task under each version of the rules")
        costs = figures[kind] = [costs_of(version, mode, has_holders) for version in VERSIONS]
        for name, before in costs[-2].items():
            cells = [say(name, one[name]) for one in costs]
            change = f"{100 * costs[-1][name] / before - 100:+.1f} %" if before else ""
            rows.append((kind, name.replace("_", " "), *cells, change))
            kind = ""
    columns = ("task", "", *(f">version {version}" for version in VERSIONS), ">last change")
    table = Table("What an honest task takes: tokens, units of gas, blocks until it has settled", columns, tuple(rows))
    return Report("profit", {"lines": [], "costs": figures}, (table,))


def say(name: str, amount: int) -> str:
    """A figure as people read it: tokens, or a plain number."""
    return f"{amount:,}" if name in ("gas", "blocks") else f"{amount / TOKEN:,.2f}"
