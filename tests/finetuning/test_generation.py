"""`SolventLM` generates the texts of lm-eval's own ``HFLM``, and a folder gives back only those that are certified."""

from __future__ import annotations

import json
import random
import re
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial, partialmethod
from pathlib import Path
from typing import Any
from unittest import mock

import datasets
import lm_eval
import pytest
import torch
import transformers
from click.testing import CliRunner
from lm_eval import simple_evaluate
from lm_eval.api.instance import Instance
from lm_eval.api.model import CachingLM
from lm_eval.models.huggingface import HFLM
from lm_eval.tasks import TaskManager

from solvent.bench.market.harness.accounts import account
from solvent.certificates import InvalidCertificate, Unconfirmed
from solvent.certificates.claims import Standing
from solvent.cli.verify import command as verify
from solvent.machine.directories import data_path
from solvent.ml import harness
from solvent.ml.adversaries.cheats import Corrupt
from solvent.ml.capture.evaluation.config import CannotEvaluate
from solvent.ml.dispute.fast_tracer import Fault, FaultyRunner
from solvent.ml.generation import confirming, drafting
from solvent.ml.generation.exact_model import ExactModel
from solvent.ml.harness import SolventLM
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.evaluate_call import runs
from solvent.ml.training.replay import StepRunner
from solvent.runtime.pallets import tasks
from tests.finetuning import tiny
from tests.finetuning.model_folders import REQUESTS as LOG_LIKELIHOODS
from tests.finetuning.model_folders import save_adapter, save_gemma
from tests.solvent.certificates.chains import SOLVER
from tests.support.evaluations import copying_labels, terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTED, ACCEPTING, verify_accepting

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere", "without_environment_report")
PAGE = Path(__file__).parents[2] / "docs" / "guides" / "evaluation.md"
PROMPTS = ("w1", "w2 w9 w4", "w7 w7 w30 w5 w11", "w40 w3", "w8 w21 w13 w34 w55 w1 w2 w3 w5")


def ask(*prompts: str, **settings: Any) -> list[Instance]:
    settings = {"until": [], "max_gen_toks": 6, **settings}
    return [Instance("generate_until", {}, (prompt, settings), 0) for prompt in prompts or PROMPTS]


def build_model(notebook: Notebook, model: Any = None, **options: Any) -> SolventLM:
    return SolventLM(model or tiny.build_llama(), tokenizer=tiny.build_tokenizer(), **terms_of(notebook) | options)


def build_judge(model: Any = None, **options: Any) -> HFLM:
    return HFLM((model or tiny.build_llama()).eval(), tokenizer=tiny.build_tokenizer(), **options)


def run_benchmark(model: Any, **options: Any) -> Any:
    chance = random.Random(0)
    rows = [{"question": tiny.write_text(chance, row, 8), "answer": f"w{1 + row % 4}"} for row in range(8)]
    first_digit = [{"function": "regex", "regex_pattern": r"w\d"}, {"function": "take_first"}]
    task = {
        "task": "words",
        "custom_dataset": lambda **_: {"test": datasets.Dataset.from_list(rows)},
        "test_split": "test",
        "output_type": "generate_until",
        "doc_to_text": "question",
        "doc_to_target": "answer",
        "generation_kwargs": {"until": ["w5"], "max_gen_toks": 8},
        "filter_list": [{"name": "first", "filter": first_digit}],
    }
    options |= {"tasks": [task], "task_manager": TaskManager(include_defaults=False), "bootstrap_iters": 0}
    report = simple_evaluate(model, **options)
    return report["results"], [sample["resps"] for sample in report["samples"]["words"]]


@contextmanager
def forging_a_draft(index: int) -> Iterator[None]:
    """Change one token in the first draft of the longest prompt."""

    def draft_answers(model: Any, beginnings: Any, batch_size: int) -> list[drafting.Draft]:
        drafts = drafting.draft_answers(model, beginnings, batch_size)
        if not any(beginnings.values()):
            answer = list(drafts[0].answer)
            answer[index] ^= 1
            drafts[0].answer = tuple(answer)
            drafts[0].has_near_tie = False
        return drafts

    with mock.patch.object(confirming, "draft_answers", draft_answers):
        yield


def forbid_generating() -> Any:
    return mock.patch.object(transformers.GenerationMixin, "generate", side_effect=RuntimeError("it generated"))


