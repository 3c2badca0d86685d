"""Validators' yearly return from task fees at three levels of use, computed with the runtime's functions."""

from __future__ import annotations

from solvent.bench.report import Progress, Report, Table, silent
from solvent.runtime.market_parameters import MarketParameters, parts_of
from solvent.runtime.pallets import staking
from solvent.runtime.parameter_migration import migrate_parameters
from solvent.runtime.parameters import MAINNET, TOKEN

TASKS_PER_DAY = (10, 100, 1_000)
TASK_FEE = 1_000 * TOKEN
"""What one task pays its solver and verifiers."""
DAYS = 365


def split_share(market: MarketParameters, task_fee: int) -> tuple[int, int]:
    """Return what all validators and the treasury receive for a task that pays its workers ``task_fee``."""
    share = parts_of(task_fee, market.treasury_share)
    return staking.validators_part(share), share - staking.validators_part(share)


def run(
    quick: bool = False, progress: Progress = silent, task_fee: int = 0, validators: int = 0, stake: int = 0
) -> Report:
    """Compute the return of ``validators`` with equal stakes on mainnet. Defaults: a full set with minimum stakes."""
    network = migrate_parameters(MAINNET)
    task_fee, stake = task_fee or TASK_FEE, stake or network.consensus.minimum_stake
    validators = validators or network.consensus.maximum_validators
    to_validators, to_treasury = split_share(network.market, task_fee)
    levels, rows = [], []
    for count in TASKS_PER_DAY:
        total, kept = DAYS * count * to_validators, DAYS * count * to_treasury
        per_validator = total // validators
        levels.append(
            {
                "tasks_per_day": count,
                "treasury_units": kept,
                "validators_units": total,
                "one_validator_units": per_validator,
                "yearly_return": per_validator / stake,
            }
        )
        rows.append(
            (f"{count:,}", *map(_tokens, (kept, total, per_validator)), f"{100 * per_validator / stake:,.2f} %")
        )
    columns = (">tasks a day", ">treasury", ">all validators", ">one validator", ">return on stake")
    remark = (
        f"Each task pays its workers {_tokens(task_fee)} SOLV; {validators} validators stake {_tokens(stake)} SOLV "
        "each. Transaction fees come on top."
    )
    figures = {"task_fee_units": task_fee, "validators": validators, "stake_units": stake, "levels": levels}
    return Report("validators", figures, (Table("SOLV a year", columns, tuple(rows)),), (remark,))


def _tokens(units: int) -> str:
    return f"{units / TOKEN:,.2f}".removesuffix(".00")
