"""A trainer's callbacks read the weights, stop the training and choose its result as they do in the library."""

from __future__ import annotations

import copy
import re
from pathlib import Path
from typing import Any

import pytest
import torch
from transformers import EarlyStoppingCallback, TrainerCallback

from solvent.ml.submitter.errors import NoResult
from tests.finetuning.callback_trainers import make_callback
from tests.finetuning.trainers_in_parts import CONTRARY_ROWS, EVERY_TWO, Reader, assert_alike, make
from tests.support.backends import Backend, read_lineage
from tests.support.printed import join_lines

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


class BatchReader(Reader):
    """Also copies the weights before an update's first batch, and between its two."""

    def on_step_begin(self, _: Any, state: Any, *__: Any, model: Any, **___: Any) -> None:
        self.seen[f"start of {state.global_step + 1}"] = copy.deepcopy(model.state_dict())

    def on_substep_end(self, _: Any, state: Any, *__: Any, model: Any, **___: Any) -> None:
        self.seen[f"middle of {state.global_step + 1}"] = copy.deepcopy(model.state_dict())


@pytest.mark.thorough(except_cases=["chain"])
def test_a_callback_gets_the_librarys_weights_and_moments_in_every_update(
    backend: Backend, tmp_path: Path, steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    expected, reader = BatchReader(), BatchReader()
    options = EVERY_TWO | {"eval_steps": 3, "save_steps": 3}
    plain, trainer = make(tmp_path / "plain", expected, **options), make(tmp_path / "ours", reader, **options)
    plain.train()
    backend.train(trainer, certify=tmp_path / "model", include_data=True)
    assert len(expected.seen) == 24
    torch.testing.assert_close(reader.seen, expected.seen, rtol=1e-3, atol=1e-5)
    assert_alike(trainer, plain)
    assert steps_run == sorted(set(steps_run))
    backend.assert_certifies(tmp_path / "model", trainer.model)

    notices = [line for line in join_lines(capsys.readouterr().out).splitlines() if "in the middle of a task" in line]
    assert len(notices) == (0 if backend.is_local else 1)
    for notice in notices:
        assert re.match(r"BatchReader\.on_substep_end .* repeats all 6 updates locally.* save_steps=N", notice)


@pytest.mark.thorough(except_cases=["chain"])
def test_early_stopping_ends_the_work_and_the_best_checkpoint_is_certified(
    backend: Backend, tmp_path: Path, steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    options = EVERY_TWO | {"held_out": CONTRARY_ROWS, "load_best_model_at_end": True}
    plain, trainer = (make(tmp_path / who, EarlyStoppingCallback(1), **options) for who in ("plain", "ours"))
    plain.train()
    backend.train(trainer, certify=tmp_path / "model", include_data=True, compare=False)
    assert_alike(trainer, plain)
    assert (trainer.state.global_step, trainer.state.best_global_step) == (4, 2)
    backend.assert_paid(tasks=2)
    backend.assert_certifies(tmp_path / "model", trainer.model)
    (task,) = read_lineage(tmp_path / "model")
    printed = join_lines(capsys.readouterr().out)
    if backend.is_local:
        assert len(steps_run) == 2 * task["spec"]["steps"]
        assert "The model has the weights after 2 of 6 updates, and the digest is of those" in printed
    else:
        assert "after 2 of 3 parts.\nThe model is the best part's: " in printed
        assert "`solvent task result` fetches it as 'Net.1'" in printed


@pytest.mark.thorough(except_cases=["chain"])
def test_weights_that_a_callback_changes_at_the_end_are_not_certified(backend: Backend, tmp_path: Path) -> None:
    def change(*_: Any, model: Any, **__: Any) -> None:
        model.layer.bias.data.zero_()

    trainer = make(tmp_path / "out", make_callback(TrainerCallback, on_train_end=change))
    cause = "no local run has its weights" if backend.is_local else "no settled task has the weights that it ends with"
    with pytest.raises(NoResult, match=cause):
        backend.train(trainer, certify=tmp_path / "model", compare=False)
    assert not (tmp_path / "model").exists()
