"""Command-line output (text, tables, JSON and errors) and the argument types for amounts, accounts and hashes.

Commands print only through this module. It treats every string as text, never as markup, and escapes its control
characters, line breaks included. Pass several lines as several arguments, and use `Styled` for emphasis.

A command exits with 0 on success, with 1 and one line on stderr on failure, and with 2 on wrong usage.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import IO, Any, NoReturn, TypeVar

import click
from rich.console import Console
from rich.panel import Panel
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
from rich.table import Table
from rich.text import Text

from solvent.amounts import format_amount as format_amount
from solvent.amounts import show_amount as show_amount
from solvent.runtime.crypto import derive_seed, from_ss58, public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.parameters import TOKEN
from solvent.text.block_hashes import parse_block_hash
from solvent.text.terminal import break_lines, printable, printable_document, printable_json, printable_message

T = TypeVar("T")
MARGIN_WIDTH = 10


@dataclass(frozen=True)
class Styled:
    """Text in one of rich's styles, such as ``bold``, ``dim`` or ``red``."""

    text: str
    style: str


Line = str | Styled | tuple[str | Styled, ...]
"""A line or a table's cell. The parts of a tuple are joined without spaces."""


def _render(line: Line) -> Text:
    rendered = Text()
    for span in line if isinstance(line, tuple) else (line,):
        if isinstance(span, Styled):
            rendered.append(printable(span.text), span.style)
        else:
            rendered.append(printable(span))
    return rendered


class Printer:
    """Prints lines, tables and progress to ``file``, or else to the current stdout or stderr."""

    def __init__(
        self, file: IO[str] | None = None, *, stderr: bool = False, width: int | None = None, quiet: bool = False
    ) -> None:
        self._console = Console(file=file, stderr=stderr, width=width, quiet=quiet, highlight=False)

    @classmethod
    def on(cls, console: Console) -> Printer:
        """Return a printer that writes to one of rich's consoles."""
        printer = cls()
        printer._console = console
        return printer

    @property
    def file(self) -> IO[str]:
        return self._console.file

    @property
    def quiet(self) -> bool:
        return self._console.quiet

    def say(self, *lines: Line) -> None:
        """Print lines without wrapping them, so that ids can be copied from them."""
        self._console.print(Text("\n").join(map(_render, lines)), soft_wrap=True)

    def narrate(self, *paragraphs: Line, margin: str | None = None) -> None:
        """Print paragraphs, wrapped between words, with ``margin`` in a column to their left."""
        text = Text("\n").join(map(_render, paragraphs))
        if margin is None:
            self._console.print(text)
            return
        grid = Table.grid(padding=(0, 2))
        grid.add_column(width=MARGIN_WIDTH, style="dim")
        grid.add_column()
        grid.add_row(_render(margin), text)
        self._console.print(grid)

    def heading(self, title: str) -> None:
        """Print a title with a rule across the terminal."""
        self._console.rule(_render(Styled(title, "bold")), align="left")

    def table(self, title: str, columns: Sequence[str], rows: Sequence[Sequence[Line]]) -> None:
        """Print a table; columns whose name starts with ``>`` are right-aligned."""
        if title:  # rich would wrap it at the table's width, in the middle of an address
            self.say(Styled(title, "table.title"))
        table = Table(header_style="bold", box=None, pad_edge=False)
        for column in columns:
            header = _render(column.removeprefix(">"))
            table.add_column(header, justify="right" if column.startswith(">") else "left", overflow="fold")
        for row in rows:
            table.add_row(*map(_render, row))
        self._console.print(table)

    def panel(self, title: str, lines: Sequence[Line]) -> None:
        """Print lines in a frame."""
        body = Text("\n").join(map(_render, lines))
        self._console.print(Panel(body, title=_render(title), title_align="left", expand=False))

    @contextmanager
    def spinner(self, text: str) -> Iterator[None]:
        """Show ``text`` with a spinner while the block runs, on a terminal."""
        with self._console.status(_render(text)):
            yield


STDOUT = Printer(width=None if sys.stdout.isatty() else 240)
"""Output to a pipe or a file is wide, so that ids are not wrapped."""
STDERR = Printer(stderr=True)


def say(text: Line = "", *more_lines: Line, err: bool = False) -> None:
    """Print lines without wrapping them, on stdout, or on stderr with ``err``."""
    (STDERR if err else STDOUT).say(text, *more_lines)


