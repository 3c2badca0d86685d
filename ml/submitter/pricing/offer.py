"""`Offer`: a priced task that is ready to submit. `make_offer` is where pricing starts."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from solvent.client import Client
from solvent.ml import training
from solvent.ml.submitter.errors import TaskTooLarge
from solvent.ml.submitter.inputs.base_models import choose_reference
from solvent.ml.submitter.inputs.continued_format import mark_if_outdated
from solvent.ml.submitter.inputs.start_state import choose_start
from solvent.ml.submitter.matching.detection_guarantee import Guarantee
from solvent.ml.submitter.matching.market import (
    Needs,
    RaisedLimit,
    find_int8_saving,
    find_needs,
    has_workers_for_frozen,
    wants_recomputation,
)
from solvent.ml.submitter.matching.verifier_pools import Pools
from solvent.ml.submitter.matching.worker_snapshot import WorkerSnapshot, take_worker_snapshot
from solvent.ml.submitter.pricing.audit_sizing import choose_cheapest_audit, list_alternatives, split_audit
from solvent.ml.submitter.pricing.block_space import require_block_space, validate_depth
from solvent.ml.submitter.pricing.cached_reads import with_cached_reads
from solvent.ml.submitter.pricing.costs import price, price_covering_fees
from solvent.ml.submitter.pricing.program_limits import choose_limit, require_within_limit
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.pricing.task_terms import options_for, spec_of
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request
from solvent.ml.submitter.tasks.private_tasks import resolve_allowlist
from solvent.runtime.codec import encode, replace
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import Estimate, Options, TaskSpec

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


class Offer(NamedTuple):
    """A priced task that has not been submitted. ``estimate.escrow`` is its maximum cost, in nano-SOLV."""

    bundle: Bundle
    spec: TaskSpec
    estimate: Estimate
    needs: Needs

    @property
    def options(self) -> Options:
        """The settings that are submitted with ``spec``, the task's specification."""
        return self.needs.options

    @property
    def assurance(self) -> tasks.Assurance:
        """How well the task deters cheating. ``detection`` is the chance that a single false segment is caught, and
        ``loss`` is the stake that the solver then loses. ``deterred`` is an amount: if a tampered model is worth
        no more than that to the solver, and no verifier colludes, tampering loses money on average."""
        return self.guarantee.assurance

    @property
    def guarantee(self) -> Guarantee:
        """The verifiers that the chain could pick for the task, and what the task requires of its workers. For example,
        it may require that these verifiers together have a minimum stake. The numbers in `assurance` rest on this."""
        return cast(Guarantee, self.needs.guarantee)


def make_offer(
    client: Client, compiled: Bundle, request: Request = DEFAULT_REQUEST, worker_snapshot: WorkerSnapshot | None = None
) -> Offer:
    """Price a request for the ``compiled`` bundle, and for the workers of a ``worker_snapshot``, by default today's.

    :raises SolventError: The bundle does not match the task that it starts from, has too many step programs, or does
        not fit in a block.
    """
    require_task_runtime(client)  # it may wait for a block, which cached reads would never see
    client = with_cached_reads(client)
    require_within_limit(compiled, choose_limit(client, request))
    bundle = widen_if_needed(compiled, request)
    bundle = choose_start(client, bundle, request.start)
    validate_depth((bundle.record.train, bundle.record.init), request.mode)
    spec = spec_of(client, bundle, request)
    spec = mark_if_outdated(client, compiled.with_halves(bundle.halves), spec)  # this has its init program's format
    _require_block_space(client, bundle, spec)
    return offer_for(client, bundle, spec, request, worker_snapshot)


def _require_block_space(client: Client, bundle: Bundle, spec: TaskSpec) -> None:
    options = Options(recompute=wants_recomputation(bundle, spec))
    require_block_space(client, encode(spec), bundle.record.train, bundle.record.init, options)


def widen_if_needed(bundle: Bundle, request: Request) -> Bundle:
    """Return the bundle with float32 weights in tolerant mode."""
    return bundle if request.mode == tasks.EXACT else bundle.with_halves({})


