"""How long a round of several trainers has to be follows from three times and the network's."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.bench.market.workloads import play_faults
from solvent.bench.training.workloads import Timed, add_up, length_for, speeds_of, steps_for
from solvent.ml.workloads.estimate import seconds_of_round
from solvent.runtime.parameters import TESTNET


def test_a_round_is_long_enough_when_what_it_saves_pays_for_what_it_adds() -> None:
    times = {"step_s": 4.0, "shard_step_s": 1.0, "round_s": 8.0}
    added = 8 + seconds_of_round(TESTNET, 4)
    for speed in (1, 2, 3):
        steps = steps_for(speed, times)
        assert steps is not None
        assert steps * 4 >= speed * (steps * 1 + added) > (steps - 1) * 4 - speed, "and no step longer"
    assert steps_for(4, times) is None, "four trainers are never quite four times as fast"
    steps, alone = steps_for(2, times, 0.2), 0.25 * 4
    assert steps is not None
    assert steps * (4 + alone) >= 2 * (steps * (1 + alone) + added), "who begins alone takes as long as ever"


def test_the_critical_path_has_one_shard_of_each_round_and_the_workers_have_all_with_their_audits() -> None:
    start, shard, disturbed = Timed([4.0] * 9, 6.0, 0.5), Timed([1.0] * 19, 3.0, 0.5), Timed([5.0] * 19, 3.0, 0.5)
    assert add_up([[start], [shard, shard, shard, disturbed]]) == (40 + 20, 2 + 2, 1.5 * (40 + 4 * 20) + 5 * 2 * 2)


def test_a_training_is_long_enough_when_its_steps_outweigh_the_waits() -> None:
    alone, shared = {"steps_s": 8, "added_s": 0.0, "waited_s": 30}, {"steps_s": 2, "added_s": 10.0, "waited_s": 290}
    alone["dev_waited_s"], shared["dev_waited_s"] = 5, 20
    assert speeds_of(alone, shared) == [8 / 2, 8 / 12, 13 / 32, 38 / 302]
    length = length_for(3, alone, shared)
    assert length is not None
    assert length + 30 == 3 * (length / 4 + 300)
    assert length_for(4, alone, shared) is None


@pytest.mark.slow
def test_among_validators_every_training_ends_proven_and_cheats_pay(tmp_path: Path) -> None:
    found = play_faults(tmp_path)
    assert [one.is_proven for one in found.values()] == [True] * 3
    for title in ("a cheat in a shard", "a cheat in a merge"):
        assert found[title].lost > 0
        assert found[title].operation.endswith("_F32")
