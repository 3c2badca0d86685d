"""Whether the market would take a task: the gas price, workers that meet its requirements, and space in a block.

A draw takes the cheapest `ELIGIBLE` solvers and pays the next one's ask, so one more has to be under the price limit,
or the limit is paid. Verifiers are always paid the limit.
"""

from __future__ import annotations

from statistics import median_low
from typing import TYPE_CHECKING, NamedTuple

from solvent.amounts import format_amount, show_amount
from solvent.client import Client
from solvent.ml.submitter.errors import TaskTooLarge
from solvent.ml.submitter.pricing.detection_guarantee import Promise, make_promise
from solvent.ml.submitter.pricing.verifier_pools import Pools
from solvent.ml.training.precision.int8_programs import estimate_saving
from solvent.runtime.codec import encode
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.tasks import NO_OPTIONS, Assurance, Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.needs import list_programs
from solvent.runtime.pallets.tasks.pricing import largest_value
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.reserves import NO_RESERVES, Reserves, compute_reservation, compute_reserves
from solvent.runtime.pallets.tasks.speed import speed_in_operations
from solvent.runtime.pallets.tasks.stakes import covered_by
from solvent.runtime.pallets.tasks.tolerance import derive_programs
from solvent.runtime.pallets.workers.consent import CONSENT_SINCE
from solvent.runtime.pallets.workers.draws import ELIGIBLE, Ask
from solvent.runtime.parameters import PARTS, PRESETS, BlockParameters
from solvent.runtime.vm.operators_int8 import INT8_SINCE
from solvent.runtime.vm.schedule import find_schedule, prefers_recomputation
from solvent.runtime.weights import compute_extrinsic_weight

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

USUAL_LIMIT = 100
"""Most units for a unit of gas where neither the submitter nor the workers say otherwise."""
NOTABLE_SAVING = 0.1


def going_price(client: Client) -> int | None:
    """Return the lowest price at which a draw has a choice of solvers and verifiers; None if a role has no worker."""
    least, prices = client.read(system.PARAMETERS).market.minimum_bond, list[int]()
    there = [one for _, one in client.items(workers.WORKERS) if one.bond >= least and one.capacity]
    for role in workers.ROLES:
        asks = sorted(one.price for one in there if one.role == role)[: ELIGIBLE + 1]
        if not asks:
            return None
        prices.append(asks[-1])
    return max(prices)


def usual_limit(client: Client) -> int:
    """Return the default price limit: the market price, at most `USUAL_LIMIT`."""
    return min(going_price(client) or USUAL_LIMIT, USUAL_LIMIT)


class Needs(NamedTuple):
    """A task's runtime version (``rules``), how many bonded solvers and verifiers support it, why none would take the
    task (``obstacle``; empty if some would), and the market's gas price (``going``; None without workers). They hold
    for a task with these ``options``, which has this ``assurance``."""

    rules: int
    solvers: int
    verifiers: int
    obstacle: str
    going: int | None = None
    options: Options = NO_OPTIONS
    assurance: Assurance | None = None
    min_speed: float = 0.0
    """In GFLOP/s."""
    base_model: str = ""
    """A sentence on whether workers fetch the base model from its hub, or why it is uploaded."""
    int8_saving: float = 0.0
    """The share of the gas that int8 would save, if the task could use it and that is worth mentioning."""
    promise: Promise | None = None

    @property
    def int8_advice(self) -> str:
        """A sentence on `int8_saving`, if there is one."""
        switch = 'SOLVENT_MATMUL = "int8" in a task file, matmul="int8" in Python; see docs/int8.md'
        return (
            f"int8 matmuls would save about {self.int8_saving:.0%} of the gas ({switch})." if self.int8_saving else ""
        )


def needs_of(
    client: Client, bundle: Bundle, spec: TaskSpec, estimate: Estimate, options: Options, pools: Pools
) -> Needs:
    """Return a submission's requirements, and how many workers meet them."""
    rules, footprint = _measure(client, bundle, spec, options)
    optional = max(rules, tasks.OPTIONS_SINCE) if options != NO_OPTIONS else rules
    solvers = len(find_knowing(client, workers.SOLVER, optional))
    verifiers = len(find_knowing(client, workers.VERIFIER, optional if options.full_audit else rules))
    reserves = reserves_for(client, bundle, spec, estimate, options)
    obstacle = find_obstacle(client, spec, estimate, reserves, footprint)
    obstacle = obstacle or _find_too_slow(client, spec, options.minimum_speed)
    block = client.read(system.PARAMETERS).block
    lock = compute_reservation(estimate, reserves, workers.SOLVER)
    is_slashable = pools.can_require_slashable(spec, options, lock, footprint.of(workers.SOLVER))
    promise = make_promise(pools, spec, estimate, options, is_slashable, block.slot_milliseconds)
    speed = speed_in_operations(options.minimum_speed, block) / 1e9
    going = going_price(client)
    return Needs(optional, solvers, verifiers, obstacle, going, options, promise.assurance, speed, promise=promise)


