"""Options and arguments that the task commands share, and their conversion to a `Request`."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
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
from solvent.cli.suri import SURI_HELP
from solvent.cli.url_options import take_reach, url_options
from solvent.client import Client
from solvent.errors import ClientError
from solvent.machine.directories import expand_home
from solvent.ml.progress import reporting
from solvent.ml.submitter import Hosting, Request, Start
from solvent.ml.submitter.engine.task_names import TASK_ID, find_task
from solvent.ml.submitter.errors import (
    AlreadyCompiled,
    BudgetExceeded,
    IncompatibleStart,
    InvalidRequest,
    NotMeasurable,
    StartMissing,
)
from solvent.ml.submitter.pricing.market import DEFAULT_PRICE_LIMIT
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets.groups import is_name
from solvent.runtime.pallets.tasks import EXACT, FULL, SAMPLED, TOLERANT
from solvent.runtime.vm.tolerance import PRECISIONS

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
"""Python arguments whose options have different names."""
NAMING = (AlreadyCompiled, IncompatibleStart, NotMeasurable, StartMissing, BudgetExceeded, InvalidRequest)
"""Errors whose messages name Python arguments."""


class TaskType(click.ParamType[bytes]):
    """A task's name, or its id in hexadecimal."""

    name = "task"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        if isinstance(value, bytes):
            return value
        url = ctx.params.get("url") if ctx is not None and not TASK_ID.fullmatch(value) else None
        try:
            with Client(url, patience=0.0) if url else nullcontext() as client:
                return find_task(value, client)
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
        return value if "://" in str(value) else super().convert(value, param, ctx)


class ReaderType(click.ParamType[str]):
    """An account, or the name of a group."""

    name = "worker"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        return str(value) if is_name(str(value)) else to_ss58(ACCOUNT.convert(value, param, ctx))


class CountOr(click.ParamType[int | str]):
    """A positive integer, or one word."""

    def __init__(self, word: str) -> None:
        self.word, self.name = word, f"N|{word}"

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        return self.name

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        if value != self.word and not (str(value).isdecimal() and int(value) > 0):
            self.fail(f"{value!r} is neither a positive integer nor {self.word!r}", param, ctx)
        return self.word if value == self.word else int(value)


def _hide_progress(context: click.Context, _: click.Parameter, as_json: bool) -> bool:
    """Keep progress lines out of what a program reads; a terminal still shows them."""
    if as_json and not sys.stderr.isatty():
        context.with_resource(reporting(lambda _: None))
    return as_json


def _write_solv(context: click.Context, parameter: click.Parameter, units: int | None) -> str | None:
    """Return an amount as `Request` reads it: in SOLV, without commas."""
    return None if units is None else format_amount(units).replace(",", "")


def if_given(context: click.Context, parameter: click.Parameter, value: Value) -> Value | None:
    """Return an option's value, or None if it is only the default."""
    return None if context.get_parameter_source(str(parameter.name)) is ParameterSource.DEFAULT else value


def take(kind: type[Value], options: dict[str, Any], **others: Any) -> Value:
    """Build a ``kind`` from the options named like its fields, and remove those from ``options``."""
    names = [name for name in signature(kind).parameters if name in options]
    return kind(**{name: options.pop(name) for name in names}, **others)


def take_request(options: dict[str, Any], file: Path | str) -> Request:
    """Build the request for ``file``, and remove its options from ``options``."""
    hosting = take(Hosting, options, folder=file if isinstance(file, str) else "", reach=take_reach(options))
    return take(Request, options, start=take(Start, options), hosting=hosting)


@contextmanager
def in_options() -> Iterator[None]:
    """Make errors name options instead of Python arguments. A `InvalidRequest` becomes a usage error."""
    try:
        yield
    except InvalidRequest as error:
        raise click.UsageError(name_options(error)) from None
    except (AlreadyCompiled, NotMeasurable, BudgetExceeded) as error:
        fail(name_options(error))
    except (IncompatibleStart, StartMissing) as error:
        error.args = (name_options(error),)
        raise


def name_options(error: BaseException) -> str:
    """Return an error's message with options in place of arguments. Text from user code or a node is unchanged."""

    def name(found: re.Match[str]) -> str:
        flag = OPTIONS.get(found[1], "--" + found[1].replace("_", "-"))
        return f"{flag} {found[2]}" if found[2] else flag

    return re.sub(r"`(\w+)(?:=(\w+))?`", name, str(error)) if isinstance(error, NAMING) else str(error)