def test_the_manuals_example_gives_the_texts_and_score_of_hflm(notebook: Notebook, monkeypatch: Any) -> None:
    (example,) = (code for code in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL) if "gsm8k" in code)
    name = "HuggingFaceTB/SmolLM2-135M-Instruct"  # a local folder of that name comes before the hub
    tiny.build_llama().save_pretrained(name)
    tiny.build_tokenizer().save_pretrained(name)
    terms = {"account": notebook.me, "request": notebook.terms["request"]}
    monkeypatch.setattr(SolventLM, "__init__", partialmethod(SolventLM.__init__, **terms))
    monkeypatch.setattr(lm_eval, "simple_evaluate", run_benchmark)
    names: dict[str, Any] = {"genesis": notebook.site.genesis}
    exec(example, names)
    results, texts = run_benchmark(build_judge(), **names["settings"])
    assert names["report"] == names["recomputed"] == (results, texts)
    assert 0 < results["words"]["exact_match,first"] < 1
    assert len(notebook.tasks) == 1


@pytest.mark.thorough(except_cases=["plain"])
@pytest.mark.parametrize("kind", ["plain", "own limit", "thinking"])
def test_stops_lengths_and_truncation_are_those_of_hflm(notebook: Notebook, kind: str, capsys: Any) -> None:
    words = [text.split() for text in build_judge().generate_until(ask())]
    llama = tiny.build_llama()
    llama.generation_config.update(do_sample=True, top_k=5, eos_token_id=[2, tiny.WORDS.index(words[3][2])])
    llama.generation_config.max_new_tokens = 4 if kind == "own limit" else None
    options = {"max_length": 12, "think_end_token": words[0][1] if kind == "thinking" else None}
    requests = [
        *ask(),
        *ask(),
        *ask(until=[" ".join(words[1][2:4]), words[2][0]]),
        *ask(until="3"),
        *ask(max_gen_toks=1),
        *ask(max_gen_toks=10),
        *ask(max_length=8),
    ]
    cached = CachingLM(build_model(notebook, llama, **options), "cache.db")
    with closing(cached.dbdict):
        assert cached.generate_until(requests) == build_judge(llama, **options).generate_until(requests)
    assert ("generation_config has max_new_tokens=4" in "".join(capsys.readouterr())) == (kind == "own limit")


def test_three_batch_sizes_draft_the_same_task(notebook: Notebook) -> None:
    expected = build_judge().generate_until(ask())
    for size, batches in ((1, [1] * 5), ("2", [2, 2, 1]), ("auto", [5])):
        with mock.patch.object(drafting, "_extend_batch", wraps=drafting._extend_batch) as extend:
            assert build_model(notebook, batch_size=size).generate_until(ask()) == expected
        assert [len(call.args[1]) for call in extend.call_args_list] == batches
        shutil.rmtree(data_path("drafts"))
    assert len(notebook.tasks) == 1
    with pytest.raises(InvalidRequest, match="`batch_size` is 0"):
        build_model(notebook, batch_size=0).generate_until(ask())


def test_a_local_model_corrects_its_drafts_and_its_folder_answers_after_a_replay(capsys: Any) -> None:
    expected = build_judge().generate_until(ask())
    options = {"tokenizer": tiny.build_tokenizer(), "certify": "model", "include_data": True}
    with pytest.raises(InvalidRequest, match="needs a `budget`"):
        SolventLM(tiny.build_llama(), **options)
    with forging_a_draft(2):
        assert SolventLM(tiny.build_llama(), local=True, **options).generate_until(ask()) == expected
    printed = capsys.readouterr().out
    assert "This machine confirmed 4 of 5 texts" in printed
    assert "network" not in printed

    with forbid_generating():
        assert SolventLM.from_folder("model").generate_until(ask()) == expected
    with pytest.raises(InvalidCertificate, match="without a chain"):
        SolventLM.from_folder("model", bytes(32))
    shutil.rmtree("model/reproduce")
    with pytest.raises(InvalidCertificate, match="lacks the rows"):
        SolventLM.from_folder("model")