def find_int8_saving(client: Client, bundle: Bundle, spec: TaskSpec) -> float:
    """Return `Needs.int8_saving`."""
    if spec.mode != tasks.EXACT or client.read(system.RUNTIME_VERSION) < INT8_SINCE:
        return 0.0
    saving = estimate_saving(check_bytes(bundle.record.train))
    return saving if saving >= NOTABLE_SAVING else 0.0


def wants_recomputation(client: Client, bundle: Bundle, spec: TaskSpec) -> bool:
    """Return whether a task is submitted with `Options.recompute`: if its step is large, and the network allows it."""
    train, init = bundle.record.train, bundle.record.init
    if spec.mode != tasks.EXACT or not prefers_recomputation(check_bytes(train)):
        return False
    is_known = client.read(system.RUNTIME_VERSION) >= tasks.OPTIONS_SINCE
    return is_known and (not init or find_schedule(check_bytes(init)) is not None)


def _measure(client: Client, bundle: Bundle, spec: TaskSpec, options: Options) -> tuple[int, tasks.Footprint]:
    """Return the runtime version that a task needs, and its memory and disk footprint."""
    record = bundle.record
    program, init = check_bytes(record.train), check_bytes(record.init) if record.init else None
    derived = derive_programs(spec, program, client.read(system.PARAMETERS).market.noise_replays)
    programs = list_programs(program, init, derived)
    start = [Item(bytes(32), kind.bytes) for _, _, kind in (init or program).start_state]
    rules = tasks.newest_part(spec, program, init, derived, options).since
    return rules, tasks.compute_footprint(spec, programs, start, options.recompute)


def find_solvers(
    client: Client, bundle: Bundle, spec: TaskSpec, estimate: Estimate, is_slashable: bool = False
) -> list[Ask]:
    """Return the asks of the solvers that could be drawn now for a task, which may require a slashable one."""
    rules, footprint = _measure(client, bundle, spec, Options(recompute=wants_recomputation(client, bundle, spec)))
    if is_slashable:
        rules = max(rules, CONSENT_SINCE)
    lock = compute_reservation(estimate, reserves_for(client, bundle, spec, estimate), workers.SOLVER).total
    least, needed = client.read(system.PARAMETERS).market.minimum_bond, footprint.of(workers.SOLVER)
    knowing, stated = find_knowing(client, workers.SOLVER, rules), dict(client.items(workers.LIMITS))
    return [
        Ask(worker.price, worker.account, worker.bond)
        for key, worker in client.items(workers.WORKERS)
        if worker.role == workers.SOLVER
        and worker.account in knowing
        and worker.price <= spec.price_limit
        and worker.bond >= max(least, worker.locked + lock)
        and len(worker.jobs) < worker.capacity
        and stated.get(key, needed).covers(needed)
    ]


