"""What the guard of a trainer refuses, when it does, and what the user's code gets meanwhile."""

from __future__ import annotations

import copy
import json
import math
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import lightning
import numpy as np
import pytest
import torch
from datasets import Dataset
from lightning.pytorch.callbacks import EarlyStopping, ModelCheckpoint
from lightning.pytorch.plugins import MixedPrecision
from torch import Tensor, nn
from torchmetrics import MeanMetric
from transformers import Trainer, TrainerCallback, TrainingArguments, default_data_collator
from transformers.trainer_pt_utils import LabelSmoother

from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.guards import guard
from solvent.ml.capture.frontends.trainers.guards.loss_guard import LossGuard
from solvent.ml.capture.frontends.trainers.guards.loss_inputs import LossInputs
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from tests.finetuning import public_recipes, tiny
from tests.finetuning.changing import Case, train_guarded, train_in_library
from tests.finetuning.guarded_trainers import (
    Mean,
    Noisy,
    build_lightning,
    build_transformers,
    collecting,
    logging_metrics,
    replay_without_network,
)

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]


# -- What the dry run sees --------------------------------------------------------------------------------------------


def in_odd_epochs(self: Any, batch: Tensor, index: int) -> Tensor:
    loss = Mean.training_step(self, batch, index)
    return loss + self.value.sum() if self.current_epoch % 2 else loss


def anchored(self: Any, batch: Tensor, index: int) -> Tensor:
    return Mean.training_step(self, batch, index) + self.current_epoch * self.value.square().sum()


def counting(self: Any, batch: Tensor, index: int) -> Tensor:
    self.calls += 1
    return Mean.training_step(self, batch, index) * (0.5 if self.calls == 7 else 1.0)


def halve_gradients(self: Any, *_: Any, **__: Any) -> None:
    if self.value.grad is not None:
        self.value.grad.mul_(0.5)


def stop_if_small(self: Any) -> None:
    self.trainer.should_stop = bool(self.last_loss.item() < 0.3)


@pytest.mark.parametrize(
    ("methods", "message"),
    [
        ({"training_step": in_odd_epochs}, "the loss depends on current_epoch, which changes .* update 5"),
        ({"training_step": anchored}, r"the loss depends on current_epoch, .*test_guard\.py:\d+: `return Mean"),
        ({"training_step": counting, "calls": 0}, "the loss depends on calls, .* update 7"),
        ({"on_train_batch_end": lambda self, *_: self.value.data.add_(1)}, "changes, freezes or unfreezes value"),
        ({"on_train_epoch_end": lambda self: self.value.data.add_(1)}, "changes, freezes or unfreezes value"),
        ({"configure_gradient_clipping": halve_gradients}, "halve_gradients uses the gradient of value"),
        ({"optimizer_zero_grad": lambda *_: None}, "zero_grad is not called before update 2"),
        ({"training_step": collecting, "on_train_epoch_end": stop_if_small}, r"on_train_epoch_end .* depends on"),
    ],
)
def test_the_dry_run_refuses_by_name_and_leaves_the_module_as_it_was(methods: dict[str, Any], message: str) -> None:
    trainer, module, loader = build_lightning(methods)
    attributes = dict(vars(module))
    with pytest.raises(UnsupportedTrainer, match=message):
        find_loop(trainer, module, loader).record()
    assert vars(module) == attributes
    assert module.value.item() == 0


def test_a_function_of_the_users_within_a_librarys_own_loss_is_checked_in_every_update() -> None:
    def smooth(outputs: Any, labels: Tensor, **_: Any) -> Tensor:
        smoothing = 0.1 if trainer.state.global_step == 3 else 0.0
        return nn.functional.cross_entropy(outputs.logits, labels, label_smoothing=smoothing)

    rows = [{"input_ids": torch.arange(4, 8), "labels": 1}] * 8
    trainer = Trainer(tiny.build_bert(), TrainingArguments("out", max_steps=6, use_cpu=True), train_dataset=rows)
    trainer.label_smoother = smooth
    with pytest.raises(UnsupportedTrainer, match=r"changes during training \(seen in update 4\)"):
        find_loop(trainer).record()


