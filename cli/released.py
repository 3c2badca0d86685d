"""Names of 0.4.0's commands that Solvent no longer uses. `solvent.moved` serves them from their old modules.

New code prints with `solvent.cli.output`, which escapes control characters, and gets ports from `solvent.cli.ports`.
"""

from __future__ import annotations

import socket
import sys
from contextlib import ExitStack

from rich.console import Console
from rich.markup import escape
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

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
