"""Running a function of a benchmark in its own process, with a pipe to it.

Commands of ``solvent`` are started with `solvent.cli.processes.ChildProcesses` instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from multiprocessing import get_context
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Any, Literal


def start_helper(
    target: Callable[..., None],
    *arguments: object,
    method: Literal["fork", "forkserver"] = "forkserver",
    daemon: bool | None = None,
) -> tuple[BaseProcess, Connection]:
    """Start ``target(connection, *arguments)``, and return its process and the other end of the connection.

    With ``forkserver``, the process begins with the target's module imported, and without this process's threads.
    """
    context: Any = get_context(method)
    if method == "forkserver":
        context.set_forkserver_preload([target.__module__])
    parent_end, child_end = context.Pipe()
    process = context.Process(target=target, args=(child_end, *arguments), daemon=daemon)
    process.start()
    child_end.close()  # or the parent would never see the end of the pipe when the child exits
    return process, parent_end


def requests(connection: Connection) -> Iterator[tuple[str, tuple[Any, ...]]]:
    """Yield the parent's requests, as (method, arguments), until it disconnects."""
    while True:
        try:
            yield connection.recv()
        except EOFError:
            return
