"""Names of 0.4.0's commands that Solvent no longer uses.

New code prints with `solvent.cli.output`, which escapes control characters, and gets ports from `solvent.cli.ports`.
"""

from __future__ import annotations

import socket
import sys
from contextlib import ExitStack
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any

from rich.console import Console
from rich.markup import escape
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from solvent.cli import dispute_report
from solvent.cli.demo.environment import DemoEnvironment
from solvent.cli.output import Printer, fail, show_amount
from solvent.cli.prompts import confirm

if TYPE_CHECKING:
    from solvent.cli.processes import ChildProcesses
    from solvent.client import Client
    from solvent.ml.submitter.pricing.offer import Offer
    from solvent.ml.submitter.tasks.private_tasks import Allowlist
    from solvent.runtime.dispute.records import Evidence
    from solvent.runtime.errors import SolventError
    from solvent.runtime.pallets.tasks import Task

BYTES_OF_UNIT = {"KiB": 1024, "MiB": 1024**2, "GiB": 1024**3, "TiB": 1024**4}

console = Console(highlight=False, width=None if sys.stdout.isatty() else 240)
"""Prints rich's markup on stdout."""


def plain(text: str) -> str:
    """Make untrusted text safe to print on `console`: one line, without control characters or markup."""
    return escape("".join(character if character.isprintable() else " " for character in text))


def progress_bar() -> Progress:
    """Create a progress bar on stderr. It is hidden unless stderr is a terminal."""
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    return Progress(*columns, console=Console(stderr=True), disable=not sys.stderr.isatty())


def free_ports(count: int) -> list[int]:
    """Return different TCP ports of 127.0.0.1 that are unused now. Another process may take them at any time."""
    with ExitStack() as sockets:
        probes = [sockets.enter_context(socket.socket()) for _ in range(count)]
        for probe in probes:
            probe.bind(("127.0.0.1", 0))
        return [int(probe.getsockname()[1]) for probe in probes]


def free_port() -> int:
    """Return one of `free_ports`."""
    return free_ports(1)[0]


def print_moves(console: Console, record: dispute_report.DisputeRecord, names: dispute_report.Names) -> None:
    """Print every move of a dispute."""
    dispute_report.show_moves(Printer.on(console), record, names)


def print_leaf(console: Console, evidence: Evidence, names: tuple[str, str]) -> None:
    """Print a dispute's final scalar operation."""
    dispute_report.show_leaf(Printer.on(console), evidence, names)


def print_payments(task: Task, names: dispute_report.Names | None = None, console: Console = console) -> None:
    """Print a task's payments, slashes and net cost."""
    from solvent.cli.task.report import show_payments

    show_payments(task, names, Printer.on(console))


def estimate_document(offer: Offer, chosen: Allowlist | None) -> dict[str, Any]:
    """Return a task's fees and terms as JSON, without the maximum, which depends on the transaction fees."""
    from solvent.cli.task.report import offer_document

    document = offer_document(offer, chosen, most=0)
    del document["maximum"]
    return document


def confirm_payment(most: int, is_confirmed: bool) -> None:
    """Exit unless the user agrees to pay up to ``most`` nano-SOLV."""
    if not is_confirmed and not confirm(f"Spend up to {show_amount(most, 'up')}?", "--yes submits without asking"):
        fail("nothing was submitted")


class Stage(DemoEnvironment):
    """The demo's environment with one of rich's consoles, and a fixed ``port`` for its node. Mutable."""

    def __init__(
        self,
        folder: Path,
        output: Path,
        console: Console,
        family: ChildProcesses,
        port: int | None = None,
        timings: dict[str, float] | None = None,
        began: float | None = None,
    ) -> None:
        self.console = console
        self.port = port or free_port()
        url = f"http://127.0.0.1:{self.port}"
        timings = {} if timings is None else timings
        began = monotonic() if began is None else began
        super().__init__(folder, output, Printer.on(console), family, url, timings, began)

    def start_node(self, *options: str) -> Client:
        return super().start_node("--rpc-port", str(self.port), *options)  # of two ports, the later one counts


def tell(
    console: Console, folder: Path, output: Path, story: str, steps: int, stay: bool, kept: bool
) -> dict[str, Any]:
    """Run a scenario of the demo, and return its JSON document."""
    from solvent.cli.demo.main import run_scenario

    return run_scenario(Printer.on(console), folder, output, story, steps, stay, kept)


def report_failure(console: Console, error: SolventError, as_json: bool) -> None:
    """Print the demo's error, and the end of the responsible process's log."""
    from solvent.cli.demo.main import show_failure

    show_failure(Printer.on(console), error, as_json)


def wait_for_visitor(console: Console, url: str, place: str) -> None:
    """Keep the demo's chain for its explorer, until Ctrl-C."""
    from solvent.cli.demo.main import keep_explorer_open

    keep_explorer_open(Printer.on(console), url, place)
