"""The shipped client as a submitter on a `PalletMarket`: it sizes a plan's task, and builds its calls."""

from __future__ import annotations

from typing import cast

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.tasks import Order, TaskTerms
from solvent.client import Client
from solvent.ml.patching import assigning
from solvent.ml.submitter.engine.submission import build_call
from solvent.ml.submitter.matching.detection_guarantee import Guarantee
from solvent.ml.submitter.matching.worker_snapshot import take_worker_snapshot
from solvent.ml.submitter.pricing import task_runtime
from solvent.ml.submitter.pricing.offer import offer_with_options
from solvent.ml.submitter.request import Request
from solvent.ml.training.bundle import Bundle, BundleRecord
from solvent.runtime.codec import replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from solvent.runtime.releases.versions import newest_sealed


def order_as_client(market: PalletMarket, name: str, terms: TaskTerms) -> tuple[Order, Guarantee]:
    """Return the order that the shipped client makes of a plan, and what its estimate promises.

    The order may have more verifiers and a higher price limit than the plan.
    Raises `InvalidRequest` as the client does.
    """
    client = cast(Client, market.connection(name))
    asked = market.order(name, terms)
    plain = _find_programs(asked)
    request = Request(
        mode=terms.mode,
        checkpoint_interval=terms.interval,
        audits=terms.audits,
        assurance=tasks.FULL if terms.full_audit else tasks.SAMPLED,
        readers=tuple(to_ss58(account(reader)) for reader in terms.readers),
    )
    bundle = _build_bundle(market, asked.spec, plain)
    snapshot = take_worker_snapshot(client, account(name))
    # Before a market's upgrade, this client stands in for that of the release before.
    with assigning(task_runtime, newest_sealed=lambda: min(newest_sealed(), market.rules.version)):
        offer = offer_with_options(client, bundle, asked.spec, terms.options, request, snapshot)

    spec = offer.spec
    sized = terms._replace(audits=spec.audits, verifiers=spec.verifiers, price_limit=spec.price_limit, fee=0)
    order = market.order(name, sized)
    assert order.spec == spec, "the client has changed a term that a plan cannot state"
    submission = order.calls[0]
    if isinstance(submission, tasks.SubmitWithOptions):
        submission = submission.submission
    if isinstance(submission, tasks.Submit):
        distinct = tasks.count_distinct(submission, market.rules.workers.parameters(market.state))
        submission = tasks.SubmitCounted(submission, distinct)
    options = replace(offer.options, value=terms.value)
    call = build_call(submission, options, offer.guarantee.requirements, offer.guarantee.omits_frozen)
    return order._replace(calls=(call, *order.calls[1:])), offer.guarantee


def _find_programs(order: Order) -> tasks.Submit:
    """Return the innermost record of an order's submission, which has its programs."""
    call = order.calls[0]
    while not isinstance(call, tasks.Submit):
        call = call.counted if isinstance(call, tasks.SubmitFor) else call.submission  # type: ignore[attr-defined]
    return call


def _build_bundle(market: PalletMarket, spec: tasks.TaskSpec, plain: tasks.Submit) -> Bundle:
    """Return a bundle without files, which is enough to price a task."""
    record = BundleRecord(
        train=plain.program,
        init=plain.init_program,
        evaluation=b"",
        evaluation_batch=1,
        data_root=spec.data.root,
        samples=spec.data.sample_count,
        test_samples=0,
        fields=spec.data.fields,
        batch_size=spec.data.batch_size,
        steps=spec.steps,
        scalar_names=spec.scalar_names,
        model_tensors=(),
    )
    return Bundle(market.folder / "no-files", record)
