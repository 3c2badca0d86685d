"""A network of processes keeps finalizing while one validator is flooded, and no node's memory grows."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from solvent.following import wait_until_final
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances
from tests.support.network import Network, running_network
from tests.support.siege import PAYLOADS, Siege, many_addresses

MESSAGES = 2_000
"""Of each kind: enough to fill every bounded memory that fills early, in a time that one waits for."""
MAX_GROWTH = 0.15
"""Of the victim's memory beyond that of its peers. What is remembered of messages and offenders takes some 5 MB."""


def resident(network: Network) -> dict[str, float]:
    """MB of memory of each node."""
    pages = {name: Path(f"/proc/{child.process.pid}/statm") for name, child in network.processes.children.items()}
    return {name: int(path.read_text().split()[1]) * 4096 / 1e6 for name, path in pages.items()}


@pytest.mark.slow
def test_a_network_continues_while_one_of_its_validators_is_under_attack(tmp_path: Path) -> None:
    with running_network(tmp_path, validators=4) as network:
        network.until(lambda: network.all_final(10), "ten blocks are final on every node")
        victim, client = network.members[0], network.clients[0]
        siege = Siege(victim.address, client.genesis_hash())
        before, height = resident(network), client.finalized_number()

        async def attack() -> None:
            for name in PAYLOADS:
                await siege.flood_gossip(name, MESSAGES)
            await siege.flood_requests(200)
            await siege.flood_connections(500)
            await siege.hold_silent_peers(20, 10)

        with many_addresses():
            trio.run(attack)
        assert all(siege.sent[name] >= MESSAGES * 0.9 for name in PAYLOADS), siege.sent
        during = client.finalized_number() - height
        assert during >= 10, f"{during} blocks were finalized under attack"

        receiver = public_key(derive_seed("//Bob"))
        submitted = client.submit(derive_seed("//Alice"), "balances", balances.Transfer(receiver, 12_345))
        outcome = wait_until_final(client, submitted)
        assert outcome.ok
        network.until(lambda: network.all_final(outcome.block_number), "a transfer given to the victim is final")
        after = resident(network)
        growth = {name: after[name] / before[name] - 1 for name in before}
        usual = sorted(growth[name] for name in growth if name != victim.name)
        assert usual[-1] < MAX_GROWTH, growth
        assert growth[victim.name] - usual[0] < MAX_GROWTH, growth
        print(
            f"\n{sum(siege.sent.values())} attacks, {during} blocks, memory "
            + str({k: f"{v:+.1%}" for k, v in growth.items()})
        )
