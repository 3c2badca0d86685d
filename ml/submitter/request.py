"""`Request`, the terms that a submitter asks for, and the task specification and price that follow from it."""

from __future__ import annotations

import math
import secrets
from dataclasses import dataclass
from dataclasses import replace as fixed
from decimal import Decimal
from typing import TYPE_CHECKING, NamedTuple, cast

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.connection.outdated_runtime import warn_of_outdated_runtime
from solvent.ml import training
from solvent.ml.progress import stage
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.inputs.base_models import choose_reference
from solvent.ml.submitter.inputs.private_tasks import find_chosen
from solvent.ml.submitter.inputs.start_state import FRESH, Part, Start, choose_part, choose_start
from solvent.ml.submitter.inputs.task_files import UPLOADED, Hosting
from solvent.ml.submitter.outputs.results import MODEL
from solvent.ml.submitter.pricing.audit_sizing import choose_cheapest, divide_audit, list_alternatives, split_audit
from solvent.ml.submitter.pricing.detection_guarantee import Promise
from solvent.ml.submitter.pricing.market import (
    Needs,
    find_int8_saving,
    needs_of,
    require_room,
    reserves_for,
    usual_limit,
    wants_recomputation,
)
from solvent.ml.submitter.pricing.min_speed import MOST_GFLOPS, choose_pace, count_training_blocks
from solvent.ml.submitter.pricing.verifier_pools import Pools
from solvent.ml.submitter.pricing.worker_snapshot import Census, take_census
from solvent.ml.training.precision.int8_programs import uses_int8
from solvent.runtime.codec import encode, replace
from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.pallets import system, tasks, transaction_payment
from solvent.runtime.pallets.tasks import NO_OPTIONS, Estimate, Options, Task, TaskSpec
from solvent.runtime.pallets.tasks.needs import BROUGHT
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT, data_blocks
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.wages import least_limit
from solvent.runtime.parameters import TOKEN, Parameters
from solvent.runtime.releases.quotes import NoOptions, price_as_of
from solvent.runtime.vm.check import MAX_STEP_BYTES, UNBOUNDED_STEP
from solvent.runtime.vm.operators_int8 import INT8_SINCE
from solvent.runtime.vm.operators_widening import WIDENING_SINCE
from solvent.runtime.vm.tolerance import PRECISIONS

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle, Terms

KEPT_BYTE_OPERATIONS = 200
"""Scalar operations that take as long as storing one byte of a checkpoint (`solvent bench protocol`)."""
USUAL_AUDITS = 3
"""The default number of segments that each verifier replays."""
USUAL_TOLERANCE = {"fp32": 0.01, "tf32": 0.1, "bf16": 0.3}
"""The default maximum relative error of a segment, by precision."""
USUAL_STEPS = 10
"""The default steps per segment in tolerant mode, where rounding errors grow from step to step."""
TRAINING_BLOCKS = 5000
"""How long training may take where neither the submitter nor the work asks for more."""
REPLAY = "replay"
"""The `Request.challenge_blocks` in which a slow machine can fetch a task's data and train it again."""


def parse_solv(amount: float | str, argument: str) -> int:
    """Return the units of an amount such as ``2.5`` or ``"2.5 SOLV"``. Raises `InvalidRequest`."""
    try:
        return int(Decimal(str(amount).strip().removesuffix("SOLV")) * TOKEN)
    except (ArithmeticError, ValueError):
        raise InvalidRequest(f"`{argument}` is {amount!r}; it must be an amount in SOLV, such as 2.5") from None


