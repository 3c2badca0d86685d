"""Whether the market would take a task: the gas price, and the workers that meet its requirements.

A draw takes the cheapest `ELIGIBLE` solvers and pays the next one's ask, so one more has to be under the price limit,
or the limit is paid. Verifiers are always paid the limit.
"""

from __future__ import annotations

from collections.abc import Iterable
from statistics import fmean, median_low
from typing import TYPE_CHECKING, Literal, NamedTuple

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.ml.submitter.matching.detection_guarantee import WITHOUT_VERIFIER, Guarantee, compute_guarantee
from solvent.ml.submitter.matching.verifier_pools import Pools
from solvent.ml.submitter.matching.worker_snapshot import read_overdue_leases
from solvent.ml.training.precision.int8_programs import estimate_saving
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks import NO_OPTIONS, Assurance, Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.footprints import include_audit
from solvent.runtime.pallets.tasks.pricing import largest_value
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.required_version import KEEPERS_SINCE, list_programs
from solvent.runtime.pallets.tasks.reserves import Reserves, compute_reservation, compute_reserves
from solvent.runtime.pallets.tasks.speed import speed_in_operations
from solvent.runtime.pallets.tasks.stakes import covered_by
from solvent.runtime.pallets.tasks.tolerance import derive_programs
from solvent.runtime.pallets.workers.consent import CONSENT_SINCE, TOLERANT_CONSENT_SINCE
from solvent.runtime.pallets.workers.draws import ELIGIBLE, Ask
from solvent.runtime.parameters import BlockParameters
from solvent.runtime.releases.versions import as_of
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPrograms, count_runs, unpack_steps
from solvent.runtime.vm.schedule import find_schedule, prefers_recomputation

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


DEFAULT_PRICE_LIMIT = 100
"""The highest price limit that a task gets by default, in nano-SOLV per gas."""
NOTABLE_SAVING = 0.1
"""The share of the gas that int8 must save for an estimate to suggest it."""
DECLINED_AUDIT = f"The chain may pick smaller ones, which decline. {WITHOUT_VERIFIER}"


def market_price(client: Client) -> int | None:
    """Return the lowest price at which a draw has a choice of solvers and verifiers; None if a role has no worker."""
    minimum_bond = client.read(system.PARAMETERS).market.minimum_bond
    active = [worker for _, worker in client.items(workers.WORKERS) if worker.bond >= minimum_bond and worker.capacity]
    prices: list[int] = []
    for role in workers.ROLES:
        asks = sorted(worker.price for worker in active if worker.role == role)
        if not asks:
            return None
        prices.append(max(asks[: ELIGIBLE + 1]))
    return max(prices)


def default_price_limit(client: Client) -> int:
    """Return the market price, at most `DEFAULT_PRICE_LIMIT`."""
    return min(market_price(client) or DEFAULT_PRICE_LIMIT, DEFAULT_PRICE_LIMIT)


class RaisedLimit(NamedTuple):
    """Why a task's price limit is above the requested one."""

    requested: int
    reason: Literal["fees", "stake"]
    """What sets the new limit: the workers' transaction fees, or the solver's stake that deters the task's value."""


class Needs(NamedTuple):
    """What a task requires of workers, and how far the market meets that."""

    rules: int
    """The runtime version that its workers must support."""
    solvers: int
    """How many active solvers support the task."""
    verifiers: int
    """How many active verifiers support the task."""
    obstacle: str
    """Why the task would wait; empty if it would not."""
    going: int | None = None
    """The market's gas price; None without workers."""
    options: Options = NO_OPTIONS
    """The options for which all of this holds."""
    assurance: Assurance | None = None
    min_speed: float = 0.0
    """In GFLOP/s."""
    base_model: str = ""
    """A sentence on whether workers fetch the base model from its hub, or why it is uploaded."""
    int8_saving: float = 0.0
    """The share of the gas that int8 would save, if the task could use it and that is worth mentioning."""
    guarantee: Guarantee | None = None
    raised_limit: RaisedLimit | None = None
    program_deposits: int = 0
    """What the chain holds for the task's further step programs, until the task is submitted."""
    model_fee: int = 0
    """The part of the escrow that is for storing the task's model."""

    @property
    def int8_advice(self) -> str:
        """A sentence on `int8_saving`; empty without a saving."""
        if not self.int8_saving:
            return ""
        switch = 'SOLVENT_MATMUL = "int8" in a task file, matmul="int8" in Python; see docs/guides/int8.md'
        return f"int8 matmuls would save about {self.int8_saving:.0%} of the computation ({switch})."


