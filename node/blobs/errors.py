"""The errors of blob uploads and downloads.

::

    BlobError
    |-- BlobMismatch          the bytes do not hash to the name they were given
    |-- BlobQuotaExceeded     no space, by the account's or the store's capacity
    |   `-- BlobTooLarge      no space for a blob that is being fetched
    |-- BlobDiskFull          the disk has no space left, whatever the quotas say
    |-- BlobOffsetMismatch    a resumed upload that does not continue where the stored part ends
    |-- BlobBusy              another request is uploading the same blob, or too many are being fetched
    |-- BlobMissing           neither this node nor a peer of it holds the blob
    `-- BlobUnavailable       a peer or the node's bucket holds it, but its bytes stopped coming; try again
"""

from __future__ import annotations

from solvent.runtime.errors import SolventError


class BlobError(SolventError):
    """Base class of the errors of blob requests."""


class BlobMismatch(BlobError):
    """The bytes do not hash to the blob's root."""


class BlobQuotaExceeded(BlobError):
    """The account's or the store's capacity does not allow this upload."""


class BlobTooLarge(BlobQuotaExceeded):
    """The store has no space for a blob that peers hold. ``size`` is its proven size."""

    def __init__(self, size: int, message: str) -> None:
        super().__init__(message)
        self.size = size


class BlobDiskFull(BlobError):
    """The store's disk is full. The received bytes are kept, so the upload can resume later."""


class BlobOffsetMismatch(BlobError):
    """A resumed upload does not continue where the stored part ends; ``offset`` says where it does."""

    def __init__(self, offset: int, message: str) -> None:
        super().__init__(message)
        self.offset = offset


class BlobBusy(BlobError):
    """Another request is uploading the same blob right now, or as many blobs as allowed are being fetched."""


class BlobMissing(BlobError):
    """No reachable peer has the blob."""


class BlobUnavailable(BlobError):
    """Peers have the blob, but all of them stopped sending it; or the node's bucket has it, and does not answer."""
