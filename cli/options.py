"""Click options and helpers shared by several subcommands."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from dataclasses import fields
from functools import wraps
from ipaddress import ip_address
from typing import Any

import click

from solvent.machine.sizes import InvalidSize, parse_size

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]
"""An option or argument of click, or several of them."""


def combine(*options: Decorator) -> Decorator:
    """Combine several options into one decorator. ``--help`` lists them in this order."""

    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


def gather(name: str, kind: type[Any], *options: Decorator) -> Decorator:
    """Add options, and pass their values to the command as one argument, ``name``.

    ``kind`` is a dataclass with a field for each option. An option may itself be a result of `gather`.
    """

    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(function)
        def command(**arguments: Any) -> Any:
            values = {field.name: arguments.pop(field.name) for field in fields(kind)}
            return function(**{name: kind(**values)}, **arguments)

        return combine(*options)(command)

    return decorate


def option_with_default(name: str, default: object, value_type: Any, help_text: str) -> Decorator:
    """Declare an option whose default ``--help`` shows."""
    return click.option(name, default=default, show_default=True, type=value_type, help=help_text)


JSON = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
NODE_URL = click.option(
    "--url",
    default="http://127.0.0.1:9944",
    envvar="SOLVENT_URL",
    show_default=True,
    show_envvar=True,
    is_eager=True,  # arguments that name a task ask the node
    help="Connect to the node at this RPC URL. Give several, separated by commas, to fail over between them.",
)
"""Which node to talk to."""
MIB = 1024 * 1024


class IpAddressType(click.ParamType[str]):
    """The IPv4 or IPv6 address of an interface."""

    name = "ip"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        try:
            return str(ip_address(str(value).strip("[]")))
        except ValueError:
            self.fail(f"{value!r} is not an IP address such as 10.0.0.5, 0.0.0.0 or ::1", param, ctx)


IP_ADDRESS = IpAddressType()


class SizeType(click.ParamType[int]):
    """A number of bytes, as in ``20GiB``, ``2 GB`` or ``1.5g``."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            return value if isinstance(value, int) else parse_size(str(value))
        except InvalidSize as error:
            self.fail(str(error), param, ctx)


class Mebibytes(click.IntRange):
    """A number of MiB, or a size with its unit, which is rounded up to whole MiB."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            size = parse_size(str(value), default_unit=MIB)
        except InvalidSize as error:
            self.fail(str(error), param, ctx)
        return super().convert(math.ceil(size / MIB), param, ctx)


class Devices(click.Choice[str]):
    """A kind of device, or a numbered GPU. With ``several``, also a list of numbered GPUs."""

    def __init__(self, several: bool = False) -> None:
        super().__init__(["cpu", "cuda"])
        self.several = several

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if re.fullmatch(r"cuda:[0-9]{1,4}(,cuda:[0-9]{1,4})*", str(value)) and (self.several or "," not in value):
            return ",".join(dict.fromkeys(f"cuda:{int(number)}" for number in re.findall("[0-9]+", value)))
        if value not in self.choices:
            example = "GPUs such as 'cuda:0,cuda:1'" if self.several else "one GPU such as 'cuda:1'"
            self.fail(f"{value!r} is not one of 'cpu', 'cuda', or {example}", param, ctx)
        return str(value)
