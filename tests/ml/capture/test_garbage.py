"""The capture leaves the garbage collector as it found it."""

from __future__ import annotations

import gc
import threading
import weakref
from unittest import mock

import pytest

from solvent.ml.capture.host import garbage


def mock_collector(frozen: int) -> mock.Mock:
    return mock.Mock(get_freeze_count=lambda: frozen, get_threshold=gc.get_threshold, set_threshold=gc.set_threshold)


@pytest.mark.parametrize(("own", "inside"), [(700, garbage.YOUNG_OBJECTS), (0, 0), (10**6, 10**6)])
def test_the_collector_runs_less_often_only_within_the_block(
    own: int, inside: int, request: pytest.FixtureRequest
) -> None:
    before = gc.get_threshold()
    request.addfinalizer(lambda: gc.set_threshold(*before))
    gc.set_threshold(own)
    with garbage.collecting_only_new_objects():
        assert gc.get_threshold()[0] == inside
    assert gc.get_threshold() == (own, *before[1:])


@pytest.mark.parametrize(("frozen", "calls"), [(0, ["freeze", "unfreeze"]), (garbage.IMMORTALS + 1, [])])
def test_only_its_own_freezing_is_undone_even_after_an_error(
    frozen: int, calls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    collector = mock_collector(frozen)  # the suite itself freezes the real one
    monkeypatch.setattr(garbage, "gc", collector)
    monkeypatch.setattr(garbage, "_PROCESS_HAS_FROZEN", threading.Event())
    with pytest.raises(KeyError), garbage.collecting_only_new_objects():
        raise KeyError
    assert [name for name, _, _ in collector.method_calls] == calls


def test_a_nested_block_joins_the_outer_one_and_a_later_block_freezes_again(monkeypatch):
    collector = mock_collector(0)
    monkeypatch.setattr(garbage, "gc", collector)
    monkeypatch.setattr(garbage, "_PROCESS_HAS_FROZEN", threading.Event())
    for _ in range(2):
        with garbage.collecting_only_new_objects(), garbage.collecting_only_new_objects():
            pass
    assert [name for name, _, _ in collector.method_calls] == ["freeze", "unfreeze"] * 2


def test_a_later_training_frees_the_cycles_of_an_earlier_one(monkeypatch):
    monkeypatch.setattr(garbage, "_HAS_TRAINED", threading.Event())
    monkeypatch.setattr("torch.cuda.is_initialized", lambda: False)
    with garbage.pausing_collection():
        trainer = mock.Mock()
        trainer.model.trainer = trainer
        model = weakref.ref(trainer.model)
        del trainer
        garbage.collect_earlier_trainings()
        assert model() is not None
        garbage.collect_earlier_trainings()
        assert model() is None
