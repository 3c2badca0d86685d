"""The files of the reader's base model: those of ``--base``, or those in the cache of the Hugging Face Hub.

A folder only hints at its base. Tensors are taken by their certified roots, so a false hint finds nothing.
This module loads without NumPy.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

from solvent.certificates import Verified
from solvent.certificates.card import read_card, read_replay_base
from solvent.certificates.evidence import quote
from solvent.certificates.redirects import ADAPTER_CONFIG, is_hub_name, read_base_name
from solvent.ml.training.weights.hub_cache import locate_cache, locate_repository

HUB_URL = re.compile(r"https?://[^/]+/(?P<name>.+?)/resolve/(?P<commit>[0-9a-f]{40})/")
CARD_BASE = re.compile(r"""^base_model:[\s"'-]*([\w./-]+)""", re.MULTILINE)
WEIGHTS_PATTERN = "*.safetensors"


def list_named_bases(verified: Verified) -> list[str]:
    """Return the hub models that a folder's tasks, configuration or card name as its base."""
    names = [*_list_commits(verified), read_base_name(verified.weights.model_format.files.get(ADAPTER_CONFIG, ""))]
    names += CARD_BASE.findall(read_card(verified.folder))[:1]
    return list(filter(is_hub_name, dict.fromkeys(names)))


def suggest_base(verified: Verified, has_tried_replay: bool) -> str:
    """Return the hub model to suggest as ``--base``, or "". A certified name goes before that of the editable card."""
    name = next(iter(list_named_bases(verified)), "")
    # An adapter may name the publisher's local folder, whose weights the certified folder then includes.
    is_on_hub = name in (*_list_commits(verified), read_replay_base(verified.folder))
    return name if is_on_hub or has_tried_replay else ""


def _list_commits(verified: Verified) -> dict[str, str]:
    urls = (HUB_URL.match(task.base_url) for task in verified.certified.lineage.values())
    return {url["name"]: url["commit"] for url in urls if url}


def list_weights(path: Path) -> list[Path]:
    """Return a file itself, or the safetensors files below a folder."""
    if path.is_file():
        return [path]
    # A copy from macOS has a hidden file of metadata beside each.
    return sorted(file for file in path.rglob(WEIGHTS_PATTERN) if file.is_file() and not file.name.startswith("."))


def list_cached(name: str) -> list[Path]:
    """Return the weights of all cached commits of a hub model. That needs neither the hub nor its library."""
    with suppress(OSError, RuntimeError):  # the reader may have no home directory
        return list_weights(locate_repository(locate_cache(), name) / "snapshots")
    return []


def download(verified: Verified, name: str) -> list[Path]:
    """Download a hub model's weights into the cache, at the commit that a task names. Raises `ArtifactError`."""
    from solvent.ml.training.tensors import ArtifactError

    try:
        from huggingface_hub import snapshot_download
    except ImportError:
        raise ArtifactError(f"{name} is not a path, and downloading it needs `pip install huggingface_hub`") from None
    try:
        folder = snapshot_download(name, revision=_list_commits(verified).get(name), allow_patterns=WEIGHTS_PATTERN)
    except Exception as error:  # the library passes on those of its HTTP client
        raise ArtifactError(f"{name} is not a path, and the hub did not serve it: {quote(str(error))}") from None
    return list_weights(Path(folder))
