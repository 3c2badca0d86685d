"""Real nodes hold demanded states as validators, without any flag: what they sign for, serve, keep and report."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from solvent.client import Client
from solvent.node.blobs.errors import BlobQuotaExceeded, BlobTooLarge
from solvent.node.blobs.pins import find_pinned
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.validator import STATES, DemandedState, ValidatorHolder, admit
from solvent.node.config import development_genesis
from solvent.node.keystore import SeedSigner
from solvent.node.service import Node
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import blobs, disputes, proofs, tasks
from tests.node.blobs.demanded_state import (
    ROOTS,
    SHORT,
    SOLVER,
    STRANGER,
    TASK,
    TENSORS,
    demand,
    send,
)
from tests.node.blobs.stores import wait
from tests.runtime.pallets.blobs.withholding_markets import ALICE, ValidatorHolderMarket, key
from tests.support.network import running_network
from tests.support.node import running_node


def require_held(client: Client, name: bytes) -> None:
    """The state is placed, and a validator that signed posts a chunk of it."""
    wait(lambda: client.read(blobs.PLACEMENTS, name).status == blobs.PLACED)
    signer = next(seat.holder for seat in client.read(blobs.PLACEMENTS, name).seats if seat.signed)
    send(client, STRANGER, blobs.ChallengeChunk(name, signer, 0, 0))
    wait(lambda: client.read(blobs.CHALLENGES, blobs.ChallengeKey(name, signer, 0, 0)) is None)
    assert blobs.Seat(signer, True) in client.read(blobs.PLACEMENTS, name).seats


def winners(client: Client) -> tuple[bytes, ...]:
    """Wait until the solver has failed the demand; returns who has won its stake."""
    key = proofs.LossKey(TASK, 1, public_key(SOLVER))
    wait(lambda: client.read(proofs.LOSSES, key) is not None)
    found: tuple[bytes, ...] = client.read(proofs.LOSSES, key).winners
    return found


@pytest.fixture
def author(tmp_path: Path) -> Iterator[tuple[Node, Client]]:
    """A development chain whose accounts may store nothing of their own accord."""
    short_week = {"disputes": {"clock_blocks": 181}, "blobs": SHORT["blobs"] | {"answer_blocks": 50}}
    genesis = {**development_genesis(), "parameters": SHORT | short_week}
    with running_node(tmp_path, genesis=genesis, seal_seconds=0.02, blob_account_capacity=1) as running:
        yield running


@pytest.mark.extended
def test_the_author_of_a_development_chain_holds_a_state_whatever_the_solvers_quota(
    author: tuple[Node, Client],
) -> None:
    node, client = author
    name = demand(client, serves=True)
    require_held(client, name)
    owners, state = dict.fromkeys(ROOTS, to_ss58(public_key(SOLVER))), node.ledger.state()
    assert find_pinned(state, owners) == set(), "a placed state may make room"


@pytest.mark.extended
def test_a_validator_reports_a_state_that_does_not_arrive(author: tuple[Node, Client]) -> None:
    demand(author[1], serves=False)
    assert winners(author[1]) == (public_key(STRANGER),)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("is_admitted", [False, True])
def test_a_validator_reports_a_state_only_in_a_round_in_which_it_has_space(
    author: tuple[Node, Client], monkeypatch: pytest.MonkeyPatch, is_admitted: bool
) -> None:
    async def refuse(root: bytes) -> None:
        raise BlobQuotaExceeded("no room")

    node, client = author
    with monkeypatch.context() as patch:
        patch.setattr(*((node, "find_owed_blob", refuse) if is_admitted else (node.blobs, "capacity", 1)))
        name = demand(client, serves=False)
        wait(lambda: client.read(blobs.PLACEMENTS, name).committees > blobs.COMMITTEES)
    assert winners(client) == (public_key(STRANGER),)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_validator_reports_a_state_whose_roots_name_blobs_too_large_for_any_store(
    author: tuple[Node, Client], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def begin(root: bytes) -> None:
        node.blobs.begin_fetch(root, 2**50)

    node, client = author
    monkeypatch.setattr(node, "find_owed_blob", begin)
    demand(client, serves=False)
    assert winners(client) == (public_key(STRANGER),)


def test_a_solver_that_stalls_many_states_delays_only_its_own() -> None:
    market = ValidatorHolderMarket().answered()
    state, first = market.state, market.record_of(market.segment)
    blobs.PLACEMENTS.delete(state, market.task)  # its data, which this node would fetch too
    placement = blobs.PLACEMENTS.get(state, market.name)
    assert placement is not None
    tasks.TASKS.put(state, TASK, replace(market.record, solver=public_key(STRANGER)))
    stalled = [bytes([number]) * 32 for number in range(STATES + 2)]
    for number, name in enumerate(stalled):
        disputes.DEMANDS.put(state, disputes.DemandKey(TASK, number), replace(first, placement=name))
        blobs.PLACEMENTS.put(state, name, replace(placement, since=number))
        blobs.ITEMS.put(state, name, (blobs.Item(name, 1),))
        blobs.FALLBACKS.put(state, name, blobs.FALLBACKS.get(state, market.name))
    node, nursery = Mock(), Mock()
    node.ledger.state.return_value, node.blobs.reservable.return_value = state, 2**30
    node.blobs.count_promised.return_value = 0
    holder = ValidatorHolder(node, SeedSigner(derive_seed(key(ALICE))))
    holder._look(nursery)
    assert {call.args[1] for call in nursery.start_soon.call_args_list} == {*stalled[:STATES], market.name}
    assert set(holder._fetching_since) == {*stalled[:STATES], market.name}, "those that wait are not reported"


def test_the_oldest_state_that_fits_is_admitted_and_then_the_smallest() -> None:
    sizes = {b"huge": 21, b"old": 16, b"slow": 4, b"large": 16, b"small": 1}
    asked = [DemandedState(since, name, name, size) for since, (name, size) in enumerate(sizes.items())]
    assert admit(asked, 20) == [b"old", b"small"]
    assert admit([one for one in asked if one.placement != b"old"], 20) == [b"slow", b"small"]
    assert admit(asked[3:], 16) == [b"large"]


def test_a_smaller_state_takes_the_space_of_a_stalled_fetch(tmp_path: Path) -> None:
    market, store = ValidatorHolderMarket().answered(), BlobStore(tmp_path, 20, 20)
    state, first = market.state, market.record_of(market.segment)
    blobs.PLACEMENTS.delete(state, market.task)  # its data, which would take space too
    placement, fallback = blobs.PLACEMENTS.get(state, market.name), blobs.FALLBACKS.get(state, market.name)
    fetching: set[bytes] = set()

    def ask(number: int, size: int) -> bytes:
        name = bytes([number]) * 32
        disputes.DEMANDS.put(state, disputes.DemandKey(market.task, 100 + number), replace(first, placement=name))
        blobs.PLACEMENTS.put(state, name, replace(placement, since=placement.since + number))
        blobs.ITEMS.put(state, name, (blobs.Item(name, size),))
        blobs.FALLBACKS.put(state, name, fallback)
        return name

    async def stall(root: bytes) -> None:
        fetching.add(root)
        try:
            await trio.sleep_forever()
        finally:
            fetching.remove(root)

    async def play() -> None:
        node = Mock(blobs=store, find_owed_blob=stall)
        node.ledger.state.return_value = state
        holder, oldest = ValidatorHolder(node, SeedSigner(derive_seed(key(ALICE)))), blobs.ITEMS.get(state, market.name)
        async with trio.open_nursery() as nursery:
            for number, size in ((1, 4), (2, 3)):
                name = ask(number, size)
                holder._look(nursery)
                await trio.testing.wait_all_tasks_blocked()
                assert fetching == {oldest[0].root, name}
                assert set(holder._fetching_since) == {market.name, name}
            nursery.cancel_scope.cancel()

    trio.run(play)


def test_a_reserved_blob_evicts_unpinned_uploads_and_stays(tmp_path: Path) -> None:
    pinned, upload, owed = (bytes([number]) * 10 for number in range(3))
    store = BlobStore(tmp_path, 20, 20, lambda owners: owners.keys() & {tensor_root(pinned)})
    for data in (pinned, upload):
        arriving = store.begin(tensor_root(data), 10, "owner", 0)
        arriving.write(data)
        list(arriving.verify())
        arriving.finish()
    assert store.reservable() == 10
    with pytest.raises(BlobTooLarge):
        store.begin_fetch(tensor_root(owed), 10)
    store.reserve(b"key", {(tensor_root(owed), 10)})
    part = store.begin_fetch(tensor_root(owed), 10)
    part.write(0, owed)
    store.end_fetch(part, is_synced=True)
    with pytest.raises(BlobQuotaExceeded):
        store.begin(bytes(32), 10, "other", 0)
    assert [store.size(tensor_root(data)) for data in (pinned, upload, owed)] == [10, None, 10]


def test_a_blob_that_is_larger_than_its_state_says_gets_no_space(tmp_path: Path) -> None:
    store = BlobStore(tmp_path, 20, 20)
    store.reserve(b"key", {(bytes(32), 1)})
    with pytest.raises(BlobTooLarge):
        store.begin_fetch(bytes(32), 20)


@pytest.mark.slow
def test_validators_fetch_a_state_from_another_node_and_serve_it(tmp_path: Path) -> None:
    with running_network(tmp_path, 2, SHORT) as network:
        network.until(lambda: network.all_final(1), "the first block is final on every node")
        require_held(network.full, demand(network.full, serves=True))
        network.kill(network.members[-1])
        assert [network.clients[0].get_blob(root) for root in ROOTS] == TENSORS
