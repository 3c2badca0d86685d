"""Python sees the reader's files as they are on the disk."""

from __future__ import annotations

import random

import pytest

from tests.web.engine import probes

pytestmark = pytest.mark.thorough


def test_files_of_any_name_and_size_are_read_and_mapped(engine, tmp_path):
    sizes = {"empty": 0, "__proto__": 1, "constructor/toString": 70_000, ".a b/模型 🙂": 9, "pieces": 2**25 + 1}
    for name, size in sizes.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(random.randbytes(size))
    assert engine.call("probes:describe_folder", "model", {"model": tmp_path}) == probes.describe_folder(tmp_path)


def test_a_call_sees_only_its_own_folders(engine):
    script = "return engine.call('probes:list_paths', null, { folders: arguments[0] });"
    assert engine.run_script(script, {"model": [{"path": "a/b", "file": None}]}) == ["model", "model/a", "model/a/b"]
    assert engine.run_script(script, {"model": []}) == ["model"]


def test_queued_calls_get_their_own_events_and_results(engine):
    script = """return Promise.all(["a", "b"].map(async (word) => {
        const events = [];
        return [await engine.call("probes:echo", word, { onEvent: (event) => events.push(event) }), ...events];
    }));"""
    assert engine.run_script(script) == [["a", "a"], ["b", "b"]]
