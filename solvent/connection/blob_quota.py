"""Asking a node how much an account may upload."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from solvent.errors import BadAnswer
from solvent.runtime.crypto import to_ss58


class BlobQuota(NamedTuple):
    """The answer of ``blobs_quota``, which documents the fields. Sizes are in bytes."""

    quota: int
    used: int
    capacity: int
    room: int
    covered: int
    follows_disk: bool

    @property
    def available(self) -> int:
        """What the account can still upload for a paid task."""
        return max(min(self.quota - self.used, self.room), 0)

    @property
    def remedy(self) -> str:
        """How to get more space."""
        return "free space on the node's disk" if self.follows_disk else "use a node with a larger --blob-capacity"


def read_quota(call: Callable[..., Any], key: bytes, roots: Collection[bytes] = ()) -> BlobQuota:
    """Return the quota of the public ``key`` that signs uploads.

    :param call: `Client.call`.
    :param roots: the blobs for `BlobQuota.covered`.
    """
    answer = call("blobs_quota", to_ss58(key), [f"0x{root.hex()}" for root in roots])
    try:
        sizes = {name: int(answer[name]) for name in ("quota", "used", "capacity", "room", "covered")}
        return BlobQuota(**sizes, follows_disk=bool(answer["followsDisk"]))
    except (KeyError, TypeError, ValueError):
        raise BadAnswer("the node's answer to blobs_quota is malformed") from None
