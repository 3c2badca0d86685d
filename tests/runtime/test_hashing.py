"""Hashes of many messages at once are those of one after the other, compiled or not."""

from __future__ import annotations

import runpy
import sys
from collections.abc import Callable
from hashlib import blake2b
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from solvent.runtime import hashing
from solvent.runtime.commitments import CHUNK_BYTES, chunk_leaf, sample_roots, tensor_root, tensor_tree
from solvent.runtime.trees import FAN_LEVELS, Tree, climb, hash_tagged, root_of_joined


@given(st.integers(1, 300), st.integers(0, 2000), st.binary(max_size=16))
def test_rows_hash_as_one_by_one(row: int, size: int, tag: bytes) -> None:
    data = bytes(index * index % 251 for index in range(size))
    rows = [data[at : at + row] for at in range(0, size, row)]
    expected = [blake2b(one, digest_size=32, person=tag).digest() for one in rows]
    for hash_rows in (hashing.hash_rows, hashing.hash_each):
        assert hashing.split_hashes(hash_rows(tag, data, row)) == expected


@given(st.sampled_from([1, 64, 200, 4096]), st.lists(st.integers(-2, 2), max_size=40), st.integers(0, 63))
def test_rows_of_zeros_hash_as_any_other(row: int, marks: list[int], rest: int) -> None:
    """A row is zero, or has one other byte near its start or its end."""
    data = bytearray(len(marks) * row + rest)
    for index, mark in enumerate(marks):
        if mark:
            place = mark - 1 if mark > 0 else mark
            data[index * row + place % row] = index + 1
    assert hashing.hash_rows(b"tag", data, row) == hashing.hash_each(b"tag", data, row)


@pytest.mark.parametrize("hash_rows", [hashing.hash_rows, hashing.hash_each])
def test_a_tag_has_at_most_sixteen_bytes(hash_rows: object) -> None:
    with pytest.raises(ValueError, match="16"):
        hash_rows(b"longer than sixteen bytes", bytes(1), 1)  # type: ignore[operator]


@pytest.mark.parametrize("module", [None, SimpleNamespace(hash_rows=lambda tag, data, row: bytes(32))])
def test_python_hashes_where_the_compiled_module_is_missing_or_wrong(
    module: SimpleNamespace | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "solvent.runtime._blake2b", module)
    found = runpy.run_path(hashing.__file__)
    assert not found["IS_COMPILED"]
    assert found["hash_rows"](b"tag", b"data", 2) == hashing.hash_rows(b"tag", b"data", 2)


@pytest.mark.parametrize(
    "is_wrong_for",
    [
        lambda chunks: len(set(chunks[:8])) == 8,
        lambda chunks: chunks.count(bytes(CHUNK_BYTES)) > 1,
        lambda chunks: len(chunks[-1]) < CHUNK_BYTES,
    ],
    ids=["eight lanes", "repeated zeros", "a short chunk"],
)
def test_a_compiled_module_that_is_wrong_on_one_path_is_not_used(
    is_wrong_for: Callable[[list[bytes]], bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    def hash_rows(tag: bytes, data: bytes, row: int) -> bytes:
        rows = [data[at : at + row] for at in range(0, len(data), row)]
        return b"" if row == CHUNK_BYTES and is_wrong_for(rows) else hashing.hash_each(tag, data, row)

    monkeypatch.setitem(sys.modules, "solvent.runtime._blake2b", SimpleNamespace(hash_rows=hash_rows))
    assert not runpy.run_path(hashing.__file__)["IS_COMPILED"]


@pytest.mark.parametrize("size", [0, 1, 4095, 4096, 4097, 20 * 4096, 70 * 4096 + 5])
def test_a_tensor_has_the_root_of_the_tree_over_its_chunks(size: int) -> None:
    data = bytes(index % 253 for index in range(size))
    leaves = [chunk_leaf(data[at : at + CHUNK_BYTES]) for at in range(0, max(size, 1), CHUNK_BYTES)]
    assert tensor_root(data) == tensor_tree(data).root == Tree(leaves).root == root_of_joined(b"".join(leaves))


@given(st.integers(1, 300))
def test_hashing_upwards_gives_the_nodes_of_the_tree(width: int) -> None:
    tree = Tree([hash_tagged(b"test", index.to_bytes(2, "big")) for index in range(width)])
    joined = b"".join(tree.levels[0])
    for height, nodes in enumerate(tree.levels):
        assert hashing.split_hashes(climb(joined, height)) == nodes
    assert climb(climb(joined, FAN_LEVELS), max(tree.depth - FAN_LEVELS, 0), FAN_LEVELS) == climb(
        joined, max(tree.depth, FAN_LEVELS)
    )


@pytest.mark.parametrize(("count", "size"), [(0, 0), (3, 0), (600, 3), (2, CHUNK_BYTES), (3, CHUNK_BYTES + 1)])
def test_samples_have_the_roots_of_their_bytes(count: int, size: int) -> None:
    data = bytes(index % 247 for index in range(count * size))
    expected = [tensor_root(data[sample * size : (sample + 1) * size]) for sample in range(count)]
    assert list(sample_roots(data, count)) == expected
