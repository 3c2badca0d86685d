"""The type of path options, and the default paths of chain data and the keystore.

This module must stay fast to import.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import click

from solvent.machine.directories import data_path, expand_home

KEYSTORE_VARIABLE = "SOLVENT_KEYSTORE"
"""Environment variable that names another keystore than the default one."""


class UserPath(click.Path):
    """A `Path` whose leading ``~`` is expanded, which no shell does in a TOML file, in quotes or after ``=``."""

    def __init__(self, exists: bool = False, file_okay: bool = True, dir_okay: bool = True) -> None:
        super().__init__(exists=exists, file_okay=file_okay, dir_okay=dir_okay, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(expand_home(value), param, ctx)


def default_base_path(chain_id: str) -> Path:
    """Return a chain's default data directory."""
    return data_path(chain_id)


def default_keystore() -> Path:
    """Return the keystore folder: that of `solvent --keystore` or the environment, or else the default."""
    return expand_home(os.environ.get(KEYSTORE_VARIABLE) or default_base_path("keystore"))
