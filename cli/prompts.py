"""Interactive prompts, with an actionable error when there is no terminal, as in a script or a service."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

import click

from solvent.cli.output import say
from solvent.ml.progress import interrupting
from solvent.runtime.errors import SolventError
from solvent.text.terminal import printable

NAME_PASSWORD_FILE = "put the password in a file and pass it with --password-file"


class CannotPrompt(SolventError):
    """Standard input ended at a prompt. The message says how to avoid the prompt."""


@contextmanager
def _answered_or(instead: str) -> Iterator[None]:
    try:
        yield
    except click.Abort:
        if sys.stdin.isatty():  # a person has broken off
            raise
        say(err=True)
        raise CannotPrompt(f"cannot prompt without a terminal: {instead}") from None


def prompt_hidden(what: str, instead: str, is_new: bool = False) -> str:
    """Prompt for a hidden line, twice if ``is_new``. Raises `CannotPrompt` with the advice ``instead``."""
    with _answered_or(instead):
        return str(click.prompt(printable(what), hide_input=True, confirmation_prompt=is_new))


def confirm(question: str, instead: str) -> bool:
    """Ask a yes/no question. Raises `CannotPrompt` with the advice ``instead``."""
    with _answered_or(instead), interrupting():
        return click.confirm(printable(question))
