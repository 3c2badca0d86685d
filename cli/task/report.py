"""What the task commands print about a task and its price: tables for people, and JSON documents."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from solvent.certificates.pools import render_pool
from solvent.cli.dispute_report import Names, payment_documents
from solvent.cli.output import STDOUT, Line, Printer, Styled, print_table, say, show_amount
from solvent.ml import training
from solvent.ml.submitter.inputs.private_tasks import Chosen, describe_readers, stays_at_home
from solvent.ml.submitter.inputs.start_state import drawn_anew
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.ml.submitter.pricing.detection_guarantee import Promise, describe_promises
from solvent.ml.submitter.pricing.offer import Offer
from solvent.ml.training.precision.int8_programs import uses_int8
from solvent.runtime.crypto import to_ss58
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks import TOLERANT, Task, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.window import wait_pay
from solvent.runtime.vm.tolerance import MAX_DISTANCE

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.weights.start_weights import Weights

AMOUNTS = (
    "gas", "audit_gas", "profile_gas", "solver_fee", "verifier_fee", "profile_fee", "treasury_fee", "jackpot_fee",
    "listing_fee", "escrow", "solver_lock", "verifier_lock",
)  # fmt: skip
"""The fields of an `Estimate` that its JSON document has."""


def task_document(name: bytes, task: Task, names: Names | None = None) -> dict[str, Any]:
    """Return a task as JSON."""
    known = names or {}
    return {
        "id": "0x" + name.hex(),
        "status": task.status,
        "continues": "0x" + task.spec.base.hex() if task.spec.base else None,
        "first_step": task.spec.first_step,
        "steps": task.spec.steps,
        "attempts": task.attempt,
        "submitter": known.get(task.submitter, to_ss58(task.submitter)),
        "solver": known.get(task.solver, to_ss58(task.solver)) if task.solver else None,
        "final_root": "0x" + task.final_root.hex() if task.final_root else None,
        "gas": str(task.estimate.gas),
        "escrow": str(task.estimate.escrow),
        "cost": str(paid_for(task)),
        "payments": payment_documents(task.payments, known),
        "slashes": payment_documents(task.slashes, known),
    }


def relative(distance: int) -> float | None:
    """Return a tolerant segment's distance as a fraction of its update, or None if the training diverged."""
    return None if distance == MAX_DISTANCE else distance / PARTS


def print_payments(task: Task, names: Names | None = None, printer: Printer = STDOUT) -> None:
    """Print a task's payments, slashes and net cost, if it has any."""
    names = names or {}
    rows: list[list[Line]] = []
    for payment in task.payments:
        who = names.get(payment.account, to_ss58(payment.account))
        rows.append([who, payment.role.replace("_", " "), show_amount(payment.amount)])
    for slash in task.slashes:
        who = names.get(slash.account, to_ss58(slash.account))
        rows.append([who, Styled(f"slashed as {slash.role.replace('_', ' ')}", "red"), show_amount(-slash.amount)])
    if rows:
        printer.table("", ["account", "for", ">amount"], rows)
        printer.say(f"It cost its submitter {show_amount(paid_for(task))} after refunds.")


def say_compiled(compared_steps: int, comparison_note: str, weights: Weights | None) -> None:
    """Print the result of the comparison with PyTorch, and which initial weights are uploaded."""
    if compared_steps:
        say(f"Trains the same as PyTorch, over {compared_steps} step{'s' if compared_steps > 1 else ''}.")
    if comparison_note:
        say(comparison_note)
    if weights and weights.brought:
        drawn = training.weights.start_weights.list_names(weights.drawn)
        count = f"{weights.brought:,} tensor{'s' if weights.brought > 1 else ''}"
        say(f"Uploads {count} of initial weights, {weights.bytes / 1e6:,.1f} MB; initialized at random: {drawn}.")
    elif weights and weights.drawn:
        say(training.weights.start_weights.describe_drawn(weights.drawn))


def describe_part(bundle: Bundle, spec: TaskSpec) -> str:
    """Describe where a task starts and which steps it trains; empty for a whole schedule from scratch."""
    last = spec.first_step + spec.steps
    part = f"steps {spec.first_step:,} to {last:,} of a schedule of {spec.scalar_rows:,}"
    if spec.base and spec.init_program:
        drawn = ", ".join(drawn_anew(bundle)) or "none"
        return f"Starts with the model of task 0x{spec.base.hex()}; initialized at random: {drawn}."
    if spec.base:
        return f"Continues task 0x{spec.base.hex()}: {part}."
    return f"Trains {part}; continue it when it has settled." if last < spec.scalar_rows else ""


def describe_price(offer: Offer) -> str:
    """Compare the market's gas price with a task's limit."""
    going, limit = offer.needs.going, offer.spec.price_limit
    market = "Too few workers for a market price" if going is None else f"Gas costs {going:,} nano-SOLV on the market"
    return f"{market}; this task pays at most {limit:,} nano-SOLV per gas (--price-limit; raised for tiny tasks)."


def _uploaded(offer: Offer) -> Weights | None:
    return (
        None
        if offer.spec.base
        else training.weights.start_weights.describe_weights(check_bytes(offer.bundle.record.init))
    )


def _wait_fee(offer: Offer) -> int:
    """Return what the workers are paid for a longer challenge window."""
    stakes = (offer.estimate.solver_lock, *[offer.estimate.verifier_lock] * offer.spec.verifiers)
    return sum(wait_pay(offer.options, stake, offer.estimate.listing_fee) for stake in stakes)


