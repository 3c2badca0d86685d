"""A trainer's logs have the library's own metrics, and lack those that are unavailable."""

from __future__ import annotations

import math
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import transformers
from datasets import Dataset
from peft import LoraConfig

import solvent
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.trainers import find_loop
from solvent.ml.capture.frontends.trainers.libraries import trl_metrics
from solvent.ml.capture.frontends.trainers.step_reports import ROW_WEIGHTS, BatchReports, split_by_batch
from solvent.ml.capture.stages import passes
from solvent.ml.submitter.errors import TaskTooLarge
from solvent.ml.submitter.pricing import block_space
from solvent.ml.submitter.pricing.offer import drop_reports_if_needed, make_offer
from solvent.ml.training.checkpoints.metric_log import list_reports
from solvent.ml.training.local import run_locally
from solvent.ml.training.updates import WEIGHT
from solvent.ml.workers.solver import Solver
from solvent.runtime.codec import encode
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm import check
from tests.finetuning import tiny
from tests.finetuning.trl_trainers import NO_DROPOUT, SETTINGS, build_trl
from tests.support.local_runs import watch_steps
from tests.support.notebook import Notebook

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
ROWS = 11
"""With batches of 4, an epoch's last one has 3 rows, which no repetition fits into one step."""
OF_LOGITS = {"entropy", "mean_token_accuracy", "logits/chosen", "logits/rejected"}
OF_THE_CLOCK = ("runtime", "per_second", "total_flos")
ACCUMULATING = {"gradient_accumulation_steps": 2, "logging_steps": 3, "num_train_epochs": 4}
UNCLIPPED = {"max_grad_norm": 0.0, "logging_steps": 1}


def build_reference() -> Any:
    model = tiny.build_llama()
    model.lm_head.weight.data *= 1.1
    return model


def build_sft(**options: Any) -> Any:
    rows = tiny.list_rows("chats", ROWS)
    return build_trl("SFT", tiny.build_llama(), rows, options, eval_dataset=Dataset.from_list(rows[:4]))


def build_dpo(**options: Any) -> Any:
    rows = tiny.list_rows("preferences", ROWS)
    held_out = Dataset.from_list(rows[:4])
    return build_trl("DPO", tiny.build_llama(), rows, options, ref_model=build_reference(), eval_dataset=held_out)


def build_lora_dpo(**options: Any) -> Any:
    rows = tiny.list_rows("preferences", ROWS)
    return build_trl("DPO", tiny.build_llama(), rows, options, peft_config=LoraConfig(task_type="CAUSAL_LM"))


def build_reward(**options: Any) -> Any:
    model = tiny.build_bert(num_labels=1, pad_token_id=0, **NO_DROPOUT)
    return build_trl("Reward", model, tiny.list_rows("preferences", ROWS), options)


def build_kto(**options: Any) -> Any:
    """Its second batch has only desirable rows."""
    rows = [
        {"prompt": row["prompt"], "completion": row["chosen"], "label": number not in (0, 1, 9)}
        for number, row in enumerate(tiny.list_rows("preferences", ROWS))
    ]
    return build_trl("KTO", tiny.build_llama(), rows, options, ref_model=build_reference())


def build_pairs(method: str, **options: Any) -> Any:
    return build_trl(method, tiny.build_llama(), tiny.list_rows("preferences", ROWS), options)


def build_classifier(**options: Any) -> Any:
    """One long row makes most positions padding, so that the program skips them."""
    tokenizer = tiny.build_tokenizer()
    rows = [{**tokenizer(row["text"]), "label": row["label"]} for row in tiny.list_rows("reviews", ROWS)]
    rows[0] = {**tokenizer("w1 " * 48), "label": 0}
    arguments = transformers.TrainingArguments(**SETTINGS | options)
    return transformers.Trainer(
        tiny.build_bert(**NO_DROPOUT), arguments, train_dataset=rows, processing_class=tokenizer
    )


def assert_same_logs(trainer: Any, expected: Any, unavailable: set[str] = OF_LOGITS) -> None:
    """Compare two trainers' histories. Only the logs of training may lack the ``unavailable`` metrics."""

    def read(logs: dict[str, Any], left_out: set[str]) -> dict[str, Any]:
        return {name: value for name, value in logs.items() if name not in left_out and not name.endswith(OF_THE_CLOCK)}

    assert any("loss" in logs for logs in expected.state.log_history)
    for logs, wanted in zip(trainer.state.log_history, expected.state.log_history, strict=True):
        assert read(logs, set()) == pytest.approx(read(wanted, unavailable), rel=1e-3, abs=1e-4)


def train_in_library(build: Callable[[], Any], **keywords: Any) -> Any:
    trainer = build()
    trainer.train(**keywords)
    return trainer


