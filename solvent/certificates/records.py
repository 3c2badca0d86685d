"""What a certificate's evidence shows about a task and its lineage: the tasks that it continues or merges."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Any, NamedTuple

from solvent.certificates.evidence import (
    MAX_QUOTED,
    AnyEvidence,
    Archived,
    Entries,
    EvidenceWithPast,
    InvalidCertificate,
    LocalEvidence,
    LocalTask,
    NotChecked,
    PastEntries,
    require,
    show_hash,
    verify_entries,
)
from solvent.certificates.finality import Chain, verify_chain
from solvent.certificates.plans import decode_plan, encodes_plan, find_other_step
from solvent.runtime.block import Header, header_hash
from solvent.runtime.codec import encode
from solvent.runtime.pallets import groups, proofs, tasks
from solvent.runtime.pallets.proofs.pools import count_replaced, find_milestone
from solvent.runtime.pallets.proofs.settlements import (
    SETTLEMENT_HASHES,
    SETTLEMENTS,
    Settlement,
    SettlementHash,
    hash_record,
)
from solvent.runtime.pallets.proofs.storage import PASSED
from solvent.runtime.pallets.tasks.spec import first_segment, segment_count
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import encodes_deep_program, hash_program
from solvent.runtime.vm.plan import PackedPlan, StepPlan, compute_plan_root, unpack_steps

TASK_MAPS: tuple[Map[bytes, Any], ...] = (
    tasks.TASKS,
    proofs.PROOFS,
    proofs.AUDITS,
    proofs.RESULTS,
    proofs.ORIGINS,
    groups.READERS,
    SETTLEMENTS,
    SETTLEMENT_HASHES,
    tasks.OPTIONS,
    proofs.POOLS,
)
"""The maps whose entry for each task a certificate proves, or proves absent."""
WITHOUT_CHAIN = (
    "the folder was made without a chain, so no genesis hash, checkpoint or node can vouch for it. Leave those out, "
    "and check it with `solvent verify --replay all`"
)


class NotSettled(InvalidCertificate):
    """The task, or one that it was made of, has not settled."""

    def __init__(self, task: bytes, status: str) -> None:
        super().__init__(
            f"task {show_hash(task)} is {status[:MAX_QUOTED]}; a certificate needs it and its whole lineage settled"
        )
        self.task = task


class Replayed(NamedTuple):
    """The segments that one verifier replayed and passed. ``stake`` is in units, or None if it was not recorded."""

    verifier: bytes
    segments: tuple[int, ...]
    stake: int | None


@dataclass(frozen=True)
class SettledTask:
    """One settled task. A field is None if the chain has pruned it, or never recorded it.

    :ivar task: The chain's record. A task that ran without a chain has only its publisher's, and no audits or stakes.
    :ivar record: The permanent hash of its settlement record.
    :ivar stake: What its solver had locked, in units.
    :ivar origins: The tasks whose final tensors it starts from, besides the one that it continues.
    :ivar base_url: The published weights that its submitter named as its base model; empty for none.
    :ivar drawn: The narrowest pool that a verifier of it was drawn from. It is None for a draw before runtime version
        5, and if the certificate leaves it out.
    :ivar replaced: How many drawn verifiers declined, fell silent, missed a deadline or were refuted; 0 if unknown.
    :ivar matches_record: Whether ``checkpoints``, ``replays`` and ``stake`` are those that ``record`` is the hash of.
    :ivar recomputes: Whether it has the option ``recompute``.
    :ivar is_deep: Whether one of its programs is deep. None if that depends on one which the certificate lacks.
    """

    id: bytes
    task: tasks.Task | LocalTask
    is_private: bool
    is_audited: bool
    origins: tuple[proofs.Origin, ...]
    record: bytes | None
    checkpoints: tuple[bytes, ...] | None
    replays: tuple[Replayed, ...] | None
    stake: int | None
    base_url: str = ""
    drawn: proofs.DrawnPool | None = None
    replaced: int = 0
    matches_record: bool = False
    recomputes: bool = False
    is_deep: bool | None = None

    @property
    def is_local(self) -> bool:
        """Whether it ran without a chain."""
        return isinstance(self.task, LocalTask)

    @property
    def on_chain(self) -> tasks.Task:
        """The chain's record, with the accounts and amounts. Raises `NotChecked` if the task `is_local`."""
        if isinstance(self.task, LocalTask):
            raise NotChecked(WITHOUT_CHAIN)
        return self.task

    @property
    def is_pool_upper_bound(self) -> bool:
        """Whether its pool may count verifiers with too little memory: the chain schedules no deep program."""
        return self.recomputes and bool(self.is_deep)

    @property
    def spec(self) -> tasks.TaskSpec:
        """The task's specification."""
        return self.task.spec

    @property
    def segments(self) -> range:
        """The numbers of its segments; 0 is the initialisation."""
        return range(first_segment(self.spec), segment_count(self.spec))

    @property
    def replayed(self) -> set[int]:
        """The segments that a verifier is known to have replayed."""
        return {segment for replay in self.replays or () for segment in replay.segments}

    @property
    def lacks_verifiers(self) -> bool:
        """Whether it is known to have settled with only a part of its audit, as it could before runtime version 8."""
        if self.replays is None or len(self.replays) >= self.spec.verifiers:
            return False
        return not self.replayed.issuperset(range(1, segment_count(self.spec)))


