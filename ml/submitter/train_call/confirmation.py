"""Showing what a call of `solvent.train` costs, and getting the user's consent before anything is paid."""

from __future__ import annotations

from typing import Literal

from solvent.amounts import show_amount
from solvent.development import is_own_chain
from solvent.machine.sizes import format_size
from solvent.ml.progress import interrupting
from solvent.ml.submitter.engine.dev_admission import require_possible
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.launch.cost_cap import choose_limit, describe_excess, explain_fees, quote_maximum
from solvent.ml.submitter.matching.detection_guarantee import summarize_guarantees
from solvent.ml.submitter.pricing.offer import Offer
from solvent.ml.submitter.request import to_solv
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.private_tasks import Allowlist, describe_readers, keeps_samples_local
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.updates import RECORDED
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.text.terminal import print_line

LARGE_UPLOAD = 1_000_000
"""The bytes of fresh weights from which the price names the way to spare their upload."""
FULL_ASSURANCE = 'request=Request(assurance="full")'


def confirm_price(
    run: Run,
    budget: int | None,
    public_name: str,
    allowlist: Allowlist | None,
    disk_note: str = "",
    may_redraw: bool = False,
) -> int:
    """Show the price, and ask for confirmation if there is no budget. Return the limit for `Run.start`.

    :param may_redraw: whether ``reinitialize`` would spare the upload of fresh weights.
    :raises BudgetExceeded: if the price is above the budget, or the user declines it.
    :raises InvalidRequest: if there is no budget, and nobody can be asked; or a development chain cannot take the run.
    """
    maximum = quote_maximum(run, public_name)
    limit = choose_limit(run, budget, maximum)
    require_possible(run.client, run.quote, run.journal.account)

    offer = run.quote.rounds[0][0].offer
    price = (
        f"{_describe_work(run)} cost at most {show_amount(maximum, 'up')} with transaction fees; the unused part is "
        "refunded."
    )
    notes = (
        price,
        explain_fees(run.quote.fees, maximum),
        describe_excess(maximum, limit),
        describe_readers(allowlist, keeps_samples_local(offer.bundle)),
        *summarize_guarantees(run.quote.guarantees, FULL_ASSURANCE, is_own_chain(run.client)),
        "" if offer.spec.base else describe_fresh_upload(offer.bundle, may_redraw),
        offer.needs.base_model,
        offer.needs.int8_advice,
        offer.bundle.unpadding_note,
        disk_note,
        describe_obstacle(offer),
    )
    for note in notes:
        if note:
            print_line(note)
    if budget is None:
        ask_user(limit)
    return limit


def describe_fresh_upload(bundle: Bundle, may_redraw: bool) -> str:
    """Say how much a task uploads of weights that hold nothing learned; empty if it uploads none."""
    fresh = bundle.fresh_tensors
    size = sum(kind.bytes for name, _, kind in check_bytes(bundle.record.init).start_state if name in fresh)
    if not size:
        return ""
    advice = (
        " With reinitialize=True, the task draws them from its seed." if may_redraw and size >= LARGE_UPLOAD else ""
    )
    return f"Uploads {format_size(size)} of fresh first weights.{advice}"


def describe_cost(run: Run) -> str:
    """Describe what a run has cost, in a sentence without its full stop."""
    paid, fees = show_amount(run.journal.paid), run.journal.fees
    if run.journal.has_storage:
        return f"It cost {paid}, and up to {show_amount(fees, 'up')} in transaction and storage fees"
    return f"It cost {paid}, and {show_amount(fees)} in transaction fees"


def _describe_work(run: Run) -> str:
    """Describe the updates and parts of a training."""
    offers = [prices[0].offer for prices in run.quote.rounds]
    bundle = offers[0].bundle
    step_count = sum(offer.spec.steps for offer in offers)
    parts = f" in {len(offers):,} parts" if len(offers) > 1 else ""
    if RECORDED not in bundle.record.scalar_names:
        return f"{step_count:,} updates of {bundle.record.batch_size:,} samples{parts}"

    # One optimizer update can take several steps of the task, and the user counts updates.
    updates = sum(_count_updates(offer) for offer in offers)
    return f"{updates:,} updates on recorded batches{parts}"


def _count_updates(offer: Offer) -> int:
    first_step = offer.spec.first_step
    return sum(first_step < end <= first_step + offer.spec.steps for end in offer.bundle.update_ends)


def describe_obstacle(offer: Offer) -> str:
    """Explain why a task would have to wait; empty if it would not."""
    if not offer.needs.solvers or not offer.needs.verifiers:
        return "No workers can take it yet. Start them with `solvent worker solver` and `solvent worker verifier`."
    return offer.needs.obstacle


def ask_user(limit: int, verb: Literal["train", "evaluate"] = "train") -> None:
    """Ask whether to pay up to ``limit`` nano-SOLV. Raises as `confirm_price`."""
    try:
        with interrupting():
            answer = input("Train? [y/N] ") if verb == "train" else input("Evaluate? [y/N] ")
    except (EOFError, OSError, RuntimeError):
        suggested = to_solv(limit)
        raise InvalidRequest(f"cannot ask for confirmation here; `budget={suggested}` {verb}s without asking") from None
    if answer.strip().lower() not in ("y", "yes"):
        raise BudgetExceeded("nothing was submitted")
