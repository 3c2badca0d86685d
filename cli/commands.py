"""Click's commands and groups, with headings in ``--help``."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

Sections = Mapping[str, Sequence[str]]
"""A heading in ``--help`` -> the flags or subcommands under it, in order."""


class Command(click.Command):
    """A command whose help lists its options under the headings of ``sections``. Any other option follows them.

    Commands with some of the same options can share their ``sections``: flags that a command lacks are skipped.
    """

    def __init__(self, *arguments: Any, sections: Sections | None = None, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.sections = sections or {}

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows = {}
        for parameter in self.get_params(ctx):
            record = parameter.get_help_record(ctx)
            if isinstance(parameter, click.Option) and record is not None:
                rows[parameter.opts[0]] = record
        self._write_sections(formatter, rows, "Options")

    def _write_sections(self, formatter: click.HelpFormatter, rows: Mapping[str, tuple[str, str]], kind: str) -> None:
        """Write each row under the heading that lists its name, and the remaining ones under ``kind``."""
        remaining = dict(rows)
        tables = {}
        for heading, names in self.sections.items():
            tables[heading] = [remaining.pop(name) for name in names if name in remaining]
        last_heading = f"Other {kind.lower()}" if any(tables.values()) else kind
        tables[last_heading] = list(remaining.values())
        for heading, table in tables.items():
            if table:
                with formatter.section(heading):
                    formatter.write_dl(table)


class Group(Command, click.Group):
    """A group whose ``sections`` may also name subcommands."""

    command_class = Command

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_options(ctx, formatter)
        self.format_commands(ctx, formatter)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows = {name: (name, self.summarize(name)) for name in self.list_commands(ctx)}
        self._write_sections(formatter, rows, "Commands")

    def summarize(self, name: str) -> str:
        """Return a subcommand's line in the help."""
        return self.commands[name].get_short_help_str(limit=sys.maxsize)