class Resumption(NamedTuple):
    """The task whose plan a later one continues, and the ``steps`` of that plan which the later one ran."""

    whole: SettledTask
    steps: range


@dataclass(frozen=True)
class Certified:
    """What a certificate's evidence proves, if its chain is trusted.

    :ivar chain: None if the tasks ran without one. All of this is then only the publisher's word.
    :ivar lineage: The tasks by id: the certified one first, then its ancestors, the nearest first.
    :ivar programs: The canonical bytes of their programs, by root.
    :ivar plans: The step plans of those that have several training programs, by root.
    """

    chain: Chain | None
    lineage: Mapping[bytes, SettledTask]
    programs: Mapping[bytes, bytes]
    plans: Mapping[bytes, StepPlan] = field(default_factory=dict)

    @property
    def is_local(self) -> bool:
        """Whether its tasks ran without a chain."""
        return self.chain is None

    @property
    def genesis(self) -> bytes | None:
        """Its chain's genesis hash, if it has a chain."""
        return self.chain.genesis if self.chain else None

    def require_chain(self) -> Chain:
        """Return its chain. Raises `NotChecked` if it `is_local`."""
        if self.chain is None:
            raise NotChecked(WITHOUT_CHAIN)
        return self.chain

    @property
    def last(self) -> SettledTask:
        """The task whose model is certified."""
        return next(iter(self.lineage.values()))

    @property
    def has_deep_program(self) -> bool:
        """Whether it has a program that no runtime version before 7 accepts."""
        return any(task.is_deep for task in self.lineage.values())

    @property
    def withholds_programs(self) -> bool:
        """Whether it is of one local task, and has only the init program. The step programs may have private data."""
        return self.is_local and len(self.lineage) == 1 and self.programs.keys() == {self.last.spec.init_program}

    def with_steps(self, stored: bytes) -> Certified:
        """Return it with those of a bundle's step programs that it withholds. They are recognized by their roots."""
        if not self.withholds_programs:
            return self
        named = self.get_plan(self.last.spec).programs
        given = {hash_program(data): data for data in unpack_steps(stored).programs}
        return replace(self, programs={root: given[root] for root in named if root in given} | dict(self.programs))

    def get_plan(self, spec: tasks.TaskSpec) -> StepPlan:
        """Return a task's training programs and their order. A missing plan counts as one missing program."""
        return self.plans.get(spec.program) or StepPlan((spec.program,), b"\0")

    def list_programs(self, spec: tasks.TaskSpec) -> list[bytes]:
        """Return the roots of a task's training programs, and of its init program."""
        return [root for root in (*self.get_plan(spec).programs, spec.init_program) if root]

    def pack_steps(self, spec: tasks.TaskSpec) -> bytes | None:
        """Return a task's training programs in the stored form of a bundle; None if it lacks one."""
        plan = self.get_plan(spec)
        if not self.programs.keys() >= set(plan.programs):
            return None
        programs = tuple(self.programs[root] for root in plan.programs)
        return encode(PackedPlan(programs, plan.order)) if len(programs) > 1 else programs[0]

    @cached_property
    def resumptions(self) -> Mapping[bytes, Resumption]:
        """By id, the tasks that upload the final state of their first origin, and continue its training's programs.

        Such a task counts its steps from 0, and so has an order of its own. It may have only some of the programs.
        """
        origins = {name: [task.origins[0].base] for name, task in self.lineage.items() if task.origins}
        found: dict[bytes, Resumption] = {}
        for name in filter(origins.__contains__, TopologicalSorter(origins).static_order()):
            spec = self.lineage[name].spec
            before = self.lineage[origins[name][0]]
            whole, done = found.get(before.id) or Resumption(before, list_global_steps(before.spec))
            steps = list_global_steps(spec)
            other_step = find_other_step(self.get_plan(spec), steps, self.get_plan(whole.spec), done.stop)
            if before.task.final_root == spec.start and other_step is None:
                found[name] = Resumption(whole, range(done.stop, done.stop + spec.steps))
        return found

    def list_lacking(self, settled: SettledTask) -> list[str]:
        """Return the names of the parts of a full certificate that are missing for a task."""
        has_programs = all(root in self.programs for root in self.list_programs(settled.spec))
        if settled.is_local:
            return [] if has_programs else ["programs"]
        records = {
            "record": settled.record,
            "stakes": settled.stake,
            "replays": settled.replays,
            "checkpoints": settled.checkpoints,
        }
        return [name for name, record in records.items() if record is None] + ([] if has_programs else ["programs"])


