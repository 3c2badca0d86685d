"""A live training continues a saved journal, or ends at an earlier update, as the task of an uninterrupted one."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
import torch

from solvent.ml.live import engine, journal_folders, training
from solvent.ml.live.journal_folders import journals_folder, prune_journals
from solvent.ml.live.mirrors import list_mirrors
from solvent.ml.local.saved_states import states_folder
from tests.ml.live.loops import ROWS, Loop, batch_at, build_model, take
from tests.support.tiers import ROOT

pytestmark = pytest.mark.extended


@pytest.fixture
def _saving_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(training, "STOP_SECONDS", 0)
    monkeypatch.setattr(engine, "SAVED_BYTES_PER_SECOND", 1e30)


def resume(checkpoint: tuple[object, object]) -> Loop:
    loop = Loop.of(seed=None)
    loop.restore(checkpoint)
    assert loop.live.resume()
    return loop


@pytest.mark.usefixtures("_saving_all")
@pytest.mark.parametrize("has_states", [True, pytest.param(False, marks=pytest.mark.thorough)])
def test_a_resumed_training_is_the_uninterrupted_one(has_states: bool) -> None:
    first = Loop.of()
    first.run(range(5))
    checkpoint = first.checkpoint()
    first.run(range(5, 10))
    whole = first.finish().result.task
    first.live.close()
    assert list(states_folder().glob("*/5-*"))
    if not has_states:
        shutil.rmtree(states_folder())

    second = resume(checkpoint)
    assert (second.live.updates, second.journal, second.live.setup.seed) == (5, first.journal, 5)
    second.run(range(5, 10))

    assert second.finish().result.task == whole
    assert (second.journal / "rows-f32-40").stat().st_size == ROWS.nbytes


@pytest.mark.thorough
def test_resuming_an_earlier_checkpoint_leaves_the_later_one_its_journal() -> None:
    first = Loop.of()
    first.run(range(2))
    early = first.checkpoint()
    first.run(range(2, 4))
    first.update(batch_at(4), batch_at(4))
    late = first.checkpoint()
    whole = first.finish().result.task
    first.live.close()

    branch = resume(early)
    branch.update(take(range(3)))
    assert branch.journal != first.journal
    assert branch.largest_gap < 1e-3
    branch.finish()
    branch.live.close()

    assert resume(late).finish().result.task == whole


def test_only_the_same_weights_and_optimizer_resume() -> None:
    first = Loop.of()
    first.run(range(2))
    checkpoint = first.checkpoint()
    waiting = Loop.of()
    waiting.restore(checkpoint)
    assert not waiting.live.resume()  # the journal is in use
    first.live.close()

    for make in (torch.optim.Adam, torch.optim.SGD, partial(torch.optim.Adam, amsgrad=True)):
        fresh = Loop.of(make)
        fresh.model.load_state_dict(checkpoint[0])
        assert not fresh.live.resume()
    for edited in ("model.0.weight", "mean.0.weight"):
        other = Loop.of()
        other.restore(checkpoint)
        list_mirrors(other.model, other.optimizer)[edited].detach()[0, 1] += 1
        assert not other.live.resume()


def test_rows_that_one_folder_withholds_are_not_published_in_another(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    private = Loop.of(certify=tmp_path / "private")
    private.run(range(1))
    checkpoint = private.checkpoint()
    private.live.close()

    def continues(folder: str) -> bool:
        loop = Loop.of(certify=tmp_path / folder, include_data=True)
        loop.restore(checkpoint)
        with closing(loop.live):
            return loop.live.resume()

    assert not continues("public")
    assert f"kept out of {tmp_path / 'private'}" in "".join(capsys.readouterr())
    assert continues("private")
    assert continues("public")


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["rows-f32-40", "steps0", "roots", "program0", "first/start.safetensors"])
def test_a_damaged_journal_is_not_continued(name: str) -> None:
    first = Loop.of()
    first.run(range(2))
    checkpoint = first.checkpoint()
    first.live.close()
    path = first.journal / name
    content = bytearray(path.read_bytes())
    content[-20] ^= 1
    path.write_bytes(content)

    second = Loop.of()
    second.restore(checkpoint)
    with pytest.warns(UserWarning, match="cannot be continued"):
        assert not second.live.resume()


def test_a_training_ends_at_the_update_whose_weights_the_model_has() -> None:
    loop = Loop.of()
    loop.run(range(2))
    best = {name: tensor.clone() for name, tensor in loop.model.state_dict().items()}
    loop.run(range(2, 6))
    assert loop.live.find_update() == 6
    loop.model.load_state_dict(best)
    assert loop.live.find_update() == 2
    loop.model[0].weight.detach()[0, 1] += 1
    assert loop.live.find_update() is None

    finished = loop.finish(2)

    assert torch.equal(torch.tensor(finished.state["model.0.weight"]), best["0.weight"])
    assert len(finished.result.bundle.map_samples()["x"]) == 16
    assert ROWS[batch_at(2).fields["x"][0, 0] == ROWS[:, 0]].tobytes() not in finished.result.bundle.data


def test_only_saved_journals_outlast_their_training() -> None:
    unsaved, saved = Loop.of(), Loop.of()
    saved.run(range(1))
    saved.checkpoint()
    assert prune_journals(0) == 0
    unsaved.live.close()
    saved.live.close()
    assert list(journals_folder().iterdir()) == [saved.journal]

    assert prune_journals(2**30) == prune_journals(0, kept_count=1) == 0
    assert prune_journals(0) > 0
    assert not list(journals_folder().iterdir())


def test_a_training_resumes_before_it_prunes(monkeypatch: pytest.MonkeyPatch) -> None:
    first = Loop.of()
    first.run(range(1))
    checkpoint = first.checkpoint()
    first.live.close()
    monkeypatch.setenv("SOLVENT_CACHE_GIB", "0")
    monkeypatch.setattr(training, "KEPT_JOURNALS", 0)

    resume(checkpoint).live.close()
    assert first.journal.exists()
    Loop.of().run(range(1))
    assert not first.journal.exists()


def test_without_locks_no_journal_is_shared_or_pruned_while_it_may_be_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise OSError(errno.ENOLCK, "no locks")

    monkeypatch.setattr(journal_folders, "lock_file", refuse)
    running = Loop.of()
    running.run(range(1))
    monkeypatch.setattr(journal_folders, "_held", set())  # as in another process

    assert prune_journals(0) == 0
    assert resume(running.checkpoint()).journal != running.journal
    monkeypatch.setattr(journal_folders, "ABANDONED_SECONDS", -60)
    prune_journals(0)
    assert not running.journal.exists()


@pytest.mark.thorough
def test_a_model_that_trains_in_half_precision_is_found_by_its_rounded_weights() -> None:
    model = build_model().to(torch.bfloat16)
    loop = Loop(model, torch.optim.SGD(model.parameters(), 0.5))
    for step in range(3):
        loop.live.step(batch_at(step, 11))
        if step == 1:
            loop.load()

    assert loop.live.find_update() == 2


def test_a_journal_is_on_the_disk_before_its_manifest_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    loop = Loop.of()
    loop.run(range(2))
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))

    loop.checkpoint()

    files = {path.name: path.stat().st_ino for path in loop.journal.iterdir() if path.is_file()}
    before = synced[: synced.index(files.pop(journal_folders.MANIFEST_FILE))]
    assert {name for name, inode in files.items() if inode not in before} == {journal_folders.LOCK_FILE}


KILLED = """
import os, sys, torch
from tests.ml.live.loops import Loop
loop = Loop.of()
loop.run(range(4))
torch.save(loop.checkpoint(), sys.argv[1])
loop.run(range(4, 300))
os._exit(0)
"""


@pytest.mark.thorough
def test_a_killed_process_is_continued(tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-c", KILLED, tmp_path / "checkpoint"], cwd=ROOT, check=True)
    whole = Loop.of()
    whole.run(range(7))

    resumed = resume(torch.load(tmp_path / "checkpoint"))
    resumed.run(range(4, 7))

    assert resumed.finish().result.task == whole.finish().result.task
