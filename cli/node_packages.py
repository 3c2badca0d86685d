"""What to do on a platform whose plain installation has no node: macOS, Windows and Python 3.14."""

from __future__ import annotations

import sys
from importlib.util import find_spec

import click

DATABASE_MODULE = "plyvel"
NODE_MODULES = (DATABASE_MODULE, "libp2p", "multiaddr")
"""What the extra ``node`` brings."""
NOT_ON_WINDOWS = "nodes and workers do not run on Windows: use WSL2 or Docker."


def explain_missing(module: str) -> str:
    """Return how to get one of the `NODE_MODULES`, or what to do if this platform cannot."""
    if sys.platform == "win32":
        return NOT_ON_WINDOWS
    if module != DATABASE_MODULE and sys.version_info >= (3, 14):
        return (
            "this command needs libp2p, whose dependency coincurve 21 does not install on Python 3.14: use Python 3.11 "
            "to 3.13 with the extra [node], or Docker."
        )
    return (
        "this command needs a node's dependencies: run `pip install '.[node]'` in a clone, or reinstall the wheel or "
        f"URL with the extra [node]. That may need a C++ compiler, LevelDB and GMP. (Missing module: {module}.)"
    )


def refuse_windows() -> None:
    """Exit on Windows, where a node or a worker would fail only later, perhaps with its stake at risk."""
    if sys.platform == "win32":
        raise click.ClickException(NOT_ON_WINDOWS)


def require_node(has_peers: bool) -> None:
    """Exit with advice unless a node can run. Call it before creating files or processes."""
    refuse_windows()
    for module in ("libp2p", DATABASE_MODULE) if has_peers else (DATABASE_MODULE,):
        if find_spec(module) is None:
            raise click.ClickException(explain_missing(module))
