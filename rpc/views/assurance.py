"""Views of a task's assurance, with the pool of verifiers that it depends on."""

from __future__ import annotations

from solvent.amounts import restate_amounts, show_amount
from solvent.rpc.answers.basic_types import ObjectJson
from solvent.rpc.views.render import render_record
from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.assurance import compute_deterred_value
from solvent.runtime.pallets.tasks.pricing import coverage_of

ASSUMPTION = "This assumes that the verifiers who are drawn are honest, and that the solver can be slashed."


def render_assurance(
    spec: tasks.TaskSpec,
    estimate: tasks.Estimate,
    market: MarketParameters,
    options: tasks.Options,
    pool: tasks.Pool | None,
    is_upper_bound: bool = False,
) -> ObjectJson:
    """Render a task's assurance. Its text gets the true whole amounts, which the runtime pads with zeros, what it
    assumes, the value that is left against collusion if that is lower, and the ``pool`` if that is known.

    :param is_upper_bound: Whether the pool may count verifiers with too little memory.
    """
    assurance = tasks.assurance_of(spec, estimate, market, options)
    sentences = [restate_amounts(assurance.text, (assurance.loss, assurance.deterred), "down"), ASSUMPTION]
    coverage, skew = coverage_of(spec, options), tasks.skew_of(spec, estimate)
    against_collusion = compute_deterred_value(assurance.loss, estimate.solver_fee, coverage, market, skew)
    if against_collusion < assurance.deterred:
        sentences.append(_describe_collusion(against_collusion, market))
    if pool is not None:
        sentences.append(_describe_pool(pool, is_upper_bound))
    return render_record(assurance) | {"text": " ".join(sentences)}


def _describe_collusion(deterred: int, market: MarketParameters) -> str:
    percent = 100 * (PARTS - market.catch_chance) // PARTS
    return f"If each colludes with probability {percent}%, only {show_amount(deterred, 'down')} is deterred."


def _describe_pool(pool: tasks.Pool, is_upper_bound: bool) -> str:
    percent = 100 * pool.stake // pool.all_stake if pool.all_stake else 0
    about = "About " if pool.sampled else ""
    text = f"{about}{pool.verifiers} of {pool.all_verifiers} verifiers could be drawn, with {percent}% of all stake."
    if is_upper_bound:
        text += " That is an upper bound: the chain knows only a part of the memory that a very large program needs."
    if percent < 50:
        return f"{text} Warning: that is under half, so a small stake could decide the audit."
    return text
