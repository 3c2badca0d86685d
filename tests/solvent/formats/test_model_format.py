"""A model's format survives in an init program, and an untrusted one is read safely."""

from __future__ import annotations

import json
import random
import zlib
from base64 import b85decode, b85encode
from dataclasses import replace
from typing import Any

import pytest

from solvent.formats.model_format import (
    ADAPTER_FILE,
    MAX_COMPANIONS,
    MAX_JSON,
    MAX_UNFIXED,
    PLAIN,
    ModelFormat,
    decode_format,
    digest_names,
    find_format,
    is_storable,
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
DIGEST = "ab" * 32


def list_released_fields(model_format: ModelFormat) -> dict[str, Any]:
    """Return the fields that release 0.4.0 knows."""
    return {name: getattr(model_format, name) for name in ("model", "transient", "weights_file", "saved", "files")}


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
    fields = list_released_fields(ADAPTER) | changed
    assert decode_format(b85encode(zlib.compress(json.dumps(fields).encode())).decode()) is None


def test_damaged_text_decodes_to_a_valid_format_or_to_none() -> None:
    chance = random.Random(1)
    plain = json.dumps(list_released_fields(replace(ADAPTER, files={"config.json": "{}"}))).encode()
    for _ in range(500):
        at = chance.randrange(len(plain))
        damaged = plain[:at] + chance.choice([b"", b"[", b"null", b'"', b"\xff", b"1"]) + plain[at + 1 :]
        text = b85encode(zlib.compress(damaged)).decode()
        for found in (decode_format(text), decode_format(text[: chance.randrange(len(text))])):
            assert found is None or decode_format(found.encode()) == found


def test_companions_survive_in_a_program_and_release_0_4_0_reads_the_rest() -> None:
    paths = ("tokenizer.json", "spiece.model", "1_Pooling/config.json", "additional_chat_templates/tool_use.jinja")
    complete = replace(ADAPTER, companions=dict.fromkeys(paths, DIGEST), companions_blob=DIGEST)
    assert read_format(with_format(INIT, complete)) == complete
    assert with_format(with_format(INIT, complete), None) == INIT
    as_released = json.loads(zlib.decompressobj().decompress(b85decode(complete.encode()), MAX_JSON))
    assert as_released == list_released_fields(ADAPTER)


def test_a_format_without_companions_is_encoded_as_in_release_0_4_0() -> None:
    released = zlib.compress(json.dumps(list_released_fields(ADAPTER), sort_keys=True).encode(), 9)
    assert b85decode(ADAPTER.encode()) == released


@pytest.mark.parametrize(
    "path",
    [
        "",
        "/tmp/vocab.txt",
        "../vocab.txt",
        "a/../vocab.txt",
        "a//vocab.txt",
        "a\\vocab.txt",
        "a/b/c/vocab.txt",
        ".git/config.json",
        "vocab.json/vocab.txt",
        "vocab.txt\n",
        "v\u00f6cab.txt",
        "v" * 100 + ".txt",
        "config.json",
        "Config.json",
        "certificate.json",
        "README.md",
        "scalars.bin",
        "model.safetensors",
        "model.safetensors.index.json",
        "1_Pooling/adapter_config.json",
        "tokenization_custom.py",
        "tokenizer.pkl",
    ],
)
def test_a_format_with_an_unsafe_companion_path_is_ignored(path: str) -> None:
    assert decode_format(replace(ADAPTER, companions={path: DIGEST}).encode()) is None


@pytest.mark.parametrize(
    "companions",
    [
        {"vocab.txt": "ab"},
        {"vocab.txt": 1},
        ["vocab.txt"],
        {"vocab.txt": DIGEST, "Vocab.txt": DIGEST},
        {f"{number}.txt": DIGEST for number in range(MAX_COMPANIONS + 1)},
    ],
    ids=["short digest", "number", "list", "same name in another case", "too many"],
)
def test_a_format_with_malformed_companions_is_ignored(companions: Any) -> None:
    assert decode_format(replace(ADAPTER, companions=companions).encode()) is None


@pytest.mark.parametrize("root", ["ab", "xy" * 32, 1])
def test_a_format_with_a_malformed_blob_root_is_ignored(root: Any) -> None:
    assert decode_format(replace(ADAPTER, companions={"vocab.txt": DIGEST}, companions_blob=root).encode()) is None


def test_unfixed_files_survive_and_release_0_4_0_reads_the_rest() -> None:
    incomplete = replace(ADAPTER, unfixed=["code.py"])
    assert decode_format(incomplete.encode()) == incomplete
    assert json.loads(zlib.decompressobj().decompress(b85decode(incomplete.encode()))) == list_released_fields(ADAPTER)
    assert decode_format(replace(ADAPTER, unfixed=["a"] * (MAX_UNFIXED + 1)).encode()) is None


def test_a_configuration_is_fixed_either_as_text_or_by_its_digest() -> None:
    by_digest = ModelFormat(ADAPTER.model, companions={"config.json": DIGEST})
    assert is_storable(by_digest)
    assert not is_storable(replace(by_digest, files={"config.json": "{}"}))
    assert not is_storable(ModelFormat(ADAPTER.model, files={"config.json": " " * MAX_JSON}))
