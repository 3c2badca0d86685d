"""``solvent bench economics``: strategic agents under the runtime's rules, and the safety margins of its parameters.

`solvent.bench.market.economics.incentives` computes payoffs, and `solvent.bench.market.economics.best_response` finds
the equilibrium. This module checks it: cheating must lose at any fraction, Sybil accounts must gain nothing,
whistleblowers must earn more than they spend, and the pot that pays them must keep its balance. A sweep then changes
one parameter at a time.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from statistics import fmean
from typing import Any

from solvent.bench.market.economics.best_response import Market, MarketAverages, drawn_share
from solvent.bench.market.economics.incentives import (
    Beliefs,
    TaskKind,
    cheating_gain,
    checking_income,
    collusion_needed,
    pot_needed,
)
from solvent.bench.market.economics.modes import compare, extra_tables, sustainable_jackpots
from solvent.bench.report import Progress, Report, Table, silent
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import LIVE_MARKET, MarketParameters, parts_of
from solvent.runtime.pallets.proofs.rewards import offered_jackpot, with_margin

SEED = 7
ROUNDS = 12_000
QUICK_ROUNDS = 3_000
SWEPT = {
    "solver_lock": "solver's stake / all fees",
    "verifier_lock": "verifier's stake / its fee",
    "forced_rarity": "audits per forced error",
    "jackpot": "jackpot / audit fee",
    "jackpot_share": "share of verifiers' pay for the pot",
}
FACTORS = (0.1, 0.25, 0.5, 1.0, 2.0, 4.0)
MAX_CARELESS_SHARE = 0.2
"""1 - h: the share of careless verifiers that the solver's stake allows for."""

MARKET = with_margin(LIVE_MARKET)
"""The parameters of a live network: the preset, with the jackpot as runtime version 4 adjusts it."""


