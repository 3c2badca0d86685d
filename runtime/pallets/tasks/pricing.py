"""Pricing: a task's gas, fees, stakes and deadlines, computed from its spec and programs before anything is paid.

Start with `estimate`; its result, `Estimate`, explains each amount. Gas is thousands of scalar operations, rounded up
once for each job. The escrow covers the worst case, and whatever is not needed is refunded::

    escrow = solver_fee + verifiers * verifier_fee + profile_fee + treasury_fee + jackpot_fee + listing_fee

Keeping the model adds to that (`models`), and so does a longer challenge window (`window`). In tolerant mode, the audit
of a segment is an exact replay, the perturbed ones and their comparison, and every verifier has some required segments
too (`proofs.draw`).

The steps of a task with a plan differ in cost. The solver is paid their sum, and a verifier for the segments that it
replays. Whatever must cover any segment, such as the escrow, stakes and deadlines, counts the most expensive one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from solvent.runtime.amounts import show_amount
from solvent.runtime.codec import U63, Record
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.market_parameters import PARTS, MarketParameters, parts_of
from solvent.runtime.pallets.tasks.outlines import Outline, Training, build_outline
from solvent.runtime.pallets.tasks.spec import (
    NO_OPTIONS,
    TOLERANT,
    Options,
    SpecError,
    TaskSpec,
    list_checkpoint_steps,
    segment_count,
    segment_steps,
)
from solvent.runtime.pallets.tasks.speed import at_speed
from solvent.runtime.pallets.tasks.stakes import covering_stake, deterred_gain, deterring_stake, solver_stake
from solvent.runtime.pallets.tasks.window import price_window
from solvent.runtime.parameters import BlockParameters
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.gas import PADDING, GasNode, GasTree, gas_entries, gas_units, step_time
from solvent.runtime.vm.plan import sum_between

MAXIMUM_AMOUNT = 2**63 - 1
MAXIMUM_VALUE = 32
"""The largest value, as a multiple of the task's escrow. Stating one is free, and locks the solver's bond."""
MAXIMUM_BLOCKS = 2**40
"""Longest time for a verdict or for fetching data: far beyond any use, and far below what a height can hold."""

NETWORK_BANDWIDTH = 512 * 1024
"""The bandwidth that deadlines assume, in bytes per second."""
LOCAL_BANDWIDTH = 16 * 1024 * 1024
"""The bandwidth on a chain with one author, whose workers are near it: that of a slow disk."""
FETCHED_BYTES = 2 * NETWORK_BANDWIDTH
"""The bytes that a worker transfers in a block of two seconds."""


class AuditWork(NamedTuple):
    """The work of auditing a segment besides its exact replay, in scalar operations."""

    noise: int = 0
    """The paid work of all perturbed replays of one step."""
    distance: int = 0
    """The paid work of comparing the segment's end states."""
    noise_time: int = 0
    """What deadlines count for ``noise`` (`solvent.runtime.vm.gas.step_time`)."""
    distance_time: int = 0
    """What deadlines count for ``distance``."""


NO_EXTRA_WORK = AuditWork()
"""An audit of an exact task only replays."""


