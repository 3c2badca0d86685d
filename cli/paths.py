"""Default paths of chain data and the keystore. This module must stay fast to import."""

from __future__ import annotations

import os
from pathlib import Path

from solvent.places import data_path

KEYSTORE_VARIABLE = "SOLVENT_KEYSTORE"
"""Environment variable that names another keystore than the default one."""


def default_base_path(chain_id: str) -> Path:
    """Return a chain's default data directory."""
    return data_path(chain_id)


def default_keystore() -> Path:
    """Return the keystore folder: that of `solvent --keystore` or the environment, or else the default."""
    return Path(os.environ.get(KEYSTORE_VARIABLE) or default_base_path("keystore"))
