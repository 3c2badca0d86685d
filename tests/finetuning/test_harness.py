"""lm-evaluation-harness, unmodified, gets its own numbers through `SolventLM`, and again from the folder alone."""

from __future__ import annotations

import random
import warnings
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import datasets
import lm_eval
import numpy as np
import pytest
import torch
from click.testing import CliRunner
from lm_eval.models.huggingface import HFLM
from lm_eval.tasks import TaskManager

from solvent.bench.market.harness.accounts import account
from solvent.certificates import InvalidCertificate
from solvent.cli.verify import command as verify
from solvent.ml import harness
from solvent.ml.harness import SolventLM
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.evaluate_call import evaluator, runs
from solvent.runtime.crypto import to_ss58
from tests.finetuning import tiny
from tests.finetuning.model_folders import REQUESTS, save_adapter, save_gemma
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.evaluations import copying_labels, terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTED, ACCEPTING

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere", "without_environment_report")
MAX_LENGTH = 10
"""Shorter than some requests, which are then cut or divided into windows."""
KINDS = {
    "choice": {
        "output_type": "multiple_choice",
        "doc_to_text": "text",
        "doc_to_choice": "choices",
        "doc_to_target": "gold",
    },
    "rolling": {"output_type": "loglikelihood_rolling", "doc_to_text": "", "doc_to_target": "text"},
}


def run_tasks(model: Any, *kinds: str, count: int = 12) -> Any:
    chance = random.Random(0)
    documents = [
        {"text": tiny.write_text(chance, row % 2), "choices": ["w0", "w1 w3", "w2"], "gold": row % 3}
        for row in range(count)
    ]
    data = {"custom_dataset": lambda **_: {"test": datasets.Dataset.from_list(documents)}, "test_split": "test"}
    tasks = [{"task": kind, **data, **KINDS[kind]} for kind in kinds]
    return lm_eval.simple_evaluate(
        model, tasks=tasks, task_manager=TaskManager(include_defaults=False), bootstrap_iters=0
    )


def list_answers(report: Any) -> list[Any]:
    return [answer for sample in report["samples"]["choice"] for answer in sample["filtered_resps"]]


def make_model(notebook: Notebook, **options: Any) -> SolventLM:
    options = terms_of(notebook) | options
    return SolventLM(tiny.build_llama(), tokenizer=tiny.build_tokenizer(), max_length=MAX_LENGTH, **options)


def test_the_harness_gets_its_own_scores_from_the_network_and_from_the_folder(notebook: Notebook) -> None:
    own = run_tasks(HFLM(tiny.build_llama().eval(), tokenizer=tiny.build_tokenizer(), max_length=MAX_LENGTH), *KINDS)
    proven = run_tasks(make_model(notebook, certify="model"), *KINDS)
    assert proven["results"]["choice"]["acc,none"] == own["results"]["choice"]["acc,none"]
    perplexity = own["results"]["rolling"]["word_perplexity,none"]
    assert proven["results"]["rolling"]["word_perplexity,none"] == pytest.approx(perplexity, 1e-4)
    np.testing.assert_allclose(list_answers(proven), list_answers(own), atol=1e-4)

    notebook.move_to("reader")
    before = notebook.tasks.keys()
    for spot_check in (None, 5):
        reader = SolventLM.from_folder(
            "model", notebook.site.genesis, accept=ACCEPTED, spot_check=spot_check, max_length=MAX_LENGTH
        )
        with warnings.catch_warnings(record=True, action="always") as caught:
            assert run_tasks(reader, *KINDS)["results"] == proven["results"]
        assert any("are the publisher's word" in str(warning.message) for warning in caught) == bool(spot_check)
    shown = (
        CliRunner().invoke(verify, ["model", "--genesis", notebook.site.genesis.hex(), *ACCEPTING, "--verbose"]).stdout
    )
    assert "requests of lm-eval" in shown
    assert "accuracy" not in shown + Path("model", "README.md").read_text()
    with pytest.raises(InvalidCertificate, match="has no evaluation of these"):
        run_tasks(reader, "choice", count=11)
    assert notebook.tasks.keys() == before