@dataclass(frozen=True)
class Request:
    """The terms of a task. A field that is None gets a default that suits the task. Raises `InvalidRequest`."""

    start: Start = FRESH
    hosting: Hosting = UPLOADED
    mode: str = tasks.EXACT
    """``exact``: replays must match bit for bit. ``tolerant``: PyTorch's own kernels, verified within ``tau_max``."""
    precision: str | None = None
    """The matmul precision in tolerant mode: fp32, tf32 or bf16."""
    tau_max: float | None = None
    """Maximum relative error per segment: distance from the exact replay, divided by the size of the update."""
    checkpoint_interval: int | None = None
    """Steps per segment."""
    audits: int | None = None
    """Segments that each verifier replays, besides the initialization; in a full audit, those that it is checked on."""
    verifiers: int = 1
    """At least so many. If the stake of one audit would keep ordinary bonds out, it is split among more."""
    price_limit: int | None = None
    """Maximum gas price in nano-SOLV; by default the market's, at most 100. It is raised for tiny tasks."""
    training_blocks: int | None = None
    """Blocks until the proof is due."""
    seed: int | None = None
    """The seed of the initial weights, dropout and the order of the samples."""
    readers: tuple[str, ...] = ()
    """Addresses of the workers that may read the task, or the name of one group; nobody else can. Empty: everybody."""
    challenge_blocks: int | str | None = None
    """A longer challenge window, for which the workers are paid. ``"replay"`` is long enough for a full replay."""
    assurance: str | None = None
    """``sampled`` (the default) replays a few segments; ``full`` replays all, divided among the ``verifiers``."""
    value: float | str | None = None
    """What tampering with the model might be worth, in SOLV. Stake and audits are sized so that it loses on average."""
    min_speed: float | None = None
    """Draw only workers that promise this many GFLOP/s, and set the deadlines by it. By default there is none, unless
    the training would not fit the network's longest deadline; then it is the lowest power of two that does."""

    def __post_init__(self) -> None:
        if self.min_speed is not None and not 0 < self.min_speed <= MOST_GFLOPS:
            raise InvalidRequest(f"`min_speed` is {self.min_speed}; it must be above 0 and at most {MOST_GFLOPS:,}")
        if self.mode not in (tasks.EXACT, tasks.TOLERANT):
            raise InvalidRequest(f"`mode` is {self.mode!r}; it must be {tasks.EXACT} or {tasks.TOLERANT}")
        if self.mode == tasks.EXACT and (self.precision or self.tau_max):
            raise InvalidRequest("`precision` and `tau_max` need `mode=tolerant`: in exact mode nothing may differ")
        if self.precision not in (None, *PRECISIONS):
            raise InvalidRequest(f"`precision` is {self.precision!r}; it must be one of {', '.join(PRECISIONS)}")
        if self.readers and (self.hosting.folder or self.hosting.data_urls or self.hosting.start_urls):
            raise InvalidRequest("`readers` cannot be combined with URLs: hosted files are not encrypted")
        if self.seed is not None and not 0 <= self.seed < 2**64:
            raise InvalidRequest(f"`seed` is {self.seed}; it must be 0 to 2**64 - 1")
        if (window := self.challenge_blocks) not in (None, REPLAY) and not (isinstance(window, int) and window > 0):
            raise InvalidRequest(f"`challenge_blocks` is {window!r}; it must be 1 or more, or {REPLAY!r}")
        for name in ("checkpoint_interval", "audits", "verifiers", "price_limit", "training_blocks"):
            value = getattr(self, name)
            if value is not None and value < 1:
                raise InvalidRequest(f"`{name}` is {value}; it must be 1 or more")
        if self.assurance not in (None, tasks.SAMPLED, tasks.FULL):
            raise InvalidRequest(f"`assurance` is {self.assurance!r}; it must be {tasks.SAMPLED} or {tasks.FULL}")
        if (self.deterred or self.assurance == tasks.FULL) and self.mode == tasks.TOLERANT:
            asked = "`value`" if self.deterred else "`assurance=full`"
            raise InvalidRequest(f"{asked} needs `mode=exact`: no audit detects tampering within the tolerance")

    @property
    def deterred(self) -> int:
        """The ``value`` in nano-SOLV; 0 for none."""
        if self.value is None:
            return 0
        units = parse_solv(self.value, "value")
        if not 0 < units <= MAXIMUM_AMOUNT:
            raise InvalidRequest(f"`value` is {self.value!r}; it must be above 0, and no more than can exist")
        return units

    @property
    def tolerance(self) -> tuple[str, int]:
        """The precision, and the tolerance in parts per billion; empty and 0 in exact mode."""
        if self.mode == tasks.EXACT:
            return "", 0
        precision = self.precision or "bf16"
        return precision, round(PARTS * (self.tau_max or USUAL_TOLERANCE[precision]))


