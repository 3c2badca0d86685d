"""A trainer that is called again, or resumes from a checkpoint, ends as the library's does and repeats no work."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import lightning
import pytest
import torch
import transformers
from torch import Tensor, nn

from tests.finetuning.trainers_in_parts import (
    EVERY_TWO,
    THREE_AN_EPOCH,
    Data,
    Lit,
    Reporter,
    assert_alike,
    assert_same_bits,
    build_lightning,
    make,
    read_result,
)
from tests.support.backends import Backend, copy_bits
from tests.support.seeds import start_unseeded

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


class FaintDropout(nn.Dropout):
    """Its draws change the bits of a result, which still stays close to the library's."""

    def forward(self, input: Tensor) -> Tensor:
        return input + 1e-6 * super().forward(input)


@pytest.mark.thorough(except_cases=["chain-start-same trainer"])
@pytest.mark.parametrize(
    ("backend", "resumes_from", "resumed_by"),
    [
        ("local", "start", "new trainer"),
        ("local", "checkpoint", "new trainer"),
        ("chain", "start", "same trainer"),
        ("chain", "checkpoint", "same trainer"),
    ],
    indirect=["backend"],
)
def test_an_interrupted_trainer_continues_its_run(
    backend: Backend,
    resumes_from: str,
    resumed_by: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    steps_run: list[int],
) -> None:
    def build(who: str, interrupts: int = 0) -> Any:
        options = THREE_AN_EPOCH | {"load_best_model_at_end": True} if from_checkpoint else EVERY_TWO
        trainer = make(tmp_path / who, Reporter(interrupts), **options)
        trainer.model.layer = nn.Sequential(FaintDropout(0.3), trainer.model.layer)
        if not from_checkpoint:  # a schedule of the user's own, which the trainer does not create again
            trainer.lr_scheduler = torch.optim.lr_scheduler.ExponentialLR(trainer.create_optimizer(), 0.8)
        return trainer

    from_checkpoint = resumes_from == "checkpoint"
    plain = build("plain")
    transformers.set_seed(plain.args.seed)
    plain.train()
    trainer = build("ours", interrupts=3)
    with pytest.raises(KeyboardInterrupt):
        backend.train(trainer, resume_from_checkpoint=None, name="net", compare=False)
    backend.assert_paid(tasks=2)
    done = len(steps_run)

    trainer = trainer if resumed_by == "same trainer" else build("ours")
    checkpoint = from_checkpoint and tmp_path / "ours" / "checkpoint-2"
    folder = tmp_path / "model"
    backend.train(
        trainer, resume_from_checkpoint=checkpoint, name="net", compare=False, certify=folder, include_data=True
    )
    assert_alike(trainer, plain)
    backend.assert_paid(tasks=3, runs=1)
    repeated = [step for step in steps_run[done:] if step < done]
    assert len(repeated) <= done // 3, "at most the first update, which gives the optimizer its tensors"
    backend.assert_certifies(folder, trainer.model)

    if backend.is_local:  # a chain would have to train it all again
        monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "other home"))
        backend.train(whole := build("whole"), compare=False)
        assert_same_bits(trainer, whole)


@pytest.mark.thorough(except_cases=["chain"])
def test_the_librarys_checkpoint_resumes_as_it_does_there_and_so_do_the_later_ones(
    backend: Backend, tmp_path: Path, steps_run: list[int]
) -> None:
    make(tmp_path / "first", weight_decay=0.5, **THREE_AN_EPOCH).train()
    shutil.copytree(tmp_path / "first" / "checkpoint-2", tmp_path / "ours" / "checkpoint-2")
    plain = make(tmp_path / "plain", **THREE_AN_EPOCH)  # the checkpoint's weight decay overrides the script's
    expected = plain.train(resume_from_checkpoint=str(tmp_path / "first" / "checkpoint-2"))

    def build(*callbacks: Any) -> Any:
        return make(tmp_path / "ours", *callbacks, save_total_limit=1, **THREE_AN_EPOCH)

    with pytest.raises(KeyboardInterrupt):
        backend.train(build(Reporter(interrupts=5)), resume_from_checkpoint=True)
    assert [path.name for path in (tmp_path / "ours").glob("checkpoint-*")] == ["checkpoint-4"]
    backend.assert_paid(tasks=2)

    trainer = build(reporter := Reporter())
    output = backend.train(trainer, resume_from_checkpoint=True, ignore_keys_for_eval=["logits"])
    assert (output.global_step, len(reporter.losses)) == (expected.global_step, 2)
    assert_alike(trainer, plain)

    steps_run.clear()
    finished = build()
    assert backend.train(finished, True, certify=tmp_path / "model", include_data=True).global_step == 6
    assert_alike(finished, plain)
    assert not steps_run
    backend.assert_paid(tasks=2, runs=1)
    backend.assert_certifies(tmp_path / "model", finished.model)


# Only a chain finds the run of a script without a seed.
@pytest.mark.thorough
@pytest.mark.parametrize(("backend", "is_seeded"), [("local", True), ("chain", False)], indirect=["backend"])
def test_lightning_continues_an_interrupted_run_although_it_would_shuffle_differently(
    backend: Backend, is_seeded: bool, tmp_path: Path, steps_run: list[int], capsys: pytest.CaptureFixture[str]
) -> None:
    class Interrupter(lightning.Callback):
        def on_validation_end(self, trainer: Any, _: Any) -> None:
            if trainer.current_epoch == 1:
                raise ZeroDivisionError

    def fit(who: str, *callbacks: Any, **keywords: Any) -> Any:
        module = Lit()
        if is_seeded:
            torch.manual_seed(0)
        trainer = build_lightning(tmp_path / who, 2, *callbacks)
        backend.train(trainer, module, Data(shuffle=True), **keywords)
        return trainer

    with pytest.raises(ZeroDivisionError):
        fit("ours", Interrupter())
    start_unseeded(12345)  # another process
    resumed = fit("ours", ckpt_path="last", weights_only=True)
    assert "a new run" not in capsys.readouterr().out
    torch.testing.assert_close(read_result(resumed), read_result(fit("repeated")), rtol=0, atol=0)
    assert copy_bits(resumed.lightning_module) != copy_bits(Lit())
    backend.assert_paid(tasks=2, runs=1)
