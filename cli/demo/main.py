"""The ``solvent demo`` command: run a scenario on a local chain, and print it as text or JSON."""

from __future__ import annotations

import contextlib
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any

import click

from solvent.cli.commands import Command
from solvent.cli.dispute_report import DisputeRecord, dispute_document, read_disputes, show_leaf, show_moves
from solvent.cli.node.temporary_chains import temporary_chain
from solvent.cli.node_packages import require_node
from solvent.cli.options import option_with_default
from solvent.cli.output import Printer, Styled, print_json, print_table, show_amount
from solvent.cli.paths import UserPath
from solvent.cli.processes import INTERRUPTED, ROOT, ChildProcesses, interrupt
from solvent.cli.task.fees import read_task_fees
from solvent.cli.task.report import show_payments, task_document
from solvent.client import Client
from solvent.runtime.dispute.records import Reason
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.cli.demo.default_scenario import FinishedTask
    from solvent.cli.demo.environment import DemoEnvironment
    from solvent.cli.demo.misbehaviour_scenarios import Actor


EXAMPLE = ROOT / "solvent" / "examples" / "mnist.py"
BATCH_SIZE = 128
"""More samples than a group has operations, so that the dispute also descends into an element's registers."""
OUTPUT = "demo-output"
CERTIFIED = "certified"
"""The subfolder of the output that gets the last task's model with its certificate."""
CHEATED, VOTED = "cheat", "governance"
STORIES = {
    CHEATED: "An honest task, then a solver that falsifies one multiplication and loses the fraud proof.",
    "jackpot": "A verifier makes a forced error; a whistleblower finds it and wins the jackpot.",
    "lying-verifier": "A verifier accuses an honest solver, loses the dispute and is slashed.",
    "withheld": "A solver withholds its checkpoints from verifiers, and is slashed.",
    "collusion": "A solver cheats and a verifier covers for it; a whistleblower exposes both.",
    "tolerance": "A solver of a tolerant (bf16) task tries to pass off a skipped segment as rounding error.",
    VOTED: "No task: token holders lower the fees, approve a treasury payment and enact a runtime upgrade.",
}


class DemoCommand(Command):
    """The demo command, whose help ends with the list of scenarios."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List each scenario's name and summary."""
        with formatter.section("Scenarios (--scenario)"):
            formatter.write_dl(list(STORIES.items()))


@click.command(name="demo", cls=DemoCommand)
@click.option(
    "--scenario",
    "story",
    type=click.Choice(["", *STORIES]),
    default=CHEATED,
    show_default=True,
    metavar="NAME",
    is_flag=False,
    flag_value="",
    help="Run this scenario; without NAME, list the scenarios.",
)
@click.option("--json", "as_json", is_flag=True, help="Print exactly one JSON object on stdout.")
@option_with_default("--steps", 300, click.IntRange(10), "Train each task for this many steps.")
@option_with_default("--output", OUTPUT, UserPath(file_okay=False), "Save the trained models in this folder.")
@click.option("--stay", is_flag=True, help="Keep the chain and its explorer running afterwards, until Ctrl-C.")
@click.option("--keep", type=UserPath(file_okay=False), help="Keep the chain and the logs in this folder.")
def command(story: str, as_json: bool, steps: int, output: Path, stay: bool, keep: Path | None) -> None:
    """Train a model on MNIST, then catch a solver that falsifies one multiplication.

    Starts a development chain and its workers as separate processes, and stops them at the end. Exits with 0 only if
    the chain shows every step of the scenario. With --json, dispute.moves lists both parties' moves, and dispute.rounds
    counts the challenger's, each of which narrows the claim.
    """
    if not story:
        print_table("", ["scenario", "what happens"], list(STORIES.items()))
        return
    require_node(has_peers=False)
    printer = Printer(stderr=as_json)
    INTERRUPTED.clear()
    signal.signal(signal.SIGTERM, interrupt)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:  # a shell's background job ignores it
        signal.signal(signal.SIGINT, interrupt)
    try:
        if story != VOTED:
            require_writable(output)
        with open_demo_folder(keep) as folder:
            document = run_scenario(printer, folder, output, story, steps, stay, keep is not None)
    except SolventError as error:
        show_failure(printer, error, as_json)
        sys.exit(1)
    except KeyboardInterrupt:
        printer.narrate("", "Stopped; every process of the demo has ended.")
        if as_json:
            print_json({"ok": False, "error": "interrupted", "log": ""})
        sys.exit(130)
    if as_json:
        print_json(document)


