"""Showing what a call of `solvent.train` costs, and getting the user's consent before anything is paid."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.amounts import format_amount, show_amount
from solvent.ml.submitter.compat.submitter import limit_of
from solvent.ml.submitter.engine.cost_cap import Cap, describe_excess, quote_maximum
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.inputs.private_tasks import Chosen, describe_readers, stays_at_home
from solvent.ml.submitter.pricing.detection_guarantee import describe_promises
from solvent.ml.submitter.request import Offer
from solvent.ml.submitter.run import Run
from solvent.ml.training.updates import RECORDED
from solvent.runtime.parameters import TOKEN
from solvent.terminal import print_line


def _describe_work(offers: Sequence[Offer]) -> str:
    """Say what the parts of a training are made of; for recorded batches, with their size and padding."""
    bundle, first = offers[0].bundle, offers[0].spec.first_step
    steps = range(first, first + sum(one.spec.steps for one in offers))
    parts = f" in {len(offers):,} parts" if offers[1:] else ""
    if RECORDED not in bundle.record.scalar_names:
        return f"{len(steps):,} steps of {bundle.record.batch_size:,} samples{parts}"
    updates, padding = sum(end - 1 in steps for end in bundle.update_ends), bundle.padding
    size = f"{bundle.data_file.stat().st_size / 1e6:,.2f} MB" + (f", {padding:.0%} padding" if padding else "")
    return f"{updates:,} steps on recorded batches ({size}){parts}"


def describe_cost(run: Run) -> str:
    """Say what a run has cost, without a full stop."""
    return f"It cost {show_amount(run.journal.paid)}, and {show_amount(run.journal.fees)} in transaction fees"


def agree(run: Run, cap: Cap, public_name: str, chosen: Chosen | None) -> tuple[int, bool]:
    """Show the price, and ask for confirmation if there is no cap. Return the limit for `Run.start`, and whether it
    covers fees. Raises `BudgetExceeded` or `InvalidRequest`."""
    offers = [prices[0].offer for prices in run.quote.rounds]
    work = _describe_work(offers)
    most = quote_maximum(run, public_name)
    if cap.max_fee is not None and (needed := limit_of(run, None)[0]) > cap.max_fee:
        raise BudgetExceeded(
            f"{work} may cost {show_amount(needed, 'up')}, more than `limit` {format_amount(cap.max_fee)}"
        )
    limit, covers_fees = cap.choose_limit(run, most)

    offer = offers[0]
    gas_price = f", at {offer.spec.price_limit:,} nano-SOLV per gas" if offer.needs.going else ""
    print_line(
        f"{work} cost at most {show_amount(most, 'up')} with transaction fees{gas_price}; the unused part is refunded."
    )
    notes = (
        describe_excess(most, limit, covers_fees, "`budget`"),
        offer.needs.base_model,
        offer.needs.int8_advice,
        *describe_promises(run.quote.promises),
        describe_readers(chosen, stays_at_home(offer.bundle)),
        _describe_obstacle(offer),
    )
    for note in filter(None, notes):
        print_line(note)
    if not cap.is_set:
        _confirm(most)
    return limit, covers_fees


def _describe_obstacle(offer: Offer) -> str:
    """Say why a task would have to wait; empty if it would not."""
    if not offer.needs.solvers or not offer.needs.verifiers:
        return "No workers can take it yet. Start them with `solvent worker solver` and `solvent worker verifier`."
    return offer.needs.obstacle


def _confirm(most: int) -> None:
    """Ask whether to pay up to ``most`` nano-SOLV.

    Raises `BudgetExceeded`, or `InvalidRequest` if nobody can be asked.
    """
    try:
        answer = input("Train? [y/N] ")
    except (EOFError, OSError, RuntimeError):
        cents = -(-most * 100 // TOKEN)
        suggested = f"{cents // 100}.{cents % 100:02}"
        raise InvalidRequest(f"cannot ask for confirmation here; `budget={suggested}` trains without asking") from None
    if answer.strip().lower() not in ("y", "yes"):
        raise BudgetExceeded("nothing was submitted")
