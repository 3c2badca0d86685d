"""The page replays what `solvent.record` and GRPO have trained, and refutes a folder that counts foreign tokens."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import torch
from torch import nn

import solvent
from tests.finetuning.claims.rollouts import FORGED_TOKENS, Rollouts, publish
from tests.finetuning.claims.worlds import Lab, open_lab
from tests.web.folders import Inputs
from tests.web.page import Page

pytestmark = pytest.mark.thorough


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with open_lab(tmp_path_factory.mktemp("claims")) as opened:
        yield opened


def test_a_recorded_loop_replays(page: Page, tmp_path: Path) -> None:
    inputs = torch.randn(50, 20)
    targets = inputs[:, :3].argmax(1)
    model = nn.Sequential(nn.Linear(20, 64), nn.Dropout(0.1), nn.ReLU(), nn.Linear(64, 3))
    optimizer = torch.optim.Adam(model.parameters(), 0.01)
    with solvent.record(model, optimizer, certify=tmp_path / "model", include_data=True):
        for _ in range(10):
            for rows in torch.randperm(50).split(16):
                optimizer.zero_grad()
                nn.functional.cross_entropy(model(inputs[rows]), targets[rows]).backward()
                optimizer.step()
    assert page.check_as_command(Inputs(tmp_path / "model", "", "all"))["verdict"] == "verified"


def test_a_replay_leaves_the_tokens_as_the_publishers_word(page: Page, lab: Lab) -> None:
    report = page.check_as_command(Inputs(publish(lab, Rollouts()), "", "all"))
    assert report["verdict"] == "verified"
    assert report["claims"][-1] == ["publisher", "sampled by the model in training; only --task can confirm that"]


def test_a_counter_above_zero_fails(page: Page, lab: Lab) -> None:
    report = page.check_as_command(Inputs(publish(lab, Rollouts(deed=FORGED_TOKENS[0])), "", "all"))
    assert (report["verdict"], "the model did not sample" in report["reason"]) == ("failed", True)
