"""`LightClient`: verify finality and storage without trusting the node.

The client trusts only the genesis hash. The genesis configuration, which any node can supply, must produce that hash,
and it lists the first validator set. Each change of the set is finalized by the previous set, and the current set signs
the latest finalized block (`solvent.runtime.finality`). While the same validators keep voting, changes are skipped
(`solvent.finality`). Storage proofs are verified against that block's state root.
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable
from itertools import chain
from typing import Any

from solvent.client import NO_KEY, Client
from solvent.errors import BadAnswer, ClientError, RpcFailed, StaleHead
from solvent.finality.history import fetch_ancestors, fetch_header
from solvent.finality.search import find_steps
from solvent.finality.steps import changes_validators, read_announced_set, verify_step
from solvent.reads.known_networks import compute_state_hash
from solvent.runtime.block import Header, header_hash, slot_of
from solvent.runtime.codec import replace
from solvent.runtime.errors import SolventError
from solvent.runtime.finality import TrustedSet
from solvent.runtime.genesis import GenesisError, build_genesis, parse_genesis
from solvent.runtime.known_answers import validate_library
from solvent.runtime.pallets import session, system, timestamp
from solvent.runtime.pallets.session import Session
from solvent.runtime.seals import validate_seal
from solvent.runtime.state import Map, State, Value

MAX_AGE_SECONDS = 60.0
CHECKPOINT_ADVICE = "use a more recent checkpoint, or a node that has all blocks"


def fetch_checkpoint(client: Client, checkpoint: bytes) -> Header:
    """Return the header of a trusted block. Raises `BadAnswer` if the node lacks it."""
    try:
        return fetch_header(client, checkpoint)
    except BadAnswer as error:
        raise BadAnswer(f"{error}. If that is a block of the node's network, {CHECKPOINT_ADVICE}") from None


class LightClient:
    """A client that verifies finality proofs and storage proofs instead of trusting its node.

    It remembers the latest finalized block, and never returns to an earlier one.

    Validators that have withdrawn their stake can sign another history at no cost (a long-range attack; see
    docs/guides/clients.md). So pass ``checkpoint`` or ``trusted`` unless the network is very young: on ``testnet``,
    under 2.6 hours old. docs/reference/nodes.md#warp-sync says how that age follows from the unbonding period.

    :param client: The connection to a node, which need not be trusted.
    :param genesis_hash: The network's genesis hash, from a trusted source.
    :param checkpoint: The hash of a recent trusted block to start from, instead of genesis.
    :param trusted: The ``trusted`` attribute of an earlier light client, to resume from. It overrides ``checkpoint``.
    :param max_age_seconds: The maximum age of the latest finalized block.
    :param now: The clock against which that age is measured, in seconds since 1970.
    :raises WrongLibrary: The installed signature library does not verify signatures as the network's nodes do.
    """

    def __init__(
        self,
        client: Client,
        genesis_hash: bytes,
        checkpoint: bytes | None = None,
        trusted: TrustedSet | None = None,
        max_age_seconds: float = MAX_AGE_SECONDS,
        now: Callable[[], float] = time.time,
    ) -> None:
        validate_library()
        self.client, self.genesis_hash = client, genesis_hash
        self.trusted = trusted
        """The latest verified validator set, together with a finalized block. Those validators vote on the blocks
        that follow it. `follow` updates this attribute."""
        self._checkpoint, self._max_age, self._now = checkpoint, max_age_seconds, now
        self._genesis: State | None = None
        self._head: Header | None = None

    def follow(self) -> Header:
        """Verify the node's finality proofs up to its latest finalized block.

        :returns: The header of that block.
        :raises BadAnswer: A proof is invalid, or the node belongs to another network.
        :raises StaleHead: The block is older than ``max_age_seconds``. The node is behind, or withholds later blocks.
        """
        try:
            self._head = self._sealed_head() if self._has_one_author() else self._voted_head()
        except ClientError:
            raise
        except (SolventError, AttributeError, KeyError, TypeError) as error:
            raise BadAnswer(f"the node's proof is invalid: {error}") from None
        if self._max_age < math.inf:
            self._require_fresh(header_hash(self._head))
        return self._head

    def read(self, descriptor: Value[Any] | Map[Any, Any], key: Any = NO_KEY) -> Any:
        """Read a storage item at the latest finalized block, and verify it.

        :param descriptor: A pallet's storage item, such as ``balances.ACCOUNTS``.
        :param key: The entry's key, for a map. Omit it for a single value.
        :returns: The decoded value. If nothing is stored, a single value's default, or None for a map entry.
        :raises BadAnswer: A finality proof or the storage proof is invalid.
        :raises StaleHead: The latest finalized block is older than ``max_age_seconds``.
        :raises TypeError: ``key`` is missing for a map, or given for a single value.
        :raises BadArgument: ``key`` has the wrong type.
        """
        return self.client.verify_storage(descriptor, key, at=header_hash(self.follow()))

    # --- the root of trust

    def _first_state(self) -> State:
        """Return the genesis state, rebuilt from the node's genesis file and verified."""
        if self._genesis is None:
            try:
                state = build_genesis(parse_genesis(json.dumps(self.client.call("chain_getGenesis"))))
            except GenesisError as error:
                raise BadAnswer(f"the node's genesis file is invalid: {error}") from None
            if compute_state_hash(state) != self.genesis_hash:
                raise BadAnswer(f"the node is on another network: its genesis hash is not 0x{self.genesis_hash.hex()}")
            self._genesis = state
        return self._genesis

    def _has_one_author(self) -> bool:
        return system.has_one_author(self._first_state())

    def _begin(self) -> TrustedSet:
        """Return the validator set at genesis, or at the checkpoint."""
        if self._checkpoint is None:
            return self._founders()
        header = fetch_checkpoint(self.client, self._checkpoint)
        try:
            return self._read_set(header)
        except RpcFailed:  # nodes keep headers for much longer than states
            return replace(self._find_announced_set(header), number=header.number, hash=self._checkpoint)

    def _founders(self) -> TrustedSet:
        members = session.authorities_of(session.MEMBERS.get(self._first_state()))
        return TrustedSet(0, self.genesis_hash, session.current(self._first_state()).set_id, members)

    def _find_announced_set(self, checkpoint: Header) -> TrustedSet:
        """Return the last validator set that a trusted block or one of its ancestors announced."""
        for header in chain([checkpoint], fetch_ancestors(self.client, checkpoint)):
            if changes_validators(header):
                return read_announced_set(header)
            if header_hash(header) == self.genesis_hash:
                return self._founders()
        raise BadAnswer(
            f"the node has neither the state of the checkpoint, block {checkpoint.number:,}, nor the blocks before "
            f"it; {CHECKPOINT_ADVICE}"
        )

    def _read_set(self, header: Header) -> TrustedSet:
        """Return the validator set in a trusted block's state."""
        at = header_hash(header)
        verify = self.client.verify_storage
        current: Session | None = verify(session.SESSIONS, verify(session.INDEX, at=at), at=at)
        if current is None:
            raise BadAnswer(f"block 0x{at.hex()} has no session")
        members = session.authorities_of(verify(session.MEMBERS, at=at))
        return TrustedSet(header.number, at, current.set_id, members)

    # --- the finalized head

    def _voted_head(self) -> Header:
        """Follow the validator set changes up to the latest justification."""
        trusted = self.trusted or self._begin()
        head = self._head
        for step in find_steps(self.client, trusted):
            trusted = verify_step(trusted, step.header, step.proof, self.genesis_hash)
            head = step.header
        self.trusted = trusted
        return head if head is not None else self.client.header(trusted.hash)

    def _sealed_head(self) -> Header:
        """Return the head of a single-author chain, where a block's seal finalizes it."""
        head = self.client.header(self.client.finalized_hash())
        if head.number == 0:
            raise StaleHead("the node has no block yet")
        validate_seal(head, self.genesis_hash)
        if slot_of(head.digest).author not in system.AUTHORITIES.get(self._first_state()):
            raise BadAnswer(f"block {head.number} was not signed by the network's author")
        if self._head is not None and head.number < self._head.number:
            raise StaleHead(f"the node's latest block is {head.number}, but block {self._head.number} is finalized")
        return head

    def _require_fresh(self, at: bytes) -> None:
        age = self._now() - self.client.verify_storage(timestamp.NOW, at=at) / 1000
        if age > self._max_age:
            raise StaleHead(
                f"the node's latest finalized block is {age:.0f} seconds old: it is behind, or withholds later "
                "blocks; try another node"
            )
