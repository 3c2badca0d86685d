"""A score of texts has a step program for each of several lengths, and the bits of one program."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch
import transformers
from datasets import Dataset
from torch import Tensor, nn

import solvent
from solvent.certificates.scores import name_statement, read_statement
from solvent.certificates.validation import verify_tasks
from solvent.ml.capture.batches import packing
from solvent.ml.capture.evaluation import checks, programs
from solvent.ml.capture.evaluation.compiler import choose_interval, compile_evaluation
from solvent.ml.capture.evaluation.config import CannotEvaluate, describe_evaluation
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.submitter import Request
from solvent.ml.submitter.evaluate_call import evaluator
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.local import run_locally
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from solvent.runtime.crypto import to_ss58
from solvent.runtime.vm.plan import unpack_steps
from tests.finetuning import tiny
from tests.solvent.certificates.local_folders import read_verdict
from tests.solvent.certificates.verifying import verify
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
LENGTHS = [*range(3, 20), *range(30, 40), 60] * 2
TASK_FILE = """
from datasets import load_from_disk
from transformers import AutoModelForCausalLM

DATA = load_from_disk("rows")

def build():
    return AutoModelForCausalLM.from_pretrained("llama")
"""


@pytest.fixture(autouse=True)
def cheap_programs(monkeypatch: pytest.MonkeyPatch) -> None:
    """For so small a model, no further program would be worth its compilation."""
    monkeypatch.setattr(packing, "LAYER_GAS", 0)


def make_texts(lengths: list[int] = LENGTHS, padded: int = 0) -> list[dict[str, list[int]]]:
    """Only the later tokens of a text have labels, and the first text has none."""
    chance = np.random.default_rng(0)
    rows = []
    for length in lengths:
        tokens = chance.integers(3, 10, length).tolist()
        unlabelled = length // 3 if rows else length
        fields = {
            "input_ids": (tokens, 0),
            "attention_mask": ([1] * length, 0),
            "labels": ([IGNORED] * unlabelled + tokens[unlabelled:], IGNORED),
        }
        rows.append({name: values + [filler] * (padded - length) for name, (values, filler) in fields.items()})
    return rows


def compile_score(model: Any, rows: Any, folder: Path, limit: ProgramLimit, batch_size: int = 1) -> Bundle:
    config = describe_evaluation(model, rows, batch_size=batch_size)
    with limiting_programs(limit):
        return compile_evaluation(config, folder, choose_interval(config), compare=False)


def count_gas(bundle: Bundle) -> int:
    steps = bundle.programs
    return sum(steps.programs[steps.index_at(step)].gas for step in range(bundle.record.steps))


def run_score(bundle: Bundle) -> dict[str, bytes]:
    _, state = run_locally(bundle, 0, 1, lambda *_: None)
    return {name: np.asarray(array).tobytes() for name, array in state.items()}


def build_gpt2() -> Any:
    config = transformers.GPT2Config(vocab_size=16, n_positions=320, n_embd=32, n_layer=2, n_head=2)
    return transformers.GPT2LMHeadModel(config)


def build_mistral() -> Any:
    config = transformers.MistralConfig(**tiny.SHAPE, vocab_size=16, num_key_value_heads=1, sliding_window=12)
    return transformers.MistralForCausalLM(config)


@pytest.mark.thorough(except_cases=["llama"])
@pytest.mark.parametrize(
    ("build", "lengths", "batch_size"),
    [
        (tiny.build_llama, [*[7] * 30, 41], 2),
        (build_gpt2, [*LENGTHS, *[270] * 8, 320], 1),
        (build_mistral, LENGTHS, 1),
        (lambda: tiny.build_bert("BertForMaskedLM"), [*[7] * 30, 41], 2),
    ],
    ids=["llama", "gpt2", "sliding-window", "encoder"],
)
def test_short_texts_cost_less_and_end_in_the_same_state(
    build: Any, lengths: list[int], batch_size: int, tmp_path: Path
) -> None:
    model, rows = build(), make_texts(lengths)
    several = compile_score(model, rows, tmp_path / "several", ProgramLimit.NONE, batch_size)
    one = compile_score(model, rows, tmp_path / "one", ProgramLimit.OLD_RUNTIME, batch_size)

    assert count_gas(several) < 0.5 * count_gas(one)
    assert several.record.data_root == one.record.data_root
    assert unpack_steps(several.record.train).programs[0] == one.record.train
    assert run_score(several) == run_score(one)
    assert several.shows_lengths
    assert not one.shows_lengths


@pytest.mark.thorough
def test_rows_that_the_user_has_padded_cost_less_too(tmp_path: Path) -> None:
    model, rows = tiny.build_llama(), make_texts([7] * 20, padded=64)
    several = compile_score(model, rows, tmp_path / "several", ProgramLimit.NONE)
    one = compile_score(model, rows, tmp_path / "one", ProgramLimit.PRIVATE)
    assert count_gas(several) < 0.25 * count_gas(one)
    assert run_score(several) == run_score(one)


class Tagger(nn.Module):
    def __init__(self, habit: str) -> None:
        super().__init__()
        self.habit = habit
        self.tokens = nn.Embedding(10, 10)
        self.positions = nn.Parameter(torch.randn(32, 10))

    def forward(self, input_ids: Tensor) -> Tensor:
        hidden: Tensor = self.tokens(input_ids)
        if self.habit == "reads padding":
            return hidden + 1e-4 * hidden.mean(1, keepdim=True)
        if self.habit == "reads the length":
            return hidden * (2 if input_ids.shape[1] > 16 else 1)
        return hidden + (self.positions if self.habit == "has one length" else self.positions[: input_ids.shape[1]])


@pytest.mark.parametrize("habit", ["none", "reads padding", "reads the length", "has one length"])
def test_a_model_whose_results_depend_on_the_length_keeps_one_program(habit: str, tmp_path: Path) -> None:
    model, rows = Tagger(habit), make_texts([5] * 200, padded=32)
    several = compile_score(model, rows, tmp_path / "several", ProgramLimit.NONE)
    one = compile_score(model, rows, tmp_path / "one", ProgramLimit.REQUESTED)
    assert (several.record == one.record) == (habit != "none")


class Mixer(Tagger):
    def forward(self, input_ids: Tensor) -> Tensor:
        return super().forward(input_ids) + 1e-4 * self.tokens(input_ids[:, :1]).sum(0)


def test_the_checks_run_the_shortest_program_that_holds_their_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    rows = make_texts([5] * 199 + [32])
    with mock.patch.object(checks, "build_step", wraps=checks.build_step) as build:
        solvent.evaluate(Tagger("none"), rows, batch_size=1, local=True)
    assert build.call_args.args[0].rows.data.fields["input_ids"].shape == (200, 8)

    with pytest.raises(CannotEvaluate, match="depend on the batch"):
        solvent.evaluate(Mixer("none"), rows, batch_size=1, local=True)
    score_batch = programs.score_batch
    monkeypatch.setattr(programs, "score_batch", lambda scorer, logits, labels: score_batch(scorer, 2 * logits, labels))
    with pytest.raises(CannotEvaluate, match="differs from PyTorch"):
        solvent.evaluate(Tagger("none"), rows, batch_size=1, local=True)


def test_a_language_model_is_bound_with_one_row_of_the_whole_length() -> None:
    model, shapes = tiny.build_llama(), []
    model.model.embed_tokens.register_forward_pre_hook(lambda _, inputs: shapes.append(tuple(inputs[0].shape)))
    rows = [{"input_ids": [5] * length} for length in (7, 41, *[7] * 30)]
    assert describe_evaluation(model, rows).rows.data.fields["input_ids"].shape == (32, 41)
    assert [shape for shape in shapes if shape[1] > 7] == [(1, 41)]


def count_programs(folder: str, genesis: bytes) -> dict[bytes, int]:
    scores = verify_accepting(folder, genesis).scores
    return {score.task.id: len(score.certified.get_plan(score.task.spec).programs) for score in scores}


@pytest.mark.thorough
def test_a_network_gives_the_local_bits_and_readers_confirm_scores_of_one_program_or_several(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    tiny.build_llama().save_pretrained("llama")
    model = transformers.AutoModelForCausalLM.from_pretrained("llama")
    rows = Dataset.from_list(make_texts([*[7] * 12, 41]))
    rows.save_to_disk("rows")
    Path("task.py").write_text(TASK_FILE)
    options: dict[str, Any] = {"batch_size": 1, "include_data": True}

    local = solvent.evaluate(model, rows, local=True, certify="local", **options)
    verdict = read_verdict(Path("local"), "--replay", "all", "--task", "task.py")
    assert verdict["verdict"] == "verified", verdict["unconfirmed"]

    settled = solvent.evaluate(model, rows, certify="several", **options, **terms_of(notebook))
    notebook.move_to("another machine")
    with monkeypatch.context() as patch:
        patch.setattr(evaluator, "choose_limit", lambda *_: ProgramLimit.OLD_RUNTIME)
        earlier = solvent.evaluate(model, rows, certify="one", **options, **terms_of(notebook))
    after_upgrade = solvent.evaluate(model, rows, batch_size=1, **terms_of(notebook))
    assert after_upgrade.task == earlier.task

    assert count_programs("several", notebook.site.genesis) == {settled.task: 2}
    assert count_programs("one", notebook.site.genesis) == {earlier.task: 1}
    for folder, evaluation in (("several", settled), ("one", earlier)):
        assert all(evaluation.rows[name].tobytes() == column.tobytes() for name, column in local.rows.items())
        document = verify(notebook.site, Path(folder), "--task", "task.py", "--replay", "all")
        assert document["ok"], document
        assert "compiles to its program" in " ".join(document["established"])


@pytest.mark.thorough
def test_a_private_score_does_not_show_its_lengths(notebook: Notebook) -> None:
    model, rows = tiny.build_llama(), make_texts([*[7] * 12, 41])
    request = Request(readers=(to_ss58(bytes(32)),))
    assert evaluator.choose_limit(notebook.client, request).max_lengths == 1
    for folder, options, count in (("public", {}, 2), ("private", {"request": request}, 1)):
        score = solvent.evaluate(model, rows, batch_size=1, local=True, certify=folder, **options)
        statement = read_statement(Path(folder), name_statement(score.task, is_local=True))
        certified = verify_tasks(statement.evidence)
        assert len(certified.get_plan(certified.last.spec).programs) == count
