"""Command-line output (text, tables, JSON and errors) and the argument types for amounts, accounts and hashes.

A command exits with 0 on success, with 1 and one line on stderr on failure, and with 2 on wrong usage.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from typing import Any, NoReturn

import click
from rich.console import Console
from rich.table import Table

from solvent.amounts import format_amount as format_amount
from solvent.amounts import show_amount as show_amount
from solvent.outcomes import describe_failure as describe_failure
from solvent.runtime.crypto import derive_seed, from_ss58, public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.parameters import TOKEN

console = Console(highlight=False, width=None if sys.stdout.isatty() else 240)
"""Output to a pipe or a file is wide, so that ids are not wrapped."""


def fail(message: str) -> NoReturn:
    """End with one line on stderr and exit code 1."""
    click.echo(f"Error: {message}", err=True)
    sys.exit(1)


def warn(message: str) -> None:
    """Print a warning on stderr."""
    click.echo(f"Warning: {message}", err=True)


def print_json(document: Any) -> None:
    """Write one JSON document to stdout."""
    click.echo(json.dumps(document, indent=2, ensure_ascii=False))


def say(text: str) -> None:
    """Print a line without wrapping it, so that ids can be copied from it."""
    console.print(text, soft_wrap=True)


def print_table(title: str, columns: Sequence[str], rows: Sequence[Sequence[str]], console: Console = console) -> None:
    """Write a table; columns whose name starts with ``>`` are right-aligned."""
    table = Table(title=title or None, title_justify="left", header_style="bold", box=None, pad_edge=False)
    for column in columns:
        table.add_column(
            column.removeprefix(">"), justify="right" if column.startswith(">") else "left", overflow="fold"
        )
    for row in rows:
        table.add_row(*row)
    console.print(table)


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
    """The 32 bytes of a block's hash in hex."""

    name = "HASH"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        try:
            data = bytes.fromhex(str(value).removeprefix("0x"))
        except ValueError:
            data = b""
        if len(data) != 32:
            self.fail(f"{value!r} is not a block hash: expected 0x and 64 hex digits", param, ctx)
        return data


AMOUNT, ACCOUNT, HEX, BLOCK_HASH = AmountType(), AccountType(), HexType(), BlockHashType()
