"""What the task commands print about a task and its price: tables for people, and JSON documents."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.certificates.pools import render_pool
from solvent.cli.dispute_report import Names, payment_documents
from solvent.cli.output import STDOUT, Line, Printer, Styled, explain, print_table, say, show_amount
from solvent.client import Client
from solvent.formats.evaluation_format import is_evaluation
from solvent.machine.sizes import format_size
from solvent.ml import training
from solvent.ml.submitter.accounting.task_names import read_note
from solvent.ml.submitter.inputs.start_state import list_random_weights
from solvent.ml.submitter.launch.cost_cap import explain_fees
from solvent.ml.submitter.matching.detection_guarantee import (
    SEGMENTS,
    Guarantee,
    describe_guarantees,
    summarize_guarantees,
)
from solvent.ml.submitter.pricing.costs import has_pruned_payments, paid_for
from solvent.ml.submitter.pricing.offer import Offer
from solvent.ml.submitter.request import DEFAULT_REQUEST, TASK_OPTIONS, Request
from solvent.ml.submitter.tasks.private_tasks import Allowlist, describe_readers, keeps_samples_local
from solvent.ml.submitter.tasks.snapshots import fetch_update_ends
from solvent.ml.training.agreement import describe_training
from solvent.ml.training.precision.int8_programs import uses_int8
from solvent.runtime.crypto import to_ss58
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import system
from solvent.runtime.pallets.tasks import TOLERANT, Task, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.window import compute_window_pay
from solvent.runtime.vm.tolerance import MAX_DISTANCE

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.weights.start_weights import Weights


AMOUNTS = (
    "gas",
    "audit_gas",
    "profile_gas",
    "solver_fee",
    "verifier_fee",
    "profile_fee",
    "treasury_fee",
    "jackpot_fee",
    "listing_fee",
    "escrow",
    "solver_lock",
    "verifier_lock",
)
"""The fields of an `Estimate` that its JSON document has."""
FULL_ASSURANCE = "--assurance full"


class _FeeRow(NamedTuple):
    label: str
    gas: int
    fee: int


def pluralize(count: int, noun: str) -> str:
    """Return a noun with an "s" if there are several."""
    return f"{noun}s" if count > 1 else noun


def task_label(task_id: bytes) -> str:
    """Return a task's name on this machine, or else the start of its id."""
    note = read_note(task_id)
    return note.name if note else f"task {task_id.hex()[:8]}"


def count_updates(client: Client, spec: TaskSpec) -> tuple[int, int]:
    """Return the optimizer updates of its schedule before a task, and at its end."""
    last_step = spec.first_step + spec.steps
    update_ends = fetch_update_ends(client, spec)
    if not update_ends:
        return spec.first_step, last_step
    return bisect_right(update_ends, spec.first_step), bisect_right(update_ends, last_step)


def name_kind(task: Task) -> str:
    """Return what a task declares itself to be."""
    return "evaluation" if is_evaluation(task.spec.scalar_names) else "training"


def task_document(name: bytes, task: Task, names: Names | None = None, fees: int | None = None) -> dict[str, Any]:
    """Return a task as JSON. ``cost`` is from its escrow, and None once pruned; ``fees`` were paid besides."""
    names = names or {}
    return {
        "id": "0x" + name.hex(),
        "kind": name_kind(task),
        "status": task.status,
        "continues": "0x" + task.spec.base.hex() if task.spec.base else None,
        "first_step": task.spec.first_step,
        "steps": task.spec.steps,
        "attempts": task.attempt,
        "submitter": names.get(task.submitter, to_ss58(task.submitter)),
        "solver": names.get(task.solver, to_ss58(task.solver)) if task.solver else None,
        "final_root": "0x" + task.final_root.hex() if task.final_root else None,
        "gas": str(task.estimate.gas),
        "escrow": str(task.estimate.escrow),
        "cost": None if has_pruned_payments(task) else str(paid_for(task)),
        "fees": None if fees is None else str(fees),
        "payments": payment_documents(task.payments, names),
        "slashes": payment_documents(task.slashes, names),
    }


def relative_error(distance: int) -> float | None:
    """Return a tolerant segment's distance as a fraction of its update, or None if the training diverged."""
    return None if distance == MAX_DISTANCE else distance / PARTS