class Estimate(Record):
    """A task's fees, stakes and deadlines at its price limit. Amounts are in units, and gas in thousands of scalar
    operations."""

    program_gas: GasNode
    """The training program's cost, in two fields. Here ``gas`` counts the single scalar operations of one step, not
    thousands. ``hash`` is the root of a Merkle tree over the program's nodes and their costs. With a plan, ``hash``
    is the plan's root, and ``gas`` is that of the most expensive segment divided by the checkpoint interval."""
    init_gas: GasNode
    """The same two fields for the init program, which builds the first checkpoint. Its ``gas`` is 0 if there is no such
    program."""
    noise_operations: U63
    """The scalar operations of the perturbed replays of one audited step; 0 in exact mode."""
    distance_operations: U63
    """The scalar operations of comparing a segment's end states; 0 in exact mode."""
    gas: U63
    """The solver's gas: the initialisation and all training steps."""
    audit_gas: U63
    """The gas that the escrow covers for each verifier's audit."""
    profile_gas: U63
    """The gas of measuring a tolerant task's noise; 0 in exact mode."""
    solver_fee: U63
    """``gas`` at the price limit. The auction may lower the price."""
    verifier_fee: U63
    """``audit_gas`` at the price limit."""
    profile_fee: U63
    """``profile_gas`` at the price limit."""
    treasury_fee: U63
    """The treasury's share, on top of all workers' fees."""
    jackpot_fee: U63
    """The most that the escrow pays into the jackpot pool, which rewards whistleblowers."""
    listing_fee: U63
    """What the treasury keeps if the task is cancelled, expires, or fails by a solver's missed deadline."""
    escrow: U63
    """The amount that is held from the submitter's balance. It covers all fees, the storage of the model and, if the
    task asks for a longer challenge window, the workers' pay for that time."""
    solver_lock: U63
    """The solver's stake."""
    verifier_lock: U63
    """The stake that a verifier normally locks. If the search for verifiers takes long, the chain also draws verifiers
    that can lock only a part of it."""
    training_blocks: U63
    """The least time that a solver gets to train and to upload its checkpoints, whatever the spec says."""
    verdict_blocks: U63
    """A verifier's time to fetch its states, replay its segments and give its verdict. In a full audit, that is at
    least its share of the solver's time."""
    challenge_blocks: U63
    """The length of the challenge window. The chain adds time to this if the task is exact and no verifier has passed
    its proof."""
    profile_blocks: U63
    """How long the profile can be disputed; 0 in exact mode."""


class Times(NamedTuple):
    """The deadlines that follow from a task's work, in blocks (`Estimate`)."""

    training: int
    """The time to train and to upload the checkpoints."""
    verdict: int
    """The time for one verifier's audit."""
    challenge: int
    """The challenge window, unless the task asks for a longer one."""
    profile: int
    """The time to dispute a profile; 0 in exact mode."""


def segment_gas(
    spec: TaskSpec, program_operations: int, init_operations: int, segment: int, work: AuditWork = NO_EXTRA_WORK
) -> int:
    """Return the gas of auditing one segment; the operations are those of one step of each program."""
    if segment == 0:
        return gas_units(init_operations)
    return gas_units((program_operations + work.noise) * segment_steps(spec, segment) + work.distance)


def replayed_gas(
    spec: TaskSpec, estimate: Estimate, segments: Sequence[int], operations: Sequence[int] | None = None
) -> int:
    """Return the gas of auditing several segments.

    :param operations: `list_segment_operations` of a task with a plan. Without them, its steps count as
        `Estimate.program_gas`.
    """
    if operations:
        return sum(gas_units(operations[segment - 1] if segment else estimate.init_gas.gas) for segment in segments)
    per_step = estimate.program_gas.gas, estimate.init_gas.gas
    work = AuditWork(noise=estimate.noise_operations, distance=estimate.distance_operations)
    return sum(segment_gas(spec, *per_step, segment, work) for segment in segments)


def list_segment_operations(spec: TaskSpec, training: Training) -> tuple[int, ...]:
    """Return the scalar operations of each training segment, from segment 1."""
    outline = build_outline(training)
    return tuple(sum_between(outline.order, outline.list_operations(), list_checkpoint_steps(spec)))


def skew_of(spec: TaskSpec, estimate: Estimate) -> int:
    """Return the fee of a plan's most expensive segment, in parts of the solver's mean fee for a segment (`stakes`).

    It is at least `PARTS`, and just that for a task of one program.
    """
    return _compute_skew(spec, estimate.program_gas, estimate.gas)


