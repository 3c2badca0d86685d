"""A validator behind two sentries, as processes on real sockets."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from solvent.cli.node.testnet import arguments_of
from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.node.keystore import Keystore
from solvent.node.networks import load_node_key
from solvent.p2p.host import SocketHost
from solvent.runtime.block import slot_of
from solvent.runtime.crypto import to_ss58
from tests.node.blobs.demanded_state import ROOTS, SHORT, demand
from tests.support.network import Network


def list_peers(client: Client) -> set[str]:
    return {peer["peerId"] for peer in client.call("system_peers")}


@pytest.mark.story
@pytest.mark.thorough
def test_a_validator_behind_sentries_authors_finalizes_and_takes_no_other_peer(tmp_path: Path) -> None:
    with ChildProcesses(tmp_path / "logs") as processes:
        # Two validators with equal stakes: nothing is final without the votes of both.
        network = Network(tmp_path, 2, processes, SHORT | {"blobs": {"placement_blocks": 30}})
        hidden, public, first = network.members
        second_id = SocketHost(load_node_key(tmp_path / "second" / "network"), "", ()).id
        second = replace(first, name="second", port=reserve_port(), rpc_port=reserve_port(), peer=second_id)
        for sentry in (first, second):
            processes.start(sentry.name, *arguments_of(tmp_path, sentry, [public]), "--reserved-nodes", hidden.address)
        # Each validator has the other as its boot node, so the public one keeps dialling the hidden one.
        network.start(hidden, "--reserved-nodes", first.address, second.address, "--reserved-only")
        network.start(public)
        behind, outside, _ = network.clients
        [key] = Keystore(tmp_path / hidden.name / "keystore").addresses()

        def has_authored_final_block(since: int) -> bool:
            assert list_peers(behind) <= {first.peer, second.peer}
            hashes = map(outside.block_hash, range(since + 1, outside.finalized_number() + 1))
            return any(to_ss58(slot_of(outside.header(hash_).digest).author) == key for hash_ in hashes)

        try:
            network.until(lambda: has_authored_final_block(0), "a final block of the hidden validator")
            network.until(lambda: list_peers(behind) == {first.peer, second.peer}, "both sentries are its peers")

            # The solver's node is the public validator, which the hidden one cannot reach.
            demand(outside, serves=True)
            stored = tmp_path / hidden.name / "blobs"
            network.until(
                lambda: all(any(stored.glob(f"??/{root.hex()}")) for root in ROOTS), "it holds the demanded state"
            )

            network.kill(first)
            height = outside.head().number
            network.until(lambda: has_authored_final_block(height), "another one, behind one sentry")
            assert list_peers(behind) == {second.peer}
            assert behind.finalized_number() >= height
        finally:
            network.close()
