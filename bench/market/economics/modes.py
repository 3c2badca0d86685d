"""Economics of tolerant tasks compared with exact ones, and the jackpots that a pot can sustain."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from solvent.bench.market.economics.incentives import TaskKind
from solvent.bench.report import Table
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets.proofs.rewards import jackpot_share

if TYPE_CHECKING:
    from solvent.bench.market.economics.best_response import MarketAverages

LABELS = {
    "audit_fee": "audit fee / training fee",
    "stake": "verifier's stake / audit fee",
    "stamped": "audits passed without a replay",
    "checkers": "whistleblowers that replay an audit",
    "income_to_cost": "whistleblowers' income / cost",
    "refuting": "reward for refuting an unreplayed audit / audit fee",
    "copying": "chance of a replay from which copying another's noise loses",
}
SHARES = (1_900_000_000, 2_500_000_000)
"""The values of `MarketParameters.jackpot_share` that are compared, in parts per billion."""
IDENTITIES = (1, 2, 3, 4)


def compare(outcome: MarketAverages) -> dict[str, float]:
    """Return the metrics of one verification mode."""
    job = outcome.job
    return {
        "audit_fee": job.audit_fee / job.fee,
        "stake": job.verifier_stake / job.audit_fee,
        "stamped": outcome.stamped,
        "checkers": outcome.checkers,
        "income_to_cost": outcome.income_to_cost,
        "refuting": job.refuting_reward(1) / job.audit_fee,
        "copying": checks_needed(job),
    }


def checks_needed(job: TaskKind) -> float:
    """Return the probability of a second replay from which a verifier loses by copying another report's noisy replays.
    It is 0 in exact mode."""
    if not job.tolerant:
        return 0.0
    saved = job.audit_fee * job.market.noise_replays / (1 + job.market.noise_replays)
    return saved / (job.audit_fee + job.verifier_stake)


def sustainable_jackpots(job: TaskKind) -> list[dict[str, float]]:
    """Return a whistleblower's long-run income per replay, in audit fees, by pot share and number of whistleblowers.

    A pot that pays more than it receives shrinks until it can sustain its jackpots.
    """
    rows = []
    for share in SHARES:
        market = replace(job.market, jackpot_share=share)
        for identities in IDENTITIES:
            full = parts_of(job.audit_fee, market.jackpot)
            paid = identities * jackpot_share(full, identities) / market.forced_rarity
            lasting = min(1.0, parts_of(job.audit_fee, share) / paid)
            earned = lasting * paid / identities / job.audit_fee
            rows.append({"jackpot_share": share / 10**9, "identities": identities, "earned": earned})
    return rows


def extra_tables(modes: Mapping[str, Mapping[str, float]], jackpots: list[dict[str, float]]) -> tuple[Table, ...]:
    """Return the tables of the two modes and of the sustainable jackpots."""
    rows = tuple((label, *(f"{metrics[name]:.3g}" for metrics in modes.values())) for name, label in LABELS.items())
    earned = {(row["jackpot_share"], row["identities"]): f"{row['earned']:.2f}" for row in jackpots}
    shares = sorted({share for share, _ in earned})
    return (
        Table("Exact and tolerant tasks", ("", *(f">{mode}" for mode in modes)), rows),
        Table(
            "Long-run income per replay, in audit fees, by number of whistleblowers",
            ("share of verifiers' pay for the pot", *(f">{count}" for count in IDENTITIES)),
            tuple((f"{share:g}", *(earned[share, count] for count in IDENTITIES)) for share in shares),
        ),
    )
