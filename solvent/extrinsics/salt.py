"""The random bytes by which a client's call differs from an equal call of another program (`solvent.runtime.salt`)."""

from __future__ import annotations

import os
import secrets

from solvent.runtime.salt import SALT_BYTES

TIP_RANGE = 10_000
"""About 1 % of a transfer's fee. A run's budget allows more than this for a fee to rise."""


class Salt:
    """The random values of one client. Mutable. A process that inherits it by ``fork`` draws its own."""

    def __init__(self) -> None:
        self._values: dict[int, bytes] = {}
        self._keys: dict[int, bytes] = {}

    @property
    def value(self) -> bytes:
        """The salt of the next extrinsic. It stays until `renew`, so that a dry run shows the node the very extrinsic
        that is then sent, and no second one that it could submit instead."""
        return self._values.setdefault(os.getpid(), secrets.token_bytes(SALT_BYTES))

    def renew(self) -> None:
        """Draw another salt for the next extrinsic."""
        self._values.clear()

    # --- Runtime 7 takes no salt. There, a call that is no duty gets these two instead.

    @property
    def added_tip(self) -> int:
        """The units to add to the next tip."""
        return int.from_bytes(self.value) % TIP_RANGE

    @property
    def sender_key(self) -> bytes:
        """The key by which a node recognizes this client's extrinsics, should another program draw the same tip."""
        return self._keys.setdefault(os.getpid(), os.urandom(SALT_BYTES))
