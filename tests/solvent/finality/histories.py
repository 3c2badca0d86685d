"""Synthetic chains of any age, whose headers and votes are computed when a node's real RPC methods ask for them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from random import Random
from types import SimpleNamespace
from typing import Any

from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.finality.steps import StoredHash, verify_step
from solvent.rpc.methods.grandpa import TABLE
from solvent.runtime import merkle
from solvent.runtime.block import Authority, BeaconOutput, Header, NextAuthorities, Seal, Slot, header_hash
from solvent.runtime.codec import encode
from solvent.runtime.crypto import public_key
from solvent.runtime.finality import Justification, TrustedSet
from solvent.runtime.pallets import session, system
from solvent.runtime.parameters import TESTNET
from solvent.runtime.votes import Vote, sign_vote

GENESIS = b"g" * 32
ERA_BLOCKS = 180
YEAR = 87_600
"""In eras of six minutes."""
Stakes = Mapping[int, int]
"""Weights by validator number."""


@cache
def key_of(validator: int) -> bytes:
    return public_key(validator.to_bytes(32))


def list_authorities(stakes: Stakes) -> tuple[Authority, ...]:
    return tuple(Authority(key_of(validator), weight) for validator, weight in stakes.items())


def build_header(number: int, parent: bytes, *logs: NextAuthorities, root: bytes = bytes(32)) -> Header:
    """Return a header of a real one's size."""
    digest = (Slot(number, bytes(32)), BeaconOutput(bytes(64), bytes(80)), *logs, Seal(bytes(64)))
    return Header(parent, number, root, bytes(32), digest)


def justify(header: Header, set_id: int, signers: Iterable[int], genesis: bytes = GENESIS) -> Justification:
    vote = Vote("precommit", set_id, 1, header_hash(header), header.number)
    votes = [sign_vote(signer.to_bytes(32), genesis, vote) for signer in signers]
    votes.sort(key=lambda signed: signed.voter)
    return Justification(set_id, 1, vote.target_hash, header.number, tuple(votes), ())


def store_hash(ancestor: Header) -> tuple[bytes, StoredHash]:
    """Return the root of a state that holds a block's hash, and the proof of that."""
    page_number, position = divmod(ancestor.number, system.PAGE_LINKS)
    page = (*[system.Link(bytes(32), b"")] * position, system.Link(header_hash(ancestor), b""))
    key = system.LINKS.key(page_number)
    tree = merkle.update(lambda path: None, {key: encode(page)})
    return tree.root, StoredHash(page, merkle.prove(tree.nodes.get, [key]))


class History:
    """A node without states, on a chain whose set s has ``stakes(s)``. Mutable.

    Each justification has a bare quorum of random voters. Headers are linked only within an era, so that none needs all
    earlier ones. Below ``oldest``, the node has only the set changes.
    """

    def __init__(self, eras: int, stakes: Callable[[int], Stakes], kept_blocks: int | None = None) -> None:
        self.stakes = stakes
        self.finalized_number = eras * ERA_BLOCKS + 70
        self.oldest = 0 if kept_blocks is None else self.finalized_number - kept_blocks
        self.founders = TrustedSet(0, GENESIS, 0, list_authorities(stakes(0)))
        self.store = self
        self.sent_bytes = 0
        self.lie: Callable[[str, Any], Any] = lambda method, result: result
        self._headers: dict[bytes, Header] = {}
        self.hash_at = cache(self._hash_at)
        self._justify = cache(self._build_justification)
        self.client = Client()
        self.client.close()
        self.client._transport = self  # type: ignore[assignment]

    def verify(self, steps: Iterable[tuple[Header, bytes]]) -> TrustedSet:
        trusted = self.founders
        for header, proof in steps:
            trusted = verify_step(trusted, header, proof, GENESIS)
        return trusted

    # --- as a ledger

    def _hash_at(self, number: int) -> bytes:
        era, position = divmod(number, ERA_BLOCKS)
        if position:
            header = build_header(number, self.hash_at(number - 1))
        else:
            header = build_header(number, bytes(32), NextAuthorities(era, list_authorities(self.stakes(era))))
        if number >= self.oldest or not position:
            self._headers[header_hash(header)] = header
        return header_hash(header)

    def header(self, block: bytes) -> Header | None:
        return self._headers.get(block)

    def proofs_from(self) -> int:
        return 0

    def next_justification(self, number: int) -> tuple[int, bytes] | None:
        if number > self.finalized_number:
            return None
        change = -(-max(number, 1) // ERA_BLOCKS) * ERA_BLOCKS
        periodic = max(number, self.oldest) | 31
        kept = min(change, periodic, self.finalized_number)
        return kept, self._justify(kept)

    def _build_justification(self, number: int) -> bytes:
        set_id = (number - 1) // ERA_BLOCKS
        stakes = self.stakes(set_id)
        waiting = Random(number).sample(list(stakes), len(stakes))
        signers: list[int] = []
        while 3 * sum(stakes[signer] for signer in signers) <= 2 * sum(stakes.values()):
            signers.append(waiting.pop())
        return encode(justify(self._headers[self.hash_at(number)], set_id, signers))

    # --- as a transport

    def call(self, method: str, *params: Any) -> Any:
        result = self.lie(method, self._answer(method, list(params)))
        self.sent_bytes += len(json.dumps(result))
        return result

    def batch(self, calls: list[tuple[str, list[Any]]]) -> list[Any]:
        return [self.call(method, *params) for method, params in calls]

    def _answer(self, method: str, params: list[Any]) -> Any:
        match method, params:
            case "grandpa_proveFinality" | "grandpa_proveAuthorities", _:
                view: Any = SimpleNamespace(ledger=self)
                return TABLE.call(view, method, params)
            case "chain_getFinalizedHead", _:
                return "0x" + self.hash_at(self.finalized_number).hex()
            case "chain_getBlockHash", [numbers] if all(number >= self.oldest for number in numbers):
                return ["0x" + self.hash_at(number).hex() for number in numbers]
            case "chain_getHeader", [block]:
                header = self.header(bytes.fromhex(block[2:]))
                return header and {"encoded": "0x" + encode(header).hex()}
            case "state_getStorage", [key, None]:
                set_id = self.finalized_number // ERA_BLOCKS
                current = session.Session(0, 0, 0, set_id, 0, set_id, 0, 0, 0, 0, bytes(32))
                state = {system.PARAMETERS.key: TESTNET, session.INDEX.key: 0, session.SESSIONS.key(0): current}
                return "0x" + encode(state[bytes.fromhex(key[2:])]).hex()
        raise RpcFailed(4003, "pruned")