COUNT = click.IntRange(1)
OUTPUT_FILE = UserPath(dir_okay=False)
TASK_ARGUMENT = click.argument("name", metavar="TASK", type=TaskType())
JSON = option("--json", "as_json", is_flag=True, callback=_hide_progress, help="Print one JSON document.")
STEPS = option("--steps", type=COUNT, help="Train for this many steps. Default: the file's STEPS.")
BATCH_SIZE = option("--batch-size", type=COUNT, help="Use this many samples per step. Default: the file's BATCH_SIZE.")
model_option = partial(option, "--out", type=OUTPUT_FILE, default=Path("model.safetensors"), show_default=True)
threads_option = partial(option, "--threads", default=2, show_default=True, type=click.IntRange(1, 256))
task_command = combine(TASK_ARGUMENT, NODE_URL, JSON)
"""The parameters of a command about one task on chain."""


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
        option("--fine-tune", "fine_tunes", type=start, help=fine_tunes),
        option("--first-step", type=click.IntRange(0), help="Start at this step of the schedule, with --continue."),
        option("--until", type=COUNT, help="Stop at this step of the schedule; --continue can train the rest later."),
        in_options(),
    )


task_options = combine(
    start_options(TaskType()),
    url_options,
    click.argument("file", type=SourceType()),
    STEPS,
    BATCH_SIZE,
    option(
        "--checkpoint-interval", type=COUNT,
        help="Steps per segment; at least 2 in exact mode. Default: 10 to 100 segments; 10 steps if tolerant.",
    ),
    option(
        "--mode", default=EXACT, show_default=True, type=click.Choice((EXACT, TOLERANT)),
        help="exact: replays must match bit for bit. tolerant: PyTorch's own kernels, verified within --tau-max.",
    ),
    option("--precision", type=click.Choice(PRECISIONS), help="Matmul precision in tolerant mode. Default: bf16."),
    option(
        "--tau-max", type=click.FloatRange(1e-9, 1),
        help="Maximum relative error per segment in tolerant mode: distance from the exact replay, divided by the "
        "size of the segment's update. Default: 0.01 for fp32, 0.1 for tf32, 0.3 for bf16.",
    ),
    option(
        "--audits", type=COUNT,
        help="Segments that each verifier replays, besides the initialization. Default: 3, or as many as the "
        "minimum stake needs to deter cheating. With fewer, the solver must stake more. With --assurance full: "
        "those on which each verifier is checked.",
    ),
    option(
        "--verifiers", default=1, show_default=True, type=COUNT,
        help="Number of verifiers that audit the task. If their stake would keep ordinary bonds out, the same "
        "audits are divided among more.",
    ),
    option(
        "--assurance", type=click.Choice((SAMPLED, FULL)),
        help="sampled: a few segments are replayed. full: all are, divided among --verifiers, for a little over "
        "twice the training's fee. Default: sampled, unless --value is cheaper with full.",
    ),
    option(
        "--value", type=AMOUNT, callback=_write_solv,
        help="What tampering with the model might be worth, in SOLV. The solver's stake and the audits are sized so "
        "that it loses on average.",
    ),
    option(
        "--price-limit", default=DEFAULT_PRICE_LIMIT, show_default="the market price, at most 100", type=COUNT,
        callback=if_given, help="Maximum gas price in nano-SOLV. A tiny task also covers its workers' transactions.",
    ),
    option("--training-blocks", type=COUNT, help="Blocks until the proof is due. Default: 5000, or 3 x the minimum."),
    option(
        "--challenge-blocks", type=CountOr("replay"),
        help="Ask for a longer challenge window, and pay the workers for the wait. replay: long enough for `task "
        "verify` to replay every segment on one slow core.",
    ),
    option(
        "--min-speed", type=float, metavar="GFLOPS",
        help="Draw only workers that promise this many GFLOP/s; deadlines and the challenge window shrink with it. "
        "Default: none, or the least that a large task needs.",
    ),
    option("--seed", type=click.IntRange(0, 2**64 - 1), help="Seed for weights and sample order. Default: random."),
    NODE_URL,
    JSON,
    option(
        "--for", "readers", multiple=True, type=ReaderType(), metavar="WORKER",
        help="Make the task private: only you and this worker (repeatable) or group can read the data and the model.",
    ),
)  # fmt: skip
paying_options = combine(
    option("--suri", required=True, help=f"Secret of the paying account: {SURI_HELP}."),
    option("--data-url", "data_urls", multiple=True, help="URL of data.safetensors, instead of an upload; repeatable."),
    option("--budget", type=AMOUNT, help="The most that may leave the account, in SOLV, transaction fees included."),
    option(
        "--max-fee",
        type=AMOUNT,
        help="The older cap, in SOLV: on the escrow of one task, or the fees of the parts. Transaction fees come on "
        "top, except for a sweep and with --parallel.",
    ),
    option("--yes", is_flag=True, help="Do not ask for confirmation."),
)