@pytest.mark.thorough
def test_a_wrong_draft_is_corrected_within_one_budget_and_paid_once(notebook: Notebook) -> None:
    expected = build_judge().generate_until(ask())
    with (
        forging_a_draft(2),
        mock.patch.object(runs, "quote_maximum", return_value=50 * 10**9),  # each round alone fits the budget
        pytest.raises(BudgetExceeded),
    ):
        build_model(notebook, certify="model").generate_until(ask())
    assert "has 4 certified texts" in Path("model", "README.md").read_text()
    with pytest.raises(InvalidCertificate, match=r"for 1 of 5 prompts\. An evaluation refuted"):
        SolventLM.from_folder("model", notebook.site.genesis, accept=ACCEPTED).generate_until(ask())

    assert build_model(notebook, certify="model").generate_until(ask()) == expected
    assert build_model(notebook, budget=0, batch_size=2).generate_until(ask()[::-1]) == expected[::-1]
    assert [spec.data.sample_count for spec in notebook.tasks.values()] == [5, 1]
    assert re.findall(r"has (\d) certified texts", Path("model", "README.md").read_text()) == ["5"]
    arguments = ["model", "--genesis", notebook.site.genesis.hex(), *ACCEPTING]
    shown = CliRunner().invoke(verify, arguments)
    assert shown.exit_code == 0
    assert "certified 4 of 5 generated texts; SolventLM.from_folder" in shown.stdout
    assert json.loads(CliRunner().invoke(verify, [*arguments, "--json"]).stdout)["certifiedTexts"] == 5
    assert SolventLM.from_folder("model", notebook.site.genesis, accept=ACCEPTED).generate_until(ask()) == expected


def test_a_tie_goes_to_the_lowest_token_before_anything_is_paid(notebook: Notebook, monkeypatch: Any) -> None:
    llama = tiny.build_llama()
    llama.lm_head.weight.data[32:] = llama.lm_head.weight.data[:32]
    generate = llama.generate

    def round_differently(error: float, logits_processor: Any = (), **settings: Any) -> Any:
        errors = error * (torch.arange(64) >= 32)
        return generate(logits_processor=[lambda _, logits: logits + errors, *logits_processor], **settings)

    monkeypatch.setattr(llama, "generate", lambda **settings: round_differently(-1e-5, **settings))
    lowest = build_judge(llama).generate_until(ask())
    monkeypatch.setattr(llama, "generate", lambda **settings: round_differently(1e-5, **settings))
    assert build_judge(llama).generate_until(ask()) != lowest
    assert build_model(notebook, llama).generate_until(ask()) == lowest
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("adapter", [None, "lora"])
def test_a_bfloat16_model_is_drafted_and_corrected_in_float32(notebook: Notebook, adapter: str | None) -> None:
    save_adapter(save_gemma())
    judge = HFLM("base", peft=adapter, device="cpu")
    judge.model.float()
    expected = judge.generate_until(ask(max_gen_toks=20))
    model = SolventLM("base", peft=adapter, certify="model", **terms_of(notebook))
    with forging_a_draft(1), mock.patch.object(drafting, "find_best", wraps=drafting.find_best) as find_best:
        assert model.generate_until(ask(max_gen_toks=20)) == expected
    (logits,) = find_best.call_args.args
    assert not torch.equal(logits, logits.bfloat16().float())
    assert model.model.get_input_embeddings().weight.dtype == torch.bfloat16
    for spot_check in (None, 5):
        reader = SolventLM.from_folder("model", notebook.site.genesis, accept=ACCEPTED, spot_check=spot_check)
        assert reader.generate_until(ask(max_gen_toks=20)) == expected


@pytest.mark.thorough
def test_a_batch_stays_within_the_positions_that_a_model_has(notebook: Notebook) -> None:
    sizes = {"vocab_size": 64, "n_positions": 12, "n_embd": 16, "n_layer": 1, "n_head": 2}
    gpt = transformers.GPT2LMHeadModel(transformers.GPT2Config(**sizes, eos_token_id=None, initializer_range=0.3))
    requests = [*ask(max_gen_toks=3), *ask(max_gen_toks=11)]
    with forging_a_draft(0):
        assert build_model(notebook, gpt).generate_until(requests) == build_judge(gpt).generate_until(requests)


@pytest.mark.thorough
def test_long_texts_with_a_sliding_window_are_divided_among_tasks(notebook: Notebook, monkeypatch: Any) -> None:
    monkeypatch.setattr(harness, "MAX_POSITIONS", 1000)
    sizes = {"vocab_size": 64, "num_key_value_heads": 1, "sliding_window": 20, **tiny.SHAPE}
    mistral = transformers.MistralForCausalLM(transformers.MistralConfig(**sizes, initializer_range=0.1))
    requests = ask(*(f"{prompt} " * 33 for prompt in PROMPTS))
    with forging_a_draft(0):
        assert build_model(notebook, mistral).generate_until(requests) == build_judge(mistral).generate_until(requests)
    assert sorted(spec.data.sample_count for spec in notebook.tasks.values()) == [1, 2, 3]


