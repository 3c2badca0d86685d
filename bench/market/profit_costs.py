"""What an honest task costs its people under each version of the rules, side by side.

One task of each kind is played on the market of `profit_game`, in the times of a live network.
"""

from __future__ import annotations

from typing import Any

from solvent.bench.market.profit_chain import TOKEN, VERSIONS, Rules, account
from solvent.bench.market.profit_game import Game, Line, nobody, rules_of
from solvent.bench.market.profit_scene import SOLVERS, VERIFIERS
from solvent.bench.market.profit_tasks import Start
from solvent.bench.report import Progress, Report, Table
from solvent.runtime.codec import Record

KINDS = {
    "exact": Start(pot=1_000),
    "exact, kept by holders": Start(pot=1_000, is_available=True),
    "tolerant": Start(pot=1_000, mode="tolerant"),
}


class Honest(Game):
    """A task in which everybody does what is due. Mutable: it notes what that takes."""

    def __init__(self, rules: Rules, start: Start) -> None:
        self.calls, self.blocks, self.locks = 0, 0, {SOLVERS: 0, VERIFIERS: 0}
        self.reserve = 0
        super().__init__(rules, Line(0, start, (), ()), nobody)

    def act(self, ctx: Any, who: str, args: Record) -> bool:
        """Note the fee of a call, too."""
        fee = self.chain.fee(ctx, args)
        has_succeeded = super().act(ctx, who, args)
        self.calls += fee if has_succeeded else 0
        return has_succeeded

    def end(self, ctx: Any) -> None:
        """Note what workers lock, and that a block has passed."""
        super().end(ctx)
        self.blocks += self.scene.task.status != "settled"
        for role, most in self.locks.items():
            locked = [self.rules.workers.locked(self.scene.state, account(who), self.scene.name) for who in role]
            self.locks[role] = max(most, *locked)
        if self.rules.version > 1:
            reserves = (amount for _, amount in self.rules.workers.RESERVED.items(self.scene.state))
            self.reserve = max((self.reserve, *reserves))


def costs_of(version: int, start: Start) -> dict[str, int]:
    """What an honest task takes: units, gas and blocks."""
    game = Honest(rules_of(version, 1), start)
    assert not game.play(), "somebody honest is worse off"
    task = game.scene.task
    paid = sum(one.amount for one in task.payments if one.role != "refund")
    audits = task.spec.verifiers * task.estimate.audit_gas
    return {
        "submitter_pays": paid,
        "calls_cost": game.calls,
        "escrow": task.estimate.escrow,
        "solver_locks": game.locks[SOLVERS],
        "verifier_locks": game.locks[VERIFIERS],
        "largest_reserve": game.reserve,
        "gas": task.estimate.gas + audits + task.estimate.profile_gas,
        "blocks": game.blocks,
    }


def compare(progress: Progress) -> Report:
    """The figures of all versions of the rules for each kind of task."""
    figures, rows = {}, []
    for kind, start in KINDS.items():
        progress(f"{kind}: a task under each version of the rules")
        costs = figures[kind] = [costs_of(version, start) for version in VERSIONS]
        for name, before in costs[0].items():
            cells = [say(name, one[name]) for one in costs]
            change = f"{100 * costs[-1][name] / before - 100:+.1f} %" if before else ""
            rows.append((kind, name.replace("_", " "), *cells, change))
            kind = ""
    columns = ("task", "", *(f">version {version}" for version in VERSIONS), ">change")
    table = Table("What an honest task takes: tokens, units of gas, blocks until it has settled", columns, tuple(rows))
    return Report("profit", {"lines": [], "costs": figures}, (table,))


def say(name: str, amount: int) -> str:
    """A figure as people read it: tokens, or a plain number."""
    return f"{amount:,}" if name in ("gas", "blocks") else f"{amount / TOKEN:,.2f}"
