"""A client at a node whose best chain changes under it."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.client import Client, ExtrinsicExpired, Submitted
from solvent.connection.inclusion import UNKNOWN_BLOCK
from solvent.errors import RpcFailed
from solvent.extrinsics.arguments import storage_key
from solvent.runtime.block import Extrinsic, Header, decode_extrinsic, header_hash
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import system

ALICE = derive_seed("//Alice")
EXTRINSIC = bytes([7]) * 32


def extend(parent: Header, mark: int) -> Header:
    return Header(header_hash(parent), parent.number + 1, bytes([mark]) * 32, bytes(32), ())


GENESIS = Header(bytes(32), 0, bytes(32), bytes(32), ())
FIRST = extend(GENESIS, 1)
OLD = [GENESIS, FIRST, extend(FIRST, 2)]
NEW = [GENESIS, FIRST, extend(FIRST, 3)]
NEW.append(extend(NEW[-1], 4))


class ForkingNode:
    """Answers from a best chain that a test may replace; `including` is the hash of the block with `EXTRINSIC`."""

    disruptions = 0

    def __init__(self) -> None:
        self.chain = OLD
        self.including = b""
        self.asked = 0

    def call(self, method: str, *params: Any) -> Any:
        self.asked += 1
        if self.asked > 8:
            self.chain = NEW
        if method == "chain_getBlockHash":
            (number,) = params
            if isinstance(number, list):
                return ["0x" + header_hash(self.chain[one]).hex() for one in number]
            return "0x" + header_hash(self.chain[number]).hex() if number < len(self.chain) else None
        if method == "chain_getFinalizedHead":
            return "0x" + header_hash(FIRST).hex()
        if method == "chain_getHeader":
            hashes = {"0x" + header_hash(header).hex(): header for header in (*OLD, *NEW)}
            header = hashes[params[0]] if params and params[0] else self.chain[-1]
            return {"encoded": "0x" + encode(header).hex()}
        assert method == "chain_getBlockEvents"
        receipt = {
            "hash": "0x" + EXTRINSIC.hex(),
            "index": 1,
            "ok": True,
            "error": None,
            "fee": "5",
            "firstEvent": 0,
            "eventCount": 0,
        }
        return {"receipts": [receipt] if params[0] == "0x" + self.including.hex() else [], "events": []}

    def call_once(self, method: str, *params: Any) -> Any:
        assert method == "author_submitExtrinsic"
        return None

    def retry(self, attempt: Any) -> Any:
        return attempt()

    def batch(self, calls: list[tuple[str, list[Any]]]) -> list[Any]:
        fixed = {"system_accountNextIndex": 3, "state_getRuntimeVersion": {"specVersion": system.SPEC_VERSION}}
        fixed["system_rules"] = {"version": system.RULES_VERSION, "upgrades": []}
        return [fixed[method] if method in fixed else self.call(method, *params) for method, params in calls]


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> ForkingNode:
    monkeypatch.setattr("solvent.extrinsics.waiter.RESUBMIT_SECONDS", 0.02)
    return ForkingNode()


@pytest.fixture
def client(node: ForkingNode, monkeypatch: pytest.MonkeyPatch) -> Client:
    client = Client()
    monkeypatch.setattr(client, "_transport", node)
    monkeypatch.setattr(client._outbox, "_transport", node)
    client._heads.close()  # this node has no subscriptions
    return client


def test_an_extrinsic_is_found_at_a_height_that_had_another_block_before(client: Client, node: ForkingNode) -> None:
    node.including = header_hash(NEW[2])
    outcome = client.wait(Submitted(EXTRINSIC, b"", 0, 0, 1000, header_hash(GENESIS)), timeout=5.0)
    assert (outcome.block_number, outcome.block_hash) == (2, node.including)
    assert node.chain is NEW


def test_a_client_waiting_for_a_call_anchored_to_a_fork_learns_that_the_fork_was_abandoned(client: Client) -> None:
    with pytest.raises(ExtrinsicExpired, match="block 2 of a fork"):
        client.wait(Submitted(EXTRINSIC, b"", 0, 2, 1000, header_hash(OLD[2])), timeout=5.0)


def test_an_extrinsic_is_anchored_to_the_finalized_block_so_that_a_reorganisation_keeps_it_valid(
    client: Client,
) -> None:
    submitted = client.submit(ALICE, "system", system.Remark(b"here"))
    item = decode_extrinsic(submitted.raw)
    assert isinstance(item, Extrinsic)
    assert (submitted.block_number, submitted.anchor) == (1, header_hash(FIRST))
    assert item.era.birth(2) == 1


def test_a_call_may_be_bound_to_the_block_that_it_answers(client: Client) -> None:
    submitted = client.submit(ALICE, "system", system.Remark(b"here"), anchor=OLD[2])
    assert (submitted.block_number, submitted.anchor) == (2, header_hash(OLD[2]))


def test_where_finality_stopped_long_ago_the_best_block_counts(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.extrinsics.signer.ERA_BLOCKS", 2)
    assert client.submit(ALICE, "system", system.Remark(b"here")).anchor == header_hash(OLD[2])


class PruningNode:
    """Has two accounts' nonces, and drops its best block once it has served the first, so many times."""

    def __init__(self, losses: int) -> None:
        self.losses = losses
        self.keys = sorted("0x" + storage_key(system.NONCES, bytes([mark]) * 32).hex() for mark in (1, 2))

    @property
    def best(self) -> bytes:
        return bytes([self.losses]) * 32

    def call(self, method: str, *params: Any) -> Any:
        if method == "chain_getBlockHash":
            return "0x" + self.best.hex()
        if params[-1] != "0x" + self.best.hex():
            raise RpcFailed(UNKNOWN_BLOCK, f"block {params[-1]} is unknown to this node")
        if method == "state_getKeysPaged":
            return [key for key in self.keys if key > (params[2] or "")][: params[1]]
        changes = [[key, "0x" + encode(self.losses).hex()] for key in params[0]]
        self.losses = max(self.losses - 1, 0)
        return [{"changes": changes}]


def connect_to(node: PruningNode, monkeypatch: pytest.MonkeyPatch) -> Client:
    monkeypatch.setattr("solvent.client.PAGE", 1)
    client = Client()
    monkeypatch.setattr(client, "_transport", node)
    return client


def test_a_map_is_read_again_from_its_start_if_the_best_block_loses_to_a_fork(monkeypatch: pytest.MonkeyPatch) -> None:
    client = connect_to(PruningNode(losses=2), monkeypatch)
    assert sorted(client.items(system.NONCES)) == [(bytes([1]) * 32, 0), (bytes([2]) * 32, 0)]


def test_a_map_is_not_read_at_another_block_than_the_caller_named(monkeypatch: pytest.MonkeyPatch) -> None:
    node = PruningNode(losses=1)
    with pytest.raises(RpcFailed, match="unknown to this node"):
        list(connect_to(node, monkeypatch).items(system.NONCES, node.best))


def test_a_node_that_drops_every_block_does_not_hold_a_reader_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(RpcFailed, match="unknown to this node"):
        list(connect_to(PruningNode(losses=100), monkeypatch).items(system.NONCES))
