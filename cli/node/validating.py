"""Options for a validator's session keys."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from typing import Any

import click

from solvent.cli.options import combine, gather
from solvent.cli.paths import UserPath
from solvent.cli.prompts import NAME_PASSWORD_FILE, prompt_hidden
from solvent.node.keystore import PASSWORD_VARIABLE
from solvent.node.networks import KNOWN_VALIDATORS, QUIET_SLOTS, development_node_key, development_session
from solvent.node.session_keys import SessionKeys, open_session_keys


@dataclass(frozen=True, slots=True)
class Validating:
    """The parsed validator options. ``known`` names a test validator with public keys, such as Alice."""

    validator: bool
    session_key: str | None
    password_file: Path | None
    quiet_slots: int | None
    known: str | None

    def open_keys(self, folder: Path) -> SessionKeys | None:
        """Return the session keys of a node that keeps its data in ``folder``; None for a full node."""
        if self.known:
            return SessionKeys([development_session(self.known)])
        if self.validator:
            return open_session_keys(folder / "keystore", self.session_key, self.password_file, ask_password)
        return None

    @property
    def node_key(self) -> bytes | None:
        """The node's key on the network, where everybody has it."""
        return development_node_key(self.known) if self.known else None


def ask_password() -> str:
    return prompt_hidden("Password of the session key", NAME_PASSWORD_FILE)


def _known_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """``--alice`` to ``--ferdie``, of which a node can be one, as ``known``."""

    @wraps(function)
    def command(**options: Any) -> Any:
        chosen = [name for name in KNOWN_VALIDATORS if options.pop(name.lower())]
        if len(chosen) > 1:
            raise click.UsageError(
                f"a node can be only one validator, not {' and '.join(chosen)}: start one node for each"
            )
        return function(known=chosen[0] if chosen else None, **options)

    late = " On a local chain, bond and start its candidacy first."
    flags = [
        click.option(
            f"--{name.lower()}",
            flag_value=name,
            help=f"Validate a local chain or testnet with {name}'s publicly known key."
            + (late if name in ("Eve", "Ferdie") else ""),
        )
        for name in KNOWN_VALIDATORS
    ]
    return combine(*flags)(command)


validating_options = gather(
    "validating",
    Validating,
    click.option(
        "--validator", is_flag=True, help="Author and finalize blocks, with the session keys in <base path>/keystore."
    ),
    click.option("--session-key", help="Use only the session key with this address. Default: whichever key is active."),
    click.option(
        "--password-file",
        type=UserPath(exists=True, dir_okay=False),
        envvar=PASSWORD_VARIABLE,
        help="Read the session key's password from this file. Default: prompt.",
    ),
    click.option(
        "--quiet-slots",
        type=click.IntRange(0),
        help="Listen for this many slots before signing, and do not sign if another machine uses the key. Default: "
        f"{QUIET_SLOTS} if this data directory has signed nothing yet.",
    ),
    _known_options,
)
"""Adds the options, and hands them to the command as ``validating``."""
