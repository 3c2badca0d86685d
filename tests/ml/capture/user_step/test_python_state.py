"""Dictionaries that are empty when Python's state is searched, such as a module's tables of hooks, are followed too."""

from __future__ import annotations

import torch
from torch import nn

from solvent.ml.capture.frontends.trainers.variables import SavedVariables
from solvent.ml.capture.host.python_state import PythonState


def test_what_is_added_to_empty_dictionaries_is_named_and_removed() -> None:
    model = nn.Sequential(nn.Linear(2, 2), nn.ReLU())
    model[0].seen = {}
    state = PythonState([model])

    with state.restoring():
        model[0].seen["steps"] = 7
        model[1].register_forward_hook(print)
        names = {
            place.name(key): value for place, variables in state.read().items() for key, value in variables.items()
        }
        assert names["seen[steps] of Linear"] == 7

    assert (model[0].seen, model[1]._forward_hooks) == ({}, {})


def test_a_snapshot_goes_back_to_empty_dictionaries_and_returns() -> None:
    model = nn.Linear(2, 2)
    model.cache, model.unused = {}, {}
    snapshot = SavedVariables([model])
    assert not snapshot.has_changed()

    table = torch.ones(2)
    model.cache["table"] = table
    assert snapshot.has_changed()
    with snapshot.going_back():
        assert model.cache == {}
        model.unused["stray"] = 1

    assert model.cache["table"] is table
    assert model.unused == {}


def test_lists_of_numbers_are_restored_even_where_the_new_value_is_equal() -> None:
    rows = [[1, 2], [3, 4], [5], []]
    with PythonState([rows]).restoring():
        rows[0][0] = 1.0
        rows[1].pop()
        rows[2].append(6)
        rows[3].append([7])
    assert repr(rows) == "[[1, 2], [3, 4], [5], []]"
