"""The order of candidates: proportional to stake, fixed by what was committed, and found in logarithmic work."""

from collections import Counter
from itertools import islice
from random import Random

import pytest

from solvent.runtime import sortition
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.pallets import system
from solvent.runtime.sortition import HISTORY, Sortition, Stakes
from solvent.runtime.state import MemoryBackend, State
from solvent.runtime.weights import CALLS


def name(number):
    return number.to_bytes(32, "big")


def context(state, block=0):
    system.CLOCK.put(state, block)
    return Context(state, block, block, bytes(32), bytes(32))


def order(stakes, beacon, limit=sortition.ANY_PRICE):
    return [entry.account for entry in stakes.order(name(beacon), limit)]


@pytest.fixture
def pool():
    return Sortition(Pallet("test"), "stakes")


@pytest.mark.parametrize("seed", range(4))
def test_nothing_that_happens_after_a_block_changes_its_order(pool, seed, monkeypatch):
    """Accounts join, leave and change at random. Every block that is remembered gives the order of a plain list of what
    was there at its end, for everybody and for an allowlist."""
    monkeypatch.setattr(sortition, "FANOUT", 4)
    monkeypatch.setattr(sortition, "HISTORY", 10)
    random, state, now, past = Random(seed), State(MemoryBackend()), {}, {}
    for block in range(40):
        pool.prune_stakes(context(state, block))
        for _ in range(random.choice((0, 1, 12))):
            who, price = name(random.randrange(60)), random.randrange(1, 6)
            now[who] = (price, who, random.choice((0, 1, random.randrange(10**15))))
            pool.update(state, block, who, now[who][2], price)
        past[block] = list(now.values())
        pool.check(state, past[block])
        assert pool.remembers(state, max(block - 10, 0))
        for then in random.sample(range(block + 1), min(block, 4)):
            if pool.remembers(state, then):
                limit, allowed = random.randrange(7), [name(number) for number in range(0, 60, 3)]
                expected = order(Stakes.priced(past[then]), then, limit)
                assert order(pool.committed(state, then), then, limit) == expected
                assert sorted(expected) == sorted(who for price, who, stake in past[then] if stake and price <= limit)
                listed = Stakes.priced(one for one in past[then] if one[1] in allowed)
                assert order(pool.committed(state, then, allowed), then) == order(listed, then)
    assert not pool.remembers(state, 0)


def test_a_draw_takes_the_first_that_qualify_whoever_else_leaves():
    stakes, random = Stakes.of((name(number), 1 + number**2) for number in range(40)), Random(0)
    for beacon in range(50):
        staying = {name(number) for number in random.sample(range(40), random.randrange(40))}
        drawn = stakes.draw(context(State(MemoryBackend())), name(beacon), 3, staying.__contains__)
        assert list(drawn) == [who for who in order(stakes, beacon) if who in staying][:3]


def test_each_position_in_the_order_is_drawn_by_stake():
    stakes = Stakes.of([(name(0), 1), (name(1), 3), (name(2), 6)])
    seen = Counter(tuple(who[-1] for who in order(stakes, beacon)[:2]) for beacon in range(6_000))
    for first, second in ((a, b) for a in range(3) for b in range(3) if a != b):
        chance = (1, 3, 6)[first] / 10 * (1, 3, 6)[second] / (10 - (1, 3, 6)[first])
        assert abs(seen[first, second] - 6_000 * chance) < 4 * (6_000 * chance) ** 0.5


def test_everything_is_pruned_once_everybody_has_left(pool):
    state = State(MemoryBackend())
    for block, stake in ((1, 5), (2, 7), (3, 0)):
        for number in range(40):
            pool.update(state, block, name(number), stake, price=number % 3)
    for block in range(HISTORY, HISTORY + 70):
        pool.prune_stakes(context(state, block))
    assert not list(pool.nodes.keys(state)) + list(pool.offers.keys(state)) + pool.obsolete.pending(state)
    assert len(pool.versions.get(state)) == 1


@pytest.mark.extended
@pytest.mark.thorough
def test_among_ten_thousand_a_candidate_takes_a_few_reads_and_a_draw_is_bounded(pool):
    state = State(MemoryBackend())
    for number in range(10_000):
        pool.update(state, 0, name(number), 1_000 + number, price=number % 50)
    reads, get = [], state.get
    state.get = lambda key: reads.append(key) or get(key)
    assert len(list(islice(pool.committed(state, 0).order(name(1)), 1))) == 1
    assert len(reads) <= 10

    def looked_at(beacon, qualifies):
        ctx = context(state)
        drawn = pool.committed(state, 0).draw(ctx, name(beacon), 1, qualifies)
        return drawn, (ctx.weight - CALLS["sortition.draw"]) // CALLS["sortition.candidate"]

    tenth = [looked_at(beacon, lambda who: int.from_bytes(who, "big") % 10 == 0) for beacon in range(200)]
    assert all(drawn for drawn, _ in tenth)
    assert 8 < sum(count for _, count in tenth) / 200 < 12
    assert looked_at(0, lambda who: False) == ((), sortition.most_candidates(1))
