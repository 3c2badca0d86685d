"""Options and arguments that the task commands share, and their conversion to a `Request`."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from inspect import signature
from pathlib import Path
from typing import Any, TypeVar

import click
from click import option
from click.core import ParameterSource

from solvent.amounts import format_amount
from solvent.cli.examples import EXAMPLES
from solvent.cli.options import NODE_URL, Decorator, combine
from solvent.cli.output import ACCOUNT, AMOUNT, fail
from solvent.cli.paths import UserPath
from solvent.cli.suri import signer_option
from solvent.cli.url_options import take_url_policy, url_options
from solvent.client import Client
from solvent.errors import ClientError
from solvent.machine.directories import expand_home
from solvent.machine.resources import MAX_THREADS
from solvent.ml.progress import breaking_silence, reporting
from solvent.ml.submitter import Hosting, Request, Start, option_declarations
from solvent.ml.submitter.accounting.task_names import TASK_ID, find_task
from solvent.ml.submitter.errors import (
    AlreadyCompiled,
    BudgetExceeded,
    IncompatibleStart,
    InvalidRequest,
    KnownDifference,
    NotMeasurable,
    StartMissing,
)
from solvent.ml.submitter.request import TASK_OPTIONS
from solvent.ml.training.differences import Kind
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets.groups import is_name

Value = TypeVar("Value")

IRREGULAR_FLAGS = {
    "continues": "--continue",
    "fine_tunes": "--fine-tune",
    "start_urls": "--start-url",
    "account": "--from",
    "accuracy": "--stop-at",
    "loss": "--stop-below",
    **{name: declaration.flag for name, declaration in TASK_OPTIONS.items() if declaration.flag},
}
"""The flags that are not named after their Python arguments."""
ARGUMENT_ERRORS = (
    AlreadyCompiled,
    IncompatibleStart,
    NotMeasurable,
    StartMissing,
    BudgetExceeded,
    InvalidRequest,
    KnownDifference,
)
"""Errors whose messages name Python arguments."""
SECTIONS = {
    "Payment": ("--from", "--budget", "--price-limit", "--yes"),
    "Sweep": ("--set",),
    "Evaluation": ("--weights", "--dataset"),
    "Training and data": ("--data", "--steps", "--batch-size", "--seed", "--until", "--for", "--public", "--accept"),
    "Model archive": ("--loss", "--optimizer", "--learning-rate", "--momentum", "--weight-decay", "--reinitialize"),
    "Parts and early stopping": ("--part", "--stop-at", "--stop-below"),
    "Data-parallel training": ("--parallel", "--rounds", "--merge"),
    "Warm start": ("--continue", "--fine-tune", "--first-step"),
    "Verification": (
        *("--assurance", "--value", "--verifiers", "--audits", "--checkpoint-interval"),
        *("--mode", "--precision", "--tau-max"),
    ),
    "Deadlines": ("--training-blocks", "--challenge-blocks", "--min-speed"),
    "Hosted files": ("--data-url", "--start-url", "--allow-url", "--ipfs-gateway", "--s3-endpoint"),
    "Output": ("--out", "--model", "--state", "--certify", "--include-data", "--verbose", "--json"),
}
"""The headings in the help of the long task commands."""


class TaskType(click.ParamType[bytes]):
    """A task's name, or its id in hexadecimal. ``for_weights`` is that of `find_task`."""

    name = "task"

    def __init__(self, for_weights: bool = False) -> None:
        self.for_weights = for_weights

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        if isinstance(value, bytes):
            return value
        url = ctx.params.get("url") if ctx is not None else None
        try:
            if not url or TASK_ID.fullmatch(value):  # an id needs no node
                return find_task(value, None, self.for_weights)
            with Client(url, patience=0.0) as client:
                return find_task(value, client, self.for_weights)
        except (ClientError, InvalidRequest) as error:
            self.fail(name_options(error), param, ctx)


class TaskOrStateType(TaskType):
    """A task id, or a state file."""

    name = "task|file"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if isinstance(value, str) and expand_home(value).is_file():
            return expand_home(value)
        try:
            return super().convert(value, param, ctx)
        except click.BadParameter:
            self.fail(
                f"{value!r} is neither an existing file nor a task's name or id (0x and 64 hex digits)", param, ctx
            )


