"""Task specs: the canonical description of a task, its validation, and its division into segments.

Segment 0 is the *initialisation*: one step of the init program from the task's start, which is the empty state or
uploaded tensors. Segment k >= 1 runs from step (k - 1) * checkpoint_interval to the next checkpoint; the last one may
be shorter. The spec fixes every hyperparameter, directly or by a root.

A *continued* task starts from the final state of a settled one, its *base*. Without an init program its segments begin
with 1, and it can run a later part of the base's schedule: with the same programs, data, scalars and seeds, the parts
end in the same state as the whole. With an init program, segment 0 derives the first state from the base's, for example
to replace a layer.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

from solvent.runtime.codec import U32, U63, U64, Hash, Record, encode, replace
from solvent.runtime.commitments import EMPTY_STATE_ROOT, ITEM_BYTES
from solvent.runtime.errors import ProgramError
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets.tasks.outlines import Outline, Training, build_outline
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import DEEP, MAX_GAS, CheckedProgram, StateEntry, check_job
from solvent.runtime.vm.job import Claim, DataSource, Job
from solvent.runtime.vm.plan import StepPlan, hash_interface, require_one_interface, validate_plan
from solvent.runtime.vm.tolerance import PRECISIONS
from solvent.runtime.vm.types import TensorType


class Mode(StrEnum):
    """How a task's proof is judged."""

    EXACT = "exact"
    """A replay must match bit for bit."""
    TOLERANT = "tolerant"
    """States may differ from a replay as much as rounding makes them (`tasks.tolerance`)."""


EXACT, TOLERANT = map(str, Mode)
"""The values as plain strings, as records store them."""
MAXIMUM_RANK = 8
"""The most dimensions of a sample's field."""
MAXIMUM_NAME = 256
"""The most characters in the name of a field or a step scalar."""


class SpecError(ProgramError):
    """The spec breaks a bound or does not fit its programs; the message names the field and both values."""


class TaskSpec(Record):
    """The description of one training task. The hash of its canonical bytes is the task's id."""

    salt: Hash
    """Any 32 bytes, which give otherwise equal tasks different ids."""
    program: Hash
    """The root of the program of one training step, or of a plan of several (`solvent.runtime.vm.plan`)."""
    init_program: bytes
    """The root of the program that turns ``start`` into the first checkpoint; empty if ``start`` is that checkpoint."""
    base: bytes
    """The id of the settled task that this one continues; empty for none."""
    start: Hash
    """The root of the start state. With a ``base``, that state is the base's final state. Otherwise it consists of the
    tensors that the submitter uploads, if any."""
    first_step: U63
    """The first step's position in the schedule, which selects its scalars and its samples; 0 without a base."""
    seed: U64
    """The seed of the programs' random numbers."""
    data: DataSource
    """The commitment to the samples, with their fields and how they are batched."""
    data_blob: Hash
    """The blob root of the packed samples."""
    scalar_names: tuple[str, ...]
    """The names of the step scalars: values, such as the learning rate, that a table gives for each step."""
    scalars_root: Hash
    """The commitment to that table. In a dispute, a scalar's value is proved against it."""
    scalars_blob: Hash
    """The blob root of that table."""
    scalar_rows: U63
    """The rows of that table; at least ``first_step + steps``."""
    steps: U63
    """The number of training steps."""
    checkpoint_interval: U63
    """The number of steps in a segment. The last segment may have fewer."""
    mode: str
    """``exact`` or ``tolerant``."""
    precision: str
    """The precision of the solver's matmuls (`solvent.runtime.vm.tolerance.PRECISIONS`); empty in exact mode."""
    tau_max: U32
    """The tolerance: how far a segment may end from its exact replay, in parts per billion of how far the segment moved
    the state. It is 0 in exact mode."""
    audits: U32
    """The number of random segments that each verifier replays, besides the initialisation. In a full audit, a verifier
    replays all the segments in its share, and this is how many of them whistleblowers recheck."""
    verifiers: U32
    """The number of verifiers that audit a proof."""
    price_limit: U63
    """The most that is paid per gas, in units."""
    training_blocks: U63
    """The solver's time from accepting the task to registering its proof. If the estimate's ``training_blocks`` is
    longer, that applies."""