def _compute_skew(spec: TaskSpec, program_gas: GasNode, gas: int) -> int:
    if program_gas.hash != spec.program:
        return PARTS
    most_expensive = segment_gas(spec, program_gas.gas, 0, 1)
    return max(-(-most_expensive * (segment_count(spec) - 1) * PARTS // gas), PARTS)


def _price_steps(spec: TaskSpec, outline: Outline) -> tuple[GasNode, int]:
    """Return `Estimate.program_gas`, and the scalar operations of all training steps."""
    if outline.plan is None:
        program_gas = GasTree(gas_entries(outline.first)).root
        return program_gas, program_gas.gas * spec.steps
    operations = list_segment_operations(spec, outline)
    return GasNode(hash=spec.program, gas=-(-max(operations) // spec.checkpoint_interval)), sum(operations)


def coverage_of(spec: TaskSpec, options: Options) -> tuple[int, int, int]:
    """Return the training segments, audits and verifiers that `stakes` counts with. The shares of a full audit amount
    to one verifier that audits everything."""
    segments = segment_count(spec) - 1
    return (segments, segments, 1) if options.full_audit else (segments, spec.audits, spec.verifiers)


def count_audited(spec: TaskSpec, parameters: MarketParameters, options: Options = NO_OPTIONS) -> int:
    """Return the most segments that one verifier replays, besides the initialisation."""
    if options.full_audit:
        return -(-(segment_count(spec) - 1) // spec.verifiers)
    required = parameters.largest_audits + 1 if spec.mode == TOLERANT else 0
    return min(spec.audits + required, segment_count(spec) - 1)


def carried_bytes(block: BlockParameters) -> int:
    """Return the bytes that a worker is assumed to transfer per block. Every deadline allows for its transfers at this
    rate: the data, the published checkpoints, the states of an audit, and a challenger's state, even if it must be
    demanded (`solvent.runtime.pallets.disputes.demands`)."""
    return max((LOCAL_BANDWIDTH if block.instant_finality else NETWORK_BANDWIDTH) * block.slot_milliseconds // 1000, 1)


def minimum_training_blocks(
    spec: TaskSpec,
    training: Training,
    init: CheckedProgram | None,
    parameters: MarketParameters,
    options: Options = NO_OPTIONS,
) -> int:
    """Return the shortest training deadline that a spec may set: it leaves a slow solver the time to compute."""
    outline = build_outline(training, options.recompute)
    bounds = spec.first_step, spec.first_step + spec.steps
    (steps_time,) = sum_between(outline.order, outline.list_times(options.recompute), bounds)
    init_time = step_time(init, options.recompute) if init else 0
    time = gas_units(init_time + steps_time)
    speed = at_speed(parameters, options.minimum_speed).training_gas_per_block
    return parameters.minimum_training_blocks + -(-time // speed)


def _compute_times(  # noqa: PLR0913 - a task, and the network that it is for
    spec: TaskSpec,
    outline: Outline,
    init: CheckedProgram | None,
    parameters: MarketParameters,
    work: AuditWork,
    audited: int,
    carried: int,
    options: Options,
) -> Times:
    """Return the blocks that slow workers need to train the task, audit ``audited`` segments, or challenge one. Raises
    `SpecError` if the spec allows less, or an audit would take too long."""
    is_tolerant = spec.mode == TOLERANT
    computing = minimum_training_blocks(spec, outline, init, parameters, options)
    parameters = at_speed(parameters, options.minimum_speed)

    state = state_bytes(outline.first)
    checkpoint = checkpoint_bytes(outline.first, init, options)
    frozen = state - checkpoint  # what checkpoints leave out is transferred once
    publishing = (segment_count(spec) * checkpoint + frozen) // carried

    # The time of a replay is in gas. With one program, no training segment is slower than segment 1.
    audited_steps = [time + work.noise_time for time in outline.list_times(options.recompute)]
    bounds = list_checkpoint_steps(spec) if outline.plan else (0, segment_steps(spec, 1))
    segment_replay = gas_units(max(sum_between(outline.order, audited_steps, bounds)) + work.distance_time)
    init_replay = gas_units(step_time(init, options.recompute)) if init else 0
    speed = parameters.gas_per_block

    fetched_states = audited * (2 if is_tolerant else 1)  # a tolerant audit needs both ends of a segment
    verdict = parameters.verdict_blocks + (init_replay + audited * segment_replay) // speed
    verdict += fetched_states * state // carried
    if options.full_audit:  # a machine that could have trained the task in time can also audit it
        training = max(spec.training_blocks, computing + publishing)
        verdict = max(verdict, -(-training * audited // (segment_count(spec) - 1)))
    challenge = parameters.challenge_blocks + state // carried + max(init_replay, segment_replay) // speed
    profile = parameters.profile_blocks + 2 * segment_replay // speed if is_tolerant else 0
    if verdict > MAXIMUM_BLOCKS:
        raise SpecError(f"an audit would take {verdict} blocks, more than {MAXIMUM_BLOCKS}")
    if computing > spec.training_blocks:
        raise SpecError(f"{spec.training_blocks} training blocks: so much work needs at least {computing}")
    if publishing > parameters.maximum_training_blocks:
        raise SpecError(
            f"{segment_count(spec)} checkpoints of {checkpoint} bytes would take {publishing} blocks to move, and "
            f"{parameters.maximum_training_blocks} are allowed: make longer segments"
        )
    return Times(training=computing + publishing, verdict=verdict, challenge=challenge, profile=profile)


def state_bytes(program: CheckedProgram) -> int:
    """Return the bytes of a state of the training."""
    return sum(kind.bytes for _, _, kind in program.state)


def checkpoint_bytes(program: CheckedProgram, init: CheckedProgram | None, options: Options) -> int:
    """Return the bytes of a checkpoint's tensors. The workers of a task with a schedule or a minimum speed leave out
    the frozen ones that it starts with. Older workers may not."""
    if not options.recompute and not options.minimum_speed:
        return state_bytes(program)
    first = init or program
    # A program's inputs are its first values, so these tensors come unchanged from the start state.
    given = {name for name, value, _ in first.state if value < len(first.program.inputs)}
    pairs = zip(program.start_state, program.state, strict=True)
    return sum(kind.bytes for (name, old, kind), (_, new, _) in pairs if old != new or name not in given)


def field_bytes(spec: TaskSpec) -> list[int]:
    """Return the bytes of all samples, field by field."""
    return [spec.data.sample_count * tensor_bytes(field.dtype, field.shape) for field in spec.data.fields]


def scalar_bytes(spec: TaskSpec) -> int:
    """Return the bytes of the table of step scalars, which are f32."""
    return 4 * spec.scalar_rows * len(spec.scalar_names)


def data_blocks(spec: TaskSpec, start: int, carried: int = FETCHED_BYTES) -> int:
    """Return the blocks that it takes to fetch a task's samples, step scalars and start state.

    The result is capped, because only networks with holders limit these sizes.

    :param start: the bytes of the start state.
    :param carried: the bytes that workers transfer per block.
    """
    return min((sum(field_bytes(spec)) + scalar_bytes(spec) + start) // carried, MAXIMUM_BLOCKS)


def estimate(  # noqa: PLR0913 - a task, and the network that it is for
    spec: TaskSpec,
    training: Training,
    init: CheckedProgram | None,
    parameters: MarketParameters,
    work: AuditWork = NO_EXTRA_WORK,
    carried: int = FETCHED_BYTES,
    options: Options = NO_OPTIONS,
    model_fee: int = 0,
) -> Estimate:
    """Price a task whose spec and programs are validated.

    :param work: the extra work of a tolerant task's audits (`tolerance`).
    :param carried: the bytes that workers transfer per block (`carried_bytes`).
    :param model_fee: the most that keeping its model costs (`models.price_model`).
    :raises SpecError: if an amount exceeds 63 bits, or the training deadline is too short.
    """
    outline = build_outline(training, options.recompute)
    program_gas, operations = _price_steps(spec, outline)
    init_gas = GasTree(gas_entries(init)).root if init else PADDING
    init_segment_gas = gas_units(init_gas.gas)
    longest_segment_gas = segment_gas(spec, program_gas.gas, init_gas.gas, 1, work)
    gas = init_segment_gas + gas_units(operations)
    if gas == 0:
        raise SpecError("the programs compute nothing: there is nothing to pay for")
    audited = count_audited(spec, parameters, options)
    audit_gas = init_segment_gas + audited * longest_segment_gas

    solver_fee = gas * spec.price_limit
    verifier_fee = audit_gas * spec.price_limit
    worker_fees = solver_fee + spec.verifiers * verifier_fee
    profile_gas = _profile_gas(spec, program_gas.gas, init_gas.gas, work, parameters)
    profile_fee = profile_gas * spec.price_limit
    treasury_fee = parts_of(worker_fees + profile_fee, parameters.treasury_share)

    skew = _compute_skew(spec, program_gas, gas)
    solver_lock = solver_stake(solver_fee, worker_fees, *coverage_of(spec, options), parameters, skew)
    verifier_lock = parts_of(verifier_fee, parameters.verifier_lock)

    # Only a sample of a full audit is rechecked, or the jackpot fee would cost several trainings.
    witnessed_gas = min(spec.audits, audited) * longest_segment_gas if options.full_audit else audit_gas
    jackpot_fee = spec.verifiers * parts_of(witnessed_gas * spec.price_limit, parameters.jackpot_share)
    escrow = worker_fees + profile_fee + treasury_fee + jackpot_fee + parameters.listing_fee + model_fee
    if max(escrow, solver_lock, verifier_lock, work.noise, work.distance) > MAXIMUM_AMOUNT:
        raise SpecError(f"{gas} units of gas at up to {spec.price_limit} cost more units than can exist")

    solver_lock = _raise_stake(spec, options, solver_fee, escrow, solver_lock, parameters, skew)
    escrow += price_window(options, parameters, solver_lock, [verifier_lock] * spec.verifiers)
    if escrow > MAXIMUM_AMOUNT:
        raise SpecError(f"a challenge window of {options.challenge_blocks} blocks costs more units than can exist")

    times = _compute_times(spec, outline, init, parameters, work, audited, carried, options)
    return Estimate(
        program_gas=program_gas,
        init_gas=init_gas,
        noise_operations=work.noise,
        distance_operations=work.distance,
        gas=gas,
        audit_gas=audit_gas,
        profile_gas=profile_gas,
        solver_fee=solver_fee,
        verifier_fee=verifier_fee,
        profile_fee=profile_fee,
        treasury_fee=treasury_fee,
        jackpot_fee=jackpot_fee,
        listing_fee=parameters.listing_fee,
        escrow=escrow,
        solver_lock=solver_lock,
        verifier_lock=verifier_lock,
        training_blocks=times.training,
        verdict_blocks=times.verdict,
        challenge_blocks=max(times.challenge, options.challenge_blocks),
        profile_blocks=times.profile,
    )


def largest_value(escrow: int, solver_lock: int) -> int:
    """Return the largest value of a task that has this escrow and this stake without one."""
    return min(MAXIMUM_VALUE * escrow, (MAXIMUM_AMOUNT - solver_lock) // 3)


def largest_stake(escrow: int, solver_lock: int) -> int:
    """Return the most that options can make of the stake of a task that has this escrow and this stake without them."""
    return solver_lock + covering_stake(largest_value(escrow, solver_lock))


def _raise_stake(
    spec: TaskSpec, options: Options, fee: int, escrow: int, stake: int, market: MarketParameters, skew: int
) -> int:
    """Return a solver's ``stake``, raised to deter and to repay what the options state. Raises `SpecError`."""
    coverage = coverage_of(spec, options)
    stake_limit = largest_stake(escrow, stake)
    deterring = deterring_stake(options.deterred, fee, *coverage, market, skew) if options.deterred else 0
    if deterring > stake_limit:
        stated = options.deterred
        allowed = deterred_gain(stake_limit, fee, *coverage, market, skew)
        raise SpecError(
            f"a task of this price and these audits deters tampering worth at most {show_amount(allowed, 'down')}, "
            f"not {show_amount(stated, 'up')}: audit more, or raise the price limit"
        )
    stake = max(stake, deterring)
    allowed = largest_value(escrow, stake)
    if options.value > allowed:
        stated = options.value
        raise SpecError(f"the value is {show_amount(stated, 'up')}; state at most {show_amount(allowed, 'down')}")
    return stake + covering_stake(options.value)


def _profile_gas(
    spec: TaskSpec, program_operations: int, init_operations: int, work: AuditWork, parameters: MarketParameters
) -> int:
    """Return the gas of a profile: the initialisation and an audit of the first segment, with one noisy replay more,
    which stands for the solver's end."""
    if spec.mode != TOLERANT:
        return 0
    profile_work = work._replace(noise=work.noise + work.noise // parameters.noise_replays)
    return gas_units(init_operations) + segment_gas(spec, program_operations, init_operations, 1, profile_work)
