"""A task as the chain has it, for people and for programs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from rich.console import Console

from solvent.cli.dispute_report import Names, payment_documents
from solvent.cli.output import console as terminal
from solvent.cli.output import format_amount, print_table
from solvent.ml.submitter.terms import paid_for
from solvent.runtime.crypto import to_ss58
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets.profiles import Finding
from solvent.runtime.pallets.tasks import Payment, Task
from solvent.runtime.vm.tolerance import MAX_DISTANCE


def task_document(name: bytes, task: Task, names: Names | None = None) -> dict[str, Any]:
    """A task as JSON."""
    known = names or {}
    return {
        "id": "0x" + name.hex(),
        "status": task.status,
        "continues": "0x" + task.spec.base.hex() if task.spec.base else None,
        "first_step": task.spec.first_step,
        "steps": task.spec.steps,
        "attempts": task.attempt,
        "submitter": known.get(task.submitter, to_ss58(task.submitter)),
        "solver": known.get(task.solver, to_ss58(task.solver)) if task.solver else None,
        "final_root": "0x" + task.final_root.hex() if task.final_root else None,
        "gas": str(task.estimate.gas),
        "escrow": str(task.estimate.escrow),
        "cost": str(paid_for(task)),
        "payments": payment_documents(task.payments, known),
        "slashes": payment_documents(task.slashes, known),
    }


def profile_document(finding: Finding | None) -> dict[str, Any] | None:
    """What a verifier has measured of a tolerant task's noise, as JSON; distances are parts of the way that it
    moves."""
    if finding is None:
        return None
    distance = None if finding.worst.distance == MAX_DISTANCE else finding.worst.distance / PARTS
    return {"fit": finding.fit, "distance": distance, "threshold": finding.worst.threshold / PARTS}


def print_payments(task: Task, names: Names | None = None, console: Console = terminal) -> None:
    """Who was paid what for a task, who lost what, and what it all cost the submitter; nothing when nobody was paid."""
    rows = [*_rows(task.payments, names or {}), *_rows(task.slashes, names or {}, slashed=True)]
    if rows:
        print_table("", ["account", "for", ">amount"], rows, console)
        console.print(f"It cost its submitter {format_amount(paid_for(task))}, net of what came back.", soft_wrap=True)


def _rows(payments: Sequence[Payment], names: Names, slashed: bool = False) -> list[list[str]]:
    def row(payment: Payment) -> list[str]:
        role, amount = payment.role.replace("_", " "), format_amount(payment.amount)
        account = names.get(payment.account, to_ss58(payment.account))
        return [account, f"[red]slashed as {role}[/red]", f"-{amount}"] if slashed else [account, role, amount]

    return [row(payment) for payment in payments]
