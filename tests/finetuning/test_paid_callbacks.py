"""Callbacks lose no paid work: they get the weights in the middle of a task, and a refusal says how to continue."""

from __future__ import annotations

import copy
import re
import shlex
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import pytest
import torch
from click.testing import CliRunner
from peft import LoraConfig, get_peft_model
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.utils.data import DataLoader, TensorDataset
from transformers import Trainer, TrainerCallback, TrainingArguments

import solvent
from solvent.bench.market.harness.accounts import account
from solvent.cli.ports import reserve_port
from solvent.cli.task.result import result
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.submitter import Request
from solvent.ml.submitter.errors import KnownDifference, NoResult, TrainingDiffers
from solvent.ml.submitter.outputs import checkpoints
from solvent.ml.submitter.train_call.trainers import division
from solvent.ml.workers.solver import Solver
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import proofs, tasks, workers
from tests.finetuning import tiny
from tests.finetuning.callback_trainers import UPDATES_PER_EPOCH, Classifier, Run, build, build_lightning, make_callback
from tests.finetuning.changing import train_guarded, train_in_library
from tests.finetuning.trainers_in_parts import QUIET, Lit, Net, Reader, X, Y, assert_alike, make
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
EVERY_THREE: dict[str, Any] = {"save_strategy": "steps", "save_steps": 3}


def add_dropout(monkeypatch: pytest.MonkeyPatch) -> None:
    forward = Net.forward

    def drop_inputs(net: Net, x: Tensor, labels: Tensor) -> dict[str, Tensor]:
        return forward(net, nn.functional.dropout(x, 0.3, net.training), labels)

    monkeypatch.setattr(Net, "forward", drop_inputs)


# -- Reading ----------------------------------------------------------------------------------------------------------


@pytest.mark.thorough(except_cases=["cut"])
@pytest.mark.parametrize("later_parts", ["cut", "continued"])
def test_the_weights_are_the_solvers_bits_with_dropout(
    later_parts: str, notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_dropout(monkeypatch)
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)  # else no part is cut
    if later_parts == "continued":
        monkeypatch.setattr(division, "_can_start_unsettled", lambda *_: False)
    # The proof has a root for each update, and the replay raises if it computes another.
    monkeypatch.setattr(checkpoints.TaskCheckpoints, "_skip_to", lambda *_: False)
    terms = notebook.terms | {"request": Request(price_limit=10, checkpoint_interval=2)}
    with mock.patch.object(checkpoints, "compute_state_root", wraps=checkpoints.compute_state_root) as hashing:
        solvent.train(make(tmp_path, Reader(), **EVERY_THREE), **terms)
    assert hashing.call_count == 6
    assert [bool(spec.base) for spec in notebook.tasks.values()] == [False, later_parts == "continued"]


@pytest.mark.thorough
@pytest.mark.parametrize("matmul", [None, "int8"])
def test_a_private_lora_on_a_bfloat16_base_generates_samples_also_once_its_proofs_are_pruned(
    matmul: str | None, notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sample_in_each_update() -> list[Tensor]:
        def sample(*_: Any, model: Any, **__: Any) -> None:
            options = {"max_new_tokens": 1, "output_logits": True, "return_dict_in_generate": True}
            logits.extend(model.generate(torch.tensor([[9, 10]]), **options).logits)

        logits: list[Tensor] = []
        model = get_peft_model(tiny.build_llama().bfloat16(), LoraConfig(r=2, target_modules=["v_proj"]))
        rows = [{"input_ids": ids, "labels": ids} for ids in torch.arange(6, 54).view(8, 6)]
        arguments = TrainingArguments("out", max_steps=6, learning_rate=0.02, **QUIET | EVERY_THREE)
        callbacks = [make_callback(TrainerCallback, on_step_end=sample)]
        solvent.train(Trainer(model, arguments, train_dataset=rows, callbacks=callbacks), matmul=matmul, **terms)
        return logits

    def read_unless_proof(item: Any, *keys: Any) -> Any:
        return None if item is proofs.PROOFS else read(item, *keys)

    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)
    readers = tuple(to_ss58(account(worker)) for worker in (SOLVER, VERIFIER))
    terms = notebook.terms | {"request": Request(price_limit=10, checkpoint_interval=2, readers=readers)}
    monkeypatch.setattr(checkpoints.TaskCheckpoints, "_skip_to", lambda *_: False)  # so the roots are compared
    logits = sample_in_each_update()
    assert not torch.equal(logits[0], logits[1])

    read = notebook.client.read
    open_checkpoints = checkpoints.TaskCheckpoints.__init__

    def open_pruned(*args: Any) -> None:
        with mock.patch.object(notebook.client, "read", read_unless_proof):
            open_checkpoints(*args)

    monkeypatch.setattr(checkpoints.TaskCheckpoints, "__init__", open_pruned)
    torch.testing.assert_close(sample_in_each_update(), logits, rtol=0, atol=0)
    assert len(notebook.tasks) == 2