class Options(Record):
    """What a submitter may ask for besides the spec (`tasks.options`). Options are not part of the task's id."""

    value: U63 = 0
    """What the submitter loses if the proof is refuted, such as the tasks that have started from it. The solver's stake
    grows to cover it, and a refuted solver pays it (`accounting.slash_worker`). It comes from that stake alone, so a
    solver and a submitter that collude only lose."""
    full_audit: bool = False
    """Whether every segment is replayed (`proofs.shares`)."""
    challenge_blocks: U63 = 0
    """A longer challenge window (`window`); 0 for the default."""
    minimum_speed: U63 = 0
    """The gas per block that workers must promise, which shortens deadlines (`speed`); 0 for the default."""
    recompute: bool = False
    """Whether footprint and deadlines assume that activations are recomputed (`solvent.runtime.vm.schedule`)."""
    deterred: U63 = 0
    """The solver's stake is raised until tampering that is worth this much loses on average (`stakes`)."""
    base_url: str = ""
    """A published safetensors file, or the index of several, that has tensors of the start state. It is a hint, which
    the chain neither fetches nor checks. Workers check each tensor against its root."""


NO_OPTIONS = Options()
OPTIONS_SINCE = 4
"""The first runtime version in which a task can have options."""
MAXIMUM_BASE_URL = 512
"""The most characters of `Options.base_url`, all of them printable ASCII."""


def validate_options(spec: TaskSpec, options: Options) -> None:
    """Raise `SpecError` if a task cannot have these options. `pricing.estimate` checks those that depend on a price."""
    if len(options.base_url) > MAXIMUM_BASE_URL or not all("!" <= letter <= "~" for letter in options.base_url):
        raise SpecError(f"the option `base_url` has at most {MAXIMUM_BASE_URL} characters of ASCII without spaces")
    if options.base_url and spec.start == EMPTY_STATE_ROOT:
        raise SpecError("the option `base_url` is for tasks with a start state, and this one has none: leave it out")
    if options.recompute and spec.mode == TOLERANT:
        raise SpecError("the option `recompute` is for exact tasks, and this one is tolerant: leave it out")
    if spec.mode == TOLERANT and (options.full_audit or options.deterred):
        name = "full_audit" if options.full_audit else "deterred"
        raise SpecError(f"the option {name} needs exact mode: no audit detects tampering within the tolerance")
    if options.full_audit and spec.verifiers > (segments := segment_count(spec) - 1):
        raise SpecError(f"a full audit cannot divide {segments} segments among {spec.verifiers} verifiers")


def compute_task_id(spec: TaskSpec) -> bytes:
    """Return a task's id: the hash of its canonical spec."""
    return hash_tagged(b"solvent:task", encode(spec))


def first_segment(spec: TaskSpec) -> int:
    """Return the first segment of a task's proof: 0, the initialisation, or 1 if it has no init program."""
    return 0 if spec.init_program else 1


