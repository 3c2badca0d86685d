"""Read a worker's options from a TOML file. Keys are the options' names; the command line overrides the file.

::

    url = "http://127.0.0.1:9944"
    from = "@/etc/solvent/solver.key"
    max-memory = "12GiB"
    metric-port = 9616   # Error: worker.toml: metric-port is not an option ...; did you mean metrics-port?
"""

from __future__ import annotations

import difflib
import tomllib
from pathlib import Path
from typing import Any

import click

from solvent.text.files import UnreadableFile, read_text_file

RENAMED_KEYS = {"suri": "from", "patience": "node-timeout"}
"""Keys in stored files -> their options."""


def read_config(ctx: click.Context, _: click.Parameter, path: Path | None) -> Path | None:
    """Load ``--config``: make the file's values the defaults of the command's other options."""
    if path is None:
        return None
    try:
        settings = tomllib.loads(read_text_file(path))
    except UnreadableFile as error:
        raise click.UsageError(str(error)) from None
    except tomllib.TOMLDecodeError as error:
        raise click.UsageError(f"{path} is not TOML: {error}") from None
    options = {
        long_name(parameter): parameter for parameter in ctx.command.params if parameter.name not in ("config", "help")
    }
    ctx.default_map = {}
    for key, value in _rename_keys(path, settings).items():
        if key not in options:
            raise click.UsageError(
                f"{path}: {key} is not an option of solvent worker {ctx.command.name}{_advice(key, options)}"
            )
        ctx.default_map[str(options[key].name)] = _convert(ctx, path, key, options[key], value)
    return path


def _rename_keys(path: Path, settings: dict[str, Any]) -> dict[str, Any]:
    """Return the settings under their options' names. Raises `click.UsageError` if one has two different values."""
    renamed: dict[str, Any] = {}
    for key, value in settings.items():
        name = RENAMED_KEYS.get(key, key)
        if renamed.setdefault(name, value) != value:  # the message leaves out the values, which may be secrets
            old_key = next(old for old, new in RENAMED_KEYS.items() if new == name)
            raise click.UsageError(
                f"{path}: {old_key} is the old name of {name}, and they have different values: give only {name}"
            )
    return renamed


def long_name(option: click.Parameter) -> str:
    """Return the option's name as it is typed, without dashes before it."""
    return max(option.opts, key=len).removeprefix("--")


def _advice(key: str, options: dict[str, click.Parameter]) -> str:
    near = difflib.get_close_matches(key.replace("_", "-").lower(), options, n=1)
    return f"; did you mean {near[0]}?" if near else f"; valid options are {', '.join(sorted(options))}"


def _convert(ctx: click.Context, path: Path, key: str, option: click.Parameter, value: Any) -> Any:
    """Return the value as the option takes it. Numbers may be given to options that take text, such as amounts, and a
    list to those that may be given several times."""
    if isinstance(option, click.Option) and option.multiple:
        items = [_require_plain(path, key, item) for item in (value if isinstance(value, list) else [value])]
        _cast(ctx, path, key, option, items)
        return items
    if isinstance(option, click.Option) and option.is_flag != isinstance(value, bool):
        raise click.UsageError(
            f"{path}: {key} must be {'true or false' if option.is_flag else 'a number or a string'}, not {value!r}"
        )
    plain = _require_plain(path, key, value)
    _cast(ctx, path, key, option, plain)
    return plain


def _require_plain(path: Path, key: str, value: Any) -> Any:
    if not isinstance(value, (bool, int, float, str)):
        raise click.UsageError(f"{path}: {key} takes one value, not {value!r}")
    return value if isinstance(value, bool) else str(value)


def _cast(ctx: click.Context, path: Path, key: str, option: click.Parameter, value: Any) -> None:
    try:
        option.type_cast_value(ctx, value)
    except click.BadParameter as error:
        raise click.UsageError(f"{path}: {key}: {error.message}") from None
