"""Reading an untrusted URL into a private buffer."""

from __future__ import annotations

import errno
import mmap
import os
import random
from pathlib import Path
from typing import Any

import pytest

from solvent.downloads import remote
from solvent.downloads.remote import read_checked
from solvent.downloads.url_policy import Reach
from solvent.errors import FetchFailed
from solvent.ml.training.large_arrays import page_out
from solvent.runtime.errors import SolventError
from tests.support.web import serve_files, serving

DATA = random.Random(0).randbytes(3 * mmap.PAGESIZE + 5)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "data").write_bytes(DATA)
    return tmp_path / "data"


def read(path: Path, max_bytes: int = len(DATA)) -> memoryview:
    return read_checked(path.as_uri(), max_bytes, Reach(allowed=(path.parent.as_uri(),)), lambda content: content)


@pytest.mark.parametrize("size", [0, 1, mmap.PAGESIZE, len(DATA)])
def test_a_file_is_read_whole_and_the_limit_is_not_allocated(
    path: Path, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote, "S3_PIECE_BYTES", mmap.PAGESIZE)
    os.truncate(path, size)
    assert read(path, size) == read(path, 2**62) == DATA[:size]


def test_the_content_cannot_change_afterwards(path: Path) -> None:
    content = read(path)
    path.write_bytes(bytes(len(DATA)))
    page_out(content)  # would zero anonymous memory if it took that for a mapped file
    assert content.readonly
    assert content == DATA


def test_a_file_above_the_limit_is_refused(path: Path) -> None:
    with pytest.raises(FetchFailed, match="larger than the limit"):
        read(path, len(DATA) - 1)


def test_only_regular_files_in_allowed_folders_are_read(path: Path) -> None:
    folder = path.parent / "allowed"
    folder.mkdir()
    os.mkfifo(folder / "pipe")
    (folder / "link").symlink_to(path)
    for name, reason in {"pipe": "not a file", "missing": "not a file", "link": "outside the allowed"}.items():
        with pytest.raises(FetchFailed, match=reason):
            read(folder / name)


@pytest.mark.parametrize("earlier_size", [0, mmap.PAGESIZE, len(DATA) + 1])
def test_a_file_that_changes_its_size_is_refused(
    path: Path, earlier_size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_into = remote._read_into

    def resize_and_read(*arguments: Any) -> int:
        os.truncate(path, len(DATA))
        return read_into(*arguments)

    os.truncate(path, earlier_size)
    monkeypatch.setattr(remote, "_read_into", resize_and_read)
    with pytest.raises(FetchFailed, match="changed its size"):
        read(path, earlier_size)


@pytest.mark.skipif(not hasattr(os, "O_DIRECT"), reason="the system has no direct I/O")
def test_direct_io_is_tried_first_but_not_required(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real_open = os.open
    refused = []

    def open_cached(name: str, flags: int) -> int:
        if flags & os.O_DIRECT:
            refused.append(name)
            raise OSError(errno.EINVAL, "Invalid argument")
        return real_open(name, flags)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", open_cached)
        assert read(path) == DATA
    assert len(refused) == 1


def test_http_content_is_checked() -> None:
    def reject(_: memoryview) -> None:
        raise SolventError("wrong root")

    with serving(serve_files({"/data": DATA})) as site:
        reach = Reach(allowed=(site.url,))
        assert read_checked(site.url + "data", len(DATA), reach, bytes) == DATA
        with pytest.raises(FetchFailed, match="wrong root"):
            read_checked(site.url + "data", len(DATA), reach, reject)
