"""Commands that run until they are stopped, such as nodes and workers, and the streams that they log to.

They replace stdout and stderr for the rest of the process. So whatever writes there is covered: a library, a thread,
and the error that ends the command.
"""

from __future__ import annotations

import io
import os
import sys
import threading
import time
import traceback
from collections.abc import Sequence
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from types import TracebackType
from typing import IO, Any

import click

from solvent.cli.commands import Command, Group
from solvent.text.terminal import CONTINUATION, printable_json

LEVEL_PREFIXES = {"Error: ": "error", "Warning: ": "warning"}
"""How `solvent.cli.output` and click start a message, and its log level."""


class Service(Command):
    """A command with ``--log-format``. It outlives the reader of its log, and with ``json`` prints nothing else."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        asks_for_json = _asks_for_json(args)  # parsing consumes the list
        try:
            return super().parse_args(ctx, args)
        except click.ClickException:
            if asks_for_json or ctx.lookup_default("log_format") == "json":
                _print_only_json()
            raise

    def invoke(self, ctx: click.Context) -> Any:
        outlive_log_reader()
        if ctx.params["log_format"] == "json":
            _print_only_json()
        return super().invoke(ctx)


class ServiceGroup(Service, Group):
    """A `Service` that also has subcommands."""


def _asks_for_json(args: Sequence[str]) -> bool:
    return "--log-format=json" in args or ("--log-format", "json") in pairwise(args)


class _LossyFile(io.FileIO):
    """A file that drops what it cannot write: its pipe or terminal may be closed, or its disk full."""

    def write(self, data: Any, /) -> int:
        try:
            written: int | None = super().write(data)
        except OSError:
            written = None
        return len(data) if written is None else written


def outlive_log_reader() -> None:
    """Drop what cannot be written to stdout or stderr, instead of ending with an error."""
    sys.stdout = _ignore_write_errors(sys.stdout)
    sys.stderr = _ignore_write_errors(sys.stderr)


def _ignore_write_errors(stream: IO[str] | None) -> IO[str]:
    if stream is None:  # the process was started with this descriptor closed
        return Path(os.devnull).open("w", encoding="utf-8")
    try:
        file = _LossyFile(stream.fileno(), "w", closefd=False)
    except OSError:  # a stream in memory has no descriptor, and cannot fail
        return stream
    encoding = getattr(stream, "encoding", None)
    return io.TextIOWrapper(io.BufferedWriter(file), encoding, errors="replace", line_buffering=True)


def format_json_entry(created: float, level: str, logger: str, message: str, exception: str = "") -> str:
    """Return one line of a JSON log. ``created`` is in Unix seconds, and is written in RFC 3339, in UTC."""
    moment = datetime.fromtimestamp(created, UTC).isoformat(timespec="milliseconds")
    entry = {"time": moment.replace("+00:00", "Z"), "level": level, "logger": logger, "message": message}
    if exception:
        entry["exception"] = exception
    return printable_json(entry)


class JsonLines(io.TextIOBase):
    """A stream that writes each message as one line of a JSON log to ``target``. Mutable; any thread may write.

    A message ends with a write that ends in a line break.
    """

    def __init__(self, target: IO[str], level: str) -> None:
        self.target = target
        self._level = level
        self._pending = ""
        self._lock = threading.RLock()

    def fileno(self) -> int:
        return self.target.fileno()

    def write(self, text: str, /) -> int:
        with self._lock:
            self._pending += text
            if self._pending.endswith("\n"):
                # Styles are chosen when a printer is created, which may have been for a terminal.
                message = click.unstyle(self._pending).strip()
                self._pending = ""
                self._write_message(message.replace(f"\n{CONTINUATION}", "\n"))
        return len(text)

    def _write_message(self, message: str) -> None:
        for prefix, level in LEVEL_PREFIXES.items():
            if message.startswith(prefix):
                self.write_entry(level, message.removeprefix(prefix))
                return
        if message:
            self.write_entry(self._level, message)

    def write_entry(self, level: str, message: str, exception: str = "") -> None:
        """Write one line of the log."""
        self.target.write(format_json_entry(time.time(), level, "solvent", message, exception) + "\n")
        self.target.flush()


def get_log_stream(stream: IO[str]) -> IO[str]:
    """Return the stream below stdout or stderr, for a logger that formats its own lines."""
    return stream.target if isinstance(stream, JsonLines) else stream


def _print_only_json() -> None:
    errors = JsonLines(sys.stderr, "warning")

    def log_crash(kind: type[BaseException], error: BaseException, _: TracebackType | None) -> None:
        errors.write_entry("error", f"{kind.__name__}: {error}", "".join(traceback.format_exception(error)))

    sys.stdout = JsonLines(sys.stdout, "info")
    sys.stderr = errors
    sys.excepthook = log_crash
