"""Whether a chain takes programs of a task's size, and whether its submission fits in a block."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from solvent.client import Client
from solvent.ml.submitter.errors import InvalidRequest, TaskTooLarge
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks import NO_OPTIONS, Options
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.parameters import PARTS, PRESETS, TESTNET, BlockParameters
from solvent.runtime.releases.versions import as_of
from solvent.runtime.vm.check import MAX_INPUTS, CheckedProgram
from solvent.runtime.vm.plan import is_plan, unpack_steps
from solvent.runtime.vm.program import MAX_NODES, MAX_PROGRAM_BYTES
from solvent.runtime.weights import compute_extrinsic_weight

ENVELOPE_BYTES = 320
"""The most bytes that a signed extrinsic adds to its call, with a proxy and a salt."""
ADVICE = "use fewer layers, or shorter sequences for recurrent layers"
"""The remedy for a task that is too large."""
ADVISED_SHARE = 0.9
"""The share of a limit that an advised number of layers fills. The rest is for the embedding, the head and the loss."""


class Load(NamedTuple):
    """A submission's share of a block: its weight in nanoseconds, and its bytes."""

    weight: int
    length: int
    distinct_weight: int = 0
    """The part of the weight that is for distinct nodes. Equal layers share them, so fewer layers have as many."""

    def excess(self, block: BlockParameters) -> str:
        """Describe which block limit is exceeded, with both values; empty if the submission fits."""
        weight_limit, length_limit = _get_limits(block)
        if self.weight > weight_limit:
            return f"checking its programs takes {self.weight / 1e6:,.0f} ms, and a block has {weight_limit // 10**6:,}"
        if self.length > length_limit:
            return f"it has {self.length:,} bytes, and a block takes {length_limit:,}"
        return ""

    def advise(self, block: BlockParameters) -> str:
        """Say what to do about a submission that exceeds a block."""
        weight_limit, length_limit = _get_limits(block)
        by_weight = (ADVISED_SHARE * weight_limit - self.distinct_weight) / (self.weight - self.distinct_weight)
        return _advise_layers(min(by_weight, ADVISED_SHARE * length_limit / self.length))


def _get_limits(block: BlockParameters) -> tuple[int, int]:
    """Return the weight and the bytes that a block has for a submission."""
    return block.weight_limit * block.normal_share // PARTS, block.length_limit * block.normal_share // PARTS


def _advise_layers(fitting_share: float) -> str:
    percent = int(100 * fitting_share)
    return f"{ADVICE} (if the model consists of equal layers, about {percent}% of them fit)" if percent > 0 else ADVICE


def build_placeholder(spec: bytes, train: bytes, init: bytes) -> tasks.Submit:
    """Return a submission of these programs that has the real one's load, and blank roots for its start tensors."""
    start_tensors = len(check_steps(init or train).first.start_state)
    return tasks.Submit(spec, unpack_steps(train).programs[0], init, (bytes(32),) * start_tensors)


def list_storing_calls(train: bytes, options: Options) -> list[tasks.StoreProgram]:
    """Return the calls that come before a submission: one for each step program but the first, which it carries."""
    further = zip(unpack_steps(train).programs[1:], check_steps(train).programs[1:], strict=True)
    return [tasks.StoreProgram(program, checked.distinct_nodes, options.recompute) for program, checked in further]


def measure_plan(train: bytes) -> tuple[int, int]:
    """Return the bytes and the weight that the plan of some step programs adds to a submission."""
    plan = check_steps(train).plan
    return (0, 0) if plan is None else (len(encode(plan)), tasks.weigh_planning(plan))


def load_of(
    submission: tasks.Submit, distinct: int, options: Options = NO_OPTIONS, version: int = system.RULES_VERSION
) -> Load:
    """Return the load of a submission in a runtime version, given the number of distinct nodes in its programs."""
    length = len(encode(submission)) + ENVELOPE_BYTES
    weigh_submission = as_of(version, tasks.weigh_submission)
    call_weight = weigh_submission(submission, distinct)
    distinct_weight = call_weight - weigh_submission(submission, 0)
    if options != NO_OPTIONS:
        call_weight += as_of(version, tasks.weigh_options)(submission, options)
    return Load(as_of(version, compute_extrinsic_weight)(length, call_weight), length, distinct_weight)


def list_loads(submission: tasks.Submit, distinct: int, train: bytes, options: Options, version: int) -> list[Load]:
    """Return the load of each call that submits a task with the step programs ``train``. Other terms as `load_of`."""
    load = load_of(submission, distinct, options, version)
    if not is_plan(train):
        return [load]
    length, weight = measure_plan(train)
    if options == NO_OPTIONS:  # the call that takes a plan has them in any case
        weight += tasks.weigh_options(submission, options)
    weight = compute_extrinsic_weight(length, weight)
    loads = [load._replace(weight=load.weight + weight, length=load.length + length)]
    for call in list_storing_calls(train, options):
        length, weight = len(encode(call)) + ENVELOPE_BYTES, tasks.weigh_storing(call)
        distinct_weight = weight - tasks.weigh_storing(replace(call, distinct_nodes=0))
        loads.append(Load(compute_extrinsic_weight(length, weight), length, distinct_weight))
    return loads


def get_preset_block(name: str) -> BlockParameters:
    """Return the block limits of a preset's chain. An upgrade has given ``dev`` the weight of the others."""
    return replace(PRESETS[name].block, weight_limit=TESTNET.block.weight_limit)


def describe_refusals(load: Load) -> str:
    """Describe which presets have blocks too small for a submission, and why; empty if none has."""
    presets_by_reason: dict[str, list[str]] = {}
    for name in PRESETS:
        reason = load.excess(get_preset_block(name))
        if reason:
            presets_by_reason.setdefault(reason, []).append(name)
    return "; ".join(f"{', '.join(names)}: {reason}" for reason, names in presets_by_reason.items())


def require_block_space(client: Client, spec: bytes, train: bytes, init: bytes, options: Options = NO_OPTIONS) -> None:
    """Raise `TaskTooLarge` if one of the calls that submit these programs fits in no block."""
    version = require_task_runtime(client)
    network = client.read(system.PARAMETERS)
    submission = build_placeholder(spec, train, init)
    distinct_nodes = tasks.count_distinct(submission, network.market)
    for load in list_loads(submission, distinct_nodes, train, options, version):
        if excess := load.excess(network.block):
            raise TaskTooLarge(f"this network cannot take the task: {excess}; {load.advise(network.block)}")


def validate_depth(programs: Iterable[bytes], mode: str) -> None:
    """Raise `InvalidRequest` if a program is deep, unless the task is exact."""
    for program in (program for stored in programs if stored for program in check_steps(stored).programs):
        if program.is_deep and mode != tasks.EXACT:
            amount, limit, unit = _find_worst_excess(program)
            raise InvalidRequest(
                f"the task's program has {amount:,} {unit}, and tolerant mode allows {limit:,}: use exact mode"
            )


def _find_worst_excess(program: CheckedProgram) -> tuple[int, int, str]:
    """Return the amount, the limit and the unit by which a program is deepest."""
    sizes = (
        (len(program.program.nodes), MAX_NODES, "nodes"),
        (len(program.program.inputs), MAX_INPUTS, "inputs"),
        (program.encoded_bytes, MAX_PROGRAM_BYTES, "bytes"),
    )
    return max(sizes, key=lambda size: size[0] / size[1])
