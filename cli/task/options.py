"""Options and arguments that commands about tasks share, and how these become values of `solvent.ml.submitter`."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from inspect import signature
from pathlib import Path
from typing import Any, TypeVar

import click

from solvent.cli.examples import EXAMPLES
from solvent.cli.output import fail
from solvent.client import Client
from solvent.errors import ClientError
from solvent.ml.progress import reporting
from solvent.ml.submitter.errors import AlreadyCompiled, DoesNotFit, NotMeasurable, StartMissing, TooDear, WrongRequest
from solvent.ml.submitter.names import TASK_ID, find_task

Value = TypeVar("Value")

OPTIONS = {
    "continues": "--continue",
    "fine_tunes": "--fine-tune",
    "start_urls": "--start-url",
    "readers": "--for",
    "account": "--suri",
    "accuracy": "--stop-at",
    "loss": "--stop-below",
}
"""Arguments whose options have other names."""
NAMING = (AlreadyCompiled, DoesNotFit, NotMeasurable, StartMissing, TooDear, WrongRequest)
"""Errors that name arguments."""


class TaskType(click.ParamType[bytes]):
    """A task's name, or its id in hexadecimal."""

    name = "task"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        if isinstance(value, bytes):
            return value
        if TASK_ID.fullmatch(value):
            return bytes.fromhex(value.removeprefix("0x"))
        url = ctx.params.get("url") if ctx is not None else None
        try:
            with Client(url, patience=0.0) if url else nullcontext() as client:
                return find_task(value, client)
        except (ClientError, WrongRequest) as error:
            self.fail(name_options(error), param, ctx)


class TaskOrStateType(TaskType):
    """A task id, or a state file."""

    name = "task|file"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if isinstance(value, str) and Path(value).is_file():
            return Path(value)
        try:
            return super().convert(value, param, ctx)
        except click.BadParameter:
            self.fail(f"{value!r} is neither a file here, nor a task's name or id (0x and 64 hex digits)", param, ctx)


class ExistingPath(click.Path):
    """A path that exists. For a missing example, the error says how to get it."""

    def __init__(self, dir_okay: bool = True) -> None:
        super().__init__(exists=True, dir_okay=dir_okay, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = Path(value)
        if path.parent == Path("examples") and path.name in EXAMPLES and not path.exists():
            self.fail(f"{value} does not exist. `solvent examples` copies it here.", param, ctx)
        return super().convert(value, param, ctx)


class SourceType(ExistingPath):
    """A file or folder that exists, or the URL of a folder that ``task compile --out`` wrote."""

    name = "source"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value if "://" in str(value) else super().convert(value, param, ctx)


def _hide_progress(context: click.Context, _: click.Parameter, as_json: bool) -> bool:
    """Keep progress lines out of what a program reads; a terminal still shows them."""
    if as_json and not sys.stderr.isatty():
        context.with_resource(reporting(lambda _: None))
    return as_json


TASK_ARGUMENT = click.argument("name", metavar="TASK", type=TaskType())
JSON = click.option("--json", "as_json", is_flag=True, callback=_hide_progress, help="Print one JSON document.")
STEPS = click.option("--steps", type=click.IntRange(1), help="Training steps, in place of the file's STEPS.")
BATCH_SIZE = click.option("--batch-size", type=click.IntRange(1), help="Samples a step, else the file's BATCH_SIZE.")
OUTPUT_FILE = click.Path(dir_okay=False, path_type=Path)
model_option = partial(click.option, "--out", type=OUTPUT_FILE, default=Path("model.safetensors"), show_default=True)
threads_option = partial(click.option, "--threads", default=2, show_default=True, type=click.IntRange(1, 256))


def take(kind: type[Value], options: dict[str, Any], **others: Any) -> Value:
    """A value made of the options that are named as its fields, which are taken out of ``options``, and of others."""
    names = [name for name in signature(kind).parameters if name in options]
    return kind(**{name: options.pop(name) for name in names}, **others)


@contextmanager
def in_options() -> Iterator[None]:
    """Let errors name options where they name arguments: what contradicts itself is wrong usage."""
    try:
        yield
    except WrongRequest as error:
        raise click.UsageError(name_options(error)) from None
    except (AlreadyCompiled, NotMeasurable, TooDear) as error:
        fail(name_options(error))
    except (DoesNotFit, StartMissing) as error:
        error.args = (name_options(error),)
        raise


def name_options(error: BaseException) -> str:
    """What an error says, with the options in place of the arguments that it names. What a user's own code or a node
    has said stays as it is."""

    def name(found: re.Match[str]) -> str:
        option = OPTIONS.get(found[1], "--" + found[1].replace("_", "-"))
        return f"{option} {found[2]}" if found[2] else option

    return re.sub(r"`(\w+)(?:=(\w+))?`", name, str(error)) if isinstance(error, NAMING) else str(error)