def test_the_replay_starts_at_the_nearest_checkpoint_that_exists(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def count_replayed_steps(reader: Reader) -> int:
        def replay(task: Any, step: int) -> Any:
            with mock.patch.object(task._executor, "advance", wraps=task._executor.advance) as advance:
                state = own_replay(task, step)
            counts.append(advance.call_count)
            return state

        counts: list[int] = []
        with mock.patch.object(checkpoints.TaskCheckpoints, "replay", replay):
            solvent.train(make(tmp_path, reader, max_steps=12, save_strategy="steps", save_steps=10), **terms)
        return sum(counts)

    def download_with_turns(task: Any, steps: Any) -> bool:
        """A solver in another process would upload while the submitter computes."""
        notebook._turn()
        return own_download(task, steps)

    own_replay = checkpoints.TaskCheckpoints.replay
    own_download = checkpoints.TaskCheckpoints.download
    add_dropout(monkeypatch)
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)
    terms = notebook.terms | {"request": Request(price_limit=10, checkpoint_interval=4)}
    monkeypatch.setattr(checkpoints.TaskCheckpoints, "download", download_with_turns)
    served = Reader([9])
    assert count_replayed_steps(served) <= 6  # an update has two steps
    monkeypatch.setattr(checkpoints.TaskCheckpoints, "download", lambda *_: False)
    computed = Reader([9])
    assert count_replayed_steps(computed) == 18
    torch.testing.assert_close(computed.seen, served.seen, rtol=0, atol=0)


