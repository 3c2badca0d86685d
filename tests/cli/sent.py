"""What an account has sent, for tests of commands that must send nothing."""

from __future__ import annotations

from solvent.client import Client
from solvent.runtime.crypto import to_ss58
from tests.support.chain import account


def count_sent(url: str, suri: str) -> int:
    """Return how many extrinsics of an account a node has in its blocks and its pool."""
    with Client(url) as client:
        return int(client.call("system_accountNextIndex", to_ss58(account(suri))))
