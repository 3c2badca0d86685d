"""A submission's price and its pool of verifiers, as a chain of any runtime version computes them."""

from __future__ import annotations

from collections.abc import Collection

from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets import blobs, system, tasks, workers
from solvent.runtime.pallets.tasks import NO_OPTIONS, OPTIONS_SINCE, Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.eligibility import Eligibility, Job
from solvent.runtime.pallets.tasks.footprints import include_audit
from solvent.runtime.pallets.tasks.outlines import PLAN, build_outline
from solvent.runtime.pallets.tasks.pool import estimate_pool
from solvent.runtime.pallets.tasks.private import PRIVATE_SINCE
from solvent.runtime.pallets.tasks.programs import check_bytes, check_steps, check_submitted
from solvent.runtime.pallets.tasks.required_version import KEEPERS_SINCE, compute_required_version, list_programs
from solvent.runtime.pallets.tasks.reserves import compute_reserves
from solvent.runtime.pallets.tasks.tolerance import derive_programs
from solvent.runtime.parameters import Parameters
from solvent.runtime.releases.versions import as_of
from solvent.runtime.state import State
from solvent.runtime.vm.plan import is_plan, unpack_steps
from solvent.runtime.vm.program import MAX_NODES

SORTITION_SINCE = 4
"""The first runtime version whose draws go by `Eligibility`."""


class NoOptions(tasks.InvalidSpec):
    """A task has options, and the chain's runtime knows none."""


def price_as_of(
    rules: int, submission: tuple[bytes, bytes, bytes], network: Parameters, options: Options = NO_OPTIONS
) -> tuple[TaskSpec, Estimate]:
    """Return the spec and the price of a submission: its encoded spec, training program and init program.

    The training program may be an encoded `PackedPlan`.

    :raises NoOptions: if runtime version ``rules`` has no options.
    :raises DispatchError: if the chain would refuse the submission.
    """
    validate, carried = as_of(rules, tasks.validate_submission), tasks.carried_bytes(network.block)
    spec, training, init = submission
    if is_plan(training):
        if rules < tasks.PLANS_SINCE:
            raise tasks.InvalidSpec(
                f"{PLAN.name} needs runtime version {PLAN.since}, and this network runs version {rules}: "
                "give all batches one shape, or submit the task after the runtime upgrade"
            )
        try:
            first, *further = unpack_steps(training).programs
            for program in further:  # as `tasks.StoreProgram` does
                check_submitted(program, MAX_NODES, options.recompute)
            outline = build_outline(check_steps(training), options.recompute)
        except ProgramError as error:
            raise tasks.InvalidProgram(str(error)) from None
        terms = network.market, rules, 5 * MAX_NODES, carried, options, network.blobs
        return validate(spec, first, init, *terms, outline.plan, outline.others)
    if rules >= tasks.MODELS_SINCE:
        return validate(*submission, network.market, rules, 5 * MAX_NODES, carried, options, network.blobs)
    if options == NO_OPTIONS:
        return validate(*submission, network.market, rules, carried=carried)
    if rules < OPTIONS_SINCE:
        asked = next(name for name in Options.__struct_fields__ if getattr(options, name))
        raise NoOptions(
            f"the option `{asked}` needs runtime version {OPTIONS_SINCE}, and this network runs version {rules}: "
            "leave it out, or submit the task after the runtime upgrade"
        )
    return validate(*submission, network.market, rules, 5 * MAX_NODES, carried, options)


def pool_as_of(
    state: State,
    submission: tuple[bytes, bytes, bytes],
    options: Options = NO_OPTIONS,
    submitter: bytes | None = None,
    allowlist: Collection[bytes] | None = None,
    omits_frozen: bool = False,
) -> tasks.PoolEstimate | None:
    """Return the verifiers that could be drawn now to audit a submission, or None before runtime version 4.

    :param submitter: the account that would submit it, which cannot audit it.
    :param allowlist: the readers of a private task.
    :param omits_frozen: whether it is submitted with `tasks.SubmitWithFrozen`.
    :raises DispatchError: as `price_as_of` does, and if no worker would take the task for lack of a schedule.
    """
    network = system.parameters(state)
    rules = system.RUNTIME_VERSION.get(state)
    if rules < SORTITION_SINCE:
        return None
    spec, price = price_as_of(rules, submission, network, options)
    _, program_bytes, init_bytes = submission
    steps = check_steps(program_bytes)
    program = steps.first
    init = check_bytes(init_bytes) if spec.init_program else None
    derived = derive_programs(spec, program, network.market.noise_replays)
    needed = compute_required_version(spec, steps, init, derived, options)
    if options.full_audit and rules >= KEEPERS_SINCE:
        needed = max(needed, KEEPERS_SINCE)
    if omits_frozen:
        needed = max(needed, tasks.FROZEN_SINCE)
    start = [blobs.Item(bytes(32), kind.bytes) for _, _, kind in (init or program).start_state]
    reserves = as_of(rules, compute_reserves)(spec, price, program, network, options)
    try:
        footprint = tasks.compute_footprint(spec, list_programs(steps, init, derived), start, options.recompute)
    except ProgramError as error:  # a deep program has a price even without a schedule
        raise tasks.InvalidSpec(str(error)) from None
    job = Job(
        role=workers.VERIFIER,
        submitter=submitter,
        price_limit=spec.price_limit,
        stake=price.verifier_lock,
        least=price.verifier_lock + reserves.verifier,
        size=price.verifier_lock,
        rules=needed if allowlist is None else max(needed, PRIVATE_SINCE),
        footprint=include_audit(footprint, spec, options),
        options=options,
        allowlist=allowlist,
        leaves_half=allowlist is not None,
        is_tolerant=spec.mode == tasks.TOLERANT,
    )
    barred = [submitter] if submitter else []
    spare_bond = as_of(rules, workers.spare_bond)
    eligibility = Eligibility(state, job, system.NUMBER.get(state), barred, spare_bond=spare_bond)
    wait_blocks = network.market.pool_blocks if rules >= tasks.REQUIREMENTS_SINCE else 0
    return estimate_pool(eligibility, wait_blocks, has_holders=network.blobs.receipts > 0)