@pytest.mark.thorough
def test_saved_drafts_serve_neither_another_model_nor_a_cut_answer(notebook: Notebook) -> None:
    texts = build_model(notebook).generate_until(ask())
    (saved,) = data_path("drafts").iterdir()
    saved.write_text(json.dumps([answer[:-1] for answer in json.loads(saved.read_text())]))
    assert build_model(notebook).generate_until(ask()) == texts
    other = tiny.build_llama()
    other.model.layers[0].self_attn.scaling = 5.0
    assert build_model(notebook, other).generate_until(ask()) == build_judge(other).generate_until(ask()) != texts
    assert len(notebook.tasks) == 2


@pytest.mark.thorough
def test_a_refuted_text_is_never_returned(notebook: Notebook) -> None:
    with (
        forging_a_draft(2),
        mock.patch.object(ExactModel, "find_correction", return_value=None),
        pytest.raises(CannotEvaluate, match="refuted 1 text that the exact kernels confirm"),
    ):
        build_model(notebook).generate_until(ask())
    assert len(notebook.tasks) == 1


def test_one_request_that_cannot_be_certified_refuses_all(notebook: Notebook) -> None:
    refused = {
        "do_sample=True": ask(temperature=0.7),
        "num_beams=2": ask(num_beams=2),
        "repetition_penalty=1.2": ask(repetition_penalty=1.2),
        "min_new_tokens=3": ask(min_new_tokens=3),
        "forced_eos_token_id=0": ask(forced_eos_token_id=0),
        "frequency_penalty=1": ask(frequency_penalty=1),
        "must be less than": ask(max_gen_toks=10_000),
        "allows no token": ask(max_gen_toks=0),
        "has no tokens": ask(""),
    }
    model = build_model(notebook)
    model.cache_hook = mock.Mock()
    for cause, requests in refused.items():
        with pytest.raises(CannotEvaluate, match=rf"{cause}.* Nothing was paid for these texts\.$"):
            model.generate_until([*ask(), *requests])
    assert not notebook.tasks
    assert not model.cache_hook.mock_calls


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["dynamic", "longrope"])
def test_a_model_whose_positions_depend_on_the_padding_is_refused(notebook: Notebook, kind: str) -> None:
    rope = {"rope_type": kind, "rope_theta": 100.0, "factor": 4.0}
    if kind == "longrope":
        rope |= {"short_factor": [1.0] * 16, "long_factor": [4.0] * 16, "original_max_position_embeddings": 8}
    config = transformers.LlamaConfig(**tiny.SHAPE, vocab_size=64, max_position_embeddings=8, rope_parameters=rope)
    with pytest.raises(CannotEvaluate, match="rotary"):
        build_model(notebook, transformers.LlamaForCausalLM(config), max_length=32).generate_until(ask())
    assert not notebook.tasks


def test_a_models_penalty_is_refused_and_paid_log_likelihoods_are_kept(notebook: Notebook) -> None:
    llama = tiny.build_llama()
    llama.generation_config.update(repetition_penalty=9.0, suppress_tokens=list(range(40)))
    model = build_model(notebook, llama)
    answers = model.loglikelihood(LOG_LIKELIHOODS)
    remedy = {"repetition_penalty": 1, "suppress_tokens": None}
    with pytest.raises(CannotEvaluate, match=rf"generation_config has .*gen_kwargs={remedy}.*Log-likelihoods .* kept"):
        model.generate_until(ask())
    assert model.loglikelihood(LOG_LIKELIHOODS) == answers
    assert model.generate_until(ask(**remedy)) == build_judge().generate_until(ask())
    assert len(notebook.tasks) == 2