def show_payments(task: Task, names: Names | None = None, printer: Printer = STDOUT, fees: int | None = None) -> None:
    """Print a task's payments, slashes and cost, if it has any. ``fees`` are its submitter's, if they are known."""
    names = names or {}
    rows: list[list[Line]] = []
    for payment in task.payments:
        account = names.get(payment.account, to_ss58(payment.account))
        rows.append([account, payment.role.replace("_", " "), show_amount(payment.amount)])
    for slash in task.slashes:
        account = names.get(slash.account, to_ss58(slash.account))
        role = slash.role.replace("_", " ")
        rows.append([account, Styled(f"slashed as {role}", "red"), show_amount(-slash.amount)])
    if rows:
        printer.table("", ["account", "for", ">amount"], rows)
        printer.say(_describe_cost(task, fees))


def _describe_cost(task: Task, fees: int | None) -> str:
    if has_pruned_payments(task):
        return "The chain has pruned its other payments. For its cost, see the explorer of a node with all events."
    paid = paid_for(task)
    if fees is None:
        return f"It cost its submitter {show_amount(paid)} after refunds, plus transaction and storage fees."
    return f"It cost its submitter {show_amount(paid + fees)} after refunds, including {show_amount(fees)} in fees."


def say_compiled(description: Sequence[str], weights: Weights | None) -> None:
    """Print the lines of `describe_training`, and which initial weights are uploaded."""
    explain(*description)
    if weights and weights.brought:
        drawn = training.weights.start_weights.list_names(weights.drawn)
        count = f"{weights.brought:,} {pluralize(weights.brought, 'tensor')}"
        explain(f"Uploads {count} of initial weights, {format_size(weights.bytes)}; initialized at random: {drawn}.")
    elif weights and weights.drawn:
        explain(training.weights.start_weights.describe_drawn(weights.drawn))


def describe_part(bundle: Bundle, spec: TaskSpec) -> str:
    """Describe where a task starts and which steps it trains; empty for a whole schedule from scratch."""
    last_step = spec.first_step + spec.steps
    part = f"steps {spec.first_step:,} to {last_step:,} of a schedule of {spec.scalar_rows:,}"
    if len(bundle.update_ends) < spec.scalar_rows:
        first_update, last_update = (bisect_right(bundle.update_ends, step) for step in (spec.first_step, last_step))
        part = f"updates {first_update:,} to {last_update:,} of a schedule of {len(bundle.update_ends):,}"
    if spec.base and spec.init_program:
        drawn = ", ".join(list_random_weights(bundle)) or "none"
        return f"Starts with the model of task 0x{spec.base.hex()}; initialized at random: {drawn}."
    if spec.base:
        return f"Continues task 0x{spec.base.hex()}: {part}."
    if last_step < spec.scalar_rows:
        return f"Trains {part}; continue it when it has settled."
    return ""


def describe_price(offer: Offer) -> str:
    """Say why a task's price limit is above the market's price, if it is. `Needs.obstacle` explains one below it."""
    market_price = offer.needs.going
    limit = offer.spec.price_limit
    if raised := offer.needs.raised_limit:
        purposes = {
            "fees": "to cover its workers' transaction fees",
            "stake": "to allow the stake that --value needs",
        }
        return (
            f"The task is so small that its price limit is raised from {raised.requested:,} to {limit:,} nano-SOLV per "
            f"gas, {purposes[raised.reason]}."
        )
    if market_price is None:
        return "There are too few workers for a market price, so this quote is at the --price-limit."
    if limit > market_price:
        return f"The --price-limit of {limit:,} is above the market's price of {market_price:,}."
    return ""


def _describe_protocol_terms(offer: Offer) -> list[str]:
    """Describe a task in the chain's own terms: its steps, its gas price and its runtime version."""
    needs = offer.needs
    market = "" if needs.going is None else f", and the market's price is {needs.going:,}"
    lines = [
        f"It runs {offer.spec.steps:,} steps of its program.",
        f"It pays at most {offer.spec.price_limit:,} nano-SOLV per gas (--price-limit){market}.",
    ]
    if needs.rules > system.FIRST_RULES:
        lines.append(
            f"It needs workers that support runtime version {needs.rules}. This network has solvers: {needs.solvers}, "
            f"verifiers: {needs.verifiers}. Absent ones are not counted."
        )
    return lines


def _describe_outdated_workers(offer: Offer) -> str:
    """Say that workers exist, but too few are new enough for a task; empty if that is not so."""
    needs = offer.needs
    if needs.obstacle or (needs.solvers and needs.verifiers >= offer.spec.verifiers):
        return ""
    return "It would wait: too few workers run a release of Solvent that supports it."


