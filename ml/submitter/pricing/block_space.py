"""Whether a task's submission fits in a block."""

from __future__ import annotations

from typing import NamedTuple

from solvent.client import Client
from solvent.ml.submitter.errors import TaskTooLarge
from solvent.runtime.codec import encode
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks import NO_OPTIONS, Options
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.parameters import PARTS, PRESETS, TESTNET, BlockParameters
from solvent.runtime.weights import compute_extrinsic_weight

ENVELOPE_BYTES = 256
"""The most bytes that a signed extrinsic adds to its call."""
ADVICE = "use fewer layers, or shorter sequences for recurrent layers"
"""The remedy for a task that is too large."""
_DEVELOPMENT_ADVICE = (
    "replace the development chain by one with larger blocks: `solvent dev --workers --chain dev-large`, or "
    '`solvent.dev(chain="dev-large")`'
)


class Load(NamedTuple):
    """A submission's share of a block: its weight in nanoseconds, and its bytes."""

    weight: int
    length: int

    def excess(self, block: BlockParameters) -> str:
        """Describe which block limit is exceeded, with both values; empty if the submission fits."""
        weight_limit = block.weight_limit * block.normal_share // PARTS
        length_limit = block.length_limit * block.normal_share // PARTS
        if self.weight > weight_limit:
            return f"checking its programs takes {self.weight / 1e6:,.0f} ms, and a block has {weight_limit // 10**6:,}"
        if self.length > length_limit:
            return f"it has {self.length:,} bytes, and a block takes {length_limit:,}"
        return ""

    def advise(self, block: BlockParameters) -> str:
        """Say what to do about a submission that exceeds a block."""
        if block.instant_finality and not self.excess(TESTNET.block):
            return _DEVELOPMENT_ADVICE
        return ADVICE


def build_placeholder(spec: bytes, train: bytes, init: bytes) -> tasks.Submit:
    """Return a submission of these programs that has the real one's load, and blank roots for its start tensors."""
    start_tensors = len(check_bytes(init or train).start_state)
    return tasks.Submit(spec, train, init, (bytes(32),) * start_tensors)


def load_of(submission: tasks.Submit, distinct: int, options: Options = NO_OPTIONS) -> Load:
    """Return the load of a submission, given the number of distinct nodes in its programs."""
    length = len(encode(submission)) + ENVELOPE_BYTES
    call_weight = tasks.weigh_submission(submission, distinct)
    if options != NO_OPTIONS:
        call_weight += tasks.weigh_options(submission, options)
    return Load(compute_extrinsic_weight(length, call_weight), length)


def describe_refusals(load: Load) -> str:
    """Describe which presets have blocks too small for a submission, and why; empty if none has."""
    presets_by_reason: dict[str, list[str]] = {}
    for name, preset in PRESETS.items():
        reason = load.excess(preset.block)
        if reason:
            presets_by_reason.setdefault(reason, []).append(name)
    return "; ".join(f"{', '.join(names)}: {reason}" for reason, names in presets_by_reason.items())


def require_block_space(client: Client, submission: tasks.Submit, options: Options = NO_OPTIONS) -> None:
    """Raise `TaskTooLarge` if a submission fits in no block."""
    if client.read(system.RUNTIME_VERSION) == system.FIRST_RULES:
        return  # that runtime weighs a submission differently, and refuses it itself
    network = client.read(system.PARAMETERS)
    distinct_nodes = tasks.count_distinct(submission, network.market)
    load = load_of(submission, distinct_nodes, options)
    excess = load.excess(network.block)
    if excess:
        raise TaskTooLarge(f"this network cannot take the task: {excess}; {load.advise(network.block)}")
