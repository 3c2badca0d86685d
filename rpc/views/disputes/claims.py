"""Recovery of a dispute's claim from blocks, since the chain stores a claim only while its dispute is open."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from solvent.chain.ledger import Ledger
from solvent.rpc.causes import find_cause
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import dispute_key, place_of, proof_key
from solvent.rpc.views import blocks
from solvent.rpc.views.blocks import ExecutedBlock
from solvent.rpc.views.disputes.recall import find_program, find_spec
from solvent.runtime.codec import decode
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import jackpot, magnitudes, profiles, proofs, reports, tasks
from solvent.runtime.pallets.disputes import ClaimKind, Dispute
from solvent.runtime.pallets.proofs.shares import sample_of
from solvent.runtime.pallets.proofs.witness import inner_claim
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.registry import decode_event
from solvent.runtime.state import State
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.tolerance import magnitude_claim, magnitude_program


class NotReplayable(SolventError):
    """Blocks that hold the claim or a move are not kept here."""


@dataclass(frozen=True, slots=True)
class _Case:
    """A dispute, and where to read about it."""

    ledger: Ledger
    indexes: Indexes
    state: State
    spec: TaskSpec
    number: int
    dispute: Dispute


def read_claim(ledger: Ledger, indexes: Indexes, number: int, dispute: Dispute) -> Claim:
    """Read a dispute's claim, which depends on its kind. Raises `NotReplayable`."""
    state = State(ledger.state_at(ledger.head))
    spec, read = find_spec(ledger, indexes, state, dispute.task), READERS.get(dispute.kind)
    if spec is None:
        raise NotReplayable(f"task {dispute.task.hex()} is unknown to this node")
    if read is None:
        raise NotReplayable(f"dispute {number} is about a {dispute.kind}, which this release does not support")
    return read(_Case(ledger, indexes, state, spec, number, dispute))


def _read_segment(case: _Case) -> Claim:
    """Read the solver's claim of a segment's end state."""
    return tasks.claim_of(case.spec, _registered(case).checkpoints, case.dispute.segment)


def _read_magnitude(case: _Case) -> Claim:
    """Read the solver's claim of a segment's magnitude."""
    registered, where = _registered(case), (case.ledger, case.indexes, case.state, case.dispute.task)
    training = find_program(*where, case.spec.program)
    opened, _ = read_call(*_opening(case), magnitudes.Reveal)
    assert training is not None
    program = check_program(magnitude_program(training.state)).root
    moved = registered.magnitudes[case.dispute.segment - 1]
    return magnitude_claim(training.state, program, opened.start, opened.end, moved)


def _read_report(case: _Case) -> Claim:
    """Read a verifier's report on a segment."""
    registered, dispute, (executed, position) = _registered(case), case.dispute, _opening(case)
    key = reports.ReportKey(dispute.task, dispute.attempt, dispute.defender, dispute.segment)
    report, programs = reports.REPORTS.get(case.state, key), tasks.AUDIT_PROGRAMS.get(case.state, dispute.task)
    if report is None or programs is None:
        raise NotReplayable(f"the report that dispute {case.number} is about was pruned")
    _, _, opened = _latest(case, (executed.number, position), proofs.AuditOpened)
    claims = reports.claims_of(case.spec, programs, registered.checkpoints, opened.beacon, key, report)
    return claims[dispute.part]


def _read_witness(case: _Case) -> Claim:
    """Read a verifier's claim of a state inside a segment, or of the end of a segment that it passed."""
    registered, (executed, position) = _registered(case), _opening(case)
    if find_cause(executed.block.body, executed.outcome.events, position).name == "contest_pass":
        return _read_segment(case)
    reveal, _ = read_call(executed, position, jackpot.Reveal)
    before = (executed.number, position)
    _, _, verdict = _latest(case, before, proofs.VerdictGiven)
    exposed, position, _ = _latest(case, before, jackpot.WitnessExposed)
    roots = read_call(exposed, position, jackpot.Expose)[0].roots
    spec, root = case.spec, roots[reveal.leaf]
    segments = verdict.segments
    if tasks.options_of(case.state, case.dispute.task).full_audit:
        segments = sample_of(spec, segments, _latest(case, before, proofs.WitnessCalled)[2].beacon)
    return inner_claim(spec, registered.checkpoints, segments, reveal.leaf, root)[1]


def _read_profile(case: _Case) -> Claim:
    """Read a verifier's noise profile, which the chain keeps in full."""
    state, dispute = case.state, case.dispute
    key = profiles.ProfileKey(dispute.task, dispute.defender)
    profile, findings = profiles.PROFILES.get(state, key), profiles.FINDINGS.get(state, key)
    programs = tasks.AUDIT_PROGRAMS.get(state, dispute.task)
    if profile is None or findings is None or programs is None:
        raise NotReplayable(f"the profile of task {dispute.task.hex()} was pruned")
    return profiles.claims_of(case.spec, programs, profile.beacon, dispute.defender, findings)[dispute.part]


READERS: dict[str, Callable[[_Case], Claim]] = {
    ClaimKind.PROOF: _read_segment,
    ClaimKind.WITNESS: _read_witness,
    ClaimKind.REPORT: _read_report,
    ClaimKind.MAGNITUDE: _read_magnitude,
    ClaimKind.PROFILE: _read_profile,
}
"""Kind of dispute -> what reads its claim."""


def _registered(case: _Case) -> proofs.RegisterProof:
    """Return the proof that a dispute is about, as its solver handed it in."""
    place = case.indexes.get(proof_key(case.dispute.task, case.dispute.attempt))
    if place is None:
        raise NotReplayable("the disputed proof is older than this node's index")
    height, position = place_of(place)
    call: proofs.RegisterProof = read_call(blocks.at_height(case.ledger, height), position, proofs.RegisterProof)[0]
    return call


def read_call(executed: ExecutedBlock, position: int, kind: Any) -> tuple[Any, bytes]:
    """Return the arguments of the call that caused an event, and the extrinsic's bytes."""
    raw = executed.block.body[executed.outcome.events[position].extrinsic]
    return decode(find_cause(executed.block.body, executed.outcome.events, position).arguments, kind), raw


def _opening(case: _Case) -> tuple[ExecutedBlock, int]:
    """Return the block and the event in which the dispute began."""
    key = next(iter(case.indexes.rows(b"d" + dispute_key(case.number), newest_first=False)), None)
    if key is None:
        raise NotReplayable(f"dispute {case.number} is older than this node's index")
    height, position = place_of(key[0])
    return blocks.at_height(case.ledger, height), position


def _latest(case: _Case, before: tuple[int, int], kind: Any) -> tuple[ExecutedBlock, int, Any]:
    """Return the last event of that kind by the dispute's defender about its task, before a place."""
    for key, _ in case.indexes.rows(b"t" + case.dispute.task):
        height, position = place_of(key)
        if (height, position) >= before:
            continue
        executed = blocks.at_height(case.ledger, height)
        record = decode_event(executed.outcome.events[position])
        if isinstance(record, kind) and record.verifier == case.dispute.defender:
            return executed, position, record
    raise NotReplayable(f"no {kind.__name__} of the defender is in this node's index")
