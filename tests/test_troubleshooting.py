"""The messages that docs/guides/troubleshooting.md quotes are the product's."""

from __future__ import annotations

import re

import pytest

from tests.support.source_tree import PACKAGES
from tests.support.tiers import ROOT

pytestmark = pytest.mark.extended

STRING_BREAK = re.compile(r'"\n +f?"')
"""The seam of a string literal that continues on the next line."""


def list_quoted_messages() -> list[str]:
    """Return the first cells of the tables whose first column is "message"."""
    page = (ROOT / "docs/guides/troubleshooting.md").read_text("utf-8")
    tables = re.findall(r"^\| message \|.*?\n\n", page, flags=re.MULTILINE | re.DOTALL)
    return re.findall(r"^\| `([^`]+)`", "".join(tables), flags=re.MULTILINE)


def test_every_quoted_message_is_in_the_sources() -> None:
    files = [ROOT / "run", *ROOT.glob("rpc/explorer/*.js"), *ROOT.glob("rpc/explorer/components/*.js")]
    files += [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    sources = STRING_BREAK.sub("", "\n".join(path.read_text("utf-8") for path in files))
    messages = list_quoted_messages()
    assert messages
    missing = []
    for message in messages:
        fixed_parts = [re.escape(part.strip()) for part in message.split("...")]
        if not re.search(".*".join(fixed_parts), sources):
            missing.append(message)
    assert not missing