class OutputNotWritable(SolventError):
    """The models could not be written where they should go."""


def require_writable(output: Path) -> None:
    """Raise `OutputNotWritable` before the scenario starts if the models cannot be written."""
    try:
        output.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=output):
            pass
    except OSError as error:
        raise OutputNotWritable(
            f"cannot write models to {output}: {error}; choose another folder with --output"
        ) from None


@contextmanager
def open_demo_folder(keep: Path | None) -> Iterator[Path]:
    """Return the folder that everything happens in; a temporary one unless it is to be kept."""
    if keep is not None:
        keep.mkdir(parents=True, exist_ok=True)
        yield Path(tempfile.mkdtemp(prefix="run-", dir=keep))
        return
    with temporary_chain("demo") as folder:
        yield folder


def show_failure(printer: Printer, error: SolventError, as_json: bool) -> None:
    """Print the error, and the end of the responsible process's log."""
    log = getattr(error, "log", "")
    printer.narrate((Styled("The demo failed:", "red"), f" {error}"))
    if log:
        printer.say("", "The end of that process's log:", *log.splitlines())
    if as_json:
        print_json({"ok": False, "error": str(error), "log": log})


def run_scenario(
    printer: Printer, folder: Path, output: Path, story: str, steps: int, stay: bool, kept: bool
) -> dict[str, Any]:
    """Run a scenario and return its JSON document. Raises `SolventError` if a step fails."""
    from solvent.cli.demo.environment import DemoEnvironment

    with ChildProcesses(folder / "logs") as family:
        demo = DemoEnvironment(
            folder, output, printer, family, owns_output=output == Path(OUTPUT), prefers_default_port=stay
        )
        if story == VOTED:
            document, place = run_governance_scenario(demo)
        else:
            document, place = (
                run_default_scenario(demo, steps) if story == CHEATED else run_misbehaviour_scenario(demo, story, steps)
            )
        if document["tasks"]:
            write_certificate(demo, bytes.fromhex(document["tasks"][-1]["id"].removeprefix("0x")))
        demo.timings["total"] = time.monotonic() - demo.began
        timings = {name: round(seconds, 2) for name, seconds in demo.timings.items()}
        document = {"ok": True, "story": story, **document, "timings": timings}
        if stay:
            keep_explorer_open(printer, demo.url, place)
    if document["tasks"]:
        document["certificate"] = check_certificate(demo, document["chain"]["genesis"])
    height = document["chain"]["height"]
    printer.narrate("", f"Done in {demo.timings['total']:.0f} seconds, {height} blocks, every process stopped.")
    if kept:
        printer.narrate(f"Chain and logs are in {folder}")
    return document


def write_certificate(demo: DemoEnvironment, task_id: bytes) -> None:
    """Write a task's model with its certificate, and with the rows that a replay needs."""
    from solvent.ml.submitter.tasks.results import fetch_trained, write_folder
    from solvent.ml.submitter.tasks.task_files import open_compiled

    # The submitter prints what the folder publishes, and with --json stdout holds only the document.
    with Client(demo.url) as client, redirect_stdout(sys.stderr):
        trained = fetch_trained(client, task_id, open_compiled(demo.folder / "bundle"))
        write_folder(client, trained, demo.output / CERTIFIED, include_data=True, discards_earlier=demo.owns_output)


def check_certificate(demo: DemoEnvironment, genesis: str) -> dict[str, Any]:
    """Verify the folder as `solvent verify` does, print the result, and return it as JSON.

    :raises InvalidCertificate: A claim is false, or a replay did not confirm the folder.
    """
    from solvent.certificates import InvalidCertificate
    from solvent.certificates.report import format_summary
    from solvent.cli.verification import run_verification
    from solvent.cli.verify import build_document, format_verdict
    from solvent.machine.resources import MAX_THREADS, count_cores
    from solvent.ml.certificates.reader_inputs import Options
    from solvent.ml.training.saved_models.evaluations import read_certified
    from solvent.runtime.pallets.tasks import EXACT

    folder = demo.output / CERTIFIED
    is_exact = read_certified(folder).last.spec.mode == EXACT  # a tolerant task has no bits to replay
    demo.printer.heading("The certificate, checked with the chain stopped")
    demo.printer.say(f"$ solvent verify {quote(str(folder))} {'--replay all' if is_exact else f'--genesis {genesis}'}")
    options = Options(replay="all" if is_exact else None, threads=min(count_cores(), MAX_THREADS))
    trusted = None if is_exact else bytes.fromhex(genesis.removeprefix("0x"))
    outcome = run_verification(folder, options, trusted, on_plan=lambda _: None)
    demo.printer.say(format_verdict(folder, outcome), *format_summary(outcome.findings))
    if outcome.verified is None or (is_exact and not outcome.verified.ok):
        raise InvalidCertificate(outcome.error or f"the replay did not confirm {folder}")
    return {"folder": str(folder), **build_document(outcome.verified)}


