"""What `solvent task estimate`, `submit` and `train` share: the options that say what is asked for, and its price."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from solvent.cli.options import NODE_URL, combine
from solvent.cli.output import AMOUNT, format_amount, print_table, say
from solvent.cli.suri import SURI_HELP
from solvent.cli.task.continuing import describe_part, stacking_options
from solvent.cli.task.local import say_compared, say_weights
from solvent.cli.task.options import BATCH_SIZE, JSON, STEPS, SourceType, TaskType, take
from solvent.cli.task.readers import for_option
from solvent.cli.url_options import take_reach, url_options
from solvent.ml.submitter.continuing import Start
from solvent.ml.submitter.files import Hosting
from solvent.ml.submitter.market import USUAL_LIMIT
from solvent.ml.submitter.private import Chosen, describe_readers, stays_at_home
from solvent.ml.submitter.terms import Offer, Request
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.tolerance import PRECISIONS

if TYPE_CHECKING:
    from solvent.ml.training.start_weights import Weights


def _follow_market(ctx: click.Context, option: click.Parameter, value: int) -> int | None:
    """None where nobody named a limit: it then follows from the going price."""
    is_given = ctx.get_parameter_source(str(option.name)) is not ParameterSource.DEFAULT
    return value if is_given else None


task_options = combine(
    stacking_options(TaskType()),
    url_options,
    click.argument("file", type=SourceType()),
    STEPS,
    BATCH_SIZE,
    click.option(
        "--checkpoint-interval",
        type=click.IntRange(1),
        help="Steps, at least 2 in exact mode. Default: a tenth of all, down to a hundredth of long tasks; in tolerant "
        "mode 10, or more.",
    ),
    click.option(
        "--mode",
        default=tasks.EXACT,
        show_default=True,
        type=click.Choice((tasks.EXACT, tasks.TOLERANT)),
        help="exact: every replay ends in the same bits. tolerant: the solver trains with ordinary PyTorch "
        "kernels, and audits measure how far off it is.",
    ),
    click.option(
        "--precision",
        type=click.Choice(PRECISIONS),
        help="Of the solver's products in tolerant mode. Default: bf16.",
    ),
    click.option(
        "--tau-max",
        type=click.FloatRange(1e-9, 1),
        help="Most that a segment's end may be off in tolerant mode, as a part of the way that the state moved "
        "in it. Default: 0.01 for fp32, 0.1 for tf32, 0.3 for bf16.",
    ),
    click.option(
        "--audits",
        type=click.IntRange(1),
        help="Segments that each verifier replays, besides the initialisation. Default: 3, or as many as it "
        "takes that the usual stake deters a cheat; with fewer, the solver must stake more.",
    ),
    click.option("--verifiers", default=1, show_default=True, type=click.IntRange(1), help="How many audit it."),
    click.option(
        "--price-limit",
        default=USUAL_LIMIT,
        show_default="the going price, and 100 at most",
        type=click.IntRange(1),
        callback=_follow_market,
        help="Most units (10^-9 SOLV) for a unit of gas; a tiny task pays what its workers' calls cost, too.",
    ),
    click.option(
        "--training-blocks",
        type=click.IntRange(1),
        help="Blocks until the proof is due; default: 5000, or thrice the least that the work needs.",
    ),
    click.option("--seed", type=click.IntRange(0, 2**64 - 1), help="Of weights and order; default: random."),
    NODE_URL,
    JSON,
    for_option,
)
"""The task file, or the folder of a compiled one, and the terms."""

paying_options = combine(
    click.option("--suri", required=True, help=f"Secret of the account that pays, {SURI_HELP}."),
    click.option(
        "--data-url",
        "data_urls",
        multiple=True,
        help="Where you host the task's data.safetensors, in place of an upload; repeatable.",
    ),
    click.option("--max-fee", type=AMOUNT, help="Refuse to submit if it may cost more than this."),
    click.option("--yes", is_flag=True, help="Do not ask."),
)


def take_request(options: dict[str, Any], file: Path | str) -> Request:
    """What the options ask for, when FILE is the task; they are taken out of ``options``."""
    folder = file if isinstance(file, str) else ""
    hosting = take(Hosting, options, folder=folder, reach=take_reach(options))
    return take(Request, options, start=take(Start, options), hosting=hosting)


def show_estimate(offer: Offer, chosen: Chosen | None = None, lacking: str = "") -> None:
    """The fee, part by part, for people, and who will be able to read what. ``lacking`` says why none of the workers
    that the task is for would take it."""
    bundle, spec, estimate, needs = offer
    each = f"{spec.audits} segment{'s' if spec.audits > 1 else ''} each"
    if spec.mode == tasks.TOLERANT:
        each += f", replayed with {spec.precision} noise, too"
    if describe_part(bundle, spec):
        say(describe_part(bundle, spec))
    say_compared(bundle.compared_steps, bundle.comparison_note)
    if weights := brought_by(offer):
        say_weights(weights)
    if needs.rules > system.FIRST_RULES:
        say(
            f"Only workers who know version {needs.rules} of the rules can do it; on this network "
            f"{needs.solvers} solve and {needs.verifiers} verify."
        )
    say(describe_price(spec.price_limit, needs.going))
    for obstacle in filter(None, (needs.obstacle, lacking)):
        say(obstacle)
    profile = ["measuring its noise before", f"{estimate.profile_gas:,}", format_amount(estimate.profile_fee)]
    print_table(
        "",
        ["", ">gas", ">fee"],
        [
            [
                "training and initialisation" if spec.init_program else "training",
                f"{estimate.gas:,}",
                format_amount(estimate.solver_fee),
            ],
            [
                f"{spec.verifiers} audit{'s' if spec.verifiers > 1 else ''} of {each}",
                f"{spec.verifiers * estimate.audit_gas:,}",
                format_amount(spec.verifiers * estimate.verifier_fee),
            ],
            *([profile] if estimate.profile_gas else []),
            ["treasury", "", format_amount(estimate.treasury_fee)],
            [
                "pot, which pays whoever finds verifiers out" + (", comes back" if chosen else ""),
                "",
                format_amount(estimate.jackpot_fee),
            ],
            ["listing, kept if nobody trains the task", "", format_amount(estimate.listing_fee)],
            [
                "[bold]escrow, what is not needed comes back[/bold]",
                "",
                f"[bold]{format_amount(estimate.escrow)}[/bold]",
            ],
        ],
    )
    say(describe_readers(chosen, stays_at_home(bundle)))
    if not bundle.is_whole:
        say("The model will be whole with what stayed at home: `task result --bundle` takes the folder that has it.")


def describe_price(limit: int | None, going: int | None) -> str:
    """What a unit of gas goes for, beside what this task pays at most."""
    most = f"this task pays {limit or USUAL_LIMIT:,} at most (--price-limit)"
    if going is None:
        return f"Too few offer to work for a going price; {most}."
    return f"A unit of gas goes for {going:,} units; {most}."


def brought_by(offer: Offer) -> Weights | None:
    """What becomes of the first weights, where the submitter brings some."""
    from solvent.ml.training.start_weights import describe_weights

    if offer.spec.base:
        return None
    return describe_weights(check_bytes(offer.bundle.record.init))


def estimate_document(offer: Offer, chosen: Chosen | None = None) -> dict[str, Any]:
    """The fee and the terms, as JSON."""
    bundle, spec, estimate, needs = offer
    weights = brought_by(offer)
    return {
        "base": "0x" + spec.base.hex() if spec.base else None,
        "brought_tensors": weights.brought if weights else 0,
        "brought_bytes": weights.bytes if weights else 0,
        "first_step": spec.first_step,
        "steps": spec.steps,
        "mode": spec.mode,
        "precision": spec.precision,
        "tau_max": spec.tau_max / PARTS,
        "gas": str(estimate.gas),
        "audit_gas": str(estimate.audit_gas),
        "profile_gas": str(estimate.profile_gas),
        "solver_fee": str(estimate.solver_fee),
        "verifier_fee": str(estimate.verifier_fee),
        "profile_fee": str(estimate.profile_fee),
        "treasury_fee": str(estimate.treasury_fee),
        "jackpot_fee": str(estimate.jackpot_fee),
        "listing_fee": str(estimate.listing_fee),
        "escrow": str(estimate.escrow),
        "solver_lock": str(estimate.solver_lock),
        "verifier_lock": str(estimate.verifier_lock),
        "price_limit": str(spec.price_limit),
        "going_price": None if needs.going is None else str(needs.going),
        "training_blocks": spec.training_blocks,
        "least_training_blocks": estimate.training_blocks,
        "rules": needs.rules,
        "able_solvers": needs.solvers,
        "able_verifiers": needs.verifiers,
        "obstacle": needs.obstacle,
        "readers": describe_readers(chosen, stays_at_home(bundle)),
    }