def test_a_validation_within_an_update_is_refused() -> None:
    options = {"val_check_interval": 1, "accumulate_grad_batches": 2}
    trainer, module, loader = build_lightning({"validation_step": lambda *_: None}, **options)
    with pytest.raises(UnsupportedTrainer, match="a multiple of accumulate_grad_batches"):
        find_loop(trainer, module, loader, loader).record()


def test_a_hook_that_changes_the_data_in_every_run_alike_is_recorded() -> None:
    case = Case("lightning module", "on_train_epoch_start", 1, "one row")
    expected, objects = case.build()
    train_in_library(*objects)
    script, objects = case.build()
    train_guarded(objects, [])
    torch.testing.assert_close(script.net.state_dict(), expected.net.state_dict())


# -- The replay -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("attribute of the owner", "the loss depends on anchor, .* nothing may change"),
        ("one row", r"the callback Changing\.on_epoch_end changes the dataset"),
        ("weight through an old array", r"changes, freezes or unfreezes last\.bias"),
        ("moments", "the optimizer's momentum_buffer of"),
        ("schedule", "a callback changes the learning rate schedule"),
    ],
)
def test_a_change_between_two_parts_is_named_before_the_second_is_paid(change: str, message: str) -> None:
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match=message):
        train_guarded(Case("transformers", "on_epoch_end", 0, change).build()[1], paid)
    assert paid == [3]


def test_a_callback_may_read_weights_between_parts_without_a_replay() -> None:
    class AtEpochs(TrainerCallback):
        def on_epoch_end(self, *_: Any, model: Any, **__: Any) -> None:
            slopes.append(model.slope.item())

    slopes: list[float] = []
    build_transformers(callbacks=[AtEpochs]).train()
    tiny.train_locally(build_transformers(callbacks=[AtEpochs]))
    assert slopes[2:] == pytest.approx(slopes[:2], rel=1e-4)


def test_a_callback_that_changes_a_librarys_own_model_within_a_part_is_refused() -> None:
    class LessDropout(TrainerCallback):
        def on_log(self, _: Any, state: Any, *__: Any, model: Any, **___: Any) -> None:
            model.dropout.p = 0.05 if state.global_step == 2 else 0.1

    rows = [{"input_ids": torch.arange(4, 8), "labels": 1}] * 8
    arguments = TrainingArguments("out", max_steps=6, logging_steps=1, use_cpu=True, disable_tqdm=True)
    trainer = Trainer(tiny.build_bert(), arguments, train_dataset=rows, callbacks=[LessDropout])
    with pytest.raises(UnsupportedTrainer, match=r"in update 3.* p of Dropout"):
        replay_without_network(trainer, paid=[])


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda trainer: setattr(trainer.model.get_input_embeddings(), "neftune_noise_alpha", 1.0), "alpha of 1.0"),
        (lambda trainer: trainer.neftune_hook_handle.remove(), "removes NEFTune's hook"),
    ],
    ids=["weaker", "off"],
)
def test_a_callback_that_changes_neftunes_noise_is_refused(change: Callable[[Any], Any], message: str) -> None:
    class Annealing(TrainerCallback):
        def on_epoch_end(self, *_: Any, **__: Any) -> None:
            change(trainer)

    paid: list[int] = []
    rows = [{"input_ids": torch.arange(4, 8), "labels": 1}] * 16
    arguments = TrainingArguments("out", num_train_epochs=2, use_cpu=True, save_strategy="no", neftune_noise_alpha=5.0)
    trainer = Trainer(tiny.build_bert(), arguments, train_dataset=rows, callbacks=[Annealing])
    with pytest.raises(UnsupportedTrainer, match=message):
        replay_without_network(trainer, paid=paid)
    assert paid == [2]


