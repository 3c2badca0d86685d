"""A model's format survives in an init program, and one from a stranger is read safely."""

from __future__ import annotations

import json
import random
import zlib
from base64 import b85encode
from dataclasses import asdict, replace
from typing import Any

import pytest

from solvent.model_format import (
    ADAPTER_FILE,
    MAX_JSON,
    PLAIN,
    ModelFormat,
    decode_format,
    digest_names,
    find_format,
    read_format,
    with_format,
)
from solvent.runtime.codec import encode
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.program import Named, Node, Program

INIT = encode(Program(1, (), (Node("iota", (0, 1, 3), ()),), (Named("model.a", 0),), ()))
NAMES = ("a", "base", "table")
CONFIG = json.dumps({"labels": random.Random(0).randbytes(300).hex()})
ADAPTER = ModelFormat(digest_names(NAMES), ["table"], ADAPTER_FILE, {"lora": "a"}, {"adapter_config.json": CONFIG})


def test_a_format_is_added_to_a_program_replaced_and_removed() -> None:
    described, other = with_format(INIT, ADAPTER), replace(ADAPTER, files={})
    assert len(check_bytes(described).program.metrics) > 2
    assert (read_format(described), read_format(INIT)) == (ADAPTER, None)
    assert with_format(described, other) == with_format(INIT, other)
    assert with_format(described, None) == INIT


def test_tensors_are_selected_with_their_half_precision_suffix() -> None:
    tensors = {"a:bf16": 1, "base:f16": 2, "table": 3}
    assert ADAPTER.select_saved(tensors) == {"lora:bf16": 1}
    assert ADAPTER.select_state_dict(tensors) == {"a:bf16": 1, "base:f16": 2}


def test_the_nearest_format_of_the_same_tensors_counts_unless_a_nearer_program_is_pruned() -> None:
    described = with_format(INIT, ADAPTER)
    assert find_format([b"", INIT, described], NAMES) == ADAPTER
    assert find_format([described], NAMES[1:]) == find_format([None, described], NAMES) == PLAIN


@pytest.mark.parametrize(
    "changed",
    [
        {"files": {"../config.json": ""}},
        {"files": {"config.json": "\ud800"}},
        {"files": {"config.json": " " * MAX_JSON}},
        {"weights_file": "certificate.json"},
        {"saved": {"lora": 1}},
        {"saved": ["a"]},
        {"transient": "table"},
        {"colour": "red"},
    ],
    ids=range(8),
)
def test_a_malformed_format_is_ignored(changed: dict[str, Any]) -> None:
    assert decode_format(b85encode(zlib.compress(json.dumps(asdict(ADAPTER) | changed).encode())).decode()) is None


def test_damaged_text_decodes_to_a_valid_format_or_to_none() -> None:
    chance, plain = random.Random(1), json.dumps(asdict(replace(ADAPTER, files={"config.json": "{}"}))).encode()
    for _ in range(500):
        at = chance.randrange(len(plain))
        damaged = plain[:at] + chance.choice([b"", b"[", b"null", b'"', b"\xff", b"1"]) + plain[at + 1 :]
        text = b85encode(zlib.compress(damaged)).decode()
        for found in (decode_format(text), decode_format(text[: chance.randrange(len(text))])):
            assert found is None or decode_format(found.encode()) == found
