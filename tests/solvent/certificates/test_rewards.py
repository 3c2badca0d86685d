"""When a script's rewards contradict a folder's advantages."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable

import numpy as np
import pytest
import torch

from solvent.ml.certificates.scripts.rewards import RewardTally

OWN = np.array([1, -1, 0.5, -0.5], np.float32)
REWARDS: dict[str, Callable[[], object]] = {
    "Python": lambda: None,
    "a model": lambda: torch.nn.Identity()(torch.zeros(1)),
    "a process": lambda: subprocess.run([sys.executable, "-S", "-c", ""], check=True),
}


def tally(*steps: tuple[np.ndarray, np.ndarray], reward: str = "Python") -> RewardTally:
    counted = RewardTally()
    for own, published in steps:
        counted.watch()
        REWARDS[reward]()
        counted.stop_watching()
        counted.add(own, published)
    return counted


@pytest.mark.parametrize("reward", REWARDS)
def test_negated_advantages_contradict_only_a_reward_in_plain_python(reward: str) -> None:
    assert tally((OWN, -OWN), (OWN * 0, OWN * 0), (OWN, -OWN), reward=reward).contradicts == (reward == "Python")


def test_what_runs_between_the_rewards_is_no_excuse() -> None:
    counted = tally((OWN, -OWN))
    for run in REWARDS.values():
        run()
    assert counted.contradicts


def test_differences_that_an_honest_folder_may_have_contradict_nothing() -> None:
    assert not tally((OWN, OWN * 1.05)).contradicts
    assert not tally((OWN, OWN), (OWN, -OWN), (OWN, -OWN)).contradicts  # since the publisher's first evaluation
    assert not tally((OWN * 0, OWN)).contradicts  # the reward cannot run here
    assert not tally((OWN * 1e-3, OWN * -1e-3)).contradicts  # equal rewards, up to rounding
