"""A trainer's loop that nothing can stop or change is one task, whose checkpoints the trainer evaluates and saves."""

from __future__ import annotations

import shutil
import threading
import weakref
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import pytest
import torch
from lightning.pytorch.callbacks import EarlyStopping, ModelCheckpoint
from safetensors.torch import load_file
from transformers import EarlyStoppingCallback, Trainer

import solvent
from solvent.bench.market.harness.accounts import account
from solvent.machine.atomic_files import write_pieces
from solvent.ml.backend import call
from solvent.ml.backend.objects import digests
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.host import garbage
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.accounting.task_names import read_notes
from solvent.ml.submitter.engine import collector, pay_once
from solvent.ml.submitter.outputs import checkpoints
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.ml.submitter.train_call import open_run
from solvent.ml.submitter.train_call.trainers import division
from solvent.ml.training import transfers
from solvent.ml.training.proof import fetch_manifest
from solvent.ml.training.uncached_files import map_uncached, read_uncached
from solvent.ml.workers.registration import declare_rules
from solvent.runtime.pallets import proofs, tasks
from tests.finetuning.trainers_in_parts import (
    EVERY_TWO,
    ROWS,
    Lit,
    Net,
    Reporter,
    assert_alike,
    assert_same_bits,
    make,
    train_locally,
)
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")


def test_a_plain_loop_is_one_task_that_resumes_from_its_checkpoints_and_is_paid_once(
    notebook: Notebook, tmp_path: Path
) -> None:
    plain = train_locally(tmp_path / "plain")
    solvent.train(trainer := make(tmp_path / "ours", **EVERY_TWO), name="net.1", **notebook.terms)
    assert_alike(trainer, plain)
    for step in (2, 4):
        saved = (load_file(tmp_path / who / f"checkpoint-{step}" / "model.safetensors") for who in ("ours", "plain"))
        torch.testing.assert_close(*saved, rtol=1e-3, atol=1e-5)

    resumed = make(tmp_path / "resumed", **EVERY_TWO)
    solvent.train(resumed, resume_from_checkpoint=tmp_path / "ours" / "checkpoint-2", **notebook.terms)
    assert_same_bits(resumed, trainer)
    assert_alike(resumed, plain)
    solvent.train(watched := make(tmp_path / "watched", Reporter(), **EVERY_TWO), name="net.1", **notebook.terms)
    assert_same_bits(watched, trainer)
    assert (len(notebook.tasks), len(list_runs())) == (1, 1)


