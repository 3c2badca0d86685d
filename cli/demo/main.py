"""``solvent demo``: the whole story on this machine, from a submitted task to a cheat caught in one multiplication."""

from __future__ import annotations

import contextlib
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from rich.console import Console

from solvent.cli.dispute_report import DisputeRecord, dispute_document, print_leaf, print_moves, read_disputes
from solvent.cli.output import format_amount, print_json, print_table
from solvent.cli.processes import INTERRUPTED, ROOT, Family, interrupt
from solvent.cli.task.report import print_payments, task_document
from solvent.client import Client
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.cli.demo.stage import Stage
    from solvent.cli.demo.story import Act
    from solvent.cli.demo.tales import Actor

EXAMPLE = ROOT / "solvent" / "examples" / "mnist.py"
BATCH_SIZE = 128
"""More samples than a group has operations, so that the dispute also descends into an element's registers."""
CHEATED, VOTED = "cheat", "governance"
STORIES = {
    CHEATED: "An honest task, then a solver that gets one multiplication wrong and is caught in it.",
    "jackpot": "A verifier that must err on purpose, and a whistleblower that finds it and wins the jackpot.",
    "lying-verifier": "A verifier that accuses an honest solver, and loses its stake to the chain's arithmetic.",
    "withheld": "A solver that keeps its states to itself, so that nobody can check them, and loses by it.",
    "collusion": "A solver that cheats and a verifier that covers for it, both found out by a whistleblower.",
    "tolerance": "A task for tensor cores, whose solver hides a segment that it did not train behind rounding errors.",
    VOTED: "No task: people lower a fee by a vote, pay somebody for work, and change the rules of their chain.",
}


class DemoCommand(click.Command):
    """The demo, whose help ends with its stories."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Name and sentence of each."""
        with formatter.section("Stories"):
            formatter.write_dl(list(STORIES.items()))


@click.command(name="demo", cls=DemoCommand)
@click.option(
    "--story", type=click.Choice(["", *STORIES]), default=CHEATED, show_default=True, metavar="NAME",
    is_flag=False, flag_value="", help="Which story to tell; without a name, list them.",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print exactly one JSON object on stdout.")
@click.option("--steps", default=300, show_default=True, type=click.IntRange(10), help="Training steps of each task.")
@click.option(
    "--output", default="demo-output", show_default=True, type=click.Path(file_okay=False, path_type=Path),
    help="Where the two models go.",
)  # fmt: skip
@click.option("--stay", is_flag=True, help="Leave the chain running at the end, for its explorer, until Ctrl-C.")
@click.option("--keep", type=click.Path(file_okay=False, path_type=Path), help="Keep chain and logs here.")
def command(story: str, as_json: bool, steps: int, output: Path, stay: bool, keep: Path | None) -> None:
    """Train a network on real digits, then catch a solver that gets one multiplication wrong.

    Starts a development chain and its workers as processes of their own, and stops them all at the end. Exit code 0
    only if everything happened, as read from the chain. In the JSON object, dispute.moves lists every move of both
    parties; dispute.rounds counts the challenger's among them, each of which narrows the claim down.
    """
    if not story:
        print_table("", ["story", "what happens"], list(STORIES.items()))
        return
    console = Console(stderr=as_json, highlight=False)
    INTERRUPTED.clear()
    signal.signal(signal.SIGTERM, interrupt)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:  # a shell's background job ignores it
        signal.signal(signal.SIGINT, interrupt)
    try:
        if story != VOTED:
            require_writable(output)
        with workplace(keep) as folder:
            document = tell(console, folder, output, story, steps, stay, keep is not None)
    except SolventError as error:
        report_failure(console, error, as_json)
        sys.exit(1)
    except KeyboardInterrupt:
        console.print("\nStopped; every process of the demo has ended.")
        if as_json:
            print_json({"ok": False, "error": "interrupted", "log": ""})
        sys.exit(130)
    if as_json:
        print_json(document)


class NoOutput(SolventError):
    """The models could not be written where they should go."""


def require_writable(output: Path) -> None:
    """Find out before the story begins, not at its end, that the models cannot be written."""
    try:
        output.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=output):
            pass
    except OSError as error:
        raise NoOutput(f"cannot write models to {output}: {error}; choose another folder with --output") from None


