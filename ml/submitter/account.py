"""`Submitter`: the account that pays for a call, and the node that the call uses."""

from __future__ import annotations

from solvent.client import Client
from solvent.extrinsics.arguments import require_seed
from solvent.keys import read_seed
from solvent.ml.submitter.run import DEFAULT_URL


class Submitter:
    """An account that pays for tasks, and its connection to a node. Call `close`, or use it as a context manager.

    Pass it as the ``account`` of `solvent.train` or `solvent.evaluate`.

    :param secret: the account's 32-byte seed, a mnemonic, a URI such as ``//Alice``, or ``@FILE`` to read one.
    :param node: the node's URL, or a `Client`, which `close` leaves open.
    """

    def __init__(self, secret: str | bytes, node: Client | str = DEFAULT_URL) -> None:
        self.seed = read_seed(secret) if isinstance(secret, str) else require_seed(secret)
        self.client = Client(node) if isinstance(node, str) else node
        self._owns_client = isinstance(node, str)

    def close(self) -> None:
        """Close the connection."""
        if self._owns_client:
            self.client.close()

    def __enter__(self) -> Submitter:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