def keep_explorer_open(printer: Printer, url: str, place: str) -> None:
    """Keep the chain for its explorer, until Ctrl-C. ``place`` is the page to begin with."""
    printer.narrate(
        "", f"The explorer stays at {url}/ and shows this scenario at {url}/#/{place}; Ctrl-C stops everything."
    )
    with contextlib.suppress(KeyboardInterrupt):
        while True:
            time.sleep(3600)


def run_default_scenario(demo: DemoEnvironment, steps: int) -> tuple[dict[str, Any], str]:
    """Run the default scenario. Returns the JSON document's members and the explorer page to open."""
    from solvent.cli.demo.default_scenario import follow_honest_task, run_cheated_task, submit_default
    from solvent.cli.demo.misbehaviour_scenarios import HONEST_SOLVER, HONEST_VERIFIER, WATCHER

    client, bundle = prepare(demo, steps, (HONEST_VERIFIER, HONEST_SOLVER, WATCHER))
    demo.printer.narrate("A solver, a verifier and a whistleblower are running.")
    demo.printer.heading("1. An honest task")
    name, spec, estimate = submit_default(client, bundle)
    demo.printer.narrate(
        f"{spec.steps} steps of {spec.data.batch_size} images: {estimate.gas:,} gas, "
        f"{show_amount(estimate.escrow, 'up')} in escrow, at most {show_amount(estimate.solver_fee, 'up')} of it for "
        f"the solver and {show_amount(estimate.verifier_fee, 'up')} for the verifier."
    )
    first = follow_honest_task(demo, client, bundle, name)
    demo.lap("honest_task")
    show_finished_task(demo, first)
    demo.printer.heading("2. A solver that cheats")
    second, record = run_cheated_task(demo, client, bundle)
    demo.lap("cheated_task")
    show_dispute(demo, record)
    show_finished_task(demo, second)
    return build_document(demo, client, (first, second), record), f"dispute/{record.number}"


def run_misbehaviour_scenario(demo: DemoEnvironment, story: str, steps: int) -> tuple[dict[str, Any], str]:
    """Run a single-task scenario. Returns the JSON document's members and the explorer page to open."""
    from solvent.cli.demo.misbehaviour_scenarios import SCENARIOS, node_options, play

    scenario = SCENARIOS[story]
    client, bundle = prepare(demo, steps, scenario.cast, node_options(demo.folder, scenario))
    finished, chronicle = play(demo, client, bundle, scenario)
    demo.lap("task")
    record = choose_dispute(read_disputes(client, finished.name))
    if record is not None:
        show_dispute(demo, record)
    show_finished_task(demo, finished)
    document = build_document(demo, client, (finished,), record)
    return {**document, "events": chronicle.entries}, f"task/0x{finished.name.hex()}"


def run_governance_scenario(demo: DemoEnvironment) -> tuple[dict[str, Any], str]:
    """Run the governance scenario. Returns the JSON document's members and the explorer page to open."""
    from solvent.cli.demo.governance_scenario import play

    told = play(demo)
    with Client(demo.url) as client:
        return {"tasks": [], "dispute": None, "whistleblower": [], **told, "chain": read_chain(client)}, "governance"


def choose_dispute(records: Sequence[DisputeRecord]) -> DisputeRecord | None:
    """Return the decided dispute to show. One that was played to the end shows more than a timeout does."""
    timed_out = None
    for record in records:
        if record.verdict is None:
            continue
        if record.verdict.reason != Reason.SILENCE:
            return record
        timed_out = timed_out or record
    return timed_out