def _find_initial_weights(offer: Offer) -> Weights | None:
    """Return which initial weights a task uploads and draws; None if it starts from another task."""
    if offer.spec.base:
        return None
    return training.weights.start_weights.describe_weights(check_bytes(offer.bundle.record.init))


def _compute_wait_fee(offer: Offer) -> int:
    """Return what the workers are paid for a longer challenge window."""
    estimate = offer.estimate
    solver_pay = compute_window_pay(offer.options, estimate.solver_lock, estimate.listing_fee)
    verifier_pay = compute_window_pay(offer.options, estimate.verifier_lock, estimate.listing_fee)
    return solver_pay + offer.spec.verifiers * verifier_pay


def _get_noted_options(offer: Offer, request: Request) -> dict[str, Any]:
    """Return the values of the task options that declare an ``estimate_note``, by name."""
    values = {name: getattr(request, name) for name, option in TASK_OPTIONS.items() if option.estimate_note}
    values["min_speed"] = offer.needs.min_speed  # a large task gets one even if the request names none
    return values


def show_estimate(
    offer: Offer,
    chosen: Allowlist | None,
    lacking: str,
    request: Request = DEFAULT_REQUEST,
    is_brief: bool = False,
    is_own_chain: bool = False,
    is_verbose: bool = False,
) -> None:
    """Print a task's fees and who can read it.

    :param chosen: the allowlist of a private task.
    :param lacking: why no worker on that list can take the task; empty if some can.
    :param is_brief: leave out the pool and the stakes, unless they are a warning.
    :param is_own_chain: as in `summarize_guarantees`.
    :param is_verbose: add the program's steps, the gas and the runtime version.
    """
    _show_start(offer)
    needs = offer.needs
    if is_verbose:
        explain(*_describe_protocol_terms(offer))
    for name, value in _get_noted_options(offer, request).items():
        if value:
            explain(TASK_OPTIONS[name].estimate_note.format(value))
    explain(describe_price(offer), needs.int8_advice, needs.obstacle)
    explain(lacking or _describe_outdated_workers(offer))
    _print_fees(offer, is_private=bool(chosen), shows_gas=is_verbose)
    explain(describe_readers(chosen, keeps_samples_local(offer.bundle)))
    guarantees = [offer.guarantee]
    if is_brief:
        explain(*summarize_guarantees(guarantees, FULL_ASSURANCE, is_own_chain))
    else:
        explain(SEGMENTS, *describe_guarantees(guarantees))
    if not offer.bundle.is_whole:
        say("Part of the model stayed local. Run `task result --bundle FOLDER` on the machine that compiled it.")


def _show_start(offer: Offer) -> None:
    """Print where a task starts, and how it compared with PyTorch."""
    bundle = offer.bundle
    explain(describe_part(bundle, offer.spec))
    # Weights that workers fetch from a hub are not uploaded; `needs.base_model` reports those.
    weights = None if offer.options.base_url else _find_initial_weights(offer)
    say_compiled(describe_training(bundle), weights)
    explain(bundle.unpadding_note)
    if offer.spec.base and any(map(uses_int8, bundle.programs.programs)):
        say("The error of int8 was checked with the file's own weights, not with those that this task starts from.")
    explain(offer.needs.base_model)


def _print_fees(offer: Offer, is_private: bool, shows_gas: bool) -> None:
    spec = offer.spec
    estimate = offer.estimate
    training_label = "training and initialization" if spec.init_program else "training"
    fees = [
        _FeeRow(training_label, estimate.gas, estimate.solver_fee),
        _FeeRow(_describe_audits(offer), spec.verifiers * estimate.audit_gas, spec.verifiers * estimate.verifier_fee),
    ]
    if estimate.profile_gas:
        fees.append(_FeeRow("noise profile", estimate.profile_gas, estimate.profile_fee))
    wait_fee = _compute_wait_fee(offer)
    if wait_fee:
        fees.append(_FeeRow(f"challenge window of {estimate.challenge_blocks:,} blocks", 0, wait_fee))
    if offer.needs.model_fee:
        fees.append(_FeeRow("storing the trained model", 0, offer.needs.model_fee))
    fees.append(_FeeRow("protocol fee", 0, estimate.treasury_fee))
    jackpot_label = "jackpot pool, which pays whistleblowers"
    if is_private:
        jackpot_label += " (refunded)"
    fees.append(_FeeRow(jackpot_label, 0, estimate.jackpot_fee))
    fees.append(_FeeRow("listing fee, refunded if the task is trained", 0, estimate.listing_fee))

    rows: list[list[Line]] = []
    for label, gas, fee in fees:
        shown_gas = f"{gas:,}" if gas else ""
        rows.append([label, shown_gas, show_amount(fee)])
    escrow = show_amount(estimate.escrow, "up")
    rows.append([Styled("escrow; the unused part is refunded", "bold"), "", Styled(escrow, "bold")])
    if shows_gas:
        print_table("", ["", ">gas", ">fee"], rows)
    else:
        print_table("", ["", ">fee"], [[label, fee] for label, _, fee in rows])
    explain(describe_program_deposits(offer.needs.program_deposits))


