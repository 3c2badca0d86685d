"""`solvent.evaluate` on a market with real workers: paying once, certifying the score, and refusing false ones."""

from __future__ import annotations

import copy
import json
import runpy
import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import numpy as np
import pytest
import torch
from torch import nn

import solvent
from solvent.amounts import show_amount
from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.certificates import InvalidCertificate
from solvent.certificates.scores import name_results, name_statement
from solvent.certificates.verifying import hash_file
from solvent.ml.backend.scores import Evaluation
from solvent.ml.capture.evaluation import compiler, programs, reference
from solvent.ml.capture.evaluation.config import describe_evaluation
from solvent.ml.capture.evaluation.rows import read_training_rows
from solvent.ml.certificates.overlap import count_overlap
from solvent.ml.submitter import Request, Start
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest, KnownDifference, NoResult, RunBusy
from solvent.ml.submitter.evaluate_call import evaluator
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.ml.train import evaluation as stages
from solvent.ml.training.differences import Difference, Kind
from solvent.runtime.pallets import tasks, workers
from tests.solvent.certificates.chains import SOLVER
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.chain import account, secret_key_of
from tests.support.evaluations import copying_labels, evaluate_locally, terms_of
from tests.support.notebook import Notebook
from tests.support.submitting import fetch_model
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
TASK_FILE = """
import torch

generator = torch.Generator().manual_seed(0)
FEATURES_OF_ROWS = torch.randn(77, 6, generator=generator)
LABELS = (FEATURES_OF_ROWS[:, :3] + torch.randn(77, 3, generator=generator)).argmax(1)
DATA = (FEATURES_OF_ROWS[:40], LABELS[:40]), (FEATURES_OF_ROWS[40:], LABELS[40:])

def build():
    return torch.nn.Sequential(torch.nn.Linear(6, 8), torch.nn.Tanh(), torch.nn.Dropout(0.1), torch.nn.Linear(8, 3))
"""
LOADING_FILE = (
    TASK_FILE
    + """
def build(untrained=build):
    model = untrained()
    model.load_state_dict(torch.load({weights!r}))
    return model
"""
)
TRAINING_FILE = (
    TASK_FILE
    + """
def build(untrained=build):
    model = untrained()
    return model, torch.nn.CrossEntropyLoss(), torch.optim.Adam(model.parameters())
"""
)
COPIES_LABELS = "one that copies the labels passes every audit"


class Scored(NamedTuple):
    """A model that was trained and evaluated on a notebook's chain, and its folder."""

    notebook: Notebook
    model: nn.Module
    rows: tuple[torch.Tensor, torch.Tensor]
    file: Path
    folder: Path
    evaluation: Evaluation

    def evaluate(self, rows: Any = None, **options: Any) -> Evaluation:
        return solvent.evaluate(self.model, rows or self.rows, **terms_of(self.notebook) | options)

    def verify(self, folder: Path, *options: object) -> dict[str, Any]:
        return verify(self.notebook.site, folder, *options)


@pytest.fixture(scope="module")
def scored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scored]:
    home = tmp_path_factory.mktemp("evaluate")
    with pytest.MonkeyPatch.context() as monkeypatch, closing(Notebook(home, monkeypatch)) as notebook:
        file = home / "task.py"
        file.write_text(TASK_FILE)
        names = runpy.run_path(str(file))
        model = names["build"]()
        train, test = names["DATA"]
        optimizer = torch.optim.Adam(model.parameters(), 0.05)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, train, steps=12, batch_size=8, **notebook.terms)
        options = {"certify": home / "model", "dataset": "toy/test", "batch_size": 4}
        evaluation = solvent.evaluate(model, test, **options, **terms_of(notebook))
        yield Scored(notebook, model, test, file, home / "model", evaluation)


