"""Data that submitters host: fetched from the node if possible, else from the task's URLs.

A worker that had to follow a URL leaves a copy with its node, where the others find it by its root. So a task does not
end with its submitter's server, and a submitter cannot have a solver work for nothing by taking the data away.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from solvent.client import MAX_BLOB_BYTES, BlobFailed, ClientError
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach, admit_url
from solvent.errors import UrlRefused
from solvent.machine.atomic_files import temporary_beside, write_pieces
from solvent.ml.training.hashing import check_state, view_content
from solvent.ml.training.tensor_files import file_limit, map_tensors
from solvent.ml.training.tensors import Layout
from solvent.ml.workers.resources.task_folders import KEY_FILE, list_task_folders
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets.tasks import Location


def is_private_file(url: str, reach: Reach) -> bool:
    """Return whether a URL leads into a worker's folder of a private task, where files are decrypted.

    An operator may let a verifier read its solver's directory, as a development chain does. Any task can name that.
    """
    try:
        target = admit_url(url, reach)
        folder = Path(target.url).parent
        return target.scheme == "file" and (folder / KEY_FILE).is_file() and folder in list_task_folders(folder.parent)
    except (UrlRefused, OSError):  # the download reports it
        return False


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
        from solvent.downloads.remote import fetch_blob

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
            from solvent.downloads import remote

            remote.save_blob(self.urls(root), root, path, max_bytes, self.session.reach or PUBLIC_ONLY)
            self._share(root, [path])

    def save_state(self, root: bytes, layout: Layout, paths: Mapping[str, Path]) -> None:
        """Download the state with this root, as one file from a URL, to a file per tensor. Raises `FetchFailed`."""
        from solvent.downloads.remote import save_checked

        def split(downloaded: Path) -> None:
            for name, array in check_state(map_tensors(downloaded, layout), root).items():
                write_pieces(paths[name], [view_content(array)])

        with temporary_beside(next(iter(paths.values()))) as state_file:
            save_checked(self.urls(root), state_file, file_limit(layout), self.session.reach or PUBLIC_ONLY, split)
        self._share(root, [paths[name] for name in sorted(paths)])

    def urls(self, root: bytes) -> list[str]:
        """Return the URLs of a blob or state; none for a worker that follows no URLs."""
        if self.session.reach is None:
            return []
        urls = (location.url for location in self.locations if location.root == root)
        return [url for url in urls if not is_private_file(url, self.session.reach)]

    def _share(self, root: bytes, blobs: Sequence[bytes | Path]) -> None:
        """Upload to the node what came from a URL."""
        size = sum(blob.stat().st_size if isinstance(blob, Path) else len(blob) for blob in blobs)
        self.session.log.event("fetched_by_url", root=root.hex(), bytes=size)
        try:
            for data in blobs:
                self.session.chain.put_blob(data, self.session.secret_key)
        except ClientError as error:
            self.session.log.warn("not_shared", root=root.hex(), error=str(error))
