"""Assertions that Solvent ends in the weights of the library's own training."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any

import torch

import solvent
from tests.finetuning import tiny
from tests.finetuning.changing import train_in_library
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting


def assert_trains_as_lightning(build: Callable[[], tuple[Any, ...]]) -> None:
    expected = build()
    train_in_library(*expected)
    objects = build()
    tiny.train_locally(*objects)
    torch.testing.assert_close(objects[1].state_dict(), expected[1].state_dict())


def assert_certified_as_trained(build: Callable[[], Any], notebook: Notebook) -> None:
    """The builders leave out dropout and seed everything else, so both sides draw the same."""
    theirs = build()
    before = copy.deepcopy(theirs.model.state_dict())
    theirs.train()
    expected = theirs.model.state_dict()
    assert max(float((expected[name] - before[name]).abs().max()) for name in before) > 1e-4
    ours = build()
    solvent.train(ours, certify=notebook.folder / "result", **notebook.terms)
    torch.testing.assert_close(ours.model.state_dict(), expected, rtol=0, atol=1e-6)
    assert not verify_accepting(notebook.folder / "result", notebook.site.genesis).weights.uncertified