def drop_reports_if_needed(client: Client, bundle: Bundle, request: Request) -> Bundle:
    """Return the bundle without its reports for a trainer's logs, if they make it too large for the network."""
    plain = bundle.without_reports
    if plain is bundle:
        return bundle
    precision, tau_max = request.tolerance
    # Only the mode and the size of a spec count here, so its numbers are the longest ones.
    numbers = ("first_step", "steps", "seed", "checkpoint_interval", "audits", "verifiers", "price_limit")
    hashes = ("salt", "base", "start", "order_seed")
    longest: dict[str, Any] = dict.fromkeys((*numbers, "training_blocks"), 2**31) | dict.fromkeys(hashes, bytes(32))
    spec = bundle.spec(training.bundle.Terms(precision=precision, tau_max=tau_max, **longest))
    try:
        _require_block_space(client, bundle, spec)
    except (TaskTooLarge, ProgramError):  # the second: the programs of a tolerant task's audits are too large
        return plain
    return bundle


def offer_for(
    client: Client, bundle: Bundle, spec: TaskSpec, request: Request, worker_snapshot: WorkerSnapshot | None = None
) -> Offer:
    """Price a spec with the options that a request asks for."""
    require_task_runtime(client)  # it may wait for a block, which cached reads would never see
    client = with_cached_reads(client)
    options = options_for(client, bundle, spec, request)
    return offer_with_options(client, bundle, spec, options, request, worker_snapshot or take_worker_snapshot(client))


def offer_with_options(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options, request: Request, worker_snapshot: WorkerSnapshot
) -> Offer:
    """Size a task's audits and its solver's stake for the workers of a ``worker_snapshot``, and price it."""
    pools = _build_pools(client, bundle, request, worker_snapshot)
    return _prefer_demandable(client, spec, pools, partial(_offer_for_pools, client, bundle, spec, options, request))


def _prefer_demandable(client: Client, spec: TaskSpec, pools: Pools, build_offer: Callable[[Pools], Offer]) -> Offer:
    """Return an offer whose demands leave the frozen tensors out, if its states fit a placement only then, and it would
    not wait for newer workers. Otherwise return the ordinary one."""
    is_possible = spec.mode == tasks.EXACT and pools.allowlist is None
    if is_possible and pools.fits_only_without_frozen:
        narrower = pools.omitting_frozen()
        offer = build_offer(narrower)
        if has_workers_for_frozen(client, offer.bundle, offer.spec, offer.estimate, offer.options, narrower):
            return offer
    return build_offer(pools)


def _offer_for_pools(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options, request: Request, pools: Pools
) -> Offer:
    requested_limit = spec.price_limit
    limit_for_stake = None
    # The price limit decides who could be drawn, so it is settled first.
    spec, _ = price_covering_fees(client, bundle, spec, replace(options, deterred=0))
    if options.deterred:
        audited_specs = list_alternatives(client, spec, options, may_add=request.audits is None)
        alternatives = [split_audit(pools, audited, options) for audited in audited_specs]
        limit_for_fees = spec.price_limit
        spec, options = choose_cheapest_audit(client, bundle, alternatives, options, pools)
        if spec.price_limit > limit_for_fees:
            limit_for_stake = spec.price_limit
    else:
        spec = split_audit(pools, spec, options)
    spec, estimate = price_covering_fees(client, bundle, spec, options)

    needs = find_needs(client, bundle, spec, estimate, options, pools)
    base_url, base_model_note = choose_reference(client, bundle, spec, needs, request.hosting, bool(request.readers))
    if base_url:  # it may need newer workers, but does not change the price
        needs = find_needs(client, bundle, spec, estimate, replace(options, base_url=base_url), pools)
    needs = needs._replace(base_model=base_model_note, int8_saving=find_int8_saving(bundle, spec))
    if spec.price_limit > requested_limit:
        is_for_stake = spec.price_limit == limit_for_stake
        needs = needs._replace(raised_limit=RaisedLimit(requested_limit, "stake" if is_for_stake else "fees"))
    return Offer(bundle, spec, estimate, needs)


def offer_as_is(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options, request: Request, worker_snapshot: WorkerSnapshot
) -> Offer:
    """Price a spec that must not change, for the workers of a ``worker_snapshot``."""
    estimate = price(client, bundle, spec, options)

    def build_offer(pools: Pools) -> Offer:
        return Offer(bundle, spec, estimate, find_needs(client, bundle, spec, estimate, options, pools))

    return _prefer_demandable(client, spec, _build_pools(client, bundle, request, worker_snapshot), build_offer)


def _build_pools(client: Client, bundle: Bundle, request: Request, worker_snapshot: WorkerSnapshot) -> Pools:
    allowlist = resolve_allowlist(client, request.readers)
    return Pools(client, bundle, worker_snapshot, allowlist.accounts if allowlist else None)