USUAL = Request()
LEAST_STEPS = 2
"""Per exact segment. One step has no inner state to witness, so a verifier could pass it without a replay."""


def thrifty_interval(bundle: Bundle, steps: int) -> int:
    """Return the checkpoint interval that minimizes replay plus storage: 10 to 100 segments, none of one step."""
    program = check_bytes(bundle.record.train)
    state = sum(kind.bytes for _, _, kind in program.state)
    segments = math.isqrt(USUAL_AUDITS * program.gas * steps // (KEPT_BYTE_OPERATIONS * state))
    interval = max(-(-steps // min(max(segments, 10), 100)), LEAST_STEPS)
    while steps > interval and steps % interval == 1:
        interval += 1
    return interval


def usable_interval(request: Request, usual: int, steps: int) -> int:
    """Return the requested checkpoint interval, or else ``usual``, within the limits."""
    least = LEAST_STEPS if request.mode == tasks.EXACT else 1
    return min(max(request.checkpoint_interval or usual, least), steps)


def terms_of(client: Client, bundle: Bundle, request: Request, part: Part) -> Terms:
    """Return the terms for training ``part`` of the schedule, with the defaults that depend on the task."""
    precision, most = request.tolerance
    steps, market = part.steps, market_of(client)
    usual = max(USUAL_STEPS, -(-steps // market.maximum_segments)) if precision else thrifty_interval(bundle, steps)
    interval = usable_interval(request, usual, steps)
    seed, order_seed = part.seeds or (secrets.randbits(63), secrets.token_bytes(32))
    segments, verifiers = -(-steps // interval), request.verifiers
    enough = max(USUAL_AUDITS, tasks.enough_audits(segments, verifiers, market))
    if request.assurance == tasks.FULL:
        enough, verifiers = divide_audit(segments, verifiers)
        if verifiers > market.maximum_verifiers:
            raise InvalidRequest(f"`verifiers` is {request.verifiers}; it must be at most {market.maximum_verifiers}")
    return training.bundle.Terms(
        salt=training.proof.READS_PARTIAL + secrets.token_bytes(24),
        base=part.base,
        start=part.start,
        first_step=part.first_step,
        steps=steps,
        seed=seed if request.seed is None else request.seed,
        order_seed=order_seed,
        checkpoint_interval=interval,
        precision=precision,
        tau_max=most,
        audits=min(request.audits or enough, segments),
        verifiers=verifiers,
        price_limit=request.price_limit or usual_limit(client),
        training_blocks=request.training_blocks or TRAINING_BLOCKS,
    )


def with_limit(client: Client, request: Request) -> Request:
    """Return the request with a price limit, so that all parts of a training share it."""
    return request if request.price_limit else fixed(request, price_limit=usual_limit(client))


def spec_of(client: Client, bundle: Bundle, request: Request, part: Part | None = None) -> TaskSpec:
    """Build a task's spec, by default with a deadline that a slow solver meets. ``part`` overrides the start."""
    with stage("hashing the task"):
        spec = bundle.spec(terms_of(client, bundle, request, part or choose_part(client, bundle, request.start)))
    return spec if request.training_blocks else allow_time(client, bundle, spec, request)


def allow_time(client: Client, bundle: Bundle, spec: TaskSpec, request: Request = USUAL) -> TaskSpec:
    """Return the spec with at least three times the shortest training deadline that the chain accepts."""
    market = market_of(client)
    least = count_training_blocks(client, bundle, spec, choose_pace(client, bundle, spec, request.min_speed))
    blocks = max(spec.training_blocks, 3 * least)
    return replace(spec, training_blocks=min(blocks, market.maximum_training_blocks))


def options_for(client: Client, bundle: Bundle, spec: TaskSpec, request: Request) -> Options:
    """Return the options that a request asks for. Only `offer_for` adds one: the base model's URL."""
    is_full, rules = request.assurance == tasks.FULL, client.read(system.RUNTIME_VERSION)
    if (is_full or request.deterred) and rules < tasks.OPTIONS_SINCE:
        raise InvalidRequest(
            f"{'`assurance=full`' if is_full else '`value`'} needs runtime version {tasks.OPTIONS_SINCE}, and this "
            f"network runs version {rules}. Until its upgrade, raise `audits` or `verifiers`"
        )
    paced = choose_pace(client, bundle, spec, request.min_speed)
    window = _window_for(client, bundle, spec, paced, request.challenge_blocks)
    return replace(paced, full_audit=is_full, challenge_blocks=window, deterred=request.deterred)


def _window_for(client: Client, bundle: Bundle, spec: TaskSpec, plain: Options, wanted: int | str | None) -> int:
    """Return the challenge window to ask for, in blocks; 0 if that of the ``plain`` options is long enough."""
    if wanted is None:
        return 0
    usual, network = price(client, bundle, spec, plain), cast(Parameters, client.read(system.PARAMETERS))
    if isinstance(wanted, str):
        start = sum(kind.bytes for _, _, kind in check_bytes(bundle.record.init or bundle.record.train).start_state)
        fetching = network.market.acceptance_blocks + data_blocks(spec, start, tasks.carried_bytes(network.block))
        wanted = min(usual.challenge_blocks + fetching + usual.training_blocks, network.market.maximum_training_blocks)
    return wanted if wanted > usual.challenge_blocks else 0


def price(client: Client, bundle: Bundle, spec: TaskSpec, options: Options = NO_OPTIONS) -> Estimate:
    """Return the chain's own estimate. Raises `InvalidRequest` if the network's runtime lacks what the task needs."""
    network, rules = client.read(system.PARAMETERS), client.read(system.RUNTIME_VERSION)
    own = () if spec.base else tuple(name.removeprefix(MODEL) for name in bundle.start_layout)
    if own and rules < BROUGHT.since:
        raise InvalidRequest(
            f"this file uploads initial weights ({own[0]}{' and others' if own[1:] else ''}), which needs runtime "
            f"version {BROUGHT.since}; this network runs {rules}. Wait for its upgrade, or initialize them with INITIAL"
        )
    if (size := check_bytes(bundle.record.train).value_bytes) > MAX_STEP_BYTES and rules < UNBOUNDED_STEP.since:
        raise InvalidRequest(
            f"a step's values have {size >> 30:,} GiB together, which needs runtime version {UNBOUNDED_STEP.since}; "
            f"this network runs {rules} and allows {MAX_STEP_BYTES >> 30} GiB. Wait for its upgrade, or divide the "
            f"batch size or the sequence length by {-(-size // MAX_STEP_BYTES)} or more"
        )
    if rules < INT8_SINCE and uses_int8(check_bytes(bundle.record.train)):
        raise InvalidRequest(
            f"int8 matmuls need runtime version {INT8_SINCE}; this network runs {rules}. Wait for its upgrade, or use "
            'matmul "float32"'
        )
    programs = bundle.record.train, bundle.record.init
    tasks.require_keepable(spec, check_bytes(bundle.record.train), network.blobs)
    try:
        return price_as_of(rules, (encode(spec), *programs), network, options)[1]
    except NoOptions as error:
        raise InvalidRequest(str(error)) from None


def price_fairly(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options = NO_OPTIONS
) -> tuple[TaskSpec, Estimate]:
    """Price a task, and raise its price limit if it is too small to cover its workers' transaction fees."""
    estimate = price(client, bundle, spec, options)
    prices, multiplier = client.read(system.PARAMETERS).fees, client.read(transaction_payment.MULTIPLIER)
    least = least_limit(estimate, prices, multiplier, reserves_for(client, bundle, spec, estimate, options).demands)
    if least <= spec.price_limit:
        return spec, estimate
    raised = replace(spec, price_limit=least)
    return raised, price(client, bundle, raised, options)


def market_of(client: Client) -> MarketParameters:
    """Return the market parameters of the client's network."""
    return cast(MarketParameters, client.read(system.PARAMETERS).market)


class Offer(NamedTuple):
    """A priced task that has not been submitted. ``estimate.escrow`` is its maximum cost, in nano-SOLV."""

    bundle: Bundle
    spec: TaskSpec
    estimate: Estimate
    needs: Needs

    @property
    def options(self) -> Options:
        """What is submitted besides the spec."""
        return self.needs.options

    @property
    def assurance(self) -> tasks.Assurance:
        """The chance that a single false segment is caught, the solver's loss, and the value that this deters."""
        return self.promise.assurance

    @property
    def promise(self) -> Promise:
        """The verifiers that could be drawn, for whom `assurance` holds, and what the task requires of the draws."""
        return cast(Promise, self.needs.promise)


def choose_halves(client: Client, bundle: Bundle, request: Request) -> Bundle:
    """Return the bundle with float32 weights in tolerant mode, or if the network cannot widen half precision yet."""
    can_widen = request.mode == tasks.EXACT and client.read(system.RUNTIME_VERSION) >= WIDENING_SINCE
    return bundle if can_widen else bundle.with_halves({})


def make_offer(client: Client, given: Bundle, request: Request = USUAL, census: Census | None = None) -> Offer:
    """Price a request for the workers of a ``census``, by default today's. Raises `SolventError` if the bundle does not
    fit its base or a block."""
    bundle = choose_start(client, choose_halves(client, given, request), request.start)
    spec = spec_of(client, bundle, request)
    submission = tasks.Submit(encode(spec), bundle.record.train, bundle.record.init, ())
    require_room(client, submission, Options(recompute=wants_recomputation(client, bundle, spec)))
    return offer_for(client, bundle, spec, request, census)


def offer_for(client: Client, bundle: Bundle, spec: TaskSpec, request: Request, census: Census | None = None) -> Offer:
    """Price a spec with the options that a request asks for."""
    warn_of_outdated_runtime(client)
    options = options_for(client, bundle, spec, request)
    return offer_with_options(client, bundle, spec, options, request, census or take_census(client))


def offer_with_options(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options, request: Request, census: Census
) -> Offer:
    """Size a task's audits and its solver's stake for the workers of a ``census``, and price it."""
    pools = _build_pools(client, bundle, request, census)
    # The price limit decides who could be drawn, so it is settled first.
    spec = price_fairly(client, bundle, spec, replace(options, deterred=0))[0]
    if options.deterred:
        whole = list_alternatives(client, spec, options, request.audits is None, request.assurance is None)
        alternatives = [(split_audit(pools, audited, asked), asked) for audited, asked in whole]
        spec, options = choose_cheapest(client, bundle, alternatives, pools)
    else:
        spec = split_audit(pools, spec, options)
    spec, estimate = price_fairly(client, bundle, spec, options)
    needs = needs_of(client, bundle, spec, estimate, options, pools)
    url, note = choose_reference(client, bundle, spec, needs, request.hosting, bool(request.readers))
    if url:  # it does not change the price
        needs = needs_of(client, bundle, spec, estimate, replace(options, base_url=url), pools)
    needs = needs._replace(base_model=note, int8_saving=find_int8_saving(client, bundle, spec))
    return Offer(bundle, spec, estimate, needs)


def offer_as_is(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options, request: Request, census: Census
) -> Offer:
    """Price a spec that must not change, for the workers of a ``census``."""
    estimate = price(client, bundle, spec, options)
    pools = _build_pools(client, bundle, request, census)
    return Offer(bundle, spec, estimate, needs_of(client, bundle, spec, estimate, options, pools))


def _build_pools(client: Client, bundle: Bundle, request: Request, census: Census) -> Pools:
    chosen = find_chosen(client, request.readers)
    return Pools(client, bundle, census, chosen.accounts if chosen else None)


def require_affordable(fee: int, max_fee: int | None) -> None:
    """Raise `BudgetExceeded` if a submission may cost more than allowed."""
    if max_fee is not None and fee > max_fee:
        raise BudgetExceeded(f"it may cost {show_amount(fee, 'up')}, more than `max_fee` {format_amount(max_fee)}")


def paid_for(task: Task) -> int:
    """Return what a task has cost its submitter so far, in nano-SOLV, after refunds from escrow and slashes."""
    back = sum(payment.amount for payment in task.payments if payment.role == tasks.PaymentRole.REFUND)
    return task.estimate.escrow - task.escrow - back


def most_of(estimate: Estimate) -> int:
    """Return a task's maximum cost if it settles, which refunds the listing fee."""
    return estimate.escrow - estimate.listing_fee
