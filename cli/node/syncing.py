"""Options for a node's sync mode and pruning."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Any

import click
from click.core import ParameterSource

from solvent.cli.options import option_with_default
from solvent.cli.output import BLOCK_HASH
from solvent.node.config import MIN_WINDOW

ARCHIVE = "archive"


class Window(click.ParamType[int | str]):
    """A number of blocks, or ``archive`` for all of them (None)."""

    name = f"N|{ARCHIVE}"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        if value == ARCHIVE or (isinstance(value, int) and value >= MIN_WINDOW):
            return value  # type: ignore[no-any-return]
        if not str(value).isdecimal() or int(value) < MIN_WINDOW:
            self.fail(f"{value!r} is neither {ARCHIVE} nor a number of blocks of at least {MIN_WINDOW}", param, ctx)
        return int(value)


@dataclass(frozen=True, slots=True)
class Syncing:
    """The options as given; windows are None for all blocks."""

    warp: bool
    checkpoint: bytes | None
    state_window: int | None
    block_window: int | None
    is_mode_default: bool = False
    is_state_window_default: bool = False


def syncing_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options, and hand them to the command as ``syncing``."""

    @click.option(
        "--sync",
        default="full",
        type=click.Choice(["full", "warp"]),
        envvar="SOLVENT_SYNC",
        help="Choose the sync mode: full executes every block; warp verifies only finality proofs, then downloads a "
        "finalized state. Default: full, but warp for a new node with --join that is no validator or archive.",
    )
    @click.option(
        "--checkpoint",
        type=BLOCK_HASH,
        help="Accept only a chain that contains this trusted, finalized block. For --sync warp it must be recent.",
    )
    @option_with_default(
        "--state-pruning",
        4096,
        Window(),
        "Keep the state of this many past blocks, or of all (archive). A value above the default is remembered.",
    )
    @option_with_default("--blocks-pruning", ARCHIVE, Window(), "Keep this many finalized blocks, or all (archive).")
    @wraps(function)
    def command(
        sync: str, checkpoint: bytes | None, state_pruning: int | str, blocks_pruning: int | str, **others: Any
    ) -> Any:
        state, blocks = (None if window == ARCHIVE else int(window) for window in (state_pruning, blocks_pruning))
        syncing = Syncing(sync == "warp", checkpoint, state, blocks, _is_omitted("sync"), _is_omitted("state_pruning"))
        return function(syncing=syncing, **others)

    return command


def _is_omitted(parameter: str) -> bool:
    return click.get_current_context().get_parameter_source(parameter) is ParameterSource.DEFAULT
