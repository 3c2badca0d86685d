"""A test network's faucet: it sends tokens from one account to whoever asks, within daily limits.

It makes ordinary transfers, so it works on every runtime version. Its grants are kept in a file, so that a restart does
not reset the limits.
"""

from __future__ import annotations

import json
import logging
import math
from pathlib import Path
from typing import Any, NamedTuple

from solvent.node.config import FaucetConfig
from solvent.node.keystore import write_private
from solvent.node.signing import ERA_BLOCKS, submit_call
from solvent.rpc.node_view import NodeView
from solvent.runtime.block import Call
from solvent.runtime.codec import encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import balances, system
from solvent.runtime.parameters import TOKEN

TEST_PRESETS = ("dev", "testnet")
PERIOD_SECONDS = 24 * 3600
MAX_GRANTS = 1000
"""Grants per period to all callers together. It also bounds the file."""
FEE_RESERVE = TOKEN
"""What the faucet keeps for transaction fees."""

logger = logging.getLogger("solvent.faucet")


class FaucetError(SolventError):
    """The faucet cannot run here, or refuses a request."""


class Grant(NamedTuple):
    """One transfer of the faucet: when (Unix seconds), to which account, and for which IP address."""

    time: float
    account: str
    address: str


def require_test_network(genesis: dict[str, Any], config: FaucetConfig) -> None:
    """Raise `FaucetError` unless the chain's preset is one of worthless tokens, and a grant can create an account."""
    parameters = system.parameters(build_genesis(genesis))
    if parameters.preset not in TEST_PRESETS:
        raise FaucetError(
            f"a faucet runs only on the presets {' and '.join(TEST_PRESETS)}, and {genesis['id']} has the preset "
            f"{parameters.preset}; remove --faucet"
        )
    if config.amount < parameters.fees.existential_deposit:
        raise FaucetError("--faucet-amount is below the existential deposit, so it could not create an account")


class Faucet:
    """The faucet of one node. Mutable: it remembers the grants of the last period."""

    period_seconds = PERIOD_SECONDS

    def __init__(self, node: NodeView, config: FaucetConfig, path: Path) -> None:
        """Load the earlier grants from ``path``. Raises `FaucetError` if the file is damaged."""
        self._node, self._signer, self._path = node, config.signer, path
        self.account, self.amount, self.per_address = config.signer.public, config.amount, config.per_address
        try:
            kept = json.loads(path.read_bytes()) if path.exists() else []
            self._grants = [Grant(float(time), str(account), str(address)) for time, account, address in kept]
        except (ValueError, TypeError, OverflowError) as error:
            raise FaucetError(f"{path} is damaged ({error}); remove it to reset the faucet's limits") from None

    def give(self, account: bytes, address: str) -> bytes:
        """Submit a transfer to an account for the caller at an IP address, and return the extrinsic's hash.

        :raises FaucetError: A limit is reached, the faucet is empty, or the node does not follow the chain.
        :raises SolventError: The pool refused the transfer.
        """
        now = self._node.wall_time()
        self._grants = [grant for grant in self._grants if now - grant.time < PERIOD_SECONDS]
        grant = Grant(now, to_ss58(account), address)
        self._validate_limits(grant)
        self._validate_node()
        transfer = Call(balances.PALLET.name, "transfer", encode(balances.Transfer(account, self.amount)))
        hash_ = submit_call(self._node, self._signer, transfer)
        self._node.pool.note_local(hash_)
        self._grants.append(grant)
        logger.info("the faucet paid %s, for %s", grant.account, address)
        try:
            write_private(self._path, json.dumps(self._grants).encode())
        except OSError as error:
            logger.warning("the faucet's limits will not survive a restart: %s", error)
        return hash_

    def _validate_limits(self, new: Grant) -> None:
        limits = (
            (f"the account {new.account}", 1, [old for old in self._grants if old.account == new.account]),
            (
                f"the IP address {new.address}",
                self.per_address,
                [old for old in self._grants if old.address == new.address],
            ),
            ("the faucet", MAX_GRANTS, self._grants),
        )
        for who, most, grants in limits:
            if len(grants) >= most:
                hours, minutes = divmod(math.ceil((grants[-most].time + PERIOD_SECONDS - new.time) / 60), 60)
                raise FaucetError(
                    f"{who} has reached its limit of {most} grant{'s' * (most > 1)} a day; retry in {hours} h "
                    f"{minutes} min"
                )

    def _validate_node(self) -> None:
        """Refuse a transfer that would fail or expire, since it would still count against the limits."""
        node, state = self._node, self._node.ledger.state()
        is_alone = not node.is_development and not node.peer_count()
        if is_alone or node.is_syncing() or node.ledger.head_number - node.ledger.finalized_number > ERA_BLOCKS // 2:
            raise FaucetError("this node has no peers, is syncing, or sees no finality; retry later")
        nonce = system.nonce(state, self.account)
        pending = node.pool.next_nonce(self.account, nonce) - nonce
        if balances.free(state, self.account) < (pending + 1) * self.amount + FEE_RESERVE:
            raise FaucetError(f"the faucet is empty; its operator can refill {to_ss58(self.account)}")
