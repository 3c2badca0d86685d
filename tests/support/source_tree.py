"""The folders of Solvent's source, and their names as modules."""

from __future__ import annotations

from functools import cache

from tests.support.tiers import ROOT

PACKAGES = ("chain", "cli", "ml", "node", "p2p", "rpc", "runtime", "solvent")


@cache
def by_folder(module: str) -> str:
    """``runtime.crypto`` for `solvent.runtime.crypto`, as the folders have it."""
    inner = module.removeprefix("solvent.")
    return inner if (ROOT / "solvent" / inner.split(".")[0]).is_symlink() else module
