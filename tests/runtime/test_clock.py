"""The clock that all deadlines count: finalized blocks, and slower while blocks are full."""

from __future__ import annotations

from solvent.runtime.pallets import system
from solvent.runtime.parameters import PARTS
from tests.runtime.pallets.staking.network import Network
from tests.support.chain import TestChain

ROOM = system.parameters(TestChain().state).block.normal_share


def clock_of(chain: TestChain) -> int:
    return system.CLOCK.get(chain.state)


def crowd(chain: TestChain, blocks: int) -> None:
    """Make blocks in which the inherents alone take more than the share that is reserved for such work: nothing."""
    chain.narrow_blocks(normal_share=PARTS)
    chain.skip(blocks)
    chain.narrow_blocks(normal_share=ROOM)


def test_the_clock_is_the_finalized_height_while_blocks_are_not_congested() -> None:
    chain = TestChain()
    chain.skip(3)
    assert clock_of(chain) == system.FINALIZED.get(chain.state) == 2


def test_the_clock_pauses_in_congested_blocks_and_catches_up_at_twice_its_speed() -> None:
    chain = TestChain()
    chain.skip(3)
    crowd(chain, 5)
    seen = []
    for _ in range(7):
        chain.skip(1)
        seen.append(clock_of(chain))
    assert clock_of(chain) == 14
    assert seen == [3, 5, 7, 9, 11, 13, 14], "two for each block, until it shows the finalized height again"


def test_late_finality_does_not_count_congested_blocks() -> None:
    network = Network()
    network.skip(4)
    before, network.lag = clock_of(network), None
    crowd(network, 10)
    assert clock_of(network) == before
    network.lag = 1
    network.skip(1)
    assert clock_of(network) <= before + 2


def test_a_deadline_set_during_a_finality_stall_does_not_expire_when_finality_jumps() -> None:
    """Else whoever asks something of others just then, a state or a chunk, takes their stakes."""
    network = Network()
    network.skip(4)
    network.lag = None
    network.skip(20)
    before, network.lag = clock_of(network), 1
    seen = []
    for _ in range(20):
        network.skip(1)
        seen.append(clock_of(network) - before)
    assert seen == [2 * number for number in range(1, 21)], "as many blocks to catch up as there were without finality"
    assert clock_of(network) == system.FINALIZED.get(network.state)


def test_half_of_the_blocks_that_a_deadline_counts_were_not_congested() -> None:
    chain = TestChain()
    start, rooms = clock_of(chain), 0
    for crowded, roomy in ((3, 1), (0, 2), (5, 4), (1, 1), (2, 9), (7, 2), (0, 6)):
        crowd(chain, crowded)
        chain.skip(roomy)
        rooms += roomy
        assert clock_of(chain) - start <= 2 * rooms
    assert clock_of(chain) - start > rooms