def show_estimate(offer: Offer, chosen: Chosen | None, lacking: str) -> None:
    """Print a task's fees and who can read it. ``lacking`` says why no worker on its allowlist can take it."""
    bundle, spec, estimate, needs = offer
    if part := describe_part(bundle, spec):
        say(part)
    say_compiled(bundle.compared_steps, bundle.comparison_note, None if offer.options.base_url else _uploaded(offer))
    if spec.base and uses_int8(check_bytes(bundle.record.train)):
        say("The error of int8 was checked with the file's own weights, not with those that this task starts from.")
    if needs.base_model:
        say(needs.base_model)
    if needs.rules > system.FIRST_RULES:
        able = f"solvers: {needs.solvers}, verifiers: {needs.verifiers}"
        say(f"It needs workers that support runtime version {needs.rules}. This network has {able}.")
    if needs.min_speed:
        say(f"Its deadlines assume {needs.min_speed:,g} GFLOP/s, which its workers must promise (--min-speed).")
    for line in filter(None, (describe_price(offer), needs.int8_advice, needs.obstacle, lacking)):
        say(line)
    segments = f"{spec.audits} segment{'s' * (spec.audits > 1)}"
    audits = f"{spec.verifiers} audits of {segments} each" if spec.verifiers > 1 else f"1 audit of {segments}"
    if offer.options.full_audit:
        audits = f"a replay of every segment, by {spec.verifiers} verifier{'s' * (spec.verifiers > 1)}"
    audits += f", also replayed with {spec.precision} noise" if spec.mode == TOLERANT else ""
    fees = [
        ("training and initialization" if spec.init_program else "training", estimate.gas, estimate.solver_fee),
        (audits, spec.verifiers * estimate.audit_gas, spec.verifiers * estimate.verifier_fee),
        *([("noise profile", estimate.profile_gas, estimate.profile_fee)] if estimate.profile_gas else []),
        *(
            [(f"challenge window of {estimate.challenge_blocks:,} blocks", 0, waiting)]
            if (waiting := _wait_fee(offer))
            else []
        ),
        ("protocol fee", 0, estimate.treasury_fee),
        ("jackpot pool, which pays whistleblowers" + (" (refunded)" if chosen else ""), 0, estimate.jackpot_fee),
        ("listing fee, refunded if the task is trained", 0, estimate.listing_fee),
    ]
    rows: list[list[Line]] = [[label, f"{gas:,}" if gas else "", show_amount(fee)] for label, gas, fee in fees]
    escrow = show_amount(estimate.escrow, "up")
    rows.append([Styled("escrow; the unused part is refunded", "bold"), "", Styled(escrow, "bold")])
    print_table("", ["", ">gas", ">fee"], rows)
    for line in describe_promises([offer.promise]):
        say(line)
    say(describe_readers(chosen, stays_at_home(bundle)))
    if not bundle.is_whole:
        say("Part of the model stayed local. Give `task result --bundle` the folder in which the task was compiled.")


def show_maximum(most: int) -> None:
    """Print the most that leaves the account, given in nano-SOLV."""
    say(f"In all it costs at most {show_amount(most, 'up')}, transaction fees included.")


def _render_promise(promise: Promise) -> dict[str, Any]:
    pool = promise.pool
    return {
        "honest_detection": promise.honest_detection / PARTS,
        "pool": None if pool is None else render_pool(pool) | {"share": pool.share / PARTS},
        "required_stake": str(promise.requirements.pool_stake),
        "slashable": promise.requirements.slashable,
        "warnings": promise.warnings,
    }


def estimate_document(offer: Offer, chosen: Chosen | None, most: int) -> dict[str, Any]:
    """Return a task's fees and terms as JSON. ``most`` is its escrow plus the transaction fees of submitting it."""
    (bundle, spec, estimate, needs), weights = offer, _uploaded(offer)
    return {
        "base": "0x" + spec.base.hex() if spec.base else None,
        "base_model": {"url": offer.options.base_url or None, "text": needs.base_model} if needs.base_model else None,
        "brought_tensors": weights.brought if weights else 0,
        "brought_bytes": weights.bytes if weights else 0,
        **{name: getattr(spec, name) for name in ("first_step", "steps", "mode", "precision", "training_blocks")},
        "updates": sum(spec.first_step < end <= spec.first_step + spec.steps for end in bundle.update_ends),
        "data_bytes": bundle.data_file.stat().st_size,
        "padding": bundle.padding,
        "tau_max": spec.tau_max / PARTS,
        **{name: str(getattr(estimate, name)) for name in AMOUNTS},
        "maximum": str(most),
        "price_limit": str(spec.price_limit),
        "going_price": None if needs.going is None else str(needs.going),
        "least_training_blocks": estimate.training_blocks,
        "challenge_blocks": estimate.challenge_blocks,
        "wait_fee": str(_wait_fee(offer)),
        "rules": needs.rules,
        "able_solvers": needs.solvers,
        "able_verifiers": needs.verifiers,
        "audits": spec.audits,
        "verifiers": spec.verifiers,
        "assurance": {
            "level": offer.assurance.level,
            "detection": offer.assurance.detection / PARTS,
            "loss": str(offer.assurance.loss),
            "deterred": str(offer.assurance.deterred),
            "text": offer.assurance.text,
            **_render_promise(offer.promise),
        },
        "min_speed": needs.min_speed,
        "int8_saving": needs.int8_saving,
        "obstacle": needs.obstacle,
        "readers": describe_readers(chosen, stays_at_home(bundle)),
    }