def verify_evidence(evidence: AnyEvidence) -> Certified:
    """Verify a certificate's evidence, and return what it proves. Raises `SolventError`."""
    chain = None
    if isinstance(evidence, LocalEvidence):
        lineage = _read_local_lineage(evidence)
    else:
        chain, state = verify_chain(evidence)
        lineage = read_lineage(state, evidence.task, evidence.archived)
        if isinstance(evidence, EvidenceWithPast):
            lineage = add_pruned_pools(lineage, state, evidence.past)
    certified = Certified(chain, lineage, {}, _read_plans(lineage, evidence.programs))
    named = {root for settled in lineage.values() for root in certified.list_programs(settled.spec)}
    most_entries = len(named) + len(certified.plans)
    require(len(evidence.programs) <= most_entries, "the certificate has more programs than its tasks name")
    programs = {hash_program(data): data for data in evidence.programs if not encodes_plan(data)}
    require(programs.keys() <= named, "a program in the certificate is not one that its tasks name")
    certified = replace(certified, programs=programs)
    is_whole = programs.keys() == named or certified.withholds_programs
    require(chain or is_whole, "the certificate lacks a program that its tasks name")
    return _mark_deep(certified)


def _read_plans(lineage: Mapping[bytes, SettledTask], entries: Iterable[bytes]) -> dict[bytes, StepPlan]:
    named = {settled.spec.program for settled in lineage.values()}
    plans: dict[bytes, StepPlan] = {}
    for plan in map(decode_plan, filter(encodes_plan, entries)):
        root = compute_plan_root(plan)
        require(root in named, "a step plan in the certificate is not one that its tasks name")
        require(root not in plans, "the certificate has a step plan twice")
        plans[root] = plan
    return plans


def _read_local_lineage(evidence: LocalEvidence) -> dict[bytes, SettledTask]:
    """Read tasks that ran without a chain. Each must start where the one before it ended, and the first on its own."""
    lineage: dict[bytes, SettledTask] = {}
    base: SettledTask | None = None
    for task in reversed(evidence.tasks):
        task_id = task.id
        name = f"task {show_hash(task_id)}"
        require(task.checkpoints, f"{name} has no checkpoint roots")
        expected = [(base.id, base.task.final_root)] if base else []
        require(
            list_bases(task.spec, ()) == expected, f"{name} does not start from the result of the task that precedes it"
        )
        has_first_state = task.spec.init_program or task.checkpoints[0] == task.spec.start
        require(has_first_state, f"{name} has no init program, but its first checkpoint is not its start")
        base = lineage[task_id] = SettledTask(
            id=task_id,
            task=task,
            is_private=task.is_private,
            is_audited=False,
            origins=(),
            record=None,
            checkpoints=task.checkpoints,
            replays=(),
            stake=None,
        )
    return dict(reversed(lineage.items()))


def _mark_deep(certified: Certified) -> Certified:
    deep = {root for root, data in certified.programs.items() if encodes_deep_program(data)}
    marked = dict(certified.lineage)
    for name, task in certified.lineage.items():
        roots = set(certified.list_programs(task.spec))
        is_deep = not roots.isdisjoint(deep)
        if is_deep or roots <= certified.programs.keys():
            marked[name] = replace(task, is_deep=is_deep)
    return replace(certified, lineage=marked)


def list_global_steps(spec: tasks.TaskSpec) -> range:
    """Return the numbers of a task's steps, by which its order and its scalars are read."""
    return range(spec.first_step, spec.first_step + spec.steps)


def list_bases(spec: tasks.TaskSpec, origins: Iterable[proofs.Origin]) -> list[tuple[bytes, bytes]]:
    """Return the tasks that a task starts from, each with the root of the state that it took."""
    return ([(spec.base, spec.start)] if spec.base else []) + [(origin.base, origin.end) for origin in origins]


