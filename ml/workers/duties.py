"""What each role must do next: pure functions from a task's state to a list of duties.

A role reads that state in its ``_list_duties``, and does the work in its ``_perform``. `plan_jobs` joins the two.

Where a new duty belongs:

- One that uses the runner of an audit or a recheck goes into `AUDIT_ACTIONS` or `list_recheck_actions`, by priority. A
  runner serves one thread at a time, so the single duty "audit" or "recheck" tries those actions in order.
- Other work for one task goes into the role's function here. If it must run while the task trains or replays, give it
  a `Duty.job` of its own.
- Work for the account, such as renewing its lease, goes into `registration.refresh_registration`, which a solver or
  verifier calls in every turn, even without a task.
"""

from __future__ import annotations

from math import inf
from typing import Literal, NamedTuple

from solvent.runtime.pallets import profiles, tasks
from solvent.runtime.pallets.proofs import Audit, AuditStatus, Board, BoardPhase
from solvent.runtime.pallets.tasks import Task, TaskStatus

Action = (
    Literal["accept", "dispute", "defend", "deliver states", "restore states"]  # of several roles
    | Literal["train", "answer reports", "republish"]  # of a solver
    | Literal["profile", "audit", "give verdict", "open dispute", "open witness", "expose witness"]  # of a verifier
    | Literal["challenge magnitude", "take share"]
    | Literal["recheck", "reveal challenges", "check and bet", "restore bets", "reveal bets"]  # of a whistleblower
    | Literal["check profile", "dispute profile"]
)
URGENT = -1
"""The deadline of disputes and demands, which come before everything."""
RECOVERS_STATES: set[Action] = {
    "dispute",
    "defend",
    "open witness",
    "expose witness",
    "deliver states",
    "restore states",
    "restore bets",
}
"""The actions of an auditor that come too late to demand a missing state. It is recomputed."""
INTERRUPTIBLE: set[Action] = {"give verdict", "check and bet", "restore states", "restore bets"}
"""The actions of an auditor whose replays stop for a dispute move, or at the end of the challenge window."""


class Duty(NamedTuple):
    """What a worker must do for a task, before clock height ``deadline``."""

    action: Action
    deadline: float = inf
    is_heavy: bool = False
    """Whether it computes for long, and so waits for a free slot."""
    blocks: int = 0
    """The time that the chain gives a heavy duty. It waits for at most a quarter of that."""
    job: bytes = b""
    """A task's duties with the same ``job`` run one at a time. The default one uses the task's runner."""
    status: str = ""
    """The status of the task, audit or profile that asks for it. If that has changed by its start, it is dropped."""


# --- solver


def list_solver_duties(task: Task, owes_model: bool = False) -> list[Duty]:
    """Return what the chain asks of a task's solver, which ``owes_model`` until others have signed for it."""
    status = task.status
    if status == TaskStatus.ASSIGNED:
        return [Duty("accept", task.deadline, status=status)]
    if status == TaskStatus.TRAINING:
        blocks = max(task.spec.training_blocks, task.estimate.training_blocks)
        return [Duty("train", task.deadline, is_heavy=True, blocks=blocks, status=status)]
    if status == TaskStatus.AUDITING and task.spec.mode == tasks.TOLERANT:
        return [Duty("answer reports", task.deadline, status=status)]
    if status == TaskStatus.DISPUTED:
        return [Duty("deliver states", URGENT, job=b"deliver"), Duty("defend", URGENT, status=status)]
    return [Duty("deliver states", URGENT, job=b"deliver")] if owes_model else []


def list_storage_duties(task: Task, lacks_states: bool, is_published: bool) -> list[Duty]:
    """Return what keeps the states of a solver's registered proof available."""
    deadline = URGENT if task.status == TaskStatus.DISPUTED else task.deadline
    if lacks_states:
        return [Duty("restore states", deadline, job=b"restore")]
    return [] if is_published else [Duty("republish", deadline, job=b"blobs")]


# --- verifier

AUDIT_ACTIONS: dict[str, tuple[Action, ...]] = {
    AuditStatus.DRAWN: ("accept",),
    AuditStatus.OPENED: ("defend", "give verdict"),  # after taking a share, it may still defend its earlier pass
    AuditStatus.SEALED: ("defend", "restore states"),
    AuditStatus.CALLED: ("open witness", "defend"),
    AuditStatus.PASSED: (
        "expose witness",
        "challenge magnitude",
        "defend",
        "deliver states",
        "restore states",
        "take share",
    ),
    AuditStatus.FAILED: ("open dispute",),
    AuditStatus.DISPUTING: ("dispute", "restore states"),
    AuditStatus.ACCUSING: ("dispute", "restore states"),
}
"""Status of an audit -> what the duty "audit" tries, in order, until one action does something."""


def list_profile_duties(task: Task, profile: profiles.Profile) -> list[Duty]:
    """Return what a verifier's profile of a tolerant task asks of it."""
    if profile.status not in (profiles.DRAWN, profiles.OPENED, profiles.REPORTED):
        return []
    is_heavy = profile.status == profiles.OPENED
    return [Duty("profile", profile.deadline, is_heavy, task.estimate.verdict_blocks, status=profile.status)]


def list_audit_duties(task: Task, audit: Audit, is_urgent: bool) -> list[Duty]:
    """Return what an audit asks of its verifier. It ``is_urgent`` if a dispute move or a ready witness is due."""
    if audit.status not in AUDIT_ACTIONS:
        return []
    if is_urgent or audit.status in (AuditStatus.DISPUTING, AuditStatus.ACCUSING):
        return [Duty("audit", URGENT, status=audit.status)]
    is_heavy = audit.status == AuditStatus.OPENED
    return [Duty("audit", audit.deadline, is_heavy, task.estimate.verdict_blocks, status=audit.status)]


# --- whistleblower


def list_profile_checks(is_in_window: bool, is_worth_checking: bool) -> list[Duty]:
    """Return a whistleblower's duties for a task's profile."""
    if not is_in_window:
        return [Duty("dispute profile", URGENT)]
    return [Duty("check profile", is_heavy=True)] if is_worth_checking else []


def list_recheck_duties(board: Board, may_replay: bool) -> list[Duty]:
    """Return a whistleblower's duties for a proof."""
    if board.phase == BoardPhase.WINDOW:
        return [Duty("recheck", is_heavy=may_replay)]
    if board.phase == BoardPhase.REVEALING:  # one bet's dispute must not delay the reveal of another
        return [Duty("recheck", URGENT), Duty("reveal bets", URGENT, job=b"bets")]
    return [Duty("recheck", URGENT)]


def list_recheck_actions(board: Board, is_resumed: bool, is_challenger: bool) -> list[Action]:
    """Return what the duty "recheck" tries, in order. It ``is_resumed`` from an earlier process's challenge or bet."""
    actions: list[Action] = ["reveal challenges", "dispute"] if board.commitments else ["dispute"]
    if board.phase == BoardPhase.WINDOW:
        actions += ["restore states", "restore bets", "check and bet"] if is_resumed else ["check and bet"]
    elif board.phase == BoardPhase.REVEALING and is_resumed and not is_challenger:  # a bond is worth more than a bet
        actions.append("restore bets")
    return actions
