"""The week for which a worker with a stake may be away, on each kind of network."""

from typing import Any

import pytest

from solvent.node.networks import development_genesis, local_genesis
from solvent.runtime import executive
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import system
from solvent.runtime.parameters import Parameters, day_blocks, hour_blocks, week_blocks

HOUR = 1_800


def upgraded(genesis: dict[str, Any]) -> Parameters:
    state = build_genesis(genesis)
    executive.upgrade(state)
    return system.parameters(state)


@pytest.mark.parametrize(("preset", "hour"), [("testnet", HOUR // 3), ("canary", HOUR), ("mainnet", HOUR)])
def test_a_network_gives_workers_a_week_and_third_parties_no_more_than_before(preset: str, hour: int) -> None:
    network = upgraded(local_genesis() | {"preset": preset, "parameters": {}})
    assert (week_blocks(network), day_blocks(network), hour_blocks(network)) == (168 * HOUR, 24 * HOUR, hour)


def test_the_local_network_of_compose_gets_the_week() -> None:
    assert week_blocks(upgraded(local_genesis())) == 168 * HOUR


def test_the_week_follows_from_the_slot_time() -> None:
    network = upgraded(local_genesis() | {"parameters": {"block": {"slot_milliseconds": 6_000}}})
    assert week_blocks(network) == 168 * 600


def test_a_network_keeps_the_time_that_it_has_chosen() -> None:
    network = upgraded(local_genesis() | {"parameters": {"disputes": {"clock_blocks": 40}}})
    assert (week_blocks(network), hour_blocks(network)) == (40, 40)


def test_a_development_chain_keeps_short_times() -> None:
    assert week_blocks(upgraded(development_genesis())) == 600
