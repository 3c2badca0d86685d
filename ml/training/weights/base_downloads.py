"""Downloading start tensors from a published base model. Its files are searched as they arrive, and never stored.

Workers call `download_tensors`. A node imports no NumPy, so its holder (`solvent.node.blobs.base_models`) runs this
module as a program, with the URL prefixes that it trusts as arguments.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Collection
from urllib.parse import urljoin

import numpy as np

from solvent.downloads.remote import fetch_url, stream_url
from solvent.downloads.url_policy import Reach
from solvent.ml.training.hashing import view_content
from solvent.ml.training.weights import base_files
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.programs import check_bytes


def download_tensors(
    url: str,
    wanted: Collection[base_files.TensorIdentity],
    limit: int,
    reach: Reach,
    keep: Callable[[bytes, np.ndarray], None],
) -> int:
    """Give ``keep`` the root and content of each wanted tensor in a file or its shards; return the bytes downloaded.

    Raises `UrlRefused`, `ArtifactError`, or `FetchFailed`, also if the files have more than ``limit`` bytes.
    """
    urls, size, search = [url], 0, base_files.Search(wanted, keep)
    if url.endswith(base_files.INDEX_ENDING):
        index = fetch_url(url, base_files.MAX_INDEX_BYTES, reach)
        urls = [urljoin(url, name) for name in base_files.parse_index(index)]
    for file_url in urls:
        if not search.is_complete:
            size += stream_url(file_url, limit - size, reach, search.take)
    return size


def main(*allowed: str) -> None:
    """Read a holder's request from stdin, and write the root and content of each tensor that is found to stdout."""
    request, out = json.load(sys.stdin), sys.stdout.buffer
    start = check_bytes(bytes.fromhex(request["program"])).start_state
    layout = {name: (kind.dtype, tuple(kind.shape)) for name, _, kind in start}
    named = zip(layout.items(), request["roots"], strict=True)
    wanted = [base_files.TensorIdentity.of(name, *kind, bytes.fromhex(root)) for (name, kind), root in named if root]

    def write(root: bytes, array: np.ndarray) -> None:
        out.write(root)
        out.write(view_content(array))
        out.flush()

    try:
        download_tensors(request["url"], wanted, base_files.compute_size_limit(layout), Reach(allowed), write)
    except SolventError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
