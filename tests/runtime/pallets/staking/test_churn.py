"""Block production with the test network's parameters, while small validators leave without notice."""

from __future__ import annotations

from random import Random

import pytest

from solvent.runtime.pallets import staking
from tests.runtime.pallets.staking.lottery_network import LotteryNetwork, name
from tests.support.chain import account

HOUR = 1_800
"""In slots."""
FOUNDERS = [25_000] * 4


def measure_filled(network: LotteryNetwork, blocks: int) -> float:
    first = network.slot
    network.run(blocks)
    return blocks / (network.slot - first)


@pytest.mark.extended
def test_departed_validators_do_not_slow_the_chain_for_good() -> None:
    network = LotteryNetwork(FOUNDERS + [1_000] * 12)
    network.switch_off(*range(4, 16))
    assert measure_filled(network, 300) < 0.6
    network.skip_slots = 30 * 24 * HOUR
    network.run(600)
    assert network.absent() == []
    network.run_until(lambda: len(network.members()) == 4, within=210)
    assert measure_filled(network, 100) == 1


@pytest.mark.slow
@pytest.mark.timeout(1_800)
def test_two_days_with_twenty_validators_that_come_and_go_fill_95_percent_of_the_slots() -> None:
    """Each is on for 8 hours and off for 16 on average, at random. Run it with ``-s`` for the figures."""
    random = Random(1)
    network = LotteryNetwork(FOUNDERS + [1_000] * 20)
    online_since = dict.fromkeys(range(24), 0)
    switches = {index: random.expovariate(1 / (8 * HOUR)) for index in range(4, 24)}
    departures = 0
    for hour in range(1, 49):
        first = network.number
        while (slot := network.slot) <= hour * HOUR:
            for index in [index for index, moment in switches.items() if moment <= slot]:
                if index in online_since:
                    network.switch_off(index)
                    del online_since[index]
                    departures += 1
                else:
                    network.switch_on(index)
                    online_since[index] = slot
                mean_hours = 8 if index in online_since else 16
                switches[index] = slot + random.expovariate(1 / (mean_hours * HOUR))
            network.run(5)
            settled = {account(name(index)) for index, since in online_since.items() if since < slot - 240}
            assert settled <= set(network.members()), "a validator that has run for eight minutes has no seat"
        filled = network.number / (network.slot - 1)
        print(
            f"hour {hour}: {network.number - first} blocks, {len(online_since)} running, {len(network.members())} "
            f"members; so far {departures} departures, {network.reports} reports, {filled:.2%} of the slots filled"
        )
    assert departures >= 40
    assert filled >= 0.95
    assert all(ledger.slashed == 0 for _, ledger in staking.LEDGERS.items(network.state))