def read_lineage(state: State, name: bytes, archived: Iterable[Archived] = ()) -> dict[bytes, SettledTask]:
    """Read a task and all its ancestors, which must have settled in the states that were taken from them."""
    copies = {copy.settlement.task: copy for copy in archived}
    lineage = {name: _read_task(state, name, copies.pop(name, None))}
    heirs = [lineage[name]]
    for heir in heirs:
        for base, taken in list_bases(heir.spec, heir.origins):
            if base not in lineage:
                lineage[base] = _read_task(state, base, copies.pop(base, None))
                heirs.append(lineage[base])
            require(
                lineage[base].task.final_root == taken,
                f"task {show_hash(heir.id)} started from a proof of task {show_hash(base)} that was refuted",
            )
    require(not copies, "a settlement record in the certificate belongs to none of its tasks")
    return lineage


def add_pruned_pools(
    lineage: Mapping[bytes, SettledTask], state: State, past: Iterable[PastEntries]
) -> dict[bytes, SettledTask]:
    """Return a lineage with the pools that entries of earlier blocks prove. Raises `InvalidCertificate`.

    Only a task's own milestone counts. An earlier block may have the pool of another proof, or of its first draws only.
    """
    groups_by_header: dict[Header, list[Entries]] = {}
    for proven in past:
        groups_by_header.setdefault(proven.header, []).append(proven.entries)
    past_states = {header_hash(header): verify_entries(header, proved) for header, proved in groups_by_header.items()}
    milestones = {name: find_milestone(state, name) for name in lineage}
    require(
        past_states.keys() <= set(milestones.values()),
        "a pruned pool in the certificate is not from the block that the chain keeps for its task",
    )
    completed = dict(lineage)
    for name, milestone in milestones.items():
        drawn = _read_pool(past_states[milestone], name) if milestone and milestone in past_states else None
        if drawn is not None:
            completed[name] = replace(lineage[name], drawn=drawn, replaced=drawn.replaced)
    return completed


def _read_task(state: State, name: bytes, copy: Archived | None) -> SettledTask:
    task = tasks.TASKS.get(state, name)
    if task is None or task.status != tasks.TaskStatus.SETTLED:
        raise NotSettled(name, task.status if task else "unknown")
    proof, board = proofs.PROOFS.get(state, name), proofs.AUDITS.get(state, name)
    settlement, permanent = SETTLEMENTS.get(state, name), SETTLEMENT_HASHES.get(state, name)
    if copy is not None:
        settlement, proof = copy.settlement, copy.proof
        require(
            _has_permanent_hash(settlement, proof, permanent),
            f"the settlement record of task {show_hash(name)} does not match the hash that the chain keeps",
        )
    replays: tuple[Replayed, ...] | None = None
    if settlement is not None:
        replays = tuple(Replayed(replay.verifier, replay.segments, replay.stake) for replay in settlement.replays)
    elif board is not None:
        replays = tuple(
            Replayed(audit.verifier, audit.segments, None) for audit in board.audits if audit.status == PASSED
        )
    result = proofs.RESULTS.get(state, name)
    drawn = _read_pool(state, name)
    options = tasks.options_of(state, name)
    return SettledTask(
        id=name,
        task=task,
        is_private=groups.READERS.contains(state, name),
        is_audited=result.audited if result else bool(replays),
        origins=proofs.ORIGINS.get(state, name) or (),
        record=permanent.record if permanent else None,
        checkpoints=proof.checkpoints if proof else None,
        replays=replays,
        stake=settlement.stake if settlement else None,
        base_url=options.base_url,
        drawn=drawn,
        replaced=max(count_replaced(board) if board else 0, drawn.replaced if drawn else 0),
        matches_record=_has_permanent_hash(settlement, proof, permanent),
        recomputes=options.recompute,
    )


def _has_permanent_hash(
    settlement: Settlement | None, proof: proofs.Proof | None, permanent: SettlementHash | None
) -> bool:
    if settlement is None or proof is None or permanent is None:
        return False
    return permanent.record == hash_record(settlement) and settlement.proof == hash_record(proof)


def _read_pool(state: State, name: bytes) -> proofs.DrawnPool | None:
    """Return a task's pool, if the certificate proves one. Those of release 0.4.0 do not have the key at all.

    Leaving it out gains a forger nothing, since an unknown pool gets a warning too.
    """
    try:
        return proofs.POOLS.get(state, name)
    except InvalidCertificate:
        return None
