"""What a dispute keeps on disk, or computes again by pages, reads as if it were in memory."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from solvent.ml.dispute import scratch, stored_trees
from solvent.ml.dispute.scratch import Records, Scratch
from solvent.ml.training import job
from solvent.ml.training.datasets import data
from solvent.runtime.commitments import tensor_root
from solvent.runtime.trees import Tree
from solvent.runtime.vm.job import DataSource, Field, Job
from solvent.runtime.vm.shuffle import sample_index

WIDTHS = (0, 1, 2, 3, 4, 5, 8, 9, 63, 70)


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Scratch:
    monkeypatch.setattr(scratch, "MEMORY_BYTES", 0)
    monkeypatch.setattr(scratch, "FREE_BYTES", 0)
    return Scratch(tmp_path)


def assert_same(found: Tree, wanted: Tree) -> None:
    assert (found.width, found.root) == (wanted.width, wanted.root)
    for leaf in range(wanted.width):
        assert found.path(leaf) == wanted.path(leaf)
    assert found.descendants(wanted.depth, 0) == wanted.descendants(wanted.depth, 0)


@pytest.mark.parametrize("width", WIDTHS)
def test_a_stored_tree_is_the_tree(width: int, disk: Scratch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_trees, "PAGE_LEVELS", 2)
    leaves = [bytes([number]) * 32 for number in range(width)]
    assert_same(stored_trees.build_tree(leaves, disk), Tree(leaves))


@pytest.mark.parametrize("samples", WIDTHS[1:])
def test_the_pages_of_the_data_tree_may_split_a_sample(samples: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data, "TOP_LEVELS", 2)
    sizes = {"a": 1, "b": 4100, "c": 3}
    arrays = {name: np.random.default_rng(1).integers(0, 256, (samples, n), np.uint8) for name, n in sizes.items()}
    fields = tuple(Field(name, "u8", (size,)) for name, size in sizes.items())
    leaves = [tensor_root(arrays[name][sample].tobytes()) for sample in range(samples) for name in sizes]
    assert_same(data.data_tree_of(arrays, fields), Tree(leaves))


def test_batches_cross_windows_and_epochs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job, "WINDOW", 64)
    source = DataSource(bytes(32), 300, (), bytes(32), 110)
    empty = Job(bytes(32), bytes(32), 0, 1, 0, source, (), bytes(32), 0, 0)
    inputs = job.JobInputs(empty, {}, np.zeros((0, 0)))
    for step in (2, 0, 5):
        wanted = [sample_index(source, 110 * step + row) for row in range(110)]
        assert inputs.indices(step).tolist() == wanted


def test_small_and_mapped_buffers_come_back_and_leave_no_file(disk: Scratch, tmp_path: Path) -> None:
    groups = [[b"abc", b"", b"d" * 65], [b"e" * scratch.MAPPED_BYTES, b"f"], [b"g"]]
    kept = [disk.keep(buffers) for buffers in groups]
    assert [list(map(bytes, read())) for read in kept] == groups
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("length", [1, 256, 600])
def test_records_read_like_a_list(length: int, disk: Scratch) -> None:
    wanted = [(number, 1 << 31) for number in range(length)]
    records = Records[tuple[int, ...]](disk, tuple, tuple)
    for record in wanted:
        records.append(record)
    records.finish()
    assert list(records) == wanted
    assert (records[0], records[-1], records[:-1]) == (wanted[0], wanted[-1], wanted[:-1])


def test_a_full_disk_loses_nothing_that_must_be_kept(disk: Scratch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scratch, "FREE_BYTES", 1 << 62)
    assert disk.offer([b"values"]) is None
    assert disk.keep([b"roots"])() == [b"roots"]
