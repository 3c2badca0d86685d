"""Views of disputes: a summary, or the full bisection from a segment to scalar operations."""

from __future__ import annotations

from itertools import islice

from solvent.rpc.answers.disputes import (
    DisputeDetailJson,
    DisputeSummaryJson,
    GameplaceJson,
    MoveDetailsJson,
    MoveJson,
    VerdictJson,
)
from solvent.rpc.errors import UnknownBlock
from solvent.rpc.index.follower import Indexes
from solvent.rpc.node_view import NodeView
from solvent.rpc.views import blocks
from solvent.rpc.views.disputes.claims import NotReplayable
from solvent.rpc.views.disputes.leaf import render_leaf
from solvent.rpc.views.disputes.levels import render_levels
from solvent.rpc.views.disputes.money import read_fees, read_money, read_reward
from solvent.rpc.views.disputes.recall import find_dispute, find_verdict
from solvent.rpc.views.disputes.replay import Played, Replay, replay
from solvent.rpc.views.pages import describe_coverage
from solvent.rpc.views.render import hex_of, render_record
from solvent.runtime.codec import encode
from solvent.runtime.commitments import ITEM_BYTES
from solvent.runtime.crypto import to_ss58
from solvent.runtime.dispute.moves import (
    Move,
    OpenOperand,
    OpenValue,
    Party,
    PostChunk,
    PostGroup,
    Reveal,
    SegmentRoot,
    Select,
    SelectElement,
    SelectOperand,
    StepRoot,
    TraceRoot,
)
from solvent.runtime.dispute.records import Cursor, Verdict
from solvent.runtime.pallets import disputes, proofs
from solvent.runtime.pallets.disputes import Dispute
from solvent.runtime.state import State

DISPUTES_SHOWN = 50


def summarize(node: NodeView, state: State, number: int, dispute: Dispute) -> DisputeSummaryJson:
    """Render a dispute's summary."""
    verdict = _find_verdict(node, state, number)
    return {
        "dispute": number,
        "task": hex_of(dispute.task),
        "attempt": dispute.attempt,
        "kind": dispute.kind,
        "part": dispute.part,
        "segment": dispute.segment,
        "challenger": to_ss58(dispute.challenger),
        "defender": to_ss58(dispute.defender),
        "status": dispute.status,
        "opened": blocks.moment(node.ledger, dispute.opened),
        "ended": blocks.moment(node.ledger, dispute.ended) if dispute.ended else None,
        "moves": dispute.moves,
        "waitsFor": dispute.waits_for or None,
        "bond": str(dispute.bond),
        "reward": str(_find_reward(node, state, number, dispute)),
        "deadline": str(dispute.deadline),
        "clocks": {"defender": str(dispute.defender_blocks), "challenger": str(dispute.challenger_blocks)},
        "reason": None if verdict is None else str(verdict.reason),
    }


def _find_verdict(node: NodeView, state: State, number: int) -> Verdict | None:
    if number < disputes.OLDEST.get(state):
        return find_verdict(node.ledger, node.indexes, number)
    return disputes.VERDICTS.get(state, number)


def _find_reward(node: NodeView, state: State, number: int, dispute: Dispute) -> int:
    """Return the challenger's share of the loser's stake, known once all disputes about the proof have ended."""
    if dispute.status != disputes.CHALLENGER_WON:
        return 0
    loss = proofs.LOSSES.get(state, proofs.LossKey(dispute.task, dispute.attempt, dispute.defender))
    if loss is None and node.indexes is not None:
        return read_reward(node, node.indexes, number, dispute)
    return proofs.share_of(loss, dispute.challenger)


def disputes_of_task(node: NodeView, state: State, task: bytes) -> list[DisputeSummaryJson]:
    """Return the latest disputes about a task; none without an index."""
    if node.indexes is None:
        return []
    shown = []
    for key, _ in islice(node.indexes.rows(b"D" + task), DISPUTES_SHOWN):
        number = int.from_bytes(key[-8:], "big")
        dispute = find_dispute(node, state, number)
        if dispute is not None:
            shown.append(summarize(node, state, number, dispute))
    return shown