def find_value(client: Client, spec: TaskSpec, estimate: Estimate, wanted: int) -> int:
    """Return the value to state for a task: as much of ``wanted`` as half of its solvers would stake for, each with a
    quarter of its free bond. It is 0 on a runtime without values."""
    if not wanted or client.read(system.RUNTIME_VERSION) < tasks.OPTIONS_SINCE:
        return 0
    knowing, terms = find_knowing(client, workers.SOLVER, tasks.OPTIONS_SINCE), dict(client.items(workers.TERMS))
    rooms = []
    for key, worker in client.items(workers.WORKERS):
        if worker.role == workers.SOLVER and worker.bond and worker.capacity and worker.price <= spec.price_limit:
            most = min((worker.bond - worker.locked) // 4, terms[key].maximum_stake if key in terms else worker.bond)
            rooms.append(max(most - estimate.solver_lock, 0) if worker.account in knowing else 0)
    fees = estimate.solver_fee + spec.verifiers * estimate.verifier_fee + estimate.profile_fee
    price = fees + estimate.treasury_fee + estimate.jackpot_fee + estimate.listing_fee  # without a longer window
    return min(wanted, largest_value(price, estimate.solver_lock), covered_by(median_low(rooms or [0])))


def reserves_for(
    client: Client, bundle: Bundle, spec: TaskSpec, estimate: Estimate, options: Options = NO_OPTIONS
) -> Reserves:
    """Return what the client's network would lock for the duties of a task's workers."""
    if client.read(system.RUNTIME_VERSION) == system.FIRST_RULES:
        return NO_RESERVES
    return compute_reserves(spec, estimate, check_bytes(bundle.record.train), client.read(system.PARAMETERS), options)


def find_obstacle(client: Client, spec: TaskSpec, estimate: Estimate, reserves: Reserves, size: tasks.Footprint) -> str:
    """Explain why a task would wait: too few workers, or their prices, bonds or resource limits. Empty if it won't."""
    active = {key: worker for key, worker in client.items(workers.WORKERS) if worker.bond and worker.capacity}
    stated = dict(client.items(workers.LIMITS))
    for role, wanted in ((workers.SOLVER, 1), (workers.VERIFIER, spec.verifiers)):
        lock, needed = compute_reservation(estimate, reserves, role).total, size.of(role)
        members, waits = {key: one for key, one in active.items() if one.role == role}, f"It would wait for a {role}"
        if len(members) < wanted:
            return f"{waits}: it needs {wanted}, and {len(members)} are registered."
        if (price := sorted(one.price for one in members.values())[wanted - 1]) > spec.price_limit:
            return f"{waits}: they ask {price:,} nano-SOLV per gas or more, and the limit is {spec.price_limit:,}."
        if (bond := sorted(one.bond for one in members.values() if one.price <= spec.price_limit)[-wanted]) < lock:
            remedy = "A lower price limit locks less" if spec.price_limit > price else "Fewer steps per task lock less"
            return (
                f"{waits}: it locks {show_amount(lock, 'up')} of a bond, and theirs are at most "
                f"{format_amount(bond)}. {remedy}."
            )
        if (able := sum(stated.get(key, needed).covers(needed) for key in members)) < wanted:
            memory, disk = (-(-one // 2**20) for one in (needed.memory, needed.disk))
            return (
                f"{waits}: it needs {memory:,} MiB of memory and {disk:,} MiB of disk, and {able} allow that much. "
                "Smaller batches take less memory, fewer checkpoints less disk."
            )
    return ""


def _find_too_slow(client: Client, spec: TaskSpec, speed: int) -> str:
    """Explain that too few workers promise a task's minimum speed. Empty if enough do."""
    terms = list(client.items(workers.TERMS)) if speed else []
    for role, wanted in ((workers.SOLVER, 1), (workers.VERIFIER, spec.verifiers)) if speed else ():
        promised = sorted([0] * wanted + [one.speed for (_, where), one in terms if where == role])[-wanted]
        if promised < speed:
            block = client.read(system.PARAMETERS).block
            needed, there = (speed_in_operations(one, block) / 1e9 for one in (speed, promised))
            return (
                f"It would wait for a {role}: it needs {needed:,g} GFLOP/s, and they promise {there:,g}. "
                "Lower the minimum speed if you set it, or else the steps per task (`task train` divides a training "
                "into parts). Workers promise more with `--speed`."
            )
    return ""


def find_knowing(client: Client, role: str, rules: int) -> frozenset[bytes]:
    """Return the workers of a role that support a runtime version."""
    members = frozenset(client.read(workers.ROSTER, role) or ())
    if rules == system.FIRST_RULES:
        return members
    known = client.items(workers.KNOWLEDGE)
    return members.intersection(who for (who, where), said in known if where == role and said.rules >= rules)


ENVELOPE_BYTES = 256
"""What an extrinsic has around a submission, at most."""
ADVICE = "use fewer layers, or shorter sequences for recurrent layers"


class Load(NamedTuple):
    """A submission's share of a block: its weight in nanoseconds, and its bytes."""

    weight: int
    length: int

    def excess(self, block: BlockParameters) -> str:
        """Describe which block limit is exceeded, with both values; empty if the submission fits."""
        weight, length = (limit * block.normal_share // PARTS for limit in (block.weight_limit, block.length_limit))
        if self.weight > weight:
            return f"checking its programs takes {self.weight / 1e6:,.0f} ms, and a block has {weight // 10**6:,}"
        if self.length > length:
            return f"it has {self.length:,} bytes, and a block takes {length:,}"
        return ""


def load_of(submission: tasks.Submit, distinct: int, options: Options = NO_OPTIONS) -> Load:
    """Return the load of a submission, given the number of distinct nodes in its programs."""
    length = len(encode(submission)) + ENVELOPE_BYTES
    more = tasks.weigh_options(submission, options) if options != NO_OPTIONS else 0
    return Load(compute_extrinsic_weight(length, tasks.weigh_submission(submission, distinct) + more), length)


def describe_refusals(load: Load) -> str:
    """Describe which presets have blocks too small for a submission, and why; empty if none has."""
    reasons: dict[str, list[str]] = {}
    for name, preset in PRESETS.items():
        reasons.setdefault(load.excess(preset.block), []).append(name)
    reasons.pop("", None)
    return "; ".join(f"{', '.join(names)}: {reason}" for reason, names in reasons.items())


def require_room(client: Client, submission: tasks.Submit, options: Options = NO_OPTIONS) -> None:
    """Raise `TaskTooLarge` if a submission fits no block.

    Runtime version 1 counts differently, and refuses it itself.
    """
    if client.read(system.RUNTIME_VERSION) == system.FIRST_RULES:
        return
    parameters = client.read(system.PARAMETERS)
    excess = load_of(submission, tasks.count_distinct(submission, parameters.market), options).excess(parameters.block)
    if excess:
        raise TaskTooLarge(f"this network cannot take the task: {excess}; {ADVICE}")