def find_needs(
    client: Client, bundle: Bundle, spec: TaskSpec, estimate: Estimate, options: Options, pools: Pools
) -> Needs:
    """Return a submission's requirements, and how many workers meet them."""
    program_version, footprint = _find_version_and_footprint(client, bundle, spec, options)
    if pools.omits_frozen:
        program_version = max(program_version, tasks.FROZEN_SINCE)
    if options.full_audit:
        program_version = max(program_version, KEEPERS_SINCE)
    # Any option concerns the solver, but only a full audit concerns the verifiers.
    solver_version = program_version if options == NO_OPTIONS else max(program_version, tasks.OPTIONS_SINCE)
    verifier_version = solver_version if options.full_audit else program_version
    solvers = find_supporting(client, workers.SOLVER, solver_version)
    verifiers = find_supporting(client, workers.VERIFIER, verifier_version)

    reserves = reserves_for(client, bundle, spec, estimate, options)
    may_draw_smaller = is_undercounted(bundle, options)
    obstacle = find_obstacle(client, spec, estimate, reserves, footprint, may_draw_smaller, options.full_audit)
    if not obstacle:
        obstacle = find_speed_obstacle(client, spec, options.minimum_speed)

    block = client.read(system.PARAMETERS).block
    solver_lock = compute_reservation(estimate, reserves, workers.SOLVER)
    is_slashable = pools.can_require_slashable(spec, options, solver_lock, footprint.of(workers.SOLVER))
    guarantee = compute_guarantee(pools, spec, estimate, options, is_slashable, block.slot_milliseconds)
    return Needs(
        rules=solver_version,
        solvers=len(solvers),
        verifiers=len(verifiers),
        obstacle=obstacle,
        going=market_price(client),
        options=options,
        assurance=guarantee.assurance,
        min_speed=_in_gflops(options.minimum_speed, block),
        guarantee=guarantee,
        program_deposits=sum_deposits(client, unpack_steps(bundle.record.train).programs[1:]),
        model_fee=_price_model(client, bundle),
    )


def _price_model(client: Client, bundle: Bundle) -> int:
    version = client.read(system.RUNTIME_VERSION)
    if version < tasks.MODELS_SINCE:
        return 0
    steps, init = check_programs(bundle)
    fee: int = as_of(version, tasks.price_model)(steps.first, init, client.read(system.PARAMETERS).blobs)
    return fee


def sum_deposits(client: Client, programs: Iterable[bytes]) -> int:
    """Return what the chain holds for storing these encoded step programs."""
    return sum(tasks.compute_deposit(client.read(system.PARAMETERS), len(program)) for program in programs)


def has_workers_for_frozen(
    client: Client, bundle: Bundle, spec: TaskSpec, estimate: Estimate, options: Options, pools: Pools
) -> bool:
    """Return whether enough workers could take a task whose demands leave its frozen tensors out."""
    lock = compute_reservation(estimate, reserves_for(client, bundle, spec, estimate, options), workers.SOLVER)
    resources = measure_footprint(client, bundle, spec, options).of(workers.SOLVER)
    return pools.has_workers_for_frozen(spec, options, lock, resources)