@contextmanager
def workplace(keep: Path | None) -> Iterator[Path]:
    """The folder that everything happens in; a temporary one unless it is to be kept."""
    if keep is not None:
        keep.mkdir(parents=True, exist_ok=True)
        yield Path(tempfile.mkdtemp(prefix="run-", dir=keep))
        return
    with tempfile.TemporaryDirectory(prefix="solvent-demo-", ignore_cleanup_errors=True) as folder:
        yield Path(folder)


def report_failure(console: Console, error: SolventError, as_json: bool) -> None:
    """Say what did not happen, and show the end of the log of the process that owed it."""
    log = getattr(error, "log", "")
    console.print(f"[red]The demo failed:[/red] {error}", markup=True)
    if log:
        console.print(f"\nThe end of that process's log:\n{log}", markup=False)
    if as_json:
        print_json({"ok": False, "error": str(error), "log": log})


def tell(
    console: Console, folder: Path, output: Path, story: str, steps: int, stay: bool, kept: bool
) -> dict[str, Any]:
    """Run the story; returns the JSON document. Raises `SolventError` when something did not happen."""
    from solvent.cli.demo.stage import Stage

    with Family(folder / "logs") as family:
        stage = Stage(folder, output, console, family)
        if story == VOTED:
            document, place = tell_votes(stage)
        else:
            document, place = tell_cheat(stage, steps) if story == CHEATED else tell_tale(stage, story, steps)
        stage.timings["total"] = time.monotonic() - stage.began
        timings = {name: round(seconds, 2) for name, seconds in stage.timings.items()}
        document = {"ok": True, "story": story, **document, "timings": timings}
        if stay:
            wait_for_visitor(console, stage.url, place)
    height = document["chain"]["height"]
    console.print(f"\nDone in {stage.timings['total']:.0f} seconds, {height} blocks, every process stopped.")
    if kept:
        console.print(f"Chain and logs are in {folder}")
    return document


def wait_for_visitor(console: Console, url: str, place: str) -> None:
    """Keep the chain for its explorer, until Ctrl-C. ``place`` is the page to begin with."""
    console.print(f"\nThe chain stays at {url}/ and the story at {url}/#/{place}; Ctrl-C stops everything.")
    with contextlib.suppress(KeyboardInterrupt):
        while True:
            time.sleep(3600)


def tell_cheat(stage: Stage, steps: int) -> tuple[dict[str, Any], str]:
    """An honest task, and one that meets a cheat; returns the document's members and the page to look at."""
    from solvent.cli.demo.story import cheated_act, honest_act, make_terms, submit
    from solvent.cli.demo.tales import HONEST_SOLVER, HONEST_VERIFIER, WATCHER

    client, bundle = prepare(stage, steps, (HONEST_VERIFIER, HONEST_SOLVER, WATCHER))
    stage.console.print("A solver, a verifier and a whistleblower are beside it.")
    stage.console.rule("[bold]1. An honest task", align="left")
    name, spec, estimate = submit(client, bundle, make_terms(bundle, audits=3))
    stage.console.print(
        f"{spec.steps} steps of {spec.data.batch_size} digits: {estimate.gas:,} gas, "
        f"{format_amount(estimate.escrow)} in escrow, at most {format_amount(estimate.solver_fee)} of it for the "
        f"solver and {format_amount(estimate.verifier_fee)} for the verifier."
    )
    first = honest_act(stage, client, bundle, name)
    stage.lap("honest_task")
    show_act(stage, first)
    stage.console.rule("[bold]2. A solver that cheats", align="left")
    second, record = cheated_act(stage, client, bundle)
    stage.lap("cheated_task")
    show_dispute(stage, record)
    show_act(stage, second)
    return build_document(stage, client, (first, second), record), f"dispute/{record.number}"


def tell_tale(stage: Stage, story: str, steps: int) -> tuple[dict[str, Any], str]:
    """One of the stories with a single task; returns the same."""
    from solvent.cli.demo.tales import TALES, node_options, play

    tale = TALES[story]
    client, bundle = prepare(stage, steps, tale.cast, node_options(stage.folder, tale))
    act, chronicle = play(stage, client, bundle, tale)
    stage.lap("task")
    record = next((one for one in read_disputes(client, act.name) if one.verdict is not None), None)
    if record is not None:
        show_dispute(stage, record)
    show_act(stage, act)
    document = build_document(stage, client, (act,), record)
    return {**document, "events": chronicle.entries}, f"task/0x{act.name.hex()}"