def test_a_later_call_collects_garbage_before_it_freezes_old_objects(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The suite itself freezes the real collector.
    gc = mock.Mock(get_freeze_count=lambda: 0, get_threshold=lambda: (700, 10, 10))
    monkeypatch.setattr(garbage, "gc", gc)
    monkeypatch.setattr(garbage, "_PROCESS_HAS_FROZEN", threading.Event())
    garbage.collect_earlier_trainings()
    gc.reset_mock()
    solvent.train(make(tmp_path, **EVERY_TWO), **notebook.terms)
    expected = ["collect", "freeze", "unfreeze"]
    assert [name for name, _, _ in gc.method_calls if name in expected] == expected


def test_the_moments_of_a_part_are_freed_while_the_next_ones_are_loaded(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    load_optimizer = call.load_optimizer
    kept = []

    def load_and_count(optimizer: Any, *others: Any) -> Any:
        earlier = [weakref.ref(state["exp_avg"].untyped_storage()) for state in optimizer.state.values()]
        roots = load_optimizer(optimizer, *others)
        kept.extend(storage() is not None for storage in earlier)
        return roots

    monkeypatch.setattr(call, "load_optimizer", load_and_count)
    solvent.train(make(tmp_path / "ours", **EVERY_TWO), **notebook.terms)
    assert set(kept) == {False}


def test_the_states_of_one_task_are_loaded_from_the_disk(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    load_weights = call.load_weights
    are_mapped = []

    def note_and_load(trained: Any, model: Any) -> Any:
        are_mapped.append(all(read_uncached(array) is not None for array in trained.state.values()))
        return load_weights(trained, model)

    def save_state_file(blobs: Any, root: bytes, path: Path, max_bytes: int, read: Any) -> Any:
        write_pieces(path, [blobs.get_blob(root)])  # as with a real client, which this market does not have
        return read(map_uncached(path))

    monkeypatch.setattr(call, "load_weights", note_and_load)
    monkeypatch.setattr(transfers, "save_state_file", save_state_file)
    solvent.train(make(tmp_path / "ours", **EVERY_TWO), **notebook.terms)
    assert are_mapped == [True] * 3


def test_a_downloaded_checkpoint_is_hashed_once(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked = mock.Mock(wraps=checkpoints.read_hashed)
    monkeypatch.setattr(checkpoints, "read_hashed", checked)
    hash_tensor = mock.Mock(wraps=digests.tensor_root)
    monkeypatch.setattr(digests, "tensor_root", hash_tensor)
    checked_again = []

    class Store(checkpoints.PartialCheckpointStore):
        def load(self, step: int, root: bytes) -> Any:
            checked_again.append(step)
            return super().load(step, root)

    monkeypatch.setattr(checkpoints, "PartialCheckpointStore", Store)
    solvent.train(trainer := make(tmp_path / "ours", **EVERY_TWO), **notebook.terms)
    assert checked.call_count == len(list(kept_folder().glob("*/attempt-*/step-*"))) == 2
    assert not checked_again
    assert hash_tensor.call_count == 2 * len(trainer.model.state_dict())  # the user's model, before and after the call


@pytest.mark.thorough
def test_checkpoints_that_are_gone_or_damaged_are_computed_with_the_same_bits(
    notebook: Notebook, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    solvent.train(trainer := make(tmp_path / "first", **EVERY_TWO), **notebook.terms)
    ((task_id, spec),) = notebook.tasks.items()
    proof = notebook.client.read(proofs.PROOFS, task_id)
    for stored in fetch_manifest(notebook.client, proof.manifest, task_id, spec, proof.checkpoints).states[:-1]:
        del notebook.client.blobs[stored.blob]  # type: ignore[attr-defined]
    solvent.train(make(tmp_path / "kept", **EVERY_TWO), **notebook.terms)
    assert "computed on this machine" not in caplog.text

    first, second = sorted(kept_folder().glob("*/attempt-*/step-*"))
    second.write_bytes(first.read_bytes())
    first.unlink()
    solvent.train(again := make(tmp_path / "again", **EVERY_TWO), **notebook.terms)
    assert caplog.text.count("so 4 steps are computed on this machine") == 2
    assert_same_bits(again, trainer)

    # A file that matches the root in its name, as one of a proof that a fork has replaced does, but not the proof's.
    first.unlink()
    second.rename(first.with_name(first.name.rpartition("-")[0] + "-" + second.name.rpartition("-")[2]))
    solvent.train(forked := make(tmp_path / "forked", **EVERY_TWO), **notebook.terms)
    assert_same_bits(forked, trainer)


def test_the_trainer_sees_nothing_of_a_refuted_proof(notebook: Notebook, tmp_path: Path) -> None:
    notebook.corrupt_solver(step=1)
    request = replace(notebook.terms["request"], assurance="full")
    solvent.train(trainer := make(tmp_path / "ours", **EVERY_TWO), **notebook.terms | {"request": request})
    (task_id,) = notebook.tasks
    assert account(SOLVER) in [slash.account for slash in notebook.client.read(tasks.TASKS, task_id).slashes]
    refuted, settled = ({path.name for path in folder.iterdir()} for folder in kept_folder().glob("*/attempt-*"))
    assert refuted.isdisjoint(settled)
    assert_alike(trainer, train_locally(tmp_path / "plain"))


@pytest.mark.thorough(except_cases=["sending"])
@pytest.mark.parametrize("moment", ["sending", "downloading", "downloading, and the journal is lost"])
def test_a_call_that_is_killed_pays_once(notebook: Notebook, tmp_path: Path, moment: str) -> None:
    owner, name = (pay_once, "submit_bundle") if moment == "sending" else (collector.Collector, "_download_checkpoints")
    advice = "`solvent task resume Net`, before it settles"
    with mock.patch.object(owner, name, side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt, match=advice):
        solvent.train(make(tmp_path / "killed", **EVERY_TWO), **notebook.terms)
    sent = [task_id for task_id, _ in read_notes()]
    if "lost" in moment:
        shutil.rmtree(*list_runs())
    solvent.train(trainer := make(tmp_path / "ours", Reporter(), **EVERY_TWO), **notebook.terms)
    assert list(notebook.tasks) == sent
    assert_alike(trainer, train_locally(tmp_path / "plain"))


@pytest.mark.thorough
def test_a_plain_loop_that_was_begun_in_parts_continues_in_parts(notebook: Notebook, tmp_path: Path) -> None:
    with mock.patch.object(open_run, "divide_loop"), pytest.raises(KeyboardInterrupt):  # as release 0.4.0 divided it
        solvent.train(make(tmp_path / "first", Reporter(interrupts=3), **EVERY_TWO), **notebook.terms)
    for folder in ("second", "third"):
        solvent.train(trainer := make(tmp_path / folder, **EVERY_TWO), **notebook.terms)
        assert [spec.first_step for spec in notebook.tasks.values()] == [0, 4, 8]
    assert_alike(trainer, train_locally(tmp_path / "plain"))


def test_one_task_deters_as_much_as_its_parts_would(notebook: Notebook, tmp_path: Path) -> None:
    for name, role in ((SOLVER, "solver"), (VERIFIER, "verifier")):  # only declared workers guarantee anything
        declare_rules(notebook.site.market.session(name, role), role)
    compared: list[tuple[int, int]] = []
    is_as_good = division._is_as_good

    def compare(*quotes: Any) -> bool:
        one_task, parts = (min(guarantee.risk.deterred for guarantee in quote.guarantees) for quote in quotes)
        compared.append((one_task, parts))
        return is_as_good(*quotes)

    with mock.patch.object(division, "_is_as_good", compare):
        sampled = replace(notebook.terms["request"], assurance="sampled")
        solvent.train(make(tmp_path, **EVERY_TWO), **notebook.terms | {"request": sampled})
    (task_id,) = notebook.tasks
    (by_default, of_parts), (with_value, _) = compared
    assert 0 < by_default < of_parts <= with_value
    assert notebook.client.read(tasks.OPTIONS, task_id).deterred >= of_parts


@pytest.mark.parametrize(
    ("stops", "intervals"),
    [((30, 60, 90), [5, 6, 10, 15, 30]), ((31, 62), [31]), ((12, 24, 31), [4, 12]), ((4, 9, 14), [])],
)
def test_intervals_put_a_checkpoint_at_each_stop(stops: tuple[int, ...], intervals: list[int]) -> None:
    assert division.list_intervals(stops, most_segments=20) == intervals


def test_what_may_stop_or_change_a_training_is_recognised(tmp_path: Path) -> None:
    class Evaluating(Trainer):  # type: ignore[misc]
        def evaluate(self, *_: Any, **__: Any) -> None: ...

    class Hooked(Lit):
        def on_validation_epoch_end(self) -> None: ...

    def of_lightning(module: Any, *callbacks: Any) -> bool:
        return bool(find_loop(lightning.Trainer(max_epochs=1, callbacks=list(callbacks)), module).may_intervene())

    plain = make(tmp_path, **EVERY_TWO)
    assert not find_loop(plain).may_intervene()
    for trainer in (
        make(tmp_path, Reporter()),
        make(tmp_path, EarlyStoppingCallback()),
        make(tmp_path, load_best_model_at_end=True, **EVERY_TWO),
        Evaluating(Net(), plain.args, train_dataset=ROWS, eval_dataset=ROWS),
    ):
        assert find_loop(trainer).may_intervene()
    assert not of_lightning(Lit(), ModelCheckpoint(save_top_k=-1))
    assert of_lightning(Lit(), ModelCheckpoint(monitor="val_loss"))
    assert of_lightning(Lit(), EarlyStopping("val_loss"))
    assert of_lightning(Hooked())


def test_only_the_librarys_own_features_count_as_early_stopping(tmp_path: Path) -> None:
    def of_lightning(*callbacks: Any) -> bool:
        return bool(find_loop(lightning.Trainer(max_epochs=1, callbacks=list(callbacks)), Lit()).has_early_stopping())

    assert not find_loop(make(tmp_path, Reporter())).has_early_stopping()
    assert find_loop(make(tmp_path, EarlyStoppingCallback())).has_early_stopping()
    assert find_loop(make(tmp_path, load_best_model_at_end=True, **EVERY_TWO)).has_early_stopping()
    assert not of_lightning(ModelCheckpoint(save_top_k=-1), lightning.Callback())
    assert of_lightning(ModelCheckpoint(monitor="val_loss"))
    assert of_lightning(EarlyStopping("val_loss"))
