"""Showing what a call of `solvent.train` costs, and getting the user's consent before anything is paid."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.amounts import format_amount, show_amount
from solvent.ml.submitter.errors import TooDear, WrongRequest
from solvent.ml.submitter.private import Chosen, describe_readers, stays_at_home
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.submitter import limit_of
from solvent.ml.submitter.terms import Offer
from solvent.ml.training.updates import RECORDED
from solvent.runtime.parameters import TOKEN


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


def agree(run: Run, most: int | None, chosen: Chosen | None) -> None:
    """Show the price, and ask for confirmation if no limit was given. Raises `TooDear` or `WrongRequest`."""
    offers = [prices[0].offer for prices in run.quote.rounds]
    offer, escrow = offers[0], limit_of(run, None)[0]
    what = _describe_work(offers)
    if most is not None and escrow > most:
        raise TooDear(f"{what} may cost {show_amount(escrow, 'up')}, more than `limit` {format_amount(most)}")
    going = f", at {offer.spec.price_limit:,} nano-SOLV per gas" if offer.needs.going else ""
    print(f"{what} cost at most {show_amount(escrow, 'up')}{going}; the unused part is refunded.")
    for note in filter(None, (offer.needs.base_model, offer.needs.int8_advice)):
        print(note)
    print(offer.assurance.text)
    print(describe_readers(chosen, stays_at_home(offer.bundle)))
    if not offer.needs.solvers or not offer.needs.verifiers:
        print("No workers can take it yet. Start them with `solvent worker solver` and `solvent worker verifier`.")
    elif offer.needs.obstacle:
        print(offer.needs.obstacle)
    if most is not None:
        return
    suggested = float(round(escrow / TOKEN + 0.005, 2))
    try:
        answer = input("Train? [y/N] ")
    except (EOFError, OSError, RuntimeError):
        raise WrongRequest(f"cannot ask for confirmation here; `limit={suggested:g}` trains without asking") from None
    if answer.strip().lower() not in ("y", "yes"):
        raise TooDear("nothing was submitted")
