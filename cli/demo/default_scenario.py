"""The demo's default scenario: an honest task, then one with a cheating solver. Results are read from the chain.

It runs one development chain and three or four worker processes. For the second task the honest solver leaves the
market, so that the corrupt one is the only candidate; nothing else is arranged.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from solvent.cli.demo.environment import (
    CHEAT,
    SOLVER,
    SUBMITTER,
    DemoEnvironment,
    ScenarioFailed,
    account,
    worker_record,
)
from solvent.cli.dispute_report import DisputeRecord, read_disputes
from solvent.cli.output import warn
from solvent.client import Client
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.events import Display
from solvent.ml.submitter.pricing.costs import price
from solvent.ml.submitter.pricing.task_terms import DEFAULT_TOLERANT_INTERVAL, TRAINING_BLOCKS, allow_time
from solvent.ml.submitter.request import DEFAULT_TOLERANCE
from solvent.ml.submitter.tasks.results import fetch_result
from solvent.ml.submitter.tasks.snapshots import Snapshot, follow, take_snapshot
from solvent.ml.training.bundle import Bundle, Terms
from solvent.ml.training.saved_models.folder_update import back_up
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.crypto import derive_seed
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import disputes, proofs, workers
from solvent.runtime.pallets.proofs import Board
from solvent.runtime.pallets.proofs.storage import PASSED
from solvent.runtime.pallets.tasks import NO_OPTIONS, Estimate, Options, Task, TaskSpec, segment_count

TASK_SECONDS = 1800.0
"""How long a whole task may take, on a slow machine that has other work to do."""


@dataclass(frozen=True)
class FinishedTask:
    """A finished task: its record, its id, its audits, the test accuracy, and where the model lies."""

    name: bytes
    task: Task
    accuracy: float
    model: Path
    board: Board


MAX_AUDITED = 64
"""Segments that a verifier may be asked to replay."""


def make_terms(bundle: Bundle, audits: int, segments: int = 10, precision: str = "") -> Terms:
    """Random salts and seeds; ``segments`` checkpoints, of which ``audits`` segments are replayed. With a ``precision``
    the task is tolerant, and its segments are as short as that takes."""
    steps = bundle.record.steps
    interval = max(DEFAULT_TOLERANT_INTERVAL, -(-steps // MAX_AUDITED)) if precision else max(1, -(-steps // segments))
    count = -(-steps // interval)
    return Terms(
        salt=secrets.token_bytes(32),
        base=b"",
        start=EMPTY_STATE_ROOT,
        first_step=0,
        steps=steps,
        seed=secrets.randbits(63),
        order_seed=secrets.token_bytes(32),
        checkpoint_interval=interval,
        precision=precision,
        tau_max=round(PARTS * DEFAULT_TOLERANCE[precision]) if precision else 0,
        audits=min(audits, count),
        verifiers=1,
        price_limit=100,
        training_blocks=TRAINING_BLOCKS,
    )


def submit(
    client: Client, bundle: Bundle, terms: Terms, options: Options = NO_OPTIONS
) -> tuple[bytes, TaskSpec, Estimate]:
    """Price and submit a bundle for the submitter."""
    spec = allow_time(client, bundle, bundle.spec(terms))
    estimate = price(client, bundle, spec, options)
    return submit_bundle(client, derive_seed(SUBMITTER), bundle, spec, options=options), spec, estimate


def submit_default(client: Client, bundle: Bundle) -> tuple[bytes, TaskSpec, Estimate]:
    """Submit a bundle with a full audit, which is the default."""
    return submit(client, bundle, make_terms(bundle, audits=1), Options(full_audit=True))


def watch(
    demo: DemoEnvironment, client: Client, task_id: bytes, label: str, on_change: Callable[[Snapshot], None]
) -> Task:
    """Follow a task to its end with a progress bar. Raises `ScenarioFailed` unless it settles."""
    snapshot = take_snapshot(client, task_id)
    display = Display(demo.printer.file)
    for snapshot in follow(client, task_id, timeout=TASK_SECONDS):
        demo.require_alive()
        if not demo.printer.quiet:
            display.show(label, snapshot, dispute_note(client, task_id, snapshot))
        on_change(snapshot)
    if snapshot.task.status != "settled":
        child = demo.family.children.get("solver") or demo.family.children.get("cheat")
        raise ScenarioFailed(f"{label} did not settle: {snapshot.stage}", child)
    return snapshot.task


def dispute_note(client: Client, task_id: bytes, snapshot: Snapshot) -> str:
    """Describe an open dispute's position, for the progress bar."""
    line = client.read(disputes.LINES, task_id) if snapshot.task.status == "disputed" else None
    game = client.read(disputes.GAMES, line.first) if line else None
    if game is None:
        return ""
    return f"dispute at level {game.cursor.level}, {game.cursor.width} leaves"


