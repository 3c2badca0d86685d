"""Operators move the height of an upgrade in the genesis file, on all nodes, for as long as it is not final."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.pallets import system
from solvent.runtime.state import State
from tests.support.passive_network import PassiveNetwork
from tests.support.validators import NAMES, network_genesis

HEIGHT, LATER = 8, 24


@pytest.fixture
def network(tmp_path: Path) -> Iterator[PassiveNetwork]:
    with PassiveNetwork(tmp_path, genesis=plan(HEIGHT)) as network:
        yield network


def plan(height: int | None) -> dict[str, Any]:
    return network_genesis() | ({} if height is None else {"upgrades": {"2": height}})


def restart(network: PassiveNetwork, height: int | None, *names: str) -> None:
    """Stop nodes, edit their genesis files, and start them again."""
    for name in names:
        network.disconnect(name)
    for name in names:
        network.nodes[name].genesis = plan(height)
        network.restart(name)
    for name in names:
        network.connect(name)


def versions(network: PassiveNetwork, name: str) -> list[int]:
    """The rules after each block of a node's best chain."""
    ledger = network.nodes[name].chain.ledger
    hashes = [ledger.hash_at(number) or b"" for number in range(ledger.head_number + 1)]
    return [system.RUNTIME_VERSION.get(State(ledger.state_at(hash_))) for hash_ in hashes]


def run_until(network: PassiveNetwork, condition: Callable[[], bool]) -> None:
    for _ in range(100):
        if condition():
            return
        network.run(2)
    raise AssertionError(f"waited in vain; final are {network.finalized_numbers()}")


def final(network: PassiveNetwork, height: int) -> Callable[[], bool]:
    return lambda: min(network.finalized_numbers()) >= height


@pytest.mark.extended
@pytest.mark.thorough
def test_an_upgrade_is_rescheduled_before_it_is_reached(network: PassiveNetwork) -> None:
    run_until(network, final(network, 3))
    restart(network, LATER, *NAMES)
    run_until(network, final(network, LATER + 2))
    for name in NAMES:
        assert versions(network, name)[: LATER + 2] == [1] * LATER + [2] * 2


def test_a_node_that_missed_an_upgrade_follows_once_it_knows_it(network: PassiveNetwork) -> None:
    """It made blocks of its own under the old rules, which nobody else can take."""
    restart(network, None, "Dave")
    run_until(network, lambda: versions(network, "Dave")[HEIGHT:] == [1])
    restart(network, HEIGHT, "Dave")
    assert network.nodes["Dave"].chain.ledger.head_number == HEIGHT - 1
    run_until(network, final(network, HEIGHT + 2))
    assert versions(network, "Dave")[: HEIGHT + 2] == [1] * HEIGHT + [2] * 2


@pytest.mark.extended
def test_an_upgrade_that_half_of_the_stake_missed_is_still_rescheduled(network: PassiveNetwork) -> None:
    """The blocks under the new rules are not final: they are taken back, and the chain goes on under the old ones."""
    restart(network, None, "Charlie", "Dave")
    run_until(network, lambda: min(node.chain.ledger.head_number for node in network.nodes.values()) >= HEIGHT + 3)
    stuck = network.finalized_numbers()
    assert max(stuck) < HEIGHT
    assert versions(network, "Alice")[HEIGHT] == 2
    restart(network, LATER, *NAMES)
    assert versions(network, "Alice")[-1] == 1
    run_until(network, final(network, LATER + 2))
    assert versions(network, "Dave")[: LATER + 2] == [1] * LATER + [2] * 2


@pytest.mark.extended
def test_half_of_the_validators_follow_late_and_blocks_are_final_again(network: PassiveNetwork) -> None:
    """Each half has voted for blocks that the other can never have."""
    restart(network, None, "Charlie", "Dave")
    run_until(network, lambda: min(node.chain.ledger.head_number for node in network.nodes.values()) >= HEIGHT + 3)
    assert max(network.finalized_numbers()) < HEIGHT
    restart(network, HEIGHT, "Charlie", "Dave")
    run_until(network, final(network, HEIGHT + 2))