def check_programs(bundle: Bundle) -> tuple[StepPrograms, CheckedProgram | None]:
    """Return a bundle's checked step programs, and its initialization program if it has one."""
    init = check_bytes(bundle.record.init) if bundle.record.init else None
    return bundle.programs, init


def _list_checked(bundle: Bundle) -> list[CheckedProgram]:
    steps, init = check_programs(bundle)
    return [*steps.programs, *([init] if init else [])]


def find_int8_saving(bundle: Bundle, spec: TaskSpec) -> float:
    """Return the share of the gas that int8 would save; 0 if it is little, or the task cannot use int8."""
    if spec.mode != tasks.EXACT:
        return 0.0
    steps = bundle.programs
    runs = [count_runs(steps.order, index, spec.first_step, spec.steps) for index in range(len(steps.programs))]
    weights = [count * program.gas for count, program in zip(runs, steps.programs, strict=True)]
    saving = fmean(map(estimate_saving, steps.programs), weights) if any(weights) else 0.0
    return saving if saving >= NOTABLE_SAVING else 0.0


def wants_recomputation(bundle: Bundle, spec: TaskSpec) -> bool:
    """Return whether a task is submitted with `Options.recompute`, because its step is large."""
    if spec.mode != tasks.EXACT or not any(map(prefers_recomputation, bundle.programs.programs)):
        return False
    return all(find_schedule(program) is not None for program in _list_checked(bundle))


def measure_footprint(client: Client, bundle: Bundle, spec: TaskSpec, options: Options) -> tasks.Footprint:
    """Return the memory and disk that a task takes."""
    _, footprint = _find_version_and_footprint(client, bundle, spec, options)
    return footprint


def _find_version_and_footprint(
    client: Client, bundle: Bundle, spec: TaskSpec, options: Options
) -> tuple[int, tasks.Footprint]:
    """Return the runtime version that a task needs, and its memory and disk footprint."""
    train, init = check_programs(bundle)
    derived = derive_programs(spec, train.first, client.read(system.PARAMETERS).market.noise_replays)
    programs = list_programs(train, init, derived)
    # The footprint depends only on the sizes of the start tensors, so their roots are left blank.
    start_tensors = [Item(bytes(32), tensor_type.bytes) for _, _, tensor_type in (init or train.first).start_state]
    version = tasks.newest_feature(spec, train, init, derived, options).since
    footprint = tasks.compute_footprint(spec, programs, start_tensors, options.recompute)
    return version, include_audit(footprint, spec, options)


def find_solvers(
    client: Client,
    bundle: Bundle,
    spec: TaskSpec,
    estimate: Estimate,
    is_slashable: bool = False,
    omits_frozen: bool = False,
) -> list[Ask]:
    """Return the asks of the solvers that could be drawn now for a task, which may require a slashable one."""
    options = Options(recompute=wants_recomputation(bundle, spec))
    version, footprint = _find_version_and_footprint(client, bundle, spec, options)
    if is_slashable:
        version = max(version, CONSENT_SINCE)
    if omits_frozen:
        version = max(version, tasks.FROZEN_SINCE)
    reserves = reserves_for(client, bundle, spec, estimate)
    lock = compute_reservation(estimate, reserves, workers.SOLVER).total
    minimum_bond = client.read(system.PARAMETERS).market.minimum_bond
    resources = footprint.of(workers.SOLVER)
    supporting = find_supporting(client, workers.SOLVER, version)
    limits = dict(client.items(workers.LIMITS))
    exact_only = find_exact_only(client, spec)
    return [
        Ask(worker.price, worker.account, worker.bond)
        for key, worker in client.items(workers.WORKERS)
        if worker.role == workers.SOLVER
        and worker.account in supporting
        and key not in exact_only
        and worker.price <= spec.price_limit
        and worker.bond >= max(minimum_bond, worker.locked + lock)
        and len(worker.jobs) < worker.capacity
        and (key not in limits or limits[key].covers(resources))
    ]


