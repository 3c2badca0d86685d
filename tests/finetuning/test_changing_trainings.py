"""Differential test: whatever a callback or hook changes, the result is the library's own weights or a refusal."""

from __future__ import annotations

import random

import pytest
import torch

from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from tests.finetuning.changing import (
    EPOCHS,
    EVENTS,
    READ,
    UNREAD,
    UPDATES_PER_EPOCH,
    Case,
    train_guarded,
    train_in_library,
)

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
BEFORE_TRAINING = ("on_train_begin", "on_fit_start", "on_train_start")
BETWEEN_PARTS = (
    "on_epoch_end",
    "on_evaluate",
    "on_save",
    "on_train_epoch_end",
    "on_validation_end",
    "on_validation_epoch_end",
)
BEFORE_BACKWARD = ("on_before_zero_grad", "on_before_backward")
"""The events between a step, with which the guard tries out the parameters' hooks, and its backward pass."""
OF_KEPT_VALUES = ("hook of a kept node", "hook of a kept tensor")
"""Wrappers that use what the step keeps. The guard's trial of them before the first part finds nothing kept yet."""


def list_cases() -> list[Case]:
    """Every change at every event, each in a random epoch, in a random order."""
    chance = random.Random(0)
    cases = [
        Case(kind, event, chance.randrange(EPOCHS), change)
        for kind, events in EVENTS.items()
        for event in events
        for change in READ | UNREAD
    ]
    chance.shuffle(cases)
    return cases


def assert_is_trained_alike_or_refused(case: Case) -> None:
    expected, objects = case.build()
    try:
        train_in_library(*objects)
    except RuntimeError as error:
        if "modified by an inplace operation" not in str(error):
            raise
        with pytest.raises(UnsupportedTrainer):  # the change falls between a forward and its backward pass
            train_guarded(case.build()[1], [])
        return
    script, objects = case.build()
    paid: list[int] = []
    try:
        train_guarded(objects, paid)
    except UnsupportedTrainer as refusal:
        print(refusal)
        is_untried = case.change == "gradient hook that logs" and case.event in BEFORE_BACKWARD
        if is_untried and "last.weight has a gradient hook" in str(refusal):
            return
        if case.change in UNREAD or case.event == "on_train_end" or refusal.__cause__:
            raise
        if case.change in OF_KEPT_VALUES and paid == [UPDATES_PER_EPOCH]:
            return
        if case.event in BEFORE_TRAINING:
            assert not paid
        elif case.event in ("on_epoch_begin", "on_train_epoch_start"):
            assert max(paid, default=0) <= case.epoch * UPDATES_PER_EPOCH
        elif case.event in BETWEEN_PARTS:
            assert max(paid, default=0) <= (case.epoch + 1) * UPDATES_PER_EPOCH
    else:
        torch.testing.assert_close(script.net.state_dict(), expected.net.state_dict(), atol=1e-5, rtol=0)


@pytest.mark.extended
@pytest.mark.parametrize(
    "case",
    [*list_cases()[:6], *(pytest.param(case, marks=pytest.mark.thorough) for case in list_cases()[6:24])],
    ids=str,
)
def test_a_sample_of_changes_ends_in_the_librarys_weights_or_in_a_refusal(case: Case) -> None:
    assert_is_trained_alike_or_refused(case)


@pytest.mark.slow
@pytest.mark.parametrize("case", list_cases()[24:], ids=str)
def test_every_change_at_every_event_ends_in_the_librarys_weights_or_in_a_refusal(case: Case) -> None:
    assert_is_trained_alike_or_refused(case)