def prepare(
    demo: DemoEnvironment, steps: int, cast: Sequence[Actor], options: Sequence[str] = ()
) -> tuple[Client, Any]:
    """Start the chain with ``options``, and compile the model while the initial workers start."""
    from solvent.ml.submitter.tasks.task_files import capture

    with demo.printer.spinner("Starting a chain and its workers, compiling the model ..."):
        client = demo.start_node(*options)
        started = [
            (member, demo.start_worker(member.name, member.role, member.suri, *member.options)) for member in cast
        ]
        demo.require_alive()
        bundle = capture(EXAMPLE, demo.folder / "bundle", steps, BATCH_SIZE)
        for actor, child in started:
            if actor.role != "whistleblower":
                demo.wait_for_worker(client, actor.suri, actor.role, child)
    demo.printer.narrate(f"A development chain is running at {demo.url}")
    demo.lap("setup")
    return client, bundle


def show_finished_task(demo: DemoEnvironment, finished: FinishedTask) -> None:
    """Print how a task ended."""
    from solvent.cli.demo.default_scenario import findings
    from solvent.cli.demo.environment import NAMES

    for audit in finished.board.audits:
        what = f"segments {list(audit.segments)} of {NAMES[finished.task.solver]}'s proof"
        demo.printer.narrate(f"{NAMES[audit.verifier]} replayed {what}: {audit.status}.")
    for finding in findings(demo, finished.name):
        word = "all match" if finding["confirmed"] else f"segments {finding['wrong']} differ"
        demo.printer.narrate(f"The whistleblower replayed segments {finding['segments']}: {word}.")
    with Client(demo.url) as client:
        show_payments(finished.task, NAMES, demo.printer, read_task_fees(client, finished.name))
    short_root = finished.task.final_root.hex()[:16]
    details = f"after {finished.task.spec.steps} steps; model: {finished.model}, state root 0x{short_root}…"
    demo.printer.narrate(("Test accuracy ", Styled(f"{finished.accuracy:.1%}", "bold"), f" {details}"))


def show_dispute(demo: DemoEnvironment, record: DisputeRecord) -> None:
    """Print a dispute's moves and the scalar operation that decided it."""
    from solvent.cli.demo.environment import NAMES

    assert record.verdict is not None
    defender, challenger = NAMES[record.dispute.defender], NAMES[record.dispute.challenger]
    sizes = " > ".join(f"{step.level} {step.leaf} of {step.width}" for step in record.verdict.trail)
    demo.printer.narrate(
        f"{challenger} disputes the state after segment {record.dispute.segment}. The interactive fraud proof:"
    )
    show_moves(demo.printer, record, NAMES)
    demo.printer.narrate(f"Bisection: {sizes}")
    show_leaf(demo.printer, record.verdict.evidence, (defender, challenger))
    if record.loser == record.dispute.defender:
        outcome = f"{challenger}, who receives {show_amount(record.reward)}; {defender} lost its stake"
    else:
        outcome = f"{defender}, who receives the bond of {show_amount(record.dispute.bond)}; the claim stands"
    demo.printer.narrate(f"The chain decided for {outcome}, and an honest solver was paid for the task.")


def read_chain(client: Client) -> dict[str, Any]:
    head = client.head()
    return {
        "height": head.number,
        "finalized": min(client.finalized_number(), head.number),  # a worker's call may have added a block since
        "state_root": "0x" + head.state_root.hex(),
        "genesis": "0x" + client.genesis_hash().hex(),
    }


def build_document(
    demo: DemoEnvironment, client: Client, finished_tasks: tuple[FinishedTask, ...], record: DisputeRecord | None
) -> dict[str, Any]:
    """Return the JSON members that every scenario has. ``dispute`` is null if nothing was disputed."""
    from solvent.cli.demo.default_scenario import findings
    from solvent.cli.demo.environment import NAMES

    slashes = [slash for finished in finished_tasks for slash in finished.task.slashes]
    return {
        "tasks": [
            {
                **task_document(finished.name, finished.task, NAMES),
                "accuracy": finished.accuracy,
                "model": str(finished.model),
            }
            for finished in finished_tasks
        ],
        "dispute": None if record is None else dispute_document(record, slashes, NAMES),
        "whistleblower": [finding for finished in finished_tasks for finding in findings(demo, finished.name)],
        "chain": read_chain(client),
    }