def find_value(client: Client, spec: TaskSpec, estimate: Estimate, wanted: int, omits_frozen: bool = False) -> int:
    """Return a task's `Options.value`: what a refuted proof costs its submitter, not the user's ``--value``.

    It is as much of ``wanted`` as half of the task's solvers would stake for, each with a quarter of its free bond.
    """
    if not wanted:
        return 0
    supporting = find_supporting(client, workers.SOLVER, tasks.FROZEN_SINCE if omits_frozen else tasks.OPTIONS_SINCE)
    terms = dict(client.items(workers.TERMS))
    spare_stakes = []
    for key, worker in client.items(workers.WORKERS):
        is_active_solver = worker.role == workers.SOLVER and worker.bond and worker.capacity
        if not is_active_solver or worker.price > spec.price_limit:
            continue
        if worker.account not in supporting:
            spare_stakes.append(0)
            continue
        stake_limit = terms[key].maximum_stake if key in terms else worker.bond
        stake = min((worker.bond - worker.locked) // 4, stake_limit)
        spare_stakes.append(max(stake - estimate.solver_lock, 0))
    worker_fees = estimate.solver_fee + spec.verifiers * estimate.verifier_fee + estimate.profile_fee
    # This is the escrow without the pay for a longer challenge window.
    price = worker_fees + estimate.treasury_fee + estimate.jackpot_fee + estimate.listing_fee
    allowed_by_chain = largest_value(price, estimate.solver_lock)
    covered_by_solvers = covered_by(median_low(spare_stakes or [0]))
    return min(wanted, allowed_by_chain, covered_by_solvers)


def reserves_for(
    client: Client, bundle: Bundle, spec: TaskSpec, estimate: Estimate, options: Options = NO_OPTIONS
) -> Reserves:
    """Return what the client's network would lock for the duties of a task's workers."""
    return compute_reserves(spec, estimate, bundle.programs.first, client.read(system.PARAMETERS), options)


def is_undercounted(bundle: Bundle, options: Options) -> bool:
    """Return whether the chain knows only a lower bound of a task's memory, as for a deep program that recomputes."""
    return options.recompute and any(program.is_deep for program in _list_checked(bundle))


def find_obstacle(
    client: Client,
    spec: TaskSpec,
    estimate: Estimate,
    reserves: Reserves,
    size: tasks.Footprint,
    may_draw_smaller: bool = False,
    replays_all: bool = False,
) -> str:
    """Explain why a task would wait: too few workers, or their prices, bonds or resource limits. Empty if it won't.

    :param may_draw_smaller: whether the task `is_undercounted`.
    :param replays_all: whether its audit is full.
    """
    bonded = {key: worker for key, worker in client.items(workers.WORKERS) if worker.bond}
    limits = dict(client.items(workers.LIMITS))
    exact_only = find_exact_only(client, spec)
    for role, count in _count_by_role(spec).items():
        waits = f"It would wait for a {role}"
        members = {key: worker for key, worker in bonded.items() if worker.role == role and worker.capacity}
        if len(members) < count:
            verb = "is" if len(members) == 1 else "are"
            registered = sum(worker.role == role for worker in bonded.values())
            state = "registered" if registered == len(members) else f"active, of {registered:,} registered"
            return f"{waits}: it needs {count}, and {len(members)} {verb} {state}."

        members = {key: worker for key, worker in members.items() if key not in exact_only}
        if len(members) < count:
            return (
                f"{waits}: it needs {count}, and {len(members)} would take a tolerant task. Use exact mode, or start "
                "workers with `--tolerant-tasks`."
            )

        asks = sorted(worker.price for worker in members.values())
        price = asks[count - 1]
        if price > spec.price_limit:
            return f"{waits}: they ask {price:,} nano-SOLV per gas or more, and the limit is {spec.price_limit:,}."

        lock = compute_reservation(estimate, reserves, role).total
        bonds = sorted(worker.bond for worker in members.values() if worker.price <= spec.price_limit)
        bond = bonds[-count]
        if bond < lock:
            remedy = "A lower price limit locks less" if spec.price_limit > price else "Fewer steps per task lock less"
            if role == workers.VERIFIER and replays_all:
                remedy += ", and so do more `verifiers`, who divide the audit"
            return (
                f"{waits}: it locks {show_amount(lock, 'up')} of a bond, and theirs are at most "
                f"{format_amount(bond)}. {remedy}."
            )

        resources = size.of(role)
        able = [key for key in members if key not in limits or limits[key].covers(resources)]
        if len(able) < count:
            memory_mib = -(-resources.memory // 2**20)
            disk_mib = -(-resources.disk // 2**20)
            needs = (
                f"it needs {memory_mib:,} MiB of memory and {disk_mib:,} MiB of disk, and {len(able)} allow that much"
            )
            remedy = "Smaller batches take less memory, fewer checkpoints less disk."
            if may_draw_smaller and role == workers.VERIFIER:
                return f"Too few verifiers can audit it: {needs}. {DECLINED_AUDIT} {remedy}"
            return f"{waits}: {needs}. {remedy}"
    return ""


def find_exact_only(client: Client, spec: TaskSpec) -> set[tuple[bytes, str]]:
    """Return the accounts and roles of the workers that refuse a task for being tolerant; none if it is exact."""
    if spec.mode != tasks.TOLERANT:
        return set()
    declarations = client.items(workers.KNOWLEDGE)
    choosing = {key for key, declaration in declarations if declaration.rules >= TOLERANT_CONSENT_SINCE}
    return choosing.difference(key for key, _ in client.items(workers.TOLERATES))


def find_speed_obstacle(client: Client, spec: TaskSpec, minimum_speed: int) -> str:
    """Explain that too few workers promise a task's minimum speed. Empty if enough do."""
    if not minimum_speed:
        return ""
    # Stopped workers count: a development chain refuses a task for this obstacle, and its user may yet restart them.
    offline = {key for key, lease in client.items(workers.LEASES) if lease.has_lapsed}
    promises = [(key, terms.speed) for key, terms in client.items(workers.TERMS) if key not in offline]
    for role, count in _count_by_role(spec).items():
        speeds = sorted(speed for (_, worker_role), speed in promises if worker_role == role)
        promised_speed = speeds[-count] if len(speeds) >= count else 0
        if promised_speed < minimum_speed:
            block = client.read(system.PARAMETERS).block
            needed = _in_gflops(minimum_speed, block)
            promised = _in_gflops(promised_speed, block)
            return (
                f"It would wait for a {role}: it needs {needed:,g} GFLOP/s, and they promise {promised:,g}. "
                "Lower the minimum speed if you set it, or else the steps per task (`task train` divides a training "
                "into parts). Workers promise more with `--speed`."
            )
    return ""


def _count_by_role(spec: TaskSpec) -> dict[str, int]:
    """Return how many workers of each role a task needs."""
    return {workers.SOLVER: 1, workers.VERIFIER: spec.verifiers}


def _in_gflops(gas_per_block: int, block: BlockParameters) -> float:
    return speed_in_operations(gas_per_block, block) / 1e9


def find_active(client: Client, role: str) -> frozenset[bytes]:
    """Return the accounts of the bonded workers in a role that are not absent."""
    overdue = read_overdue_leases(client)
    records = (worker for key, worker in client.items(workers.WORKERS) if key not in overdue)
    return frozenset(worker.account for worker in records if worker.role == role and worker.bond and worker.capacity)


def find_supporting(client: Client, role: str, rules: int) -> frozenset[bytes]:
    """Return the accounts of the active workers in a role that support runtime version ``rules``."""
    members = find_active(client, role)
    if rules == system.FIRST_RULES:
        return members
    declared = [
        account
        for (account, worker_role), declaration in client.items(workers.KNOWLEDGE)
        if worker_role == role and declaration.rules >= rules
    ]
    return members.intersection(declared)
