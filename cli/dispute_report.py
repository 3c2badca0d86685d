"""Read a dispute from the chain, and format its moves and final scalar operation as text or JSON."""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from solvent.cli.output import Line, Printer, Styled
from solvent.client import Client
from solvent.runtime.crypto import to_ss58
from solvent.runtime.dispute.records import Evidence, Verdict
from solvent.runtime.pallets import disputes, proofs
from solvent.runtime.pallets.disputes import Dispute, LoggedMove
from solvent.runtime.pallets.tasks import Payment
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.types import Kind

Names = Mapping[bytes, str]
"""Account to a name that people know it by, where it has one."""


@dataclass(frozen=True)
class DisputeRecord:
    """One dispute as the chain keeps it; without a verdict while it is open. ``reward`` is what its challenger earned
    of the loser's stake, known when all disputes about the proof have ended."""

    number: int
    dispute: Dispute
    verdict: Verdict | None
    moves: tuple[LoggedMove, ...]
    reward: int

    @property
    def rounds(self) -> int:
        """How often the challenger narrowed the claim down."""
        return sum(move.mover == "challenger" for move in self.moves)

    @property
    def winner(self) -> bytes | None:
        """The account that the verdict is for."""
        if self.verdict is None:
            return None
        return self.dispute.challenger if self.verdict.winner == "challenger" else self.dispute.defender

    @property
    def loser(self) -> bytes | None:
        """The account that the verdict is against."""
        if self.verdict is None:
            return None
        return self.dispute.defender if self.verdict.winner == "challenger" else self.dispute.challenger


def read_disputes(client: Client, task: bytes) -> list[DisputeRecord]:
    """Read all disputes about a task, with every move."""
    records = []
    for number, dispute in client.items(disputes.DISPUTES):
        if dispute.task == task:
            moves = [client.read(disputes.MOVES, (number, place)) for place in range(dispute.moves)]
            loss = client.read(proofs.LOSSES, proofs.LossKey(task, dispute.attempt, dispute.defender))
            reward = proofs.share_of(loss, dispute.challenger) if dispute.status == disputes.CHALLENGER_WON else 0
            verdict = client.read(disputes.VERDICTS, number)
            records.append(DisputeRecord(number, dispute, verdict, tuple(moves), reward))
    return records


# --- for programs


def payment_documents(payments: Sequence[Payment], names: Names) -> list[dict[str, str]]:
    return [
        {
            "name": names.get(payment.account, ""),
            "account": to_ss58(payment.account),
            "role": payment.role,
            "amount": str(payment.amount),
        }
        for payment in payments
    ]


def dispute_document(record: DisputeRecord, slashes: Sequence[Payment], names: Names) -> dict[str, Any]:
    """Render a dispute as JSON. Leaf, winner and loser are null without a verdict."""
    verdict, dispute = record.verdict, record.dispute
    trail = verdict.trail if verdict else ()

    def name_of(account: bytes | None) -> str | None:
        return None if account is None else names.get(account, to_ss58(account))

    return {
        "id": record.number,
        "task": "0x" + dispute.task.hex(),
        "segment": dispute.segment,
        "status": dispute.status,
        "reason": None if verdict is None else str(verdict.reason),
        "moves": [move_document(number, move) for number, move in enumerate(record.moves)],
        "rounds": record.rounds,
        "level_sizes": [{"level": str(step.level), "width": step.width, "leaf": step.leaf} for step in trail],
        "leaf": leaf_document(verdict.evidence) if verdict else None,
        "challenger": name_of(dispute.challenger),
        "defender": name_of(dispute.defender),
        "waits_for": dispute.waits_for or None,
        "winner": name_of(record.winner),
        "loser": name_of(record.loser),
        "slashed": payment_documents(slashes, names),
        "reward": str(record.reward),
    }


def move_document(number: int, move: LoggedMove) -> dict[str, Any]:
    """Render one move as JSON: who played what, and the game's position."""
    return {
        "number": number,
        "mover": move.mover,
        "move": move.kind,
        "level": move.level,
        "width": move.width,
        "height": move.height,
        "index": move.index,
        "bytes": move.bytes,
        "block": move.block,
    }


def leaf_document(evidence: Evidence) -> dict[str, Any]:
    """Render a dispute's final scalar operation as JSON, with bit patterns in hexadecimal."""
    return {
        "op": evidence.opcode,
        "operands": list(evidence.operands),
        "claimed": evidence.claimed,
        "computed": evidence.computed,
        "step": evidence.step,
        "value": evidence.value,
        "operator": evidence.operator,
        "element": evidence.element,
        "operation": evidence.operation,
        "executed": len(evidence.log),
    }


# --- for people


FORMATS = {Kind.F32: "<f", Kind.F64: "<d", Kind.I32: "<i", Kind.U32: "<I"}


def as_number(bits: str, opcode: str = "", place: int | None = None) -> str:
    """Return the number behind the hexadecimal bits of an opcode's operand at ``place``, or of its result. Bits of an
    unknown kind are read as f32."""
    kind = Kind.F32
    if opcode in Opcode.__members__ and (sources := Opcode[opcode].operation.sources):
        kind = Opcode[opcode].operation.result if place is None else sources[min(place, len(sources) - 1)]
    form = "<b3x" if kind == Kind.U32 and opcode.endswith("_I8") else FORMATS[kind]
    try:
        (number,) = struct.unpack(form, int(bits, 16).to_bytes(struct.calcsize(form), "little"))
    except (ValueError, OverflowError):
        return ""
    return f"{number:.{17 if kind == Kind.F64 else 9}g}" if isinstance(number, float) else str(number)


def show_moves(printer: Printer, record: DisputeRecord, names: Names) -> None:
    """Print every move of a dispute."""
    rows: list[list[Line]] = []
    parties = {"challenger": record.dispute.challenger, "defender": record.dispute.defender}
    for number, move in enumerate(record.moves, 1):
        who = names.get(parties[move.mover], move.mover)
        style = "cyan" if move.mover == "challenger" else "yellow"
        places = [str(move.width), str(move.height), str(move.index), str(move.bytes), str(move.block)]
        rows.append([str(number), Styled(who, style), move.kind, move.level, *places])
    printer.table("", (">#", "who", "move", "next tree", ">leaves", ">height", ">node", ">bytes", ">block"), rows)


def show_leaf(printer: Printer, evidence: Evidence, names: tuple[str, str]) -> None:
    """Print a dispute's final scalar operation. ``names`` are (defender, challenger)."""
    what = f"step {evidence.step}, value {evidence.value} ({evidence.operator}), element {evidence.element}"
    lines: list[Line] = [f"{what}, operation {evidence.operation}:", f"  {evidence.opcode}"]
    for place, bits in enumerate(evidence.operands):
        lines.append(f"    {'operand':<18} {bits}  {as_number(bits, evidence.opcode, place)}")
    is_of_operand = evidence.operand and evidence.claimed in evidence.operands  # and not of the result
    at = evidence.operands.index(evidence.claimed) if is_of_operand else None
    for style, who, bits in (
        ("red", f"{names[0]} claims", evidence.claimed),
        ("green", "the chain computes", evidence.computed),
    ):
        lines.append(Styled(f"    {who:<18} {bits}  {as_number(bits, evidence.opcode, at)}", style))
    which = "in dispute" if evidence.claimed == evidence.computed else "that differs"
    title = f"{len(evidence.log)} scalar operations executed by the chain; the one {which}"
    printer.panel(title, lines)
