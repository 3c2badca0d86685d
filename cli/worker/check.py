"""``solvent worker check``: a command for each role, with the role's own options."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from copy import copy
from pathlib import Path
from typing import Any

import click

from solvent.cli.checks import print_checks
from solvent.cli.commands import Command
from solvent.cli.worker.cluster import require_cluster_options


class SolverFirst(click.Group):
    """A command group whose default subcommand is ``solver``."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert ``solver`` if no role is given."""
        is_named = bool(args) and (args[0] in self.commands or args[0] == "--help")
        return super().parse_args(ctx, args if is_named else ["solver", *args])


def build_check(roles: Iterable[click.Command], work_dir: Callable[[], Path]) -> click.Group:
    """Build the ``check`` group for these roles. ``work_dir`` returns the default of ``--work-dir``."""

    @click.group(cls=SolverFirst)
    def check() -> None:
        """Check that a worker can earn here, before it pays anything.

        Checks the key, balance, price, node, clock, disk and memory, and that the kernels are bit-exact and fast
        enough. States what an outage or a bug can cost. Takes the worker's own options, as in `solvent worker check
        verifier --config verifier.toml`; the default role is solver. Changes nothing. Exits with 1 if it finds a
        problem.
        """

    for role in roles:
        check.add_command(_check_of(role, work_dir))
    return check


def _check_of(role: click.Command, work_dir: Callable[[], Path]) -> click.Command:
    """Build a role's check command, with the role's options, all of them optional."""

    def look(as_json: bool, **options: Any) -> None:
        from solvent.cli.worker.readiness import check_worker

        require_cluster_options(options)
        checks = check_worker(str(role.name), options, options["work_dir"] or work_dir())
        print_checks(checks, f"solvent worker {role.name}", as_json)

    params = [copy(param) for param in role.params]
    for param in params:
        param.required = False
    as_json = click.Option(["--json", "as_json"], is_flag=True, help="Print JSON.")
    sections = role.sections if isinstance(role, Command) else None
    summary = f"Check a {role.name}'s setup."
    return Command(role.name, callback=look, params=[*params, as_json], help=summary, sections=sections)
