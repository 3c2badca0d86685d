"""Reconstruction of pruned disputes and programs from the blocks that contained them.

The node's index locates those blocks. Call arguments stay available, but the chain's records of a report or a profile
do not, so a dispute about one of those has a summary but no moves. So has one about a program that was stored by its
own call, which the index does not locate.
"""

from __future__ import annotations

from typing import Any

from solvent.chain.ledger import Ledger
from solvent.rpc.causes import find_cause
from solvent.rpc.index.follower import Indexes
from solvent.rpc.index.rows import SEEDED_POSITION, dispute_key, kind_prefix, place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.views import blocks
from solvent.runtime import registry
from solvent.runtime.codec import decode
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason, Verdict
from solvent.runtime.pallets import disputes, tasks
from solvent.runtime.pallets.disputes import ClaimKind, Dispute
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.state import State
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.plan import StepPlan, compute_plan_root
from solvent.runtime.vm.tolerance import magnitude_program

OPENED_BY = {
    "magnitudes": ClaimKind.MAGNITUDE,
    "jackpot": ClaimKind.WITNESS,
    "reports": ClaimKind.REPORT,
    "profiles": ClaimKind.PROFILE,
}
"""Pallet of the call that began a dispute -> what it is about; a proof, if by any other."""


def find_dispute(node: NodeView, state: State, number: int) -> Dispute | None:
    """Find a dispute in the chain's state or in its blocks; None if this node has it in neither."""
    dispute = disputes.DISPUTES.get(state, number)
    if dispute is not None or node.indexes is None or number >= disputes.OLDEST.get(state):
        return dispute
    try:
        return _recall_dispute(node.ledger, node.indexes, number)
    except blocks.NoSuchBlock:
        return None


def _recall_dispute(ledger: Ledger, indexes: Indexes, number: int) -> Dispute | None:
    places = [key[-12:] for key, _ in indexes.rows(b"d" + dispute_key(number), newest_first=False)]
    if not places:
        return None
    first, last = place_of(places[0]), place_of(places[-1])
    executed = blocks.at_height(ledger, first[0])
    events = [registry.decode_event(event) for event in executed.outcome.events]
    about = [event for event in events if getattr(event, "dispute", None) == number]
    opened = next((event for event in about if isinstance(event, disputes.DisputeOpened)), None)
    verdict = find_verdict(ledger, indexes, number)
    if opened is None or verdict is None:  # a warp sync skipped its start or its end
        return None
    call = find_cause(executed.block.body, executed.outcome.events, first[1])
    return Dispute(
        task=opened.task,
        attempt=decode(indexes.get(b"t" + opened.task + places[0]) or b"\0", int),
        kind=OPENED_BY.get(call.pallet, ClaimKind.PROOF),
        segment=opened.segment,
        part=next((event.part for event in about if hasattr(event, "part")), 0),
        challenger=opened.challenger,
        defender=opened.defender,
        bond=opened.bond,
        status=f"{verdict.winner}_won",
        opened=first[0],
        moves=sum(indexes.get(kind_prefix("disputes", "MovePlayed") + place) is not None for place in places),
        waits_for="",
        defender_blocks=0,
        challenger_blocks=0,
        since=0,
        deadline=0,
        ended=last[0],
    )


def find_verdict(ledger: Ledger, indexes: Indexes | None, number: int) -> Verdict | None:
    """Return the verdict of a pruned dispute, from its last event."""
    for key, _ in indexes.rows(b"d" + dispute_key(number)) if indexes is not None else ():
        height, position = place_of(key)
        event: Any = registry.decode_event(blocks.at_height(ledger, height).outcome.events[position])
        if isinstance(event, disputes.DisputeDecided):
            return Verdict(Party(event.winner), Reason(event.reason), event.evidence, event.trail)
        break
    return None


def _read_arguments(ledger: Ledger, indexes: Indexes, task: bytes) -> Any:
    """Return the arguments of the call that submitted a task; None if the index does not have it."""
    row = indexes.task(task)
    if row is None or row.position >= SEEDED_POSITION:
        return None
    executed = blocks.at_height(ledger, row.height)
    call = find_cause(executed.block.body, executed.outcome.events, row.position)
    definition = registry.find_call(call.pallet, call.name)
    assert definition is not None
    return decode(call.arguments, definition.arguments)


def _submission(ledger: Ledger, indexes: Indexes, task: bytes) -> tasks.Submit | None:
    """Return a task's submission."""
    args = _read_arguments(ledger, indexes, task)
    while args is not None and not isinstance(args, tasks.Submit):
        args = args.counted if isinstance(args, tasks.SubmitFor) else args.submission
    return args


def find_plan(ledger: Ledger, indexes: Indexes, state: State, task: bytes, root: bytes) -> StepPlan | None:
    """Return a task's plan, if it has one with this root."""
    plan = tasks.PLANS.get(state, root)
    if plan is not None or tasks.PROGRAMS.contains(state, root):
        return plan
    args = _read_arguments(ledger, indexes, task)
    return args.plan if isinstance(args, tasks.SubmitWithPlan) and compute_plan_root(args.plan) == root else None


def find_spec(ledger: Ledger, indexes: Indexes, state: State, task: bytes) -> TaskSpec | None:
    """Return a task's spec."""
    record = tasks.TASKS.get(state, task)
    if record is not None:
        return record.spec
    submission = _submission(ledger, indexes, task)
    return None if submission is None else decode(submission.spec, TaskSpec)


def find_program(ledger: Ledger, indexes: Indexes, state: State, task: bytes, root: bytes) -> ProgramView | None:
    """Return a program that a task named, or by which the magnitudes of its segments are disputed."""
    checked = tasks.find_program(state, root)
    submission = _submission(ledger, indexes, task) if checked is None else None
    if submission is None:
        return checked
    named = [check_bytes(data) for data in (submission.program, submission.init_program) if data]
    return next(
        (program for program in (*named, check_program(magnitude_program(named[0].state))) if program.root == root),
        None,
    )
