"""Data that submitters host: fetched from the node if possible, else from the task's URLs.

A worker that had to follow a URL leaves a copy with its node, where the others find it by its root. So a task does not
end with its submitter's server, and a submitter cannot have a solver work for nothing by taking the data away.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from solvent.client import MAX_BLOB_BYTES, BlobFailed, ClientError
from solvent.ml.training.hashing import tensor_content
from solvent.ml.training.tensor_files import decode_state, file_limit
from solvent.ml.training.tensors import Layout, Tensors
from solvent.ml.workers.common.session import Session
from solvent.reach import PUBLIC_ONLY
from solvent.runtime.pallets.tasks import Location


@dataclass(frozen=True)
class HostedBlobs:
    """The blobs of one task, and the state that it starts from, for one worker."""

    session: Session
    locations: Sequence[Location]

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = None) -> bytes:
        """Store a blob with the node."""
        return self.session.chain.put_blob(data, seed, root)

    def get_blob(self, root: bytes, max_bytes: int = MAX_BLOB_BYTES) -> bytes:
        """Download a blob from the node or a URL. Raises `BlobFailed` or `FetchFailed`."""
        try:
            return self.session.chain.get_blob(root, max_bytes=max_bytes)
        except BlobFailed:
            if not self.urls(root):
                raise
        from solvent.remote import fetch_blob

        data = fetch_blob(self.urls(root), root, max_bytes, self.session.reach or PUBLIC_ONLY)
        self._share(root, [data])
        return data

    def save_blob(self, root: bytes, path: Path, max_bytes: int = MAX_BLOB_BYTES) -> None:
        """Download a blob to a file, from the node or a URL. Raises `BlobFailed` or `FetchFailed`."""
        try:
            self.session.chain.save_blob(root, path, max_bytes)
        except BlobFailed:
            if not self.urls(root):
                raise
            from solvent import remote

            remote.save_blob(self.urls(root), root, path, max_bytes, self.session.reach or PUBLIC_ONLY)
            self._share(root, [path])

    def get_state(self, root: bytes, layout: Layout) -> Tensors:
        """Download the state with this root: one file from a URL, or a blob per tensor. Raises `FetchFailed`."""
        from solvent.remote import fetch_checked

        check = partial(decode_state, layout=layout, root=root)
        state = fetch_checked(self.urls(root), file_limit(layout), self.session.reach or PUBLIC_ONLY, check)
        self._share(root, [tensor_content(state[name]) for name in sorted(state)])
        return state

    def urls(self, root: bytes) -> list[str]:
        """Return the URLs of a blob or state; none for a worker that follows no URLs."""
        return [one.url for one in self.locations if one.root == root and self.session.reach is not None]

    def _share(self, root: bytes, blobs: Sequence[bytes | Path]) -> None:
        """Upload to the node what came from a URL."""
        size = sum(one.stat().st_size if isinstance(one, Path) else len(one) for one in blobs)
        self.session.journal.event("fetched_by_url", root=root.hex(), bytes=size)
        try:
            for data in blobs:
                self.session.chain.put_blob(data, self.session.seed)
        except ClientError as error:
            self.session.journal.warn("not_shared", root=root.hex(), error=str(error))
