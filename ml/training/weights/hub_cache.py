"""The safetensors checkpoints in the Hugging Face hub's local cache. This module loads without NumPy."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from solvent.ml import training
from solvent.ml.progress import stage
from solvent.runtime.pallets.tasks.spec import MAXIMUM_BASE_URL

if TYPE_CHECKING:
    from solvent.ml.training.weights.base_files import TensorIdentity


class CachedCommit(NamedTuple):
    """The weights of one commit: the URL of their file or index, and their files in the hub's local cache."""

    url: str
    commit: str
    files: tuple[Path, ...]


def locate_cache() -> Path:
    """Return the cache that the environment names, without the hub's library. Raises `RuntimeError` for no home."""
    caches = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache")
    home = Path(os.environ.get("HF_HOME") or caches / "huggingface")
    return Path(os.environ.get("HF_HUB_CACHE") or os.environ.get("HUGGINGFACE_HUB_CACHE") or home / "hub").expanduser()


def locate_repository(cache: Path, repository: str) -> Path:
    """Return a model's folder in a cache."""
    return cache / f"models--{repository.replace('/', '--')}"


def list_snapshots(repository: str) -> list[CachedCommit]:
    """List the safetensors checkpoints of a repository in the hub's local cache, those of its main branch first."""
    if find_spec("huggingface_hub") is None:
        return []
    from huggingface_hub import constants, hf_hub_url

    folder = locate_repository(Path(constants.HF_HUB_CACHE), repository)
    main_commit = ""
    with suppress(OSError):
        main_commit = (folder / "refs" / "main").read_text(encoding="ascii").strip()
    snapshots = []
    for commit in sorted(folder.glob("snapshots/*"), key=lambda path: (path.name != main_commit, path.name)):
        for name, files in _list_checkpoints(commit):
            url = hf_hub_url(repository, name, revision=commit.name)
            if len(url) <= MAXIMUM_BASE_URL and url.isascii():
                snapshots.append(CachedCommit(url, commit.name, files))
    return snapshots


def _list_checkpoints(commit: Path) -> Iterator[tuple[str, tuple[Path, ...]]]:
    """Yield the name of each index or unsharded file in a snapshot, with its files."""
    shards = set[Path]()
    for index in sorted(commit.rglob("model.safetensors.index.json")):
        with suppress(OSError, training.tensors.ArtifactError):
            names = training.weights.base_files.parse_index(index.read_bytes())
            files = tuple(index.parent / name for name in names)
            shards.update(files)
            if all(file.is_file() for file in files):
                yield index.relative_to(commit).as_posix(), files
    for file in sorted(commit.rglob("model*.safetensors")):
        if file not in shards and file.is_file():
            yield file.relative_to(commit).as_posix(), (file,)


def search_snapshot(snapshot: CachedCommit, wanted: frozenset[TensorIdentity]) -> frozenset[bytes]:
    """Return the wanted roots that a checkpoint has."""
    return frozenset(root for file in snapshot.files for root in _search(file.resolve(), wanted))


@lru_cache(maxsize=64)
def _search(file: Path, wanted: frozenset[TensorIdentity]) -> frozenset[bytes]:
    """Return the wanted roots that a file of the hub's cache has. Such files never change, and commits share them."""
    with stage("comparing with the hub's files"), suppress(OSError, training.tensors.ArtifactError):
        return frozenset(root for root, _ in training.weights.base_files.find_tensors(file, wanted))
    return frozenset()