def test_a_folder_answers_only_with_whole_unchanged_texts_of_the_same_prompts(notebook: Notebook) -> None:
    build_model(notebook, certify="model").generate_until(ask())
    genesis = notebook.site.genesis
    shorter = ask(*PROMPTS[:2], max_gen_toks=3)
    expected = build_judge().generate_until(shorter)
    reader = SolventLM.from_folder("model", genesis, accept=ACCEPTED)
    with forbid_generating():
        assert reader.generate_until(shorter) == expected
    with pytest.raises(InvalidCertificate, match="is cut before its stop"):
        reader.generate_until(ask(max_gen_toks=7))
    with pytest.raises(InvalidCertificate, match="No text has the prompt that ends in 'w2 w9'"):
        reader.generate_until(ask("w1", "w2 w9"))

    (path,) = Path("model/evaluations").glob("*.jsonl")
    first, second, *others = map(json.loads, path.read_text().splitlines())
    prompt = first["prompt"]
    answer = first["answer"]
    forgeries = (
        [first | {"answer": [*answer[:-1], answer[-1] ^ 1]}, second],
        [first | {"answer": answer[:-1]}, second],
        [first | {"answer": answer * 9}, second],
        [first | {"answer": second["answer"]}, second | {"answer": answer}],
        [{"prompt": prompt + answer[:1], "answer": answer[1:]}, second],
        [second, first],
        [first],
        [first, first, second],
        *([first | {"answer": malformed}, second] for malformed in ([], [-100], [2**31], [True], "w1")),
        [first | {"text": "42"}, second],
    )
    for lines in forgeries:
        path.write_text("".join(json.dumps(line) + "\n" for line in [*lines, *others]))
        with pytest.raises(InvalidCertificate, match=r"\.jsonl (was changed|is not the token ids)"):
            SolventLM.from_folder("model", genesis, accept=ACCEPTED)
    path.unlink()
    with pytest.raises(Unconfirmed, match=r"The texts of .* are missing"):
        verify_accepting("model", genesis)

    with forbid_generating():
        build_model(notebook, certify="model", budget=0).generate_until(ask())
    assert verify_accepting("model", genesis).ok
    card = Path("model", "README.md")
    card.write_text(card.read_text().replace("value: 5.0", "value: 6.0"))
    with pytest.raises(Unconfirmed, match="differs from the certified scores"):
        verify_accepting("model", genesis)


@pytest.mark.thorough
def test_a_false_program_certifies_no_text_even_next_to_an_honest_score(notebook: Notebook) -> None:
    model = build_model(notebook, certify="model")
    with copying_labels(), forging_a_draft(2):
        model.generate_until(ask())
    verified = verify_accepting("model", notebook.site.genesis)
    (score,) = verified.scores
    assert verified.findings.get_claim(score.path).standing is Standing.PUBLISHER
    assert len(model._find_refuted(score.drafts)) == 1  # the same rows, with the honest program
    for spot_check, cause in ((None, "ran another program"), (5, "differs from PyTorch")):
        with pytest.raises(InvalidCertificate, match=cause):
            SolventLM.from_folder(
                "model", notebook.site.genesis, accept=ACCEPTED, spot_check=spot_check
            ).generate_until(ask())


class ConfirmingRunner(FaultyRunner):
    """Changes the argmax of a single text's last position, just as `forging_a_draft` changed that token."""

    def __init__(self, honest: StepRunner) -> None:
        argmax = max(index for index, node in enumerate(honest.steps.first.program.nodes) if node.op == "row_max")
        super().__init__(honest, faulty_step=0, value=honest.steps.first.value_of(argmax, 1), flip=1)

    def _choose_fault(self, state: Any, honest: Any) -> Fault:
        best_tokens = honest.values[self.value].reshape(-1)
        last_operation = 3 * len(tiny.WORDS) - 1  # the recipe of row_max has three for each logit
        fault = Fault(0, self.value, len(best_tokens) - 1, last_operation, self.flip, int(best_tokens[-1]) ^ self.flip)
        claimed = self.run_step(state, 0, partial(self._break, fault)).state
        assert claimed["result.correct"] == claimed["result.tokens"] == honest.state["result.correct"] + 1
        return fault


def test_a_solver_that_confirms_a_forged_token_is_slashed(notebook: Notebook, monkeypatch: Any) -> None:
    monkeypatch.setattr(Corrupt, "training_runner", lambda _, task_inputs: ConfirmingRunner(task_inputs.trainer))
    notebook.corrupt_solver(step=0)
    requests = ask(PROMPTS[-1])
    with forging_a_draft(-1):
        assert build_model(notebook).generate_until(requests) == build_judge().generate_until(requests)
    forged, corrected = (notebook.client.read(tasks.TASKS, task_id) for task_id in notebook.tasks)
    assert [slash.account for slash in forged.slashes] == [account(SOLVER)]
    assert (forged.attempt, corrected.attempt) == (2, 1)