def segment_count(spec: TaskSpec) -> int:
    """Return the number of state roots in a proof, the start included: one more than the last segment's number."""
    return 1 + -(-spec.steps // spec.checkpoint_interval)


def segment_steps(spec: TaskSpec, segment: int) -> int:
    """Return the steps of a segment. Raises `SpecError` for a segment that the task does not have."""
    if not first_segment(spec) <= segment < segment_count(spec):
        raise SpecError(f"segment {segment} of a task with segments {first_segment(spec)} to {segment_count(spec) - 1}")
    if segment == 0:
        return 1
    first = (segment - 1) * spec.checkpoint_interval
    return min(spec.checkpoint_interval, spec.steps - first)


def list_checkpoint_steps(spec: TaskSpec) -> list[int]:
    """Return the global step at which each training segment starts, and that at which the last one ends."""
    end = spec.first_step + spec.steps
    return [*range(spec.first_step, end, spec.checkpoint_interval), end]


def segment_job(spec: TaskSpec, checkpoints: Sequence[bytes], segment: int) -> Job:
    """Return the job of a segment, started from the checkpoint before it (the task's start for the initialisation)."""
    steps = segment_steps(spec, segment)
    return Job(
        program=spec.program if segment else spec.init_program,
        start=checkpoints[segment - 1] if segment else spec.start,
        first_step=spec.first_step + (segment - 1) * spec.checkpoint_interval if segment else 0,
        steps=steps,
        seed=spec.seed,
        data=spec.data,
        scalar_names=spec.scalar_names,
        scalars_root=spec.scalars_root,
        scalar_rows=spec.scalar_rows,
        noise=0,
    )


def claim_of(spec: TaskSpec, checkpoints: Sequence[bytes], segment: int) -> Claim:
    """Return what a proof says about a segment: its job ends in checkpoint ``segment``."""
    return Claim(job=segment_job(spec, checkpoints, segment), end=checkpoints[segment])


def _require(condition: bool, message: str) -> None:
    if not condition:
        raise SpecError(message)


def validate_bounds(spec: TaskSpec, parameters: MarketParameters) -> None:
    """Check every field of the spec against the chain's bounds. Raises `SpecError`."""
    _validate_mode(spec, parameters)
    _validate_start(spec)
    _require(1 <= spec.steps <= parameters.maximum_steps, f"{spec.steps} steps: 1 to {parameters.maximum_steps}")
    _require(1 <= spec.checkpoint_interval <= spec.steps, f"a checkpoint every {spec.checkpoint_interval} steps")
    segments = segment_count(spec) - 1
    most = parameters.maximum_segments
    _require(segments <= most, f"{segments} checkpoints: at most {most}, so lengthen checkpoint_interval")
    audits = min(segments, parameters.maximum_audits)
    _require(1 <= spec.audits <= audits, f"{spec.audits} audited segments: 1 to {audits} for this task")
    most = parameters.maximum_verifiers
    _require(1 <= spec.verifiers <= most, f"{spec.verifiers} verifiers: 1 to {most}")
    _require(spec.price_limit >= 1, "a price limit of 0: set at least 1")
    low = parameters.minimum_training_blocks
    high = parameters.maximum_training_blocks
    _require(low <= spec.training_blocks <= high, f"{spec.training_blocks} training blocks: {low} to {high}")
    last_step = spec.first_step + spec.steps
    _require(spec.scalar_rows >= last_step, f"{spec.scalar_rows} rows of scalars for {last_step} steps")
    _validate_names("scalar", spec.scalar_names, parameters)
    _validate_data(spec.data, parameters)


def _validate_mode(spec: TaskSpec, parameters: MarketParameters) -> None:
    _require(spec.mode in (EXACT, TOLERANT), f"mode {spec.mode!r} is neither {EXACT!r} nor {TOLERANT!r}")
    if spec.mode == EXACT:
        _require(spec.precision == "" and spec.tau_max == 0, "mode 'exact' has no precision and no tolerance")
        return
    _require(spec.precision in PRECISIONS, f"precision {spec.precision!r} is not one of {', '.join(PRECISIONS)}")
    most = parameters.maximum_tolerance
    _require(1 <= spec.tau_max <= most, f"a tolerance of {spec.tau_max} parts: 1 to {most}")


def _validate_start(spec: TaskSpec) -> None:
    for what, name in (("init program", spec.init_program), ("base", spec.base)):
        _require(len(name) in (0, 32), f"a name of {len(name)} bytes for the {what}: 32, or none")
    _require(bool(spec.init_program or spec.base), "a task starts from an init program, from a base, or from both")
    if not spec.base:
        _require(spec.first_step == 0, f"step {spec.first_step} first: without a base, a task starts at 0")


def _validate_names(what: str, names: Sequence[str], parameters: MarketParameters) -> None:
    most = parameters.maximum_blob_fields
    _require(len(names) <= most, f"{len(names)} {what} names: at most {most}")
    _require(len(frozenset(names)) == len(names), f"a {what} name occurs twice in {', '.join(names)}")
    for name in names:
        _require(1 <= len(name) <= MAXIMUM_NAME, f"a {what} name of {len(name)} characters: 1 to {MAXIMUM_NAME}")


def _validate_data(data: DataSource, parameters: MarketParameters) -> None:
    _require(data.sample_count >= 1 and data.batch_size >= 1, "the task has no samples, or a batch size of 0")
    _validate_names("field", [field.name for field in data.fields], parameters)
    for field in data.fields:
        _require(field.dtype in ITEM_BYTES, f"field {field.name!r} has dtype {field.dtype!r}")
        _require(len(field.shape) <= MAXIMUM_RANK, f"field {field.name!r} has {len(field.shape)} dimensions")
        _require(all(size >= 1 for size in field.shape), f"field {field.name!r} has shape {field.shape}")


def validate_programs(spec: TaskSpec, training: Training, init: CheckedProgram | None) -> None:
    """Check that the programs fit the spec and each other. Raises `ProgramError`.

    The state that training reads and leaves, and the state that the init program leaves, have the same names, dtypes
    and shapes; the init program reads the seed's key and the state that the task starts from, if that has tensors, and
    nothing else, so that these fix the first state.
    """
    outline = build_outline(training)
    program = outline.first
    root = outline.root
    _require(root == spec.program, f"the program hashes to {root.hex()}, the spec names another")
    if outline.plan is not None:
        _validate_planned(spec, outline.plan, outline)
    if spec.mode == TOLERANT:
        _require(not program.is_deep and not (init and init.is_deep), f"{DEEP.name} needs exact mode")
    for given in program.program.inputs:
        _require(given.kind != "noise", "the program reads noise, which only perturbed replays have")
    read = _layout(program.start_state)
    written = _layout(program.state)
    _require(bool(read), "the program reads no state: there is nothing to train")
    _compare_layouts("a training step leaves", written, read)
    placeholder_roots = (bytes(32), bytes(32))
    whole_training = replace(segment_job(spec, placeholder_roots, 1), program=program.root, steps=spec.steps)
    check_job(program, whole_training)
    if init is not None:
        _validate_init(spec, init, read)


def _validate_planned(spec: TaskSpec, plan: StepPlan, outline: Outline) -> None:
    """Check a plan, so that whatever `validate_programs` finds of its first program holds for the others."""
    _require(spec.mode == EXACT, "a tolerant task has one step program: use exact mode, or batches of one shape")
    validate_plan(plan)
    first = outline.first
    _require(first.root == plan.programs[0], f"the program hashes to {first.root.hex()}, the plan starts with another")
    require_one_interface([hash_interface(first), *(facts.interface for facts in outline.others)])
    most = max(outline.list_operations()) * spec.steps
    _require(most <= MAX_GAS, f"up to {most} scalar operations in {spec.steps} steps, more than {MAX_GAS}")


def _validate_init(spec: TaskSpec, init: CheckedProgram, read: list[tuple[str, TensorType]]) -> None:
    _require(init.root == spec.init_program, f"the init program hashes to {init.root.hex()}, the spec names another")
    kinds = ("key",) if spec.start == EMPTY_STATE_ROOT else ("key", "state")
    for given in init.program.inputs:
        allowed = " and ".join(kinds)
        _require(given.kind in kinds, f"the init program reads {given.kind} {given.name!r}; it may read {allowed} only")
    _compare_layouts("the init program leaves", _layout(init.state), read)
    check_job(init, segment_job(spec, (), 0))


def _layout(entries: Sequence[StateEntry]) -> list[tuple[str, TensorType]]:
    return [(name, tensor) for name, _, tensor in entries]


def _compare_layouts(what: str, written: list[tuple[str, TensorType]], read: list[tuple[str, TensorType]]) -> None:
    """Raise `SpecError` unless the state that a program leaves has the tensors that training reads."""
    written_set = frozenset(written)
    read_set = frozenset(read)
    differing = [entry for entry in written if entry not in read_set]
    differing += [entry for entry in read if entry not in written_set]
    if differing:
        name, tensor = differing[0]
        raise SpecError(f"{what} another state than the training program reads: see {name!r}, {tensor}")
