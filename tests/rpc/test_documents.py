"""The documents that are made from the method table are current, and say what a program needs."""

from __future__ import annotations

import re
from pathlib import Path
from typing import get_args

import pytest

from solvent.cli.client.rpc import generated_files
from solvent.node.config import VERSION
from solvent.rpc.methods.registry import TABLE
from solvent.rpc.openrpc import GROUPS, build_document, group_of
from solvent.rpc.views.pages import DEFAULT_LIMIT, MAX_LIMIT
from solvent.rpc.views.timeline import OTHER_WORDS
from solvent.runtime.dispute.moves import Move
from solvent.runtime.vm.program import INPUT_KINDS

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.parametrize("name", generated_files())
def test_files_generated_from_methods_and_calls_are_up_to_date(name: str) -> None:
    written = (ROOT / name).read_text(encoding="utf-8")
    assert written == generated_files()[name], "run: solvent rpc document --write ."


def test_every_method_is_listed_under_a_heading() -> None:
    assert {group_of(name) for name in TABLE.methods} == set(GROUPS)


def test_the_openrpc_document_describes_each_method_with_typed_parameters() -> None:
    document = build_document(TABLE, VERSION)
    assert document["openrpc"].startswith("1.")
    assert {method["name"] for method in document["methods"]} == set(TABLE.methods)
    for method in document["methods"]:
        optional = [not parameter["required"] for parameter in method["params"]]
        assert optional == sorted(optional), f"{method['name']} has a required parameter after an optional one"
        assert all(parameter["schema"] for parameter in method["params"])
        assert method["summary"]


def test_the_reference_has_the_page_size_the_final_statuses_and_the_kinds_of_a_timeline() -> None:
    page = generated_files()["docs/reference/rpc.md"]
    assert f"`limit` is 1 to {MAX_LIMIT}, and {DEFAULT_LIMIT} by default" in page
    assert re.findall(r"^\| `(\w+)` \| yes \| \w", page, re.MULTILINE) == ["settled", "failed", "cancelled", "expired"]
    for event, word in OTHER_WORDS.items():
        assert f"| `{word}` | `{event}` |" in page


def test_the_reference_has_every_kind_of_move_and_of_input() -> None:
    page = generated_files()["docs/reference/rpc.md"]
    for word in (*(move.__name__ for move in get_args(Move)), *INPUT_KINDS):
        assert f"``{word}``" in page