def explain(*paragraphs: str) -> None:
    """Print prose on stdout, in lines of ordinary length. Empty paragraphs are left out."""
    for paragraph in filter(None, paragraphs):
        say(*break_lines(paragraph))


def print_table(
    title: str, columns: Sequence[str], rows: Sequence[Sequence[Line]], console: Console | None = None
) -> None:
    """Print a table, by default on stdout; columns whose name starts with ``>`` are right-aligned."""
    printer = STDOUT if console is None else Printer.on(console)
    printer.table(title, columns, rows)


def print_json(document: Any, indent: int | None = 2) -> None:
    """Print one JSON document on stdout; on one line if ``indent`` is None."""
    # JSON is UTF-8. In another encoding, such as that of a pipe on Windows, only ASCII has the same bytes.
    is_utf8 = (sys.stdout.encoding or "utf-8").lower() == "utf-8"
    click.echo(printable_json(document, indent) if is_utf8 else json.dumps(document, indent=indent))


def print_document(text: str) -> None:
    """Print a file's content, such as CSV or Markdown, on stdout. Its line breaks are kept."""
    click.echo(printable_document(text), nl=False)


def warn(message: str) -> None:
    """Print a warning on stderr."""
    click.echo(printable_message(f"Warning: {message}"), err=True)


def fail(message: str, *advice: str) -> NoReturn:
    """Print an error and any lines of ``advice`` on stderr, and exit with 1."""
    click.echo(printable_message(f"Error: {message}"), err=True)
    for line in advice:
        click.echo(printable(line), err=True)
    sys.exit(1)


@contextmanager
def progress_bar(title: str, total: int) -> Iterator[Callable[[int], None]]:
    """Show a bar on stderr, if that is a terminal. Yields a function that takes how much of ``total`` is done."""
    columns = (TextColumn("{task.description}", markup=False), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=Console(stderr=True), disable=not sys.stderr.isatty()) as progress:
        bar = progress.add_task(printable(title), total=total)
        yield lambda done: progress.update(bar, completed=done)


def with_progress_bar(title: str, items: Iterable[T], total: int) -> Iterator[T]:
    """Yield ``total`` items under a `progress_bar`."""
    with progress_bar(title, total) as advance:
        for done, item in enumerate(items, 1):
            yield item
            advance(done)


class AmountType(click.ParamType[int]):
    """An amount in SOLV with up to nine decimals, parsed into units without floating point."""

    name = "amount"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        whole, _, decimals = str(value).replace("_", "").partition(".")
        if not (whole + decimals).isascii() or not (whole + decimals).isdigit() or len(decimals) > 9:
            self.fail(
                f"{value!r} is not an amount in SOLV such as 1.5 (no unit or commas, at most nine decimals)", param, ctx
            )
        units = int(whole or "0") * TOKEN + int(decimals.ljust(9, "0") or "0")
        if units >= 2**63:
            self.fail(f"{value} SOLV is too large: an amount must be below 2^63 units", param, ctx)
        return units


class AccountType(click.ParamType[bytes]):
    """An SS58 address, 0x and 64 hex digits, or a development account such as //Bob."""

    name = "account"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        if isinstance(value, bytes):
            return value
        try:
            if value.startswith("//"):
                return public_key(derive_seed(value))
            if value.startswith("0x") and len(value) == 66:
                return bytes.fromhex(value[2:])
            if " " in value.strip():
                self.fail(
                    "expected an address, but this looks like a mnemonic; enter a mnemonic only where a secret is "
                    "required"
                )
            return from_ss58(value)
        except (SolventError, ValueError) as error:
            hint = (
                f"; a development account is written //{value.title()}" if value.isalpha() and len(value) < 20 else ""
            )
            self.fail(f"{error}{hint}", param, ctx)


class HexType(click.ParamType[bytes]):
    """Bytes as 0x hex."""

    name = "hex"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        if isinstance(value, bytes):
            return value
        try:
            return bytes.fromhex(value.removeprefix("0x"))
        except ValueError:
            self.fail(f"{value!r} is not hex", param, ctx)


class BlockHashType(click.ParamType[bytes]):
    """The 32 bytes of a block's hash in hex, also in the quotes with which ``solvent rpc call`` prints it."""

    name = "HASH"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        data = parse_block_hash(str(value))
        if data is None:
            self.fail(f"{value!r} is not a block hash: expected 0x and 64 hex digits", param, ctx)
        return data


AMOUNT, ACCOUNT, HEX, BLOCK_HASH = AmountType(), AccountType(), HexType(), BlockHashType()