@pytest.mark.thorough
def test_a_false_checkpoint_ends_the_call_even_if_the_hook_catches_errors(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read(*_: Any, model: Any, **__: Any) -> None:
        try:
            model.layer.weight.norm()
        except Exception as error:
            print(error)

    monkeypatch.setattr(checkpoints, "compute_state_root", lambda _: bytes(32))
    terms = notebook.terms | {"request": Request(price_limit=10, checkpoint_interval=2)}
    with pytest.raises(NoResult, match="another checkpoint after step 2 than this machine computes"):
        solvent.train(make(tmp_path, make_callback(TrainerCallback, on_step_end=read)), **terms)


@pytest.mark.thorough
def test_a_callback_may_ask_for_an_evaluation_and_a_checkpoint_within_a_task(
    notebook: Notebook, tmp_path: Path
) -> None:
    def ask(_: Any, __: Any, state: Any, control: Any, **___: Any) -> None:
        if state.global_step == 3:
            control.should_evaluate = True
            control.should_save = True

    plain = make(tmp_path / "plain", make_callback(TrainerCallback, on_step_end=ask))
    plain.train()
    solvent.train(trainer := make(tmp_path / "ours", make_callback(TrainerCallback, on_step_end=ask)), **notebook.terms)
    assert_alike(trainer, plain)
    folders = [tmp_path / who / "checkpoint-3" for who in ("ours", "plain")]
    torch.testing.assert_close(*(load_file(folder / "model.safetensors") for folder in folders), rtol=1e-3, atol=1e-5)
    moments = (torch.load(folder / "optimizer.pt")["state"] for folder in folders)
    torch.testing.assert_close(*moments, rtol=1e-3, atol=1e-5)


@pytest.mark.thorough
def test_a_callback_of_lightning_gets_the_weights_of_every_batch(notebook: Notebook) -> None:
    def read_weights(train: Callable[..., Any]) -> list[Any]:
        def read(_: Any, __: Any, module: Any, *___: Any) -> None:
            with torch.inference_mode():
                seen.append([parameter.clone() for parameter in module.parameters()])

        seen: list[Any] = []
        callbacks = [make_callback(lightning.Callback, on_train_batch_start=read, on_train_batch_end=read)]
        trainer = lightning.Trainer(max_epochs=2, callbacks=callbacks, logger=False, accumulate_grad_batches=2)
        train(trainer, Lit(), DataLoader(TensorDataset(X, Y), 4))
        return seen

    seen = read_weights(lambda *objects: solvent.train(*objects, **notebook.terms))
    torch.testing.assert_close(seen, read_weights(train_in_library), rtol=1e-3, atol=1e-5)


@pytest.mark.thorough
def test_a_tolerant_task_has_no_weights_to_replay(notebook: Notebook, tmp_path: Path) -> None:
    terms = notebook.terms | {"request": Request(price_limit=10, mode=tasks.TOLERANT)}
    with pytest.raises(UnsupportedTrainer, match="cannot reproduce those of a tolerant task"):
        solvent.train(make(tmp_path, Reader([2])), **terms)


@pytest.mark.thorough
def test_a_comparison_of_an_unavailable_gradient_norm_stops_the_call_until_it_is_accepted(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def slow_down(*_: Any, logs: dict[str, float], optimizer: Any, **__: Any) -> None:
        if logs.get("grad_norm", 0) > 0.1:
            optimizer.param_groups[0]["lr"] /= 2

    monkeypatch.setattr(Solver, "_upload_metrics", lambda *_: None)  # as one of an earlier release
    callback = make_callback(TrainerCallback, on_log=slow_down)
    with pytest.raises(KnownDifference, match=r'Own\.on_log .* always false.*accept="callback"'):
        solvent.train(make(tmp_path, callback), **notebook.terms)
    paid = notebook.tasks.keys()
    with pytest.warns(TrainingDiffers, match=r"^Own\.on_log .* always false"):
        solvent.train(make(tmp_path, callback), accept="callback", **notebook.terms)
    assert notebook.tasks.keys() == paid


@pytest.mark.thorough
def test_a_hook_reads_the_first_weights_that_the_task_starts_from(notebook: Notebook) -> None:
    def copy_weights(*_: Any) -> None:
        copies.append(copy.deepcopy(module.state_dict()))

    copies: list[Any] = []
    torch.manual_seed(0)
    module = Lit()
    module.net.layer = nn.Linear(6, 3)
    callback = make_callback(lightning.Callback, on_fit_start=copy_weights, on_train_batch_start=copy_weights)
    trainer = lightning.Trainer(max_epochs=1, logger=False, enable_checkpointing=False, callbacks=[callback])
    loader = DataLoader(TensorDataset(X, Y), batch_size=8)
    solvent.train(trainer, module, loader, **notebook.terms)
    # Adam's first step moves each weight by the learning rate at most.
    torch.testing.assert_close(copies[-1], copies[0], rtol=0, atol=0.101)


# -- Writing ----------------------------------------------------------------------------------------------------------


def shift(run: Run, by: float = 1.0) -> None:
    if run.step == 1:
        run.log.append(run.model.classifier.weight.detach().clone())
        run.model.classifier.weight.data += by


def undo_shift(run: Run) -> None:
    if run.log:
        run.model.classifier.weight.data = run.log.pop()


def shift_through_numpy(run: Run) -> None:
    if run.step == 1:
        run.model.classifier.weight.detach().numpy()[:] += 1


def add_gradient(run: Run) -> None:
    if run.step == 1:
        run.model.classifier.weight.sum().backward()


@pytest.mark.thorough(except_cases=["undone later-transformers"])
@pytest.mark.parametrize("kind", ["transformers", "lightning callback"])
@pytest.mark.parametrize(
    "hooks",
    [
        pytest.param({"step end": shift}, id="after an update"),
        pytest.param({"step end": shift, "gradients": undo_shift}, id="undone later"),
        pytest.param({"gradients": shift, "step end": undo_shift}, id="around the optimizer"),
        pytest.param({"step end": shift_through_numpy}, id="through NumPy"),
        pytest.param({"gradients": add_gradient}, id="a gradient"),
    ],
)
def test_a_write_within_a_task_is_refused(hooks: dict[str, Any], kind: str) -> None:
    with pytest.raises(UnsupportedTrainer, match=r"changes, freezes or unfreezes .*classifier\.weight"):
        train_guarded(build(kind, hooks)[1], [])


def test_a_hook_may_swap_other_weights_in_and_out_and_still_gets_the_later_ones() -> None:
    def swap(run: Run) -> None:
        run.results[run.step] = run.model.classifier.weight.detach().clone()
        shift(run)
        undo_shift(run)

    expected, objects = build("lightning callback", {"step end": swap})
    train_in_library(*objects)
    run, objects = build("lightning callback", {"step end": swap})
    train_guarded(objects, [])
    torch.testing.assert_close(run.results, expected.results, atol=1e-5, rtol=0)


def test_a_teacher_that_a_module_averages_in_every_step_is_refused_before_anything_is_paid() -> None:
    class Distilling(Classifier):
        def __init__(self) -> None:
            super().__init__()
            self.teacher = copy.deepcopy(self.classifier).requires_grad_(False)

        def on_train_batch_end(self, *_: Any) -> None:
            self.teacher.weight.lerp_(self.classifier.weight.detach(), 0.01)

    module = Distilling()
    objects = build_lightning(Run(), module, [])
    module.teacher.load_state_dict(module.classifier.state_dict())
    before = copy.deepcopy(module.state_dict())
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=r"changes, freezes or unfreezes teacher\.weight"):
        train_guarded(objects, paid)
    assert not paid
    torch.testing.assert_close(module.state_dict(), before, atol=0, rtol=0)


def test_statistics_that_the_batch_has_updated_are_not_given_before_the_optimizer_steps() -> None:
    run, objects = build("lightning callback", {"gradients": lambda run: run.model.encoder[-1].running_mean.sum()})
    run.model.encoder.append(nn.BatchNorm1d(24))
    with pytest.raises(UnsupportedTrainer, match=r"uses encoder\.4\.running_mean in update 1"):
        train_guarded(objects, [])


@pytest.mark.thorough(except_cases=["lightning callback"])
@pytest.mark.parametrize("kind", ["transformers", "lightning callback"])
def test_a_hook_at_the_start_of_an_epoch_ends_a_task(kind: str) -> None:
    run, objects = build(kind, {"epoch start": lambda _: None})
    if run.is_lightning:
        objects = objects[:-1]  # without a validation, which ends one too
    else:
        run.trainer.args.eval_strategy = "no"
    paid: list[int] = []
    train_guarded(objects, paid)
    assert paid == [UPDATES_PER_EPOCH, 2 * UPDATES_PER_EPOCH, 3 * UPDATES_PER_EPOCH]


# -- The advice of a refusal ------------------------------------------------------------------------------------------


class Unfreeze(TrainerCallback):  # type: ignore[misc]
    is_on = True

    def on_epoch_begin(self, _: Any, state: Any, *__: Any, model: Any, **___: Any) -> None:
        if self.is_on and state.epoch >= 1:
            model.requires_grad_(True)


def make_frozen(folder: Path, *callbacks: Any, **options: Any) -> Any:
    trainer = make(folder, *callbacks, lr_scheduler_type="constant", **options)
    trainer.model.layer.bias.requires_grad_(False)
    return trainer


def refuse_unfreezing(trainer: Any, notebook: Notebook) -> str:
    with pytest.raises(UnsupportedTrainer, match=r"unfreezes layer\.bias") as refusal:
        solvent.train(trainer, name="net", **notebook.terms)
    (note,) = refusal.value.__notes__
    assert note.startswith("The run 'net' has paid for 2 of 6 updates")
    assert len(notebook.tasks) == 1
    return note


def test_the_paid_weights_can_be_fetched_and_a_second_call_trains_on_from_them(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    note = refuse_unfreezing(make_frozen(tmp_path, Unfreeze()), notebook)
    (paid_task,) = notebook.tasks
    notebook.wait_for(lambda: notebook.client.read(tasks.TASKS, paid_task).status == tasks.TaskStatus.SETTLED)
    (arguments,) = re.findall("solvent task result (.*)", note)
    monkeypatch.setattr("solvent.cli.task.result.Client", lambda _: nullcontext(notebook.client))
    fetched = CliRunner().invoke(result, [*shlex.split(arguments), "--url", f"http://127.0.0.1:{reserve_port()}"])
    assert fetched.exit_code == 0, fetched.output
    first_epoch = make_frozen(tmp_path, max_steps=2)
    first_epoch.train()
    weights = load_file("FOLDER/model.safetensors")
    torch.testing.assert_close(weights, dict(first_epoch.model.state_dict()), rtol=1e-3, atol=1e-5)

    # One batch has all rows, so their order does not matter.
    plain, trainer = (make(tmp_path, max_steps=4, per_device_train_batch_size=16) for _ in range(2))
    plain.model.load_state_dict(weights)
    plain.train()
    trainer.model.load_state_dict(weights)
    solvent.train(trainer, name="net", **notebook.terms)
    assert_alike(trainer, plain)
    assert [spec.base for spec in notebook.tasks.values()] == [b"", paid_task]


def test_the_same_call_without_the_change_finishes_the_run_and_pays_nothing_twice(
    notebook: Notebook, tmp_path: Path
) -> None:
    trainer = make_frozen(tmp_path, callback := Unfreeze())
    refuse_unfreezing(trainer, notebook)
    callback.is_on = False
    solvent.train(trainer, name="net", **notebook.terms)
    plain = make_frozen(tmp_path)
    plain.train()
    assert_alike(trainer, plain)
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
def test_a_callbacks_own_error_says_what_is_paid_too(notebook: Notebook, tmp_path: Path) -> None:
    with pytest.raises(ZeroDivisionError) as failure:
        solvent.train(make(tmp_path, make_callback(TrainerCallback, on_log=lambda *_, **__: 1 / 0)), **notebook.terms)
    assert "has paid for 6 of 6 updates" in failure.value.__notes__[0]


# -- Where a task ends ------------------------------------------------------------------------------------------------


def test_the_comparison_with_pytorch_adds_no_task(notebook: Notebook, tmp_path: Path) -> None:
    """It stops the library's loop within the second epoch, which then ends, and would be saved."""
    callback = make_callback(TrainerCallback, on_epoch_end=lambda *_, **__: None)
    rows = [{"x": x, "labels": label} for x, label in zip(X[:12], Y[:12], strict=True)]
    options = QUIET | {"num_train_epochs": 2, "per_device_train_batch_size": 4, "save_strategy": "epoch"}
    trainer = Trainer(Net(), TrainingArguments(str(tmp_path), **options), train_dataset=rows, callbacks=[callback])
    solvent.train(trainer, **notebook.terms)
    assert [spec.steps for spec in notebook.tasks.values()] == [3, 3]