class ExistingPath(UserPath):
    """A path that exists. For a missing example, the error says how to get it."""

    def __init__(self, dir_okay: bool = True) -> None:
        super().__init__(exists=True, dir_okay=dir_okay)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = Path(value)
        if path.parent == Path("examples") and path.name in EXAMPLES and not path.exists():
            self.fail(f"{value} does not exist. `solvent examples` copies it here.", param, ctx)
        return super().convert(value, param, ctx)


class SourceType(ExistingPath):
    """A file or folder that exists, or the URL of a folder that ``task compile --out`` wrote."""

    name = "source"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        import_module("solvent.ml.training.bundle")  # report a missing library before a missing node
        if "://" in str(value):
            return value
        return super().convert(value, param, ctx)


class ReaderType(click.ParamType[str]):
    """An account, or the name of a group."""

    name = "worker"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if is_name(str(value)):
            return str(value)
        return to_ss58(ACCOUNT.convert(value, param, ctx))


class CountOr(click.ParamType[int | str]):
    """A positive integer, or one word."""

    def __init__(self, word: str) -> None:
        self.word = word
        self.name = f"N|{word}"

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        return self.name

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        if value == self.word:
            return self.word
        if not str(value).isdecimal() or int(value) == 0:
            self.fail(f"{value!r} is neither a positive integer nor {self.word!r}", param, ctx)
        return int(value)


def _hide_progress(context: click.Context, _: click.Parameter, as_json: bool) -> bool:
    """Keep progress lines out of what a program reads; a terminal still shows them, and so does a log file."""
    if as_json and not sys.stderr.isatty():
        context.with_resource(reporting(lambda _: None))
    context.with_resource(breaking_silence())
    return as_json


def _format_solv(context: click.Context, parameter: click.Parameter, units: int | None) -> str | None:
    """Return an amount as `Request` reads it: in SOLV, without commas."""
    return None if units is None else format_amount(units).replace(",", "")


def if_given(context: click.Context, parameter: click.Parameter, value: Value) -> Value | None:
    """Return an option's value, or None if it is only the default."""
    is_default = context.get_parameter_source(str(parameter.name)) is ParameterSource.DEFAULT
    return None if is_default else value


def take(kind: type[Value], options: dict[str, Any], **others: Any) -> Value:
    """Build a ``kind`` from the options named like its fields, and remove those from ``options``."""
    names = [name for name in signature(kind).parameters if name in options]
    arguments = {name: options.pop(name) for name in names}
    return kind(**arguments, **others)


def take_request(options: dict[str, Any], file: Path | str) -> Request:
    """Build the request for ``file``, and remove its options from ``options``."""
    folder_url = file if isinstance(file, str) else ""  # `SourceType` leaves only a URL as text
    hosting = take(Hosting, options, folder=folder_url, reach=take_url_policy(options))
    start = take(Start, options)
    return take(Request, options, start=start, hosting=hosting)


@contextmanager
def in_options() -> Iterator[None]:
    """Make errors name options instead of Python arguments. An `InvalidRequest` becomes a usage error."""
    try:
        yield
    except InvalidRequest as error:
        raise click.UsageError(name_options(error)) from None
    except (AlreadyCompiled, NotMeasurable, BudgetExceeded, KnownDifference) as error:
        fail(name_options(error))
    except (IncompatibleStart, StartMissing) as error:
        error.args = (name_options(error),)
        raise


def name_options(error: BaseException) -> str:
    """Return an error's message with options in place of arguments. Text from user code or a node is unchanged."""
    if not isinstance(error, ARGUMENT_ERRORS):
        return str(error)

    def as_option(match: re.Match[str]) -> str:
        argument, value = match.groups()
        return f"{_flag_of(argument)} {value}" if value not in (None, "True") else _flag_of(argument)

    return re.sub(r'`(\w+)(?:="?(\w+)"?)?`', as_option, str(error))


def _flag_of(argument: str) -> str:
    return IRREGULAR_FLAGS.get(argument, "--" + argument.replace("_", "-"))