def detail(node: NodeView, indexes: Indexes, state: State, number: int, dispute: Dispute) -> DisputeDetailJson:
    """Render a dispute move by move and level by level, down to its leaf and its payments."""
    verdict = _find_verdict(node, state, number)
    try:
        played = replay(node.ledger, indexes, number, dispute)
    except (NotReplayable, blocks.NoSuchBlock) as error:
        known = {
            "summary": summarize(node, state, number, dispute),
            "verdict": None if verdict is None else _verdict(verdict),
        }
        is_older = indexes.task_events_from(dispute.task) > 0
        raise UnknownBlock(str(error) + (describe_coverage(indexes) if is_older else ""), known) from None
    job = played.claim.job
    is_program_known = played.checked.root == job.program or played.last_game.step > 0
    payments, slashes = read_money(node, indexes, number, dispute, played)
    return {
        **summarize(node, state, number, dispute),
        "claim": {
            "start": hex_of(job.start),
            "end": hex_of(played.claim.end),
            "firstStep": job.first_step,
            "steps": job.steps,
            "program": hex_of(job.program),
            "stepProgram": hex_of(played.checked.root) if is_program_known else None,
        },
        "moves": [_move(dispute, move, played) for move in played.moves],
        "levels": render_levels(played),
        "leaf": None if verdict is None else render_leaf(played, verdict),
        "verdict": None if verdict is None else _verdict(verdict),
        "payments": payments,
        "slashes": slashes,
        "feesFromBond": str(read_fees(node, indexes, number)),
    }


def _verdict(verdict: Verdict) -> VerdictJson:
    evidence = verdict.evidence
    return {
        "winner": str(verdict.winner),
        "reason": str(verdict.reason),
        "evidence": {
            "step": evidence.step,
            "value": evidence.value,
            "operator": evidence.operator,
            "element": evidence.element,
            "operation": evidence.operation,
            "opcode": evidence.opcode,
            "operand": evidence.operand,
            "operands": list(evidence.operands),
            "claimed": evidence.claimed,
            "computed": evidence.computed,
            "log": [render_record(operation) for operation in evidence.log],
        },
    }


def _move(dispute: Dispute, played: Played, whole: Replay) -> MoveJson:
    after = played.after
    account = dispute.defender if played.mover is Party.DEFENDER else dispute.challenger
    return {
        "number": played.number,
        "mover": str(played.mover),
        "account": to_ss58(account),
        "kind": type(played.move).__name__,
        "block": hex(played.block),
        "time": played.time,
        "extrinsic": hex_of(played.extrinsic),
        "bytes": len(encode(played.move)),
        "phase": str(played.before.phase),
        "next": "decided" if isinstance(after, Verdict) else str(after.phase),
        "before": _place(played.before.cursor),
        "after": None if isinstance(after, Verdict) else _place(after.cursor),
        "details": _details(played, whole),
    }


def _place(cursor: Cursor) -> GameplaceJson | None:
    """Return the game's position: a node of a tree, and the leaves below it. None before the first tree."""
    if cursor.width == 0:
        return None
    first = cursor.index << cursor.height
    return {
        "level": str(cursor.level),
        "width": cursor.width,
        "height": cursor.height,
        "index": cursor.index,
        "node": hex_of(cursor.node),
        "first": first,
        "last": min(first + (1 << cursor.height), cursor.width) - 1,
    }


def _details(played: Played, whole: Replay) -> MoveDetailsJson:
    """Render a move's content, by its kind."""
    move: Move = played.move
    match move:
        case SegmentRoot(root) | TraceRoot(root):
            return {"root": hex_of(root)}
        case StepRoot(root):
            return {"root": hex_of(root), "before": hex_of(move.before)}
        case Reveal(nodes):
            return {"nodes": [hex_of(node) for node in nodes]}
        case Select(position):
            return {"position": position, "node": hex_of(played.before.revealed[position])}
        case PostChunk(chunk):
            return {"bytes": len(chunk), "chunk": hex_of(chunk)}
        case SelectElement(element):
            dtype = whole.checked.values[played.before.value].dtype
            size = ITEM_BYTES[dtype]
            bits = int.from_bytes(played.before.chunk[element * size : (element + 1) * size], "little")
            return {"element": element, "bits": f"0x{bits:0{2 * size}x}"}
        case PostGroup():
            return {"group": played.before.group, "operands": [hex(operand) for operand in move.operands]}
        case SelectOperand(operand):
            return {"operand": operand}
        case OpenOperand(chunk):
            return {"tensor": hex_of(move.tensor), "bytes": len(chunk)}
        case OpenValue(tensor):
            return {"tensor": hex_of(tensor)}