RECIPES: dict[str, Callable[[], Any]] = {
    "dpo": lambda: build_dpo(**ACCUMULATING),
    "dpo unclipped": lambda: build_dpo(**UNCLIPPED),
    "dpo with lora": lambda: build_lora_dpo(logging_steps=2, learning_rate=0.5),
    "sft packed": lambda: build_sft(**ACCUMULATING, max_grad_norm=0.0, include_num_input_tokens_seen="non_padding"),
    "sft with fewer steps than batches": lambda: build_sft(
        per_device_train_batch_size=1, gradient_accumulation_steps=8, logging_steps=1
    ),
    "sft padding-free": lambda: build_sft(logging_steps=2, padding_free=True, max_length=None),
    "reward": lambda: build_reward(**ACCUMULATING),
    "kto": lambda: build_kto(logging_steps=1),
    "kto accumulating": lambda: build_kto(**ACCUMULATING),
    "orpo": lambda: build_pairs("ORPO", **ACCUMULATING),
    "cpo": lambda: build_pairs("CPO", **UNCLIPPED),
    "classifier": lambda: build_classifier(**UNCLIPPED, include_num_input_tokens_seen="all"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("name", RECIPES)
def test_the_logs_are_the_librarys(name: str) -> None:
    expected = train_in_library(RECIPES[name])
    trainer = RECIPES[name]()
    tiny.train_locally(trainer)
    assert_same_logs(trainer, expected)


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["dpo", "classifier"])
def test_reports_change_no_bit_and_cost_under_two_percent(name: str, tmp_path: Path) -> None:
    bundle = compile_task(find_loop(RECIPES[name]()).record(), tmp_path / "task")
    earlier = bundle.without_reports
    program = check_bytes(bundle.record.train)
    earlier_program = check_bytes(earlier.record.train)
    assert "report.grad_norm" in list_reports(program)
    assert [metric.name for metric in earlier_program.metrics] == ["loss"]
    assert bundle.with_program(earlier_program.root).record == earlier.record
    assert earlier.as_traced.record == bundle.as_traced.record
    assert program.gas < 1.02 * earlier_program.gas
    assert (bundle.record != bundle.padded.record) == (name == "classifier")

    _, state = run_locally(bundle, 0, 1, lambda *_: None)
    _, earlier_state = run_locally(earlier, 0, 1, lambda *_: None)
    assert all(state[tensor].tobytes() == array.tobytes() for tensor, array in earlier_state.items())


class Reader(transformers.TrainerCallback):
    """Indexes some metrics in each log of training."""

    def __init__(self, *names: str) -> None:
        self.values: dict[str, list[float]] = {name: [] for name in names}

    def on_log(self, *_: Any, logs: Any, **__: Any) -> None:
        if "loss" in logs:
            for name, values in self.values.items():
                values.append(float(logs[name]))


def build_evaluating(**options: Any) -> Any:
    return build_dpo(**{"logging_steps": 2, "eval_strategy": "steps", "eval_steps": 3, **options})


def test_a_network_returns_the_metrics(notebook: Notebook, capsys: pytest.CaptureFixture[str]) -> None:
    expected = train_in_library(build_evaluating)
    trainer = build_evaluating()
    trainer.add_callback(reader := Reader("entropy", "rewards/margins"))
    capsys.readouterr()
    solvent.train(trainer, **notebook.terms)
    assert_same_logs(trainer, expected)
    assert all(map(math.isnan, reader.values["entropy"]))
    assert np.isfinite(reader.values["rewards/margins"]).all()
    captured = capsys.readouterr()
    printed = " ".join((captured.out + captured.err).split())
    assert printed.count("unavailable") == 1
    assert f"not logged: {', '.join(sorted(OF_LOGITS))}." in printed


@pytest.mark.thorough
def test_the_logs_continue_after_a_checkpoint(notebook: Notebook) -> None:
    def build(folder: str) -> Any:
        return build_evaluating(output_dir=folder, save_strategy="steps", save_steps=4)

    train_in_library(lambda: build("own"))
    expected = train_in_library(lambda: build("own"), resume_from_checkpoint="own/checkpoint-4")
    solvent.train(build("paid"), **notebook.terms)
    paid = set(dict(notebook.client.items(tasks.TASKS)))
    trainer = build("paid")
    solvent.train(trainer, resume_from_checkpoint="paid/checkpoint-4", **notebook.terms)
    assert set(dict(notebook.client.items(tasks.TASKS))) == paid
    assert_same_logs(trainer, expected)


@pytest.mark.thorough
def test_a_log_lacks_the_metrics_of_which_an_older_solver_had_a_batch(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    upload = Solver._upload_metrics
    older_tasks: list[bytes] = []

    def upload_but_first(solver: Solver, task_inputs: Any) -> bytes | None:
        older_tasks[:] = older_tasks or [task_inputs.task]
        return None if task_inputs.task in older_tasks else upload(solver, task_inputs)

    monkeypatch.setattr(Solver, "_upload_metrics", upload_but_first)
    expected = train_in_library(build_evaluating)
    trainer = build_evaluating()
    trainer.add_callback(reader := Reader("grad_norm", "rewards/margins"))  # so that each part is a task
    solvent.train(trainer, **notebook.terms)

    first, second, third = (logs for logs in trainer.state.log_history if "loss" in logs)
    wanted = [logs for logs in expected.state.log_history if "loss" in logs]
    assert set(first) == {"loss", "learning_rate", "num_tokens", "epoch", "step"}
    assert set(second) == {"grad_norm", *first}
    assert third == pytest.approx({name: wanted[2][name] for name in wanted[2].keys() - OF_LOGITS}, rel=1e-3, abs=1e-4)
    assert [logs["num_tokens"] for logs in (first, second)] == [logs["num_tokens"] for logs in wanted[:2]]
    assert list(map(math.isnan, reader.values["grad_norm"])) == [True, False, False]
    assert list(map(math.isnan, reader.values["rewards/margins"])) == [True, True, False]


@pytest.mark.thorough
@pytest.mark.parametrize("from_checkpoint", [False, True])
def test_a_local_run_has_the_metrics_after_an_interruption(
    from_checkpoint: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def build(folder: str) -> Any:
        return build_evaluating(output_dir=folder, save_strategy="steps", save_steps=4)

    class Interrupting(transformers.TrainerCallback):
        is_armed = True

        def on_step_end(self, _: Any, state: Any, *__: Any, **___: Any) -> None:
            if self.is_armed and state.global_step == 5:
                raise KeyboardInterrupt

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    steps_run = watch_steps(monkeypatch)
    expected = train_in_library(lambda: build("own"))
    if from_checkpoint:
        expected = train_in_library(lambda: build("own"), resume_from_checkpoint="own/checkpoint-4")
    trainer = build("local")
    trainer.add_callback(Interrupting())
    with pytest.raises(KeyboardInterrupt):
        solvent.train(trainer, local=True, compare=False)
    assert trainer._total_train_tokens == 0

    Interrupting.is_armed = False
    trainer = build("local")
    trainer.add_callback(Interrupting())
    solvent.train(trainer, local=True, compare=False, resume_from_checkpoint=from_checkpoint and "local/checkpoint-4")
    assert steps_run.count(2) == 1
    assert_same_logs(trainer, expected)


@pytest.mark.thorough
def test_a_training_that_was_paid_without_reports_is_found(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    paid = build_sft(logging_steps=1)
    with monkeypatch.context() as patch:
        patch.setattr(passes, "PASSES", passes.PASSES[: passes.PASSES.index(passes.keep_unreported_forms)])
        solvent.train(paid, compare=False, **notebook.terms)
    trainer = build_sft(logging_steps=1)
    solvent.train(trainer, compare=False, **notebook.terms)
    assert len(notebook.tasks) == 1
    assert digest_weights(trainer.model) == digest_weights(paid.model)
    expected = train_in_library(lambda: build_sft(logging_steps=1))
    assert_same_logs(trainer, expected, {"grad_norm", *OF_LOGITS})
    assert trainer.evaluate()["eval_num_tokens"] == expected.evaluate()["eval_num_tokens"] > 0


@pytest.mark.thorough
def test_a_program_at_a_limit_loses_its_reports(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    config = find_loop(build_sft(**UNCLIPPED)).record(compare=False)
    bundle = compile_task(config, Path("task"))
    plain = bundle.without_reports
    assert plain.record != bundle.record
    request = notebook.terms["request"]
    assert drop_reports_if_needed(notebook.client, bundle, request) is bundle
    with monkeypatch.context() as patch:
        length = len(encode(make_offer(notebook.client, plain, request).spec))
        submission = block_space.build_placeholder(bytes(length), plain.record.train, plain.record.init)
        limits = 10**12, len(encode(submission)) + block_space.ENVELOPE_BYTES + 16
        patch.setattr(block_space, "_get_limits", lambda _: limits)
        with pytest.raises(TaskTooLarge):
            make_offer(notebook.client, bundle, request)
        trainer = build_sft(**UNCLIPPED)
        solvent.train(trainer, compare=False, **notebook.terms)
    assert [spec.program for spec in notebook.tasks.values()] == [check_bytes(plain.record.train).root]
    assert not any("grad_norm" in logs for logs in trainer.state.log_history)

    monkeypatch.setattr(check, "MAX_NODES", len(check_bytes(plain.record.train).nodes))
    assert compile_task(config, Path("shallow")).record == plain.record


@pytest.mark.parametrize("value", [math.nan, math.inf, -1.0, 0.0, 3e38])
def test_no_value_of_a_solver_raises_an_error(value: float) -> None:
    rows = np.full(4, value, np.float32)
    names = (*trl_metrics.OF_PAIRS, *trl_metrics.KTO_ROWS, ROW_WEIGHTS, trl_metrics.IS_DESIRABLE)
    step = dict.fromkeys(names, rows) | dict.fromkeys((WEIGHT, "kl", *trl_metrics.OF_REWARD_MODELS), rows[:1])
    for name in trl_metrics.REPORTED:
        trainer = type(name, (), {"__module__": "trl.trainer"})()
        for steps in (*split_by_batch([step] * 3, 2), [step], [step, step]):
            with warnings.catch_warnings(action="error"):
                metrics = trl_metrics.read_batch_metrics(trainer, BatchReports(steps))
            assert all(value is None or isinstance(value, float) for value in metrics.values())