COUNT = click.IntRange(1)
OUTPUT_FILE = UserPath(dir_okay=False)
TASK_ARGUMENT = click.argument("name", metavar="TASK", type=TaskType())
VERBOSE = option("--verbose", is_flag=True, help="Also print the program's steps, its gas and its runtime version.")
JSON = option("--json", "as_json", is_flag=True, callback=_hide_progress, help="Print one JSON document.")
STEPS = option("--steps", type=COUNT, help="Train for this many steps. Default: the file's STEPS.")
BATCH_SIZE = option("--batch-size", type=COUNT, help="Use this many samples per step. Default: the file's BATCH_SIZE.")
ACCEPT = option(
    "--accept",
    type=click.Choice([kind.value for kind in Kind]),
    multiple=True,
    help="Allow this known difference from the file's own code; repeatable.",
)
model_option = partial(option, "--out", type=OUTPUT_FILE, default=Path("model.safetensors"), show_default=True)
threads_option = partial(option, "--threads", default=2, show_default=True, type=click.IntRange(1, MAX_THREADS))
task_command = combine(TASK_ARGUMENT, NODE_URL, JSON)
"""The parameters of a command about one task on chain."""
model_command = combine(click.argument("name", metavar="TASK", type=TaskType(for_weights=True)), NODE_URL, JSON)
"""The parameters of a command about a task's model. A run stands for the weights that it ended with."""


def start_options(start: TaskType) -> Decorator:
    """Return the options for the fields of a `Start`. ``start`` is the type of what can be continued."""
    continues = (
        "Start from this settled task's final state, including the optimizer. With the same file, the schedule "
        "resumes where that task stopped; otherwise at --first-step, by default 0."
    )
    fine_tunes = (
        "Start from this settled task's weights where names and shapes match. The other weights and the optimizer "
        "are initialized from scratch."
    )
    return combine(
        option("--continue", "continues", type=start, help=continues),
        option("--fine-tune", "fine_tunes", type=type(start)(for_weights=True), help=fine_tunes),
        option("--first-step", type=click.IntRange(0), help="Start at this step of the schedule, with --continue."),
        option("--until", type=COUNT, help="Stop at this step of the schedule; --continue can train the rest later."),
        in_options(),
    )


def _declared_option(name: str) -> Decorator:
    """Return the click option that a field of `Request` declares."""
    declaration = TASK_OPTIONS[name]
    settings = _parser_settings(declaration.values)
    default = getattr(Request, name)
    if declaration.shown_default is not None:
        flag_default, text = declaration.shown_default
        settings.update(default=flag_default, show_default=text, callback=if_given)
    elif default not in (None, (), False):
        settings.update(default=default, show_default=True)
    return option(_flag_of(name), name, help=declaration.help, metavar=declaration.metavar, **settings)


def declared_options(names: Iterable[str]) -> Decorator:
    """Return the click options of some fields of `Request`."""
    return combine(*map(_declared_option, names))


def _parser_settings(values: option_declarations.Values) -> dict[str, Any]:
    """Return the arguments of `click.option` that parse these values."""
    match values:
        case option_declarations.Count():
            return {"type": COUNT}
        case option_declarations.CountOrWord(word):
            return {"type": CountOr(word)}
        case option_declarations.OneOf(choices):
            return {"type": click.Choice(choices)}
        case option_declarations.Between(minimum, maximum):
            if isinstance(minimum, int) and isinstance(maximum, int):
                return {"type": click.IntRange(minimum, maximum)}
            return {"type": click.FloatRange(minimum, maximum)}
        case option_declarations.Switch():
            return {"is_flag": True}
        case option_declarations.Number():
            return {"type": float}
        case option_declarations.Amount():
            return {"type": AMOUNT, "callback": _format_solv}
        case option_declarations.Workers():
            return {"type": ReaderType(), "multiple": True}
    raise TypeError(f"{type(values).__name__} has no parser: add a case for it here")


task_options = combine(
    start_options(TaskType()),
    url_options,
    click.argument("file", type=SourceType()),
    STEPS,
    BATCH_SIZE,
    declared_options(TASK_OPTIONS),
    NODE_URL,
    JSON,
)
"""The parameters of a command that prices a task. `take_request` reads them."""
PAYER = signer_option("Pay from this account.")
BUDGET = option(
    "--budget",
    type=AMOUNT,
    help="The most that may leave the account, in SOLV, transaction fees included. If the quote is higher, nothing is "
    "submitted.",
)
YES = option("--yes", is_flag=True, help="Do not ask for confirmation. --json implies it.")
paying_options = combine(
    PAYER,
    option("--data-url", "data_urls", multiple=True, help="URL of data.safetensors, instead of an upload; repeatable."),
    BUDGET,
    YES,
)