def replay_with_collator(on_batch: Callable[[Any], Any], callbacks: Any = None) -> None:
    """Replay 8 updates of a library's own loss. Once they are paid, the collator gives ``on_batch`` the trainer."""

    def collate(rows: list[Any]) -> Any:
        if paid:
            on_batch(trainer)
        return default_data_collator(rows)

    paid: list[int] = []
    rows = [{"input_ids": torch.arange(4, 8), "labels": 1}] * 80
    arguments = TrainingArguments("out", max_steps=8, logging_steps=1, use_cpu=True, save_strategy="no")
    trainer = Trainer(tiny.build_bert(), arguments, collate, rows, callbacks=callbacks)
    replay_without_network(trainer, paid=paid)


@pytest.fixture
def digested(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The updates of the replay whose loss the guard has digested."""

    def note(self: LossGuard, *arguments: Any, **keywords: Any) -> Any:
        if self._is_traced:
            updates.append(arguments[4])
        return validate(self, *arguments, **keywords)

    updates: list[int] = []
    validate = LossGuard.validate
    monkeypatch.setattr(LossGuard, "validate", note)
    return updates


def test_a_collator_and_a_callback_that_change_nothing_cost_few_digests(
    digested: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    class Logging(TrainerCallback):
        def on_log(self, _: Any, state: Any, *__: Any, **___: Any) -> None:
            steps.append(state.global_step)

    steps: list[int] = []
    monkeypatch.setattr(guard, "DIGEST_SPACING", 5)
    replay_with_collator(lambda _: steps.append(0), [Logging])
    assert digested in ([1, 6, 8], [1, 2, 7, 8])  # the library may set attributes in its first update


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["lora with neftune", "sentences"])
def test_an_idle_callback_costs_few_digests_in_other_trainers(name: str, digested: list[int]) -> None:
    class Idle(TrainerCallback):
        def on_step_end(self, *_: Any, **__: Any) -> None:
            pass

    if name == "sentences":
        trainer = public_recipes.build_prompted(include_prompt=True)
    else:
        trainer = public_recipes.build_sft(public_recipes.adapt_llama, neftune_noise_alpha=5.0)
    trainer.args.max_steps = 8
    trainer.args.logging_steps = 100
    trainer.add_callback(Idle)
    replay_without_network(trainer, paid=[])
    assert digested == [1, 2, 8]


@pytest.mark.parametrize(
    ("find_owner", "name", "value"),
    [
        (lambda trainer: trainer.model.dropout, "p", 0.3),
        (lambda trainer: trainer.model.config, "_attn_implementation_internal", "eager"),
        (lambda trainer: trainer, "label_smoother", LabelSmoother()),
        (lambda _: nn.functional, "dropout", nn.functional.alpha_dropout),
        (lambda _: nn.Tanh, "forward", nn.Sigmoid.forward),
    ],
    ids=["layer", "configuration", "trainer", "function", "class"],
)
def test_a_collator_that_changes_a_librarys_loss_for_one_batch_is_refused(
    find_owner: Callable[[Any], Any], name: str, value: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def change(trainer: Any) -> None:
        patch.undo()
        if trainer.state.global_step == 3:
            patch.setattr(find_owner(trainer), name, value)

    with monkeypatch.context() as patch, pytest.raises(UnsupportedTrainer, match="in update 4"):
        replay_with_collator(change)


@pytest.mark.parametrize("place", ["partial", "transform"])
def test_a_wrapped_function_of_the_data_that_changes_the_loss_for_one_batch_is_refused(place: str) -> None:
    def change(finish: Callable[[Any], Any], rows: Any) -> Any:
        trainer.model.dropout.p = 0.3 if paid and trainer.state.global_step == 3 else 0.1
        return finish(rows)

    paid: list[int] = []
    rows = Dataset.from_list([{"input_ids": [4, 5, 6, 7], "labels": 1}] * 80)
    collate = partial(change, default_data_collator) if place == "partial" else default_data_collator
    if place == "transform":
        rows.set_transform(lambda columns: change(dict, columns))
    arguments = TrainingArguments("out", max_steps=8, use_cpu=True, save_strategy="no")
    trainer = Trainer(tiny.build_bert(), arguments, collate, rows)
    with pytest.raises(UnsupportedTrainer, match=r"in update 4.* p of Dropout"):
        replay_without_network(trainer, paid=paid)


@pytest.mark.parametrize("tokens", [list(range(128)), torch.arange(128)], ids=["lists", "tensors"])
def test_a_snapshot_gives_up_on_a_dataset_that_the_trainer_holds(tokens: Any) -> None:
    trainer = Trainer(tiny.build_bert(), TrainingArguments("out", use_cpu=True))
    trainer.train_dataset = [{"input_ids": copy.copy(tokens)} for _ in range(10_000)]
    assert not LossInputs(trainer.model, trainer).may_have_changed()
    trainer.test_dataset = list(trainer.train_dataset)
    assert LossInputs(trainer.model, trainer).may_have_changed()


def test_a_lasting_change_that_no_snapshot_has_is_refused_within_its_part(monkeypatch: pytest.MonkeyPatch) -> None:
    def change(trainer: Any) -> None:
        if trainer.state.global_step == 3:
            monkeypatch.setattr(torch._VF, "dropout", lambda values, *_: values, raising=False)

    with pytest.raises(UnsupportedTrainer, match="in update 8"):
        replay_with_collator(change)


def test_an_interrupt_within_a_part_is_not_hidden_by_a_refusal() -> None:
    def interrupt(self: Any, outputs: Any, *_: Any) -> None:
        if self.trainer is trainer:
            raise ZeroDivisionError

    trainer, module, loader = build_lightning({"on_train_batch_end": interrupt})
    with pytest.raises(ZeroDivisionError):
        replay_without_network(trainer, module, loader, paid=[])


def test_a_value_that_the_step_keeps_is_logged_as_nan() -> None:
    class Reporting(Trainer):
        def compute_loss(self, model: Any, inputs: Any, **_: Any) -> Tensor:
            loss = model(**inputs)["loss"]
            self.terms.append(loss.item())
            self.rows += len(inputs["x"])
            return loss

        def log(self, logs: dict[str, float], *args: Any) -> None:
            super().log(logs | {"term": sum(self.terms) / len(self.terms), "rows": self.rows}, *args)

    trainer = build_transformers(Reporting)
    trainer.terms = []
    trainer.rows = 0
    replay_without_network(trainer, paid=[])
    history = json.loads(Path("out/checkpoint-6/trainer_state.json").read_text())["log_history"]
    assert [entry["rows"] for entry in history] == [4, 8, 12]
    assert all(math.isnan(entry["term"]) for entry in history)


def test_evaluation_may_share_a_random_collator_with_training() -> None:
    generator = torch.Generator().manual_seed(0)
    collator = Noisy(lambda: torch.rand(()) + torch.rand((), generator=generator))
    paid: list[int] = []
    replay_without_network(build_transformers(collator=collator, eval_strategy="epoch", eval_on_start=True), paid=paid)
    assert paid == [3, 6]


def test_data_without_a_seed_train_only_if_the_comparison_is_off() -> None:
    collator = Noisy(lambda: np.random.default_rng().random())
    paid: list[int] = []
    with pytest.raises(UnsupportedTrainer, match="the field x in update 1 is not the recorded one"):
        replay_without_network(build_transformers(collator=collator), paid=paid)
    assert not paid
    replay_without_network(build_transformers(collator=collator), paid=paid, compare=False)
    assert paid == [6]


def test_a_callback_whose_setup_changes_the_optimizer_is_refused() -> None:
    class Tuning(lightning.Callback):
        def setup(self, _: Any, module: Any, stage: str) -> None:
            module.rate = 0.5

    methods = {"rate": 0.1, "configure_optimizers": lambda self: torch.optim.SGD(self.parameters(), self.rate)}
    with pytest.raises(UnsupportedTrainer, match="changes what configure_optimizers returns"):
        replay_without_network(*build_lightning(methods, callbacks=[Tuning()]), paid=[])


# -- Monitored metrics ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("monitor", ["train_loss", "error_epoch"])
def test_a_monitored_training_loss_is_lightnings_own_number(monitor: str) -> None:
    def find_best(train: Any, folder: str) -> tuple[str, float]:
        best = ModelCheckpoint(folder, monitor=monitor)
        train(*build_lightning({"training_step": logging_metrics}, callbacks=[best]))
        return Path(best.best_model_path).name, best.best_model_score.item()

    name, score = find_best(train_in_library, "theirs")
    assert find_best(tiny.train_locally, "ours") == (name, pytest.approx(score, rel=1e-5))


def log_metric(self: Any) -> None:
    self.log("mean", MeanMetric())


@pytest.mark.parametrize(
    ("monitor", "options"), [("root_epoch", {}), ("mean", {}), ("train_loss", {"accumulate_grad_batches": 2})]
)
def test_any_other_monitored_training_metric_is_refused_by_the_dry_run(monitor: str, options: dict[str, Any]) -> None:
    methods = {"training_step": logging_metrics, "on_train_epoch_end": log_metric}
    objects = build_lightning(methods, callbacks=[EarlyStopping(monitor)], **options)
    with pytest.raises(UnsupportedTrainer, match=f"EarlyStopping monitors {monitor}, but"):
        find_loop(*objects).record()


# -- Mixed precision --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("optim", ["adamw_torch", "adamw_torch_fused"])
def test_transformers_trains_with_a_gradient_scaler(optim: str) -> None:
    expected = build_transformers(optim=optim)
    expected.train()
    trainer = build_transformers(optim=optim)
    trainer.accelerator.scaler = torch.amp.GradScaler("cpu")  # as fp16=True gives it on a GPU
    tiny.train_locally(trainer)
    torch.testing.assert_close(trainer.model.slope, expected.model.slope)
    torch.amp.GradScaler("cpu").load_state_dict(torch.load("out/checkpoint-6/scaler.pt"))


def test_lightning_trains_with_a_gradient_scaler() -> None:
    expected = build_lightning({}, gradient_clip_val=0.5)
    train_in_library(*expected)
    precision = MixedPrecision("16-mixed", "cpu", torch.amp.GradScaler("cpu"))
    objects = build_lightning({}, gradient_clip_val=0.5, plugins=[precision])
    tiny.train_locally(*objects)
    torch.testing.assert_close(objects[1].value, expected[1].value)


def test_a_script_that_has_turned_gradients_off_trains_as_it_does_in_lightning() -> None:
    def train_value(train: Any) -> float:
        trainer, module, loader = build_lightning({}, enable_checkpointing=False)
        with torch.no_grad():
            train(trainer, module, loader)
        return float(module.value.item())

    assert train_value(tiny.train_locally) == pytest.approx(train_value(train_in_library))


def test_the_replay_counts_the_librarys_floating_point_operations() -> None:
    rows = [{"input_ids": [5] * length, "labels": 1} for length in (3, 4, 6)]
    arguments = TrainingArguments("out", use_cpu=True, per_device_train_batch_size=1, save_strategy="no")
    local, replayed = (
        Trainer(tiny.build_bert(), arguments, train_dataset=rows, processing_class=tiny.build_tokenizer())
        for _ in range(2)
    )
    local.train()
    replay_without_network(replayed, paid=[])
    assert replayed.state.total_flos == local.state.total_flos > 0
    assert "num_parameters" not in vars(replayed.model)
