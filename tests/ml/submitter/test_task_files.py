"""A run's task file writes its large weights once, into the submitter's cache."""

from pathlib import Path

import pytest

from solvent.downloads.url_policy import PUBLIC_ONLY
from solvent.ml.submitter.tasks.task_files import compile_into, settle_folder
from solvent.ml.training.bundle import START_FILE
from solvent.ml.training.weights.weight_cache import list_shared
from tests.scenarios.half_weights_task import SOURCE, STORED


@pytest.mark.extended
@pytest.mark.parametrize("moves_cache", [False, True])
def test_weights_go_straight_into_the_cache_unless_the_file_moves_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moves_cache: bool
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    file = tmp_path / "model.py"
    file.write_text(SOURCE + ("import os; os.environ['XDG_DATA_HOME'] += '2'" if moves_cache else ""))
    bundle = compile_into(file, PUBLIC_ONLY, None, None, tmp_path / "task", 1, ())
    assert bool(list_shared(bundle.folder / START_FILE)) != moves_cache
    settle_folder(bundle, bundle)
    assert [entry.name for entry in list_shared(bundle.folder / START_FILE)] == [STORED]
    assert STORED in bundle.start