def describe_program_deposits(amount: int) -> str:
    """Return a sentence on the deposits for a task's further step programs; empty without any."""
    if not amount:
        return ""
    return f"Storing the step programs holds up to {show_amount(amount, 'up')}, until their task is submitted."


def _describe_audits(offer: Offer) -> str:
    spec = offer.spec
    check = "a full check" if offer.guarantee.honest_detection == PARTS else "a spot check"
    text = f"{check} by {spec.verifiers} {pluralize(spec.verifiers, 'verifier')}"
    if spec.mode == TOLERANT:
        text += f", also replayed with {spec.precision} noise"
    return text


def show_maximum(most: int, fees: int = 0) -> None:
    """Print the most that leaves the account, and why if that is mostly ``fees``. Both are in nano-SOLV."""
    explain(f"In all it costs at most {show_amount(most, 'up')}, transaction fees included.", explain_fees(fees, most))


def _assurance_document(guarantee: Guarantee) -> dict[str, Any]:
    assurance = guarantee.assurance
    pool = render_pool(guarantee.pool) | {"share": guarantee.pool.share / PARTS}
    return {
        "level": assurance.level,
        "detection": assurance.detection / PARTS,
        "loss": str(assurance.loss),
        "deterred": str(assurance.deterred),
        "text": assurance.text,
        "honest_detection": guarantee.honest_detection / PARTS,
        "pool": pool,
        "required_stake": str(guarantee.requirements.pool_stake),
        "slashable": guarantee.requirements.slashable,
        "warnings": guarantee.warnings,
    }


def offer_document(
    offer: Offer, chosen: Allowlist | None, most: int, request: Request = DEFAULT_REQUEST
) -> dict[str, Any]:
    """Return a task's fees and terms as JSON. ``most`` is its escrow plus the transaction fees of submitting it."""
    bundle, spec, estimate, needs = offer
    weights = _find_initial_weights(offer)
    last_step = spec.first_step + spec.steps
    update_ends = [end for end in bundle.update_ends if spec.first_step < end <= last_step]
    base_model = None
    if needs.base_model:
        base_model = {"url": offer.options.base_url or None, "text": needs.base_model}
    return {
        "base": "0x" + spec.base.hex() if spec.base else None,
        "base_model": base_model,
        "brought_tensors": weights.brought if weights else 0,
        "brought_bytes": weights.bytes if weights else 0,
        "first_step": spec.first_step,
        "steps": spec.steps,
        "mode": spec.mode,
        "precision": spec.precision,
        "training_blocks": spec.training_blocks,
        "updates": len(update_ends),
        "data_bytes": bundle.data_file.stat().st_size,
        "padding": bundle.padding,
        "tau_max": spec.tau_max / PARTS,
        **{name: str(getattr(estimate, name)) for name in AMOUNTS},
        "maximum": str(most),
        "price_limit": str(spec.price_limit),
        "going_price": None if needs.going is None else str(needs.going),
        "least_training_blocks": estimate.training_blocks,
        "challenge_blocks": estimate.challenge_blocks,
        "wait_fee": str(_compute_wait_fee(offer)),
        "rules": needs.rules,
        "able_solvers": needs.solvers,
        "able_verifiers": needs.verifiers,
        "audits": spec.audits,
        "verifiers": spec.verifiers,
        "assurance": _assurance_document(offer.guarantee),
        **_get_noted_options(offer, request),
        "int8_saving": needs.int8_saving,
        "obstacle": needs.obstacle,
        "readers": describe_readers(chosen, keeps_samples_local(bundle)),
    }