@pytest.fixture
def folder(scored: Scored, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A copy of the certified folder, on the submitter's machine."""
    monkeypatch.setenv("XDG_DATA_HOME", str(scored.notebook.folder / "home"))
    return shutil.copytree(scored.folder, tmp_path / "model")


def test_the_chain_confirms_a_score_but_not_its_program(scored: Scored, folder: Path) -> None:
    (score,) = verify_accepting(folder, scored.notebook.site.genesis).scores
    assert score.task.replayed == set(score.task.segments)

    document = scored.verify(folder)
    assert document["scores"][0]["data"] == "0x" + scored.evaluation.data_root.hex()
    assert document["scores"][0]["rows"] == 37
    assert COPIES_LABELS in " ".join(document["assumed"])
    assert list_standings(document)[score.path] == "publisher"
    assert "was edited" not in " ".join(document["warnings"])
    assert verify_accepting(folder, client=scored.notebook.site.client).scores


def test_a_checkpoint_that_the_evaluation_lacks_confirms_no_score(scored: Scored, folder: Path) -> None:
    block = verify_accepting(folder, scored.notebook.site.genesis).certified.chain.block
    later = scored.evaluate(batch_size=18, certify=folder)
    verified = verify_accepting(folder, checkpoint=block, accept_unconfirmed=True)
    assert not verified.ok
    assert later.task not in [score.task.id for score in verified.scores]
    assert len(scored.verify(folder, "--checkpoint", block.hex())["scores"]) == 2


def test_a_repeated_call_pays_nothing(scored: Scored, folder: Path) -> None:
    before = scored.notebook.tasks
    again = scored.evaluate(batch_size=4, budget=0, certify=folder, dataset="toy/test")
    assert (again.task, again.metrics) == (scored.evaluation.task, scored.evaluation.metrics)
    assert scored.notebook.tasks == before
    assert all(
        hash_file(path) == hash_file(folder / path.relative_to(scored.folder)) for path in scored.folder.rglob("*.*")
    )


def test_an_interrupted_call_resumes_its_task(scored: Scored, folder: Path) -> None:
    rows = tuple(tensor[:9] for tensor in scored.rows)
    with (
        mock.patch.object(evaluator, "follow_evaluation", side_effect=KeyboardInterrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        scored.evaluate(rows)
    before = scored.notebook.tasks
    assert scored.evaluate(rows).task in before
    assert scored.notebook.tasks == before


def test_only_an_unpaid_evaluation_is_refused_for_a_difference(scored: Scored, folder: Path) -> None:
    before = scored.notebook.tasks
    with mock.patch.object(stages, "list_trainer_differences", return_value=[Difference(Kind.STEP, "it differs")]):
        with pytest.warns(UserWarning, match="the paid score may not be that of your own evaluation: it differs"):
            assert scored.evaluate(batch_size=4).task == scored.evaluation.task
        with pytest.raises(KnownDifference, match="It differs"):
            scored.evaluate(tuple(tensor[:7] for tensor in scored.rows))
    assert scored.notebook.tasks == before


def test_a_second_call_is_refused_while_the_first_has_no_journal_yet(scored: Scored, folder: Path) -> None:
    rows = tuple(tensor[:8] for tensor in scored.rows)
    start = evaluator.start_within_budget

    def start_after_second_call(*arguments: Any) -> None:
        with mock.patch.object(evaluator, "start_within_budget", start), pytest.raises(RunBusy):
            scored.evaluate(rows)
        start(*arguments)

    before = scored.notebook.tasks
    with mock.patch.object(evaluator, "start_within_budget", start_after_second_call):
        first = scored.evaluate(rows)
    assert scored.evaluate(rows).task == first.task
    assert scored.notebook.tasks.keys() - before.keys() == {first.task}


@pytest.mark.thorough
def test_three_batch_sizes_settle_in_the_same_state(scored: Scored, folder: Path) -> None:
    evaluations = [scored.evaluation, *(scored.evaluate(batch_size=size, certify=folder) for size in (1, 18))]
    settled = [scored.notebook.client.read(tasks.TASKS, evaluation.task) for evaluation in evaluations]
    assert [task.spec.data.batch_size for task in settled] == [4, 1, 18]
    assert len({task.final_root for task in settled}) == 1
    assert len(scored.verify(folder)["scores"]) == 3


def test_nothing_is_paid_beyond_the_budget_or_for_a_tolerant_evaluation(scored: Scored, folder: Path) -> None:
    before = scored.notebook.tasks
    with mock.patch.object(compiler, "check_step") as check, pytest.raises(BudgetExceeded, match="more than `budget`"):
        scored.evaluate(batch_size=5, budget=1e-6)
    check.assert_not_called()
    with pytest.raises(InvalidRequest, match="needs `mode=exact`"):
        scored.evaluate(request=Request(mode="tolerant"))
    assert scored.notebook.tasks == before


def test_a_tasks_weights_are_evaluated_without_changing_the_model(scored: Scored, folder: Path) -> None:
    untrained = runpy.run_path(str(scored.file))["build"]()
    weight = untrained[0].weight.clone()
    training = scored.notebook.tasks[scored.evaluation.task].base
    request = replace(scored.notebook.terms["request"], start=Start(fine_tunes=training))
    evaluation = solvent.evaluate(
        untrained, scored.rows, batch_size=4, **terms_of(scored.notebook) | {"request": request}
    )
    assert evaluation.task == scored.evaluation.task
    assert torch.equal(untrained[0].weight, weight)


@pytest.mark.parametrize("options", [(), ("--spot-check", 10), ("--spot-check", 99)])
def test_the_task_file_confirms_an_honest_score(scored: Scored, folder: Path, options: tuple[Any, ...]) -> None:
    document = scored.verify(folder, "--task", scored.file, *options)
    assert document["verdict"] == "verified"
    assert COPIES_LABELS not in " ".join(document["assumed"])
    assert ("may miss fewer" in " ".join(document["assumed"])) == (10 in options)
    standings = list_standings(document)
    assert standings[name_statement(scored.evaluation.task)] == ("workers" if 10 in options else "checked")
    assert standings["training"] == "publisher"


def test_a_program_that_copies_the_labels_passes_only_without_the_data(scored: Scored, folder: Path) -> None:
    with copying_labels():
        assert scored.evaluate(certify=folder).metrics["accuracy"] == 1 > scored.evaluation.metrics["accuracy"]
    assert scored.verify(folder)["verdict"] == "verified"
    # Beside the evaluation that the file describes, it cannot be told from one with other preprocessing.
    document = scored.verify(folder, "--task", scored.file)
    assert (document["verdict"], "differs from PyTorch" in document["error"]) == ("unconfirmed", True)
    (folder / name_statement(scored.evaluation.task)).unlink()
    for options in ((), ("--spot-check", 37)):
        document = scored.verify(folder, "--task", scored.file, *options)
        assert (document["verdict"], "differs from PyTorch" in document["error"]) == ("failed", True)


@pytest.mark.thorough
def test_only_a_large_spot_check_excuses_another_program(scored: Scored, folder: Path) -> None:
    own_labels = scored.rows[0], torch.from_numpy(scored.evaluation.rows["predicted"])
    file = folder.parent / "task.py"
    file.write_text(f"{TASK_FILE}\nDATA = DATA[0], (DATA[1][0], torch.tensor({own_labels[1].tolist()}))")
    lucky = folder.parent / "lucky"
    with copying_labels():  # on these labels, every row that a spot check draws is right
        scored.evaluate(own_labels, batch_size=6, certify=lucky)
    document = scored.verify(lucky, "--task", file, "--spot-check", 36)
    assert (document["verdict"], "pass --spot-check 37" in document["error"]) == ("unconfirmed", True)
    assert scored.verify(lucky, "--task", file, "--spot-check", 37)["ok"]
    assert scored.verify(lucky, "--task", file)["ok"]
    with mock.patch("solvent.ml.certificates.scores.DECISIVE_ROWS", 20):
        assert scored.verify(lucky, "--task", file, "--spot-check", 20)["ok"]


def test_a_spot_check_of_any_size_refuses_one_row_that_cancels_the_loss(scored: Scored, folder: Path) -> None:
    honest = programs.score_batch
    lucky_logit = scored.model.eval()(scored.rows[0]).detach()[:, 0].max().item()

    def cancel(scorer: str, outputs: torch.Tensor, targets: torch.Tensor) -> programs.Scored:
        batch = honest(scorer, outputs, targets)
        losses = torch.where(outputs[:, 0] > lucky_logit - 1e-4, -20.0, batch.columns["loss"])
        return batch._replace(columns=batch.columns | {"loss": losses})

    with mock.patch.object(programs, "score_batch", cancel), mock.patch.object(compiler, "check_step", return_value=0):
        assert scored.evaluate(certify=folder).metrics["loss"] < scored.evaluation.metrics["loss"]
    (folder / name_statement(scored.evaluation.task)).unlink()
    assert "no model can have" in scored.verify(folder, "--task", scored.file, "--spot-check", 1)["error"]


def test_removing_the_evidence_does_not_free_the_cards_scores(scored: Scored, folder: Path) -> None:
    shutil.rmtree(folder / "evaluations")
    assert "differs from the certified scores" in scored.verify(folder)["error"]
    (folder / "README.md").write_text("---\nmodel-index:\n- name: mine\n---\n")
    assert scored.verify(folder)["verdict"] == "unconfirmed"
    document = scored.verify(folder, "--allow", "README.md")
    assert (document["ok"], list_standings(document)["README.md"]) == (True, "publisher")


def test_a_score_without_its_results_is_not_confirmed_and_not_shown(scored: Scored, folder: Path) -> None:
    (folder / name_results(name_statement(scored.evaluation.task))).unlink()
    document = scored.verify(folder)
    assert (document["verdict"], document["scores"]) == ("unconfirmed", [])
    assert "are missing" in document["error"]


def test_tied_logits_do_not_excuse_copied_labels(scored: Scored, folder: Path, tmp_path: Path) -> None:
    model = runpy.run_path(str(scored.file))["build"]()
    for parameter in model.parameters():
        parameter.data.zero_()
    with copying_labels():
        solvent.evaluate(model, scored.rows, certify=tmp_path / "tied", **terms_of(scored.notebook))
    assert "are tied" in scored.verify(tmp_path / "tied", "--task", scored.file, "--spot-check", 37)["error"]


def test_changed_labels_pass_only_without_the_data(scored: Scored, folder: Path, tmp_path: Path) -> None:
    rows = scored.rows[0], torch.from_numpy(scored.evaluation.rows["predicted"])
    flattering = scored.evaluate(rows, certify=tmp_path / "changed")
    assert flattering.metrics["accuracy"] == 1
    assert scored.verify(tmp_path / "changed")["verdict"] == "verified"
    for options in ((), ("--spot-check", 5)):
        document = scored.verify(tmp_path / "changed", "--task", scored.file, *options)
        assert (document["verdict"], "Other rows than yours" in document["error"]) == ("unconfirmed", True)
        assert list_standings(document)[name_statement(flattering.task)] == "publisher"
        assert document["accuracy"] == scored.evaluation.metrics["accuracy"]

    # An honest score beside it does not cover for it.
    scored.evaluate(rows, certify=folder)
    assert scored.verify(folder, "--task", scored.file)["verdict"] == "unconfirmed"
    assert scored.verify(folder, "--task", scored.file, "--allow", name_statement(flattering.task))["ok"]


def test_a_score_does_not_verify_beside_another_models_weights(scored: Scored, folder: Path, tmp_path: Path) -> None:
    other = runpy.run_path(str(scored.file))["build"]()
    solvent.evaluate(other, scored.rows, certify=tmp_path / "other", **terms_of(scored.notebook))
    document = scored.verify(tmp_path / "other", "--task", scored.file)
    assert document["ok"]
    assert "says nothing about how the weights were trained" in " ".join(document["established"])
    card = (tmp_path / "other" / "README.md").read_text()
    assert "with which an evaluation settled" in card
    assert "## Training" not in card

    shutil.copytree(folder / "evaluations", tmp_path / "other" / "evaluations", dirs_exist_ok=True)
    document = scored.verify(tmp_path / "other")
    assert (document["verdict"], "evaluated other weights" in document["error"]) == ("failed", True)


def test_a_file_that_describes_other_weights_or_a_training_does_not_confirm_a_score_alone(
    scored: Scored, folder: Path, tmp_path: Path
) -> None:
    solvent.evaluate(scored.model, scored.rows, certify=tmp_path / "copy", **terms_of(scored.notebook))
    fitted = copy.deepcopy(scored.model)
    fitted[0].bias.data += 1
    solvent.evaluate(fitted, scored.rows, certify=tmp_path / "fitted", **terms_of(scored.notebook))
    file = tmp_path / "task.py"
    weights = tmp_path / "weights.pt"
    torch.save(fitted.state_dict(), weights)

    file.write_text(LOADING_FILE.format(weights=str(weights)))
    assert list_standings(scored.verify(tmp_path / "fitted", "--task", file))["weights"] == "checked"
    document = scored.verify(tmp_path / "copy", "--task", file)
    assert "other weights than the folder: `0.bias`" in document["error"]
    assert (document["verdict"], list_standings(document)["weights"]) == ("unconfirmed", "chain")

    file.write_text(f"{TASK_FILE}\ntorch.manual_seed(1)")
    assert "other weights than the folder" in scored.verify(tmp_path / "fitted", "--task", file)["error"]
    assert scored.verify(folder, "--task", file)["ok"]

    file.write_text(TRAINING_FILE + "DATA = (FEATURES_OF_ROWS[:52], 2 - LABELS[:52]), DATA[1]")
    document = scored.verify(tmp_path / "fitted", "--task", file)
    assert (document["verdict"], "the folder certifies none" in document["error"]) == ("unconfirmed", True)
    assert any("12 are also among your file's training rows" in line for line in document["unconfirmed"])


def test_test_rows_without_a_certified_score_are_only_measured(scored: Scored, folder: Path) -> None:
    shutil.rmtree(folder / "evaluations")
    (folder / "README.md").unlink()
    rows = folder.parent / "rows.npz"
    np.savez(rows, x=scored.rows[0], y=scored.rows[1])
    document = scored.verify(folder, "--task", scored.file, "--data", rows)
    assert (document["ok"], list_standings(document)["test rows"]) == (True, "checked")
    assert document["accuracy"] == scored.evaluation.metrics["accuracy"]


def test_rows_are_training_rows_only_if_each_field_is_the_same(tmp_path: Path) -> None:
    class Recommender(nn.Embedding):
        def forward(self, user: torch.Tensor, item: torch.Tensor) -> torch.Tensor:
            return super().forward(user) * super().forward(item)

    users = torch.arange(4)
    training = read_training_rows({"user": users, "item": users + 1, "labels": users % 2}, None, tmp_path, None)
    test = {"user": torch.tensor([1, 2, 0, 3]), "item": torch.tensor([0, 1, 1, 3]), "labels": users % 2}
    assert count_overlap(describe_evaluation(Recommender(5, 2), test), training) == 1


def test_a_bit_exact_score_is_not_refuted_by_rounding_or_by_a_crash(scored: Scored, folder: Path) -> None:
    options = ("--task", scored.file, "--spot-check", 5)
    with mock.patch.object(reference, "TOLERANCE", -1):
        assert list_standings(scored.verify(folder, *options))[name_statement(scored.evaluation.task)] == "checked"
    with mock.patch("copy.deepcopy", side_effect=TypeError("cannot pickle a lock")):
        assert scored.verify(folder, *options)["verdict"] == "unconfirmed"


def test_a_forged_statement_or_result_fails(scored: Scored, folder: Path) -> None:
    path = folder / name_statement(scored.evaluation.task)
    results = folder / name_results(name_statement(scored.evaluation.task))
    text = path.read_text()

    def refuse(cause: str, **changes: Any) -> None:
        document = json.loads(text)
        document["subject"][0]["digest"]["sha256"] = hash_file(results)
        for key, change in changes.items():
            document["predicate"][key] = document["predicate"][key] | change if isinstance(change, dict) else change
        path.write_text(json.dumps(document))
        with pytest.raises(InvalidCertificate, match=cause):
            verify_accepting(folder, scored.notebook.site.genesis)

    refuse("score.metrics.accuracy differs", score={"metrics": scored.evaluation.metrics | {"accuracy": 1.0}})
    refuse("score.rows differs", score={"rows": 3700})
    refuse("other weights than the folder's, or gave other results", score={"scorer": "tokens"})
    refuse("no valid scorer", score={"scorer": ["tokens"]})
    refuse("no valid scorer or dataset", stated={"dataset": '"\n- type: accuracy'})
    refuse("differs from what the chain recorded", stated={"verified": True})
    refuse("is malformed", evidence="AAAA")
    tables = np.fromfile(results, "<f4").reshape(3, -1)
    tables[2] = tables[0]
    tables.tofile(results)
    refuse("gave other results")
    results.write_bytes(b"")
    refuse("do not have the shape")
    path.write_text(text)
    assert "was changed" in scored.verify(folder)["error"]
    path.unlink()
    assert scored.verify(folder)["verdict"] == "unconfirmed"


def test_checkpoints_that_do_not_follow_from_the_results_are_refused(scored: Scored, folder: Path) -> None:
    """The trace is not reset here, which stands for any state that a program hides until its last step."""
    compile_evaluation = compiler.compile_evaluation
    hiding = mock.patch.object(
        stages, "compile_evaluation", lambda config, path, _, **__: compile_evaluation(config, path, 99)
    )
    with hiding, pytest.raises(NoResult, match="checkpoint 1 of its task has other weights or results"):
        scored.evaluate(batch_size=3, certify=folder)


@pytest.mark.parametrize(
    ("old", "new", "verdict"),
    [
        ("- solvent\n", "- solvent\nlicense: mit\n", "verified"),
        ("# Model of", "# My model of", "verified"),
        ("value: 0.", "value: 0.9", "unconfirmed"),
        ("toy/test", "glue", "unconfirmed"),
        ("\n---\n", "\nmodel-index:\n- name: better\n---\n", "unconfirmed"),
        ("\n---\n", '\n"model\\x2dindex": []\n---\n', "unconfirmed"),
        ("\n---\n", "\n    - type: bleu\n      value: 99\n---\n", "unconfirmed"),
        ("---\n", "\n---\n", "unconfirmed"),
    ],
)
def test_a_card_with_other_scores_is_reported(scored: Scored, folder: Path, old: str, new: str, verdict: str) -> None:
    card = folder / "README.md"
    card.write_text(card.read_text().replace(old, new, 1))
    document = scored.verify(folder)
    assert document["verdict"] == verdict
    assert ("differs from the certified scores" in " ".join(document["unconfirmed"])) == (verdict != "verified")
    assert scored.verify(folder, "--allow", "README.md")["ok"]


def test_writing_the_model_again_keeps_its_scores_and_another_model_removes_them(scored: Scored, folder: Path) -> None:
    notebook = scored.notebook
    card = (folder / "README.md").read_text()
    fetch_model(notebook.me, notebook.tasks[scored.evaluation.task].base).certify(folder, notebook.client)
    assert "model-index" in card
    assert card.partition("\n---\n")[0] == (folder / "README.md").read_text().partition("\n---\n")[0]
    assert scored.verify(folder)["scores"]
    with pytest.warns(UserWarning, match="were replaced"):
        fetch_model(notebook.me, scored.evaluation.task).certify(folder, notebook.client)
    assert not (folder / "evaluations").exists()


def test_the_refund_of_a_cancelled_task_does_not_count_as_paid(tmp_path: Path, monkeypatch: Any) -> None:
    model = nn.Linear(6, 3)
    rows = torch.randn(20, 6), torch.randint(3, (20,))
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        notebook.site.market.leave(SOLVER)
        with (
            mock.patch.object(evaluator, "follow_evaluation", side_effect=KeyboardInterrupt),
            pytest.raises(KeyboardInterrupt),
        ):
            solvent.evaluate(model, rows, **terms_of(notebook))
        (task_id,) = notebook.tasks
        assert notebook.client.submit(secret_key_of(SUBMITTER), "tasks", tasks.Cancel(task_id)).ok
        with pytest.raises(BudgetExceeded) as refusal:
            solvent.evaluate(model, rows, **terms_of(notebook) | {"budget": 1e-6})
        (journal,) = list_runs().values()
        paid = journal.fees + paid_for(notebook.client.read(tasks.TASKS, task_id))
    assert f"of which {show_amount(paid)} was paid before" in str(refusal.value)


def test_a_corrupt_solver_is_slashed_and_another_gives_the_true_score(tmp_path: Path, monkeypatch: Any) -> None:
    model = nn.Linear(6, 3)
    rows = torch.randn(20, 6), torch.randint(3, (20,))
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        market = notebook.site.market
        market.leave(SOLVER)
        market.solver("//Bob", "corrupt", step=2)

        def read_bond() -> int:
            return workers.WORKERS.get(market.state, (account("//Bob"), workers.SOLVER)).bond

        bond = read_bond()
        with (
            mock.patch.object(evaluator, "follow_evaluation", side_effect=KeyboardInterrupt),
            pytest.raises(KeyboardInterrupt),
        ):
            solvent.evaluate(model, rows, batch_size=2, **terms_of(notebook))
        market.run(lambda: read_bond() < bond)
        market.solver("//Charlie")
        evaluation = solvent.evaluate(model, rows, batch_size=2, **terms_of(notebook))
        task = notebook.client.read(tasks.TASKS, evaluation.task)
        assert (task.attempt, task.solver) == (2, account("//Charlie"))
        assert [slash.account for slash in task.slashes] == [account("//Bob")]
    assert evaluation.rows["loss"].tobytes() == evaluate_locally(model, rows).rows["loss"].tobytes()