def follow_honest_task(demo: DemoEnvironment, client: Client, bundle: Bundle, task_id: bytes) -> FinishedTask:
    """Follow the first task: an honest solver, a verifier, and a whistleblower that confirms the proof."""
    task = watch(demo, client, task_id, "task 1", lambda snapshot: None)
    whistleblower = demo.family.children["whistleblower"]
    demo.wait("the whistleblower reports", lambda: bool(findings(demo, task_id)), whistleblower)
    if task.solver != account(SOLVER) or task.slashes:
        raise ScenarioFailed("the honest task was not settled by the honest solver without a slash")
    if not findings(demo, task_id)[0]["confirmed"]:
        raise ScenarioFailed("the whistleblower did not confirm the honest task", whistleblower)
    return finish(demo, client, bundle, task_id, task, "model-1.safetensors")


def findings(demo: DemoEnvironment, task_id: bytes) -> list[dict[str, object]]:
    """Return the whistleblower's findings about a task."""
    return [finding for finding in demo.events("whistleblower", "finding") if finding["task"] == task_id.hex()]


def run_cheated_task(demo: DemoEnvironment, client: Client, bundle: Bundle) -> tuple[FinishedTask, DisputeRecord]:
    """Run the second task: the corrupt solver is drawn and caught, and an honest one finishes it."""
    demo.family.stop("solver")
    paused = worker_record(client, SOLVER, workers.SOLVER)
    if paused is None or paused.capacity:
        raise ScenarioFailed("the honest solver did not leave the market")
    cheat = demo.start_worker("cheat", "solver", CHEAT, "--strategy", "corrupt")
    demo.wait_for_worker(client, CHEAT, workers.SOLVER, cheat)
    name, spec, _ = submit_default(client, bundle)
    demo.printer.narrate(
        f"The verifier replays all {segment_count(spec) - 1} segments of task 2, and the initialisation. The only "
        "solver on the market is Eve, who falsifies one multiplication."
    )

    def on_change(snapshot: Snapshot) -> None:
        met_cheat = snapshot.task.solver == account(CHEAT) and snapshot.task.status != "assigned"
        if met_cheat and "solver" not in demo.family.children:
            demo.start_worker("solver", "solver", SOLVER)

    task = watch(demo, client, name, "task 2", on_change)
    decided = read_disputes(client, name)
    record = require_caught(demo, task, decided)
    return finish(demo, client, bundle, name, task, "model-2.safetensors"), record


def require_caught(demo: DemoEnvironment, task: Task, decided: list[DisputeRecord]) -> DisputeRecord:
    """Return the dispute that the cheat lost in a scalar operation.

    :raises ScenarioFailed: unless the chain shows the verdict, the slash, the reward and the honest second attempt.
    """
    cheat = demo.family.children["cheat"]
    record = next((entry for entry in decided if entry.loser == account(CHEAT)), None)
    if record is None or record.verdict is None:
        raise ScenarioFailed("no dispute was decided against the cheat", demo.family.children["verifier"])
    reason = record.verdict.reason
    evidence = record.verdict.evidence
    if reason != "wrong_result" or not evidence.opcode or evidence.claimed == evidence.computed:
        raise ScenarioFailed(f"the dispute ended by {reason}, not in a scalar operation", cheat)
    if not any(entry.account == account(CHEAT) and entry.amount for entry in task.slashes):
        raise ScenarioFailed("the cheat was not slashed", cheat)
    if not any(entry.role == "challenger" and entry.amount for entry in task.payments):
        raise ScenarioFailed("the challenger was not rewarded", demo.family.children["verifier"])
    if task.solver != account(SOLVER):
        raise ScenarioFailed("the task was not finished by the honest solver", demo.family.children.get("solver"))
    return record


def finish(
    demo: DemoEnvironment, client: Client, bundle: Bundle, task_id: bytes, task: Task, model: str
) -> FinishedTask:
    """Fetch the settled model and score it."""
    path = demo.output / model
    if path.is_file() and not demo.owns_output:
        warn(f"{path} is replaced. The earlier file is in {back_up(demo.output, [model])}")
    accuracy = fetch_result(client, task_id, bundle, path, threads=2).accuracy
    if accuracy is None:
        raise ScenarioFailed("there is no test set to score the model on")
    board: Board | None = client.read(proofs.AUDITS, task_id)
    if board is None or not any(audit.status == PASSED for audit in board.audits):
        raise ScenarioFailed("no audit of the settled proof passed", demo.family.children["verifier"])
    if not any(payment.role == workers.VERIFIER for payment in task.payments):
        raise ScenarioFailed("the verifier was not paid", demo.family.children["verifier"])
    return FinishedTask(task_id, task, accuracy, path, board)