def tell_votes(stage: Stage) -> tuple[dict[str, Any], str]:
    """The story in which people decide; returns the same."""
    from solvent.cli.demo.votes import play

    told = play(stage)
    with Client(stage.url) as client:
        return {"tasks": [], "dispute": None, "whistleblower": [], **told, "chain": read_chain(client)}, "governance"


def prepare(stage: Stage, steps: int, cast: Sequence[Actor], options: Sequence[str] = ()) -> tuple[Client, Any]:
    """Start the chain with these options, and those who are there from the beginning, while the model is captured."""
    from solvent.ml.submitter.files import capture

    status = stage.console.status("Starting a chain and its workers, capturing the model ...")
    with status, ThreadPoolExecutor(1) as pool:
        captured = pool.submit(capture, EXAMPLE, stage.folder / "bundle", steps, BATCH_SIZE)
        client = stage.start_node(*options)
        started = [(one, stage.start_worker(one.name, one.role, one.suri, *one.options)) for one in cast]
        for actor, child in started:
            if actor.role != "whistleblower":
                stage.wait_for_worker(client, actor.suri, actor.role, child)
        bundle = captured.result()
    stage.console.print(f"A development chain at {stage.url}")
    stage.lap("setup")
    return client, bundle


def show_act(stage: Stage, act: Act) -> None:
    """How a task ended, for people."""
    from solvent.cli.demo.stage import NAMES
    from solvent.cli.demo.story import findings

    for audit in act.board.audits:
        what = f"segments {list(audit.segments)} of {NAMES[act.task.solver]}'s proof"
        stage.console.print(f"{NAMES[audit.verifier]} replayed {what}: {audit.status}.")
    for finding in findings(stage, act.name):
        word = "all equal" if finding["confirmed"] else f"segments {finding['wrong']} differ"
        stage.console.print(f"The whistleblower re-ran segments {finding['segments']}: {word}.")
    print_payments(act.task, NAMES, stage.console)
    stage.console.print(
        f"Test accuracy [bold]{act.accuracy:.1%}[/bold] after {act.task.spec.steps} steps; model: {act.model}, "
        f"state root 0x{act.task.final_root.hex()[:16]}…"
    )


def show_dispute(stage: Stage, record: DisputeRecord) -> None:
    """The descent, move by move, and the operation at its end."""
    from solvent.cli.demo.stage import NAMES

    assert record.verdict is not None
    defender, challenger = NAMES[record.dispute.defender], NAMES[record.dispute.challenger]
    sizes = " > ".join(f"{one.level} {one.leaf} of {one.width}" for one in record.verdict.trail)
    stage.console.print(f"{challenger} says that segment {record.dispute.segment} ends in another state. The dispute:")
    print_moves(stage.console, record, NAMES)
    stage.console.print(f"Descended: {sizes}")
    print_leaf(stage.console, record.verdict.evidence, (defender, challenger))
    if record.loser == record.dispute.defender:
        outcome = f"{challenger}, who receives {format_amount(record.reward)}; {defender} lost its stake"
    else:
        outcome = f"{defender}, who receives the bond of {format_amount(record.dispute.bond)}; the claim stands"
    stage.console.print(f"The chain decided for {outcome}, and an honest solver was paid for the task.")


def read_chain(client: Client) -> dict[str, Any]:
    head = client.head()
    return {
        "height": head.number,
        "finalized": client.finalized_number(),
        "state_root": "0x" + head.state_root.hex(),
        "genesis": "0x" + client.genesis_hash().hex(),
    }


def build_document(stage: Stage, client: Client, acts: tuple[Act, ...], record: DisputeRecord | None) -> dict[str, Any]:
    """The members of the JSON object that every story has; ``dispute`` is null where nobody disputed anything."""
    from solvent.cli.demo.stage import NAMES
    from solvent.cli.demo.story import findings

    slashes = [slash for act in acts for slash in act.task.slashes]
    return {
        "tasks": [
            {**task_document(act.name, act.task, NAMES), "accuracy": act.accuracy, "model": str(act.model)}
            for act in acts
        ],
        "dispute": None if record is None else dispute_document(record, slashes, NAMES),
        "whistleblower": [finding for act in acts for finding in findings(stage, act.name)],
        "chain": read_chain(client),
    }
