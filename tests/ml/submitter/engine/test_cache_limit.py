"""Pruning the cache of weights while other runs come and go."""

import os
import shutil
import subprocess
import sys

import pytest

from solvent.machine.directories import data_path
from solvent.ml.backend.inputs.cache_holds import holding_weights
from solvent.ml.submitter.engine.cache_limit import list_weights, prune_weights

KILLED_CALL = """
import os, numpy
from solvent.ml.backend.inputs.cache_holds import holding_weights
from solvent.ml.submitter.engine.cache_limit import prune_weights
from solvent.ml.training.tensor_files import write_tensors
from solvent.ml.training.weights.weight_cache import cache_state

with holding_weights() as folder:
    write_tensors(folder / "start.safetensors", cache_state({"model.weight": numpy.ones(2**15, "f4")}))
    os._exit(prune_weights(0) != 0)
"""


@pytest.mark.extended
def test_a_call_that_was_killed_holds_no_weights(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    subprocess.run([sys.executable, "-c", KILLED_CALL], env=os.environ | {"TMPDIR": str(tmp_path)}, check=True)

    assert prune_weights(0) == 4 * 2**15
    assert not list(data_path("runs").iterdir())
    assert not list(tmp_path.glob("solvent-*"))


@pytest.mark.extended
def test_a_call_deletes_the_folder_of_a_killed_call_but_not_that_of_a_running_one(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    with holding_weights() as running:
        subprocess.run([sys.executable, "-c", KILLED_CALL], env=os.environ | {"TMPDIR": str(tmp_path)}, check=True)
        (killed,) = tmp_path.glob("solvent-*")
        shutil.move(killed / "start.safetensors", killed / "data.safetensors")  # as if it had not listed its weights

        with holding_weights():
            assert not killed.exists()
            assert running.exists()
    assert not list(data_path("runs").iterdir())


@pytest.mark.parametrize(("name", "is_deleted"), [("solvent-abandoned", True), ("other", False)])
def test_a_linked_folder_is_deleted_only_if_it_has_the_temporary_prefix(monkeypatch, tmp_path, name, is_deleted):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    linked = tmp_path / name
    linked.mkdir()
    hold = data_path("runs") / "call-abandoned"
    hold.mkdir(parents=True)
    (hold / "task").symlink_to(linked)

    with holding_weights():
        assert not hold.exists()
    assert linked.exists() != is_deleted


def test_a_call_does_not_take_the_lock_of_one_that_is_starting(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    starting = data_path("runs") / "call-starting"
    starting.mkdir(parents=True)

    with holding_weights():
        assert not list(starting.iterdir())


def test_a_run_may_be_discarded_while_the_weights_are_listed(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    run = data_path("runs") / "discarded"
    (run / "model-0").mkdir(parents=True)
    scandir = os.scandir

    def discard_first(path):
        if str(path) == str(run):
            patch.undo()
            shutil.rmtree(run)
        return scandir(path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "scandir", discard_first)
        assert list_weights() == []
    assert not run.exists()