@pytest.mark.thorough
def test_results_of_workers_that_the_publisher_chose_are_its_word(notebook: Notebook) -> None:
    request = replace(notebook.terms["request"], readers=tuple(to_ss58(account(name)) for name in (SOLVER, VERIFIER)))
    run_tasks(make_model(notebook, certify="public"), "choice", count=2)
    run_tasks(make_model(notebook, certify="public", request=request), "rolling", count=2)
    with pytest.raises(InvalidCertificate, match="--accept unaudited"):
        SolventLM.from_folder("public", notebook.site.genesis, accept=["development"])
    open_folder = partial(SolventLM.from_folder, "public", notebook.site.genesis, max_length=MAX_LENGTH)
    run_tasks(open_folder(spot_check=1000), "rolling", count=2)
    with pytest.raises(InvalidCertificate, match="--accept development"):
        run_tasks(open_folder(spot_check=1), "rolling", count=2)
    reader = SolventLM.from_folder("public", notebook.site.genesis, accept=ACCEPTED, max_length=MAX_LENGTH)
    with pytest.warns(UserWarning, match="chose the workers of this private task"):
        run_tasks(reader, "rolling", count=2)


@pytest.mark.thorough
def test_the_folder_of_a_false_program_confirms_nothing(notebook: Notebook) -> None:
    with copying_labels():
        run_tasks(make_model(notebook, certify="model"), "rolling")
    for spot_check, cause in ((None, "ran another program"), (99, "differs from PyTorch")):
        reader = SolventLM.from_folder(
            Path("model"), notebook.site.genesis, spot_check=spot_check, accept=ACCEPTED, max_length=MAX_LENGTH
        )
        with pytest.raises(InvalidCertificate, match=cause):
            run_tasks(reader, "rolling")


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["whole", "mixed", "padded adapter"])
def test_the_folder_of_a_bfloat16_model_is_loaded_as_it_was_evaluated(notebook: Notebook, kind: str) -> None:
    base = save_gemma(80 if kind == "padded adapter" else 64)
    options: dict[str, Any] = {"pretrained": "base"}
    if kind == "mixed":
        base.model.norm.weight.data = torch.randn(40)
        options = {"pretrained": base, "tokenizer": tiny.build_tokenizer()}
    elif kind == "padded adapter":
        save_adapter(base)
        options["peft"] = "lora"
    proven = SolventLM(certify="model", **options, **terms_of(notebook)).loglikelihood(REQUESTS)
    for spot_check in (None, 8):
        reader = SolventLM.from_folder("model", notebook.site.genesis, accept=ACCEPTED, spot_check=spot_check)
        assert reader.model.get_input_embeddings().weight.dtype == torch.bfloat16
        assert reader.loglikelihood(REQUESTS) == proven


def test_an_adapter_of_a_shrunk_embedding_is_not_certified(notebook: Notebook) -> None:
    base = save_gemma(80)
    base.resize_token_embeddings(64)
    save_adapter(base, save_embedding_layers=True)
    with pytest.raises(InvalidRequest, match="does not fit its base's 80 embeddings"):
        SolventLM("base", peft="lora", certify="model", **terms_of(notebook))


@pytest.mark.thorough
def test_one_budget_covers_all_buckets_and_request_types(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(harness, "MIN_BUCKET_ROWS", 12)
    prices: list[int] = []
    quote_maximum = runs.quote_maximum
    monkeypatch.setattr(runs, "quote_maximum", lambda run: prices.append(quote_maximum(run)) or prices[-1])
    with pytest.raises(BudgetExceeded):
        run_tasks(make_model(notebook, budget=0), "choice")
    assert len(prices) == 2
    total = sum(prices)
    with pytest.raises(BudgetExceeded):  # enough for either task
        run_tasks(make_model(notebook, budget=(max(prices) + total) / 2e9), "choice")
    assert not notebook.tasks

    model = make_model(notebook, budget=1.001 * total / 1e9)
    run_tasks(model, "choice")
    assert len(notebook.tasks) == 2
    monkeypatch.setattr(runs, "quote_maximum", lambda _: total)
    with pytest.raises(BudgetExceeded):  # enough, had the first two cost nothing
        run_tasks(model, "rolling")
    assert len(notebook.tasks) == 2


@pytest.mark.thorough
def test_the_budget_counts_the_tasks_of_an_interrupted_call(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runs, "quote_maximum", lambda _: 30 * 10**9)
    model = make_model(notebook, budget=50)
    with (
        mock.patch.object(evaluator, "follow_evaluation", side_effect=KeyboardInterrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        run_tasks(model, "choice")
    with pytest.raises(BudgetExceeded):
        run_tasks(model, "rolling")
    run_tasks(model, "choice", "rolling")  # the first task has cost less than was reserved for it
    assert len(notebook.tasks) == 2