def settle(job: TaskKind, seed: int, rounds: int) -> MarketAverages:
    """Simulate ``rounds`` tasks from an empty pot, and return the averages of the second half."""
    market = Market.open(job, seed)
    warm_up = [market.play(number) for number in range(rounds // 2)]
    for participant in (*market.solvers, *market.verifiers, *market.checkers):
        participant.income = 0.0
        participant.jobs = 0
    measured = [market.play(number) for number in range(rounds // 2, rounds)]
    spent = sum(checker.jobs * checker.cost * job.audit_fee for checker in market.checkers)
    earned = sum(checker.income for checker in market.checkers) + spent
    audits = sum(verifier.jobs for verifier in market.verifiers)
    pots = [task.pot for task in measured]
    tenth = max(1, len(measured) // 10)
    return MarketAverages(
        job=job,
        beliefs=market.beliefs(),
        rounds=warm_up + measured,
        cheated=fmean(task.cheated for task in measured),
        stamped=fmean(task.stamped for task in measured) / job.verifiers,
        checkers=fmean(task.checkers for task in measured),
        income_to_cost=earned / spent if spent else 0.0,
        verifier_income=sum(verifier.income for verifier in market.verifiers) / audits / job.audit_fee,
        pot=fmean(pots) / pot_needed(job),
        pot_change=fmean(pots[-tenth:]) / max(1.0, fmean(pots[:tenth])),
    )


def best_cheat(job: TaskKind, beliefs: Beliefs, gain: float) -> tuple[int, float]:
    """Return the number of false segments that loses least, and its expected gain as a share of the fee."""
    bad = max(range(1, job.segments + 1), key=lambda count: cheating_gain(job, count, beliefs, gain))
    return bad, cheating_gain(job, bad, beliefs, gain) / job.fee


def judge(outcome: MarketAverages) -> dict[str, tuple[bool, float]]:
    """Return whether each incentive property holds, with the value that decides it."""
    job = outcome.job
    market = job.market
    outside = parts_of(job.fee, market.outside_gain)
    alone = Beliefs(MAX_CARELESS_SHARE, [1.0], [1.0])
    worst = max(best_cheat(job, beliefs, outside)[1] for beliefs in (outcome.beliefs, alone))
    jackpot = offered_jackpot(job.audit_fee, int(outcome.pot * pot_needed(job)), market)
    two_accounts = checking_income(job, 0.0, 2, jackpot, outcome.beliefs)
    one_account = checking_income(job, 0.0, 1, jackpot, outcome.beliefs)
    sybil_gain = two_accounts - one_account
    return {
        "cheating loses": (worst < 0, worst),
        "verifiers replay": (outcome.stamped <= MAX_CARELESS_SHARE, outcome.stamped),
        "checking pays": (outcome.income_to_cost >= 1, outcome.income_to_cost),
        "posing as two does not": (sybil_gain <= 0, sybil_gain / job.audit_fee),
        "the pot keeps its level": (outcome.pot_change > 0.9 and outcome.pot > 0.5, outcome.pot_change),
    }


def sweep(rounds: int, progress: Progress, names: Sequence[str] = tuple(SWEPT)) -> list[dict[str, Any]]:
    """Scale one parameter at a time by each of `FACTORS`, and return which properties fail."""
    rows = []
    for name in names:
        for factor in FACTORS:
            value = max(1, int(getattr(MARKET, name) * factor))
            progress(f"{name} x {factor:g}")
            changes: dict[str, Any] = {name: value}
            market: MarketParameters = replace(MARKET, **changes)
            properties = judge(settle(TaskKind(market), SEED, rounds))
            rows.append(
                {
                    "parameter": name,
                    "factor": factor,
                    "value": value,
                    "broken": [promise for promise, (holds, _) in properties.items() if not holds],
                    "figures": {promise: figure for promise, (_, figure) in properties.items()},
                }
            )
    return rows


def split_rows() -> list[dict[str, float]]:
    """Return how often a twelfth of all stake is drawn, by the number of accounts that share it."""
    rows = []
    for identities in (1, 2, 5, 10):
        solver, verifier = drawn_share(identities)
        rows.append({"identities": identities, "solver": solver, "verifier": verifier})
    return rows


def run(quick: bool = False, progress: Progress = silent, plot_folder: Path | None = None, rounds: int = 0) -> Report:
    """Simulate and check the default parameters, then sweep them."""
    rounds = rounds or (QUICK_ROUNDS if quick else ROUNDS)
    job = TaskKind(MARKET)
    progress(f"{rounds} tasks of {job.segments} segments, {job.audits} of them audited")
    outcome = settle(job, SEED, rounds)
    judged = judge(outcome)
    split = split_rows()
    names = tuple(SWEPT)
    swept = sweep(rounds // 4, progress, names[:1] if quick else names)
    collusion = collusion_needed(job, outcome.beliefs)
    outside = parts_of(job.fee, job.market.outside_gain)
    bad, loss = best_cheat(job, outcome.beliefs, outside)
    figures = {
        "cheated": outcome.cheated,
        "stamped": outcome.stamped,
        "checkers": outcome.checkers,
        "income_to_cost": outcome.income_to_cost,
        "verifier_income": outcome.verifier_income,
        "pot": outcome.pot,
        "collusion_needed": collusion,
        "best_cheat_segments": bad,
        "best_cheat": loss,
        "promises": {name: {"holds": holds, "figure": figure} for name, (holds, figure) in judged.items()},
        "split": split,
        "sweep": swept,
        "lasting_jackpots": sustainable_jackpots(job),
    }
    tolerant = settle(TaskKind(MARKET, tolerant=True), SEED, rounds)
    modes = {"exact": compare(outcome), "tolerant": compare(tolerant)}
    figures["modes"] = modes
    if plot_folder is not None:
        from solvent.bench.market.economics.plots import draw

        draw(outcome, swept, plot_folder / "economics.svg")
    tables = (*_tables(outcome, judged, split, swept, collusion), *extra_tables(modes, sustainable_jackpots(job)))
    return Report("economics", figures, tables, _remarks(bad, loss))


def _remarks(bad: int, loss: float) -> tuple[str, ...]:
    return (f"The best cheating strategy: {bad} false segments, {loss:+.0%} of the task's fee.",)


def _tables(
    outcome: MarketAverages,
    judged: dict[str, tuple[bool, float]],
    split: list[dict[str, float]],
    swept: list[dict[str, Any]],
    collusion: float,
) -> tuple[Table, ...]:
    settled = (
        ("tasks with a cheating solver", f"{outcome.cheated:.1%}"),
        ("audits passed without a replay", f"{outcome.stamped:.1%}"),
        ("whistleblowers that replay an audit", f"{outcome.checkers:.2f}"),
        ("whistleblowers' income / cost", f"{outcome.income_to_cost:.2f}"),
        ("verifier's net income / audit fee", f"{outcome.verifier_income:.2f}"),
        ("pot / balance needed for full jackpots", f"{outcome.pot:.0%}"),
        ("share of verifier stake that a cheater needs", f"{collusion:.0%}"),
    )
    holds = tuple((name, "yes" if good else "NO", f"{figure:.3f}") for name, (good, figure) in judged.items())
    shares = tuple((f"{row['identities']:.0f}", f"{row['solver']:.1%}", f"{row['verifier']:.1%}") for row in split)
    broken: dict[str, list[str]] = {}
    for row in swept:
        broken.setdefault(row["parameter"], []).append(", ".join(row["broken"]) or "holds")
    return (
        Table("Equilibrium", ("", ">"), settled),
        Table("Incentive properties of the defaults", ("", "holds", ">value"), holds),
        Table("Drawn with a twelfth of all stake", (">identities", ">as solver", ">as verifier"), shares),
        Table(
            "Properties that fail when a parameter is scaled by a factor",
            ("parameter", *(f"{factor:g}" for factor in FACTORS)),
            tuple((SWEPT[name], *cells) for name, cells in broken.items()),
        ),
    )
