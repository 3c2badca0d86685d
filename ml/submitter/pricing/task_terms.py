"""Converting a `Request` to what the chain takes: a `TaskSpec` (`spec_of`) and its `Options` (`options_for`)."""

from __future__ import annotations

import dataclasses
import secrets
from typing import TYPE_CHECKING, cast

from solvent.client import Client
from solvent.ml import training
from solvent.ml.backend.inputs.intervals import (
    DEFAULT_AUDITS,
    cheapest_interval,
    limit_interval,
)
from solvent.ml.progress import stage
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.schedule_parts import Part, choose_part
from solvent.ml.submitter.matching.market import default_price_limit
from solvent.ml.submitter.matching.min_speed import choose_deadline_options, count_training_blocks
from solvent.ml.submitter.pricing.audit_level import choose_assurance
from solvent.ml.submitter.pricing.audit_sizing import divide_audit
from solvent.ml.submitter.pricing.costs import market_of, price
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request
from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import PARTS, MarketParameters
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks import Options, TaskSpec
from solvent.runtime.pallets.tasks.pricing import data_blocks
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.parameters import Parameters

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle, Terms

DEFAULT_TOLERANT_INTERVAL = 10
"""The default steps per segment in tolerant mode, where rounding errors grow from step to step."""
TRAINING_BLOCKS = 5000
"""The default training deadline, in blocks. `allow_time` extends it for a large task."""


def with_price_limit(client: Client, request: Request) -> Request:
    """Return the request with a price limit, so that all parts of a training share it."""
    if request.price_limit:
        return request
    return dataclasses.replace(request, price_limit=default_price_limit(client))


def spec_of(client: Client, bundle: Bundle, request: Request, part: Part | None = None) -> TaskSpec:
    """Build a task's spec, by default with a deadline that a slow solver meets. ``part`` overrides the start."""
    with stage("hashing the task"):
        part = part or choose_part(client, bundle, request.start)
        spec = bundle.spec(terms_of(client, bundle, request, part))
    if request.training_blocks:
        return spec
    return allow_time(client, bundle, spec, request)


def terms_of(client: Client, bundle: Bundle, request: Request, part: Part) -> Terms:
    """Return the terms for training ``part`` of the schedule, with the defaults that depend on the task."""
    precision, tau_max = request.tolerance
    market = market_of(client)
    if tau_max > market.maximum_tolerance:
        limit = market.maximum_tolerance / PARTS
        raise InvalidRequest(f"`tau_max` is {tau_max / PARTS:.9g}; it must be at most {limit:g} on this network")
    if request.mode == tasks.TOLERANT:
        shortest_interval = -(-part.steps // market.maximum_segments)
        default_interval = max(DEFAULT_TOLERANT_INTERVAL, shortest_interval)
    else:
        default_interval = cheapest_interval(bundle, part.steps)
    interval = usable_interval(request, default_interval, part.steps)
    seed, order_seed = part.seeds or (secrets.randbits(63), secrets.token_bytes(32))
    segments = -(-part.steps // interval)
    audits, verifiers = _choose_audit(request, choose_assurance(request), segments, market)
    return training.bundle.Terms(
        salt=training.proof.READS_PARTIAL + secrets.token_bytes(24),
        base=part.base,
        start=part.start,
        first_step=part.first_step,
        steps=part.steps,
        seed=seed if request.seed is None else request.seed,
        order_seed=order_seed,
        checkpoint_interval=interval,
        precision=precision,
        tau_max=tau_max,
        audits=audits,
        verifiers=verifiers,
        price_limit=request.price_limit or default_price_limit(client),
        training_blocks=request.training_blocks or TRAINING_BLOCKS,
    )


def usable_interval(request: Request, default_interval: int, steps: int) -> int:
    """Return the requested checkpoint interval, or else ``default_interval``, within the limits."""
    return limit_interval(request.checkpoint_interval or default_interval, steps, request.mode == tasks.EXACT)


def _choose_audit(request: Request, assurance: str, segments: int, market: MarketParameters) -> tuple[int, int]:
    """Return the audits per verifier, and the number of verifiers."""
    if assurance == tasks.FULL:
        default_audits, verifiers = divide_audit(segments, request.verifiers)
        if verifiers > market.maximum_verifiers:
            raise InvalidRequest(f"`verifiers` is {request.verifiers}; it must be at most {market.maximum_verifiers}")
    else:
        verifiers = request.verifiers
        default_audits = max(DEFAULT_AUDITS, tasks.enough_audits(segments, verifiers, market))
    return min(request.audits or default_audits, segments), verifiers


def allow_time(client: Client, bundle: Bundle, spec: TaskSpec, request: Request = DEFAULT_REQUEST) -> TaskSpec:
    """Return the spec with at least three times the shortest training deadline that the chain accepts."""
    market = market_of(client)
    options = choose_deadline_options(client, bundle, spec, request.min_speed)
    minimum_blocks = count_training_blocks(client, bundle, spec, options)
    blocks = max(spec.training_blocks, 3 * minimum_blocks)
    return replace(spec, training_blocks=min(blocks, market.maximum_training_blocks))


def options_for(client: Client, bundle: Bundle, spec: TaskSpec, request: Request) -> Options:
    """Return the chain's options for a request. An offer may add the base model's URL."""
    options = choose_deadline_options(client, bundle, spec, request.min_speed)
    return replace(
        options,
        full_audit=choose_assurance(request) == tasks.FULL,
        challenge_blocks=_choose_challenge_window(client, bundle, spec, options, request.challenge_blocks),
        # The user's `value` (--value) is the chain's `deterred`: what tampering might gain. The chain's own `value` is
        # something else: what a refuted proof costs the submitter. No request sets that; a run does, for a task that
        # later ones start from (`market.find_value`). Both names are released, so neither can change.
        deterred=request.deterred,
    )


def _choose_challenge_window(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options, requested: int | str | None
) -> int:
    """Return the challenge window to ask for, in blocks; 0 if the task's default window is long enough."""
    if requested is None:
        return 0
    default = price(client, bundle, spec, options)
    if isinstance(requested, str):  # "replay"
        network = cast(Parameters, client.read(system.PARAMETERS))
        first_program = check_steps(bundle.record.init or bundle.record.train).first
        start_bytes = sum(tensor_type.bytes for _, _, tensor_type in first_program.start_state)
        download_blocks = data_blocks(spec, start_bytes, tasks.carried_bytes(network.block))
        replay_blocks = network.market.acceptance_blocks + download_blocks + default.training_blocks
        blocks = min(default.challenge_blocks + replay_blocks, network.market.maximum_training_blocks)
    else:
        blocks = requested
    return blocks if blocks > default.challenge_blocks else 0
