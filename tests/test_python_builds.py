"""The source uses nothing of the standard library that a supported build of Python lacks."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = ("bench", "chain", "cli", "examples", "ml", "node", "p2p", "rpc", "runtime", "solvent")

MISSING_IN_CONDA = {
    "socket": r"TCP_NOTSENT_LOWAT|SO_INCOMING_CPU|IPPROTO_MPTCP|IPV6_DONTFRAG|IPV6_(?:RECV)?PATHMTU",
    "os": r"memfd_create|MFD_\w+|pidfd_open|P_PIDFD|copy_file_range|RWF_\w+",
    "signal": r"pidfd_send_signal",
    "mmap": r"MADV_FREE",
    "fcntl": r"F_(?:ADD|GET)_SEALS|F_SEAL_\w+",
    "select": r"EPOLLEXCLUSIVE",
}
"""Module -> names that Python has if built on Debian 12, but not as built by conda-forge, whose headers are older."""


def find_uses(code: str) -> list[str]:
    """Return the places where code reads or imports one of the missing names."""
    uses = []
    for module, names in MISSING_IN_CONDA.items():
        uses += re.findall(rf"{module}\.(?:{names})\b", code)
        uses += re.findall(rf"from {module} import (?:\([^)]*|.*)\b(?:{names})\b", code)
    return uses


@pytest.mark.parametrize(
    ("code", "is_use"),
    [
        ("trio.socket.TCP_NOTSENT_LOWAT", True),
        ("from os import close, memfd_create", True),
        ("from mmap import (\n    MADV_FREE,\n)", True),
        ('getattr(socket, "TCP_NOTSENT_LOWAT", None)', False),
        ("mmap.MADV_DONTNEED", False),
    ],
)
def test_only_a_use_without_a_fallback_is_found(code: str, is_use: bool) -> None:
    assert bool(find_uses(code)) == is_use


@pytest.mark.parametrize("package", PACKAGES)
def test_no_module_needs_a_name_that_conda_forges_python_lacks(package: str) -> None:
    uses = []
    for path in (ROOT / package).rglob("*.py"):
        for use in find_uses(path.read_text(encoding="utf-8")):
            uses.append(f"{path.relative_to(ROOT)}: {use}")
    assert not uses, "read these with getattr and a fallback"
