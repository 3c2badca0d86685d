"""A long loop is divided by gas, is paid once however it was divided, and outlasts the chain's pruning."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import lightning
import pytest
import torch
from click.testing import CliRunner
from torch.utils.data import DataLoader

import solvent
from solvent.certificates.saved_evidence import evidence_folder
from solvent.cli.verify import command
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, list_runs
from solvent.ml.submitter.engine import pay_once
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest
from solvent.ml.submitter.train_call.trainers import division, paid_parts
from solvent.runtime.pallets import proofs, workers
from tests.finetuning import long_loop
from tests.finetuning.long_loop import ROWS, Classifier, build_trainer
from tests.solvent.certificates.chains import prune_settled, shorten_retention
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTING, verify_accepting

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
SAVING: dict[str, Any] = {"save_strategy": "steps", "save_steps": 4, "eval_strategy": "steps", "eval_steps": 4}
FOUR_PARTS = [4, 4, 4, 4]


@pytest.fixture(autouse=True)
def short_parts(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let four steps make a part. The workers declare their version, without which parts wait for each other."""
    monkeypatch.setattr(division, "PART_GAS", 1)
    monkeypatch.setattr(division, "MIN_PART_STEPS", 4)
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)
    notebook.terms["compare"] = False


@contextmanager
def before_each_part(action: Callable[[int], object]) -> Iterator[None]:
    """Act before a part is submitted. Unlike a callback, this does not change how the loop is divided."""
    await_round = paid_parts.await_round

    def act_and_follow(run: Any, number: int, *others: Any) -> Any:
        action(number)
        return await_round(run, number, *others)

    with mock.patch.object(paid_parts, "await_round", act_and_follow):
        yield


@contextmanager
def interrupted_after(parts: int) -> Iterator[None]:
    """End a call with an error. On Ctrl-C, Lightning would exit the process."""
    interrupt = mock.Mock(side_effect=[None] * parts + [ZeroDivisionError])
    with before_each_part(interrupt), pytest.raises(ZeroDivisionError):
        yield


def list_steps(notebook: Notebook) -> list[int]:
    return [spec.steps for spec in notebook.tasks.values()]


def list_losses(trainer: Any) -> list[float]:
    return [entry[key] for entry in trainer.state.log_history for key in ("loss", "eval_loss") if key in entry]


def assert_as_local(trainer: Any, **options: Any) -> None:
    local = build_trainer(**options | {"save_strategy": "no"})
    local.train()
    assert list_losses(trainer) == pytest.approx(list_losses(local), rel=1e-3)
    torch.testing.assert_close(trainer.model.state_dict(), local.model.state_dict(), rtol=1e-3, atol=1e-5)


def prune(notebook: Notebook) -> None:
    for task_id in notebook.tasks:
        notebook.site.market.run_to_status(task_id, "settled")
    prune_settled(notebook.site)


def replay_elsewhere(notebook: Notebook, source: object) -> dict[str, Any]:
    notebook.move_to("reader")
    options = ["--json", "--genesis", notebook.site.genesis.hex(), *ACCEPTING, "--task", str(source), "--replay", "all"]
    report: dict[str, Any] = json.loads(CliRunner().invoke(command, ["model", *options], catch_exceptions=False).stdout)
    assert report["verdict"] == "verified", report
    standings = {claim["subject"]: claim["standing"] for claim in report["claims"]}
    assert standings["computation"] == "checked"
    assert standings["training"] == ("checked" if Path(str(source)).is_file() else "publisher")
    return report


def list_lacking(notebook: Notebook) -> list[list[str]]:
    certified = verify_accepting("model", notebook.site.genesis).certified
    return [certified.list_lacking(task) for task in certified.lineage.values()]


def test_a_loop_without_stops_logs_after_each_part_and_is_found_again_by_its_name(notebook: Notebook) -> None:
    trainer = build_trainer()
    logged = []
    with before_each_part(lambda _: logged.append(len(list_losses(trainer)))):
        solvent.train(trainer, name="long", **notebook.terms)
    assert logged == [0, 2, 4, 6]
    assert_as_local(trainer)

    with mock.patch.object(division, "MIN_PART_STEPS", 8):  # as if another compiler gave other gas
        solvent.train(again := build_trainer(), name="long", **notebook.terms)
    assert list_losses(again) == list_losses(trainer)
    with pytest.raises(InvalidRequest, match="belongs to another training"):
        solvent.train(build_trainer(learning_rate=0.2), name="long", **notebook.terms)
    assert list_steps(notebook) == FOUR_PARTS


@pytest.mark.thorough
def test_a_run_in_parts_replays_from_its_folder_alone(notebook: Notebook) -> None:
    solvent.train(build_trainer(), certify="model", include_data=True, **notebook.terms)
    assert list_steps(notebook) == FOUR_PARTS
    notebook.move_to("reader")
    report = verify(notebook.site, Path("model"), "--replay", "all")
    assert (report["verdict"], list_standings(report)["computation"]) == ("verified", "checked")


@pytest.mark.thorough
def test_checkpoints_arrive_along_the_way_and_resume_their_run(notebook: Notebook) -> None:
    with interrupted_after(3):
        solvent.train(build_trainer(**SAVING), **notebook.terms)
    assert [path.name for path in Path("out").glob("checkpoint-*")] == ["checkpoint-4"]
    solvent.train(trainer := build_trainer(**SAVING), resume_from_checkpoint=True, **notebook.terms)
    assert list_steps(notebook) == FOUR_PARTS
    assert_as_local(trainer, **SAVING)


@pytest.mark.thorough
@pytest.mark.parametrize("has_journal", [True, False])
@pytest.mark.parametrize(
    ("options", "steps"), [({}, [16]), (SAVING, [16]), (SAVING | {"load_best_model_at_end": True}, [8, 8])]
)
def test_a_run_that_was_paid_in_long_tasks_keeps_them(
    notebook: Notebook, options: dict[str, Any], steps: list[int], has_journal: bool
) -> None:
    with (
        mock.patch.object(division, "PART_GAS", 10**18),
        mock.patch.object(pay_once, "_send_lineage", side_effect=KeyboardInterrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        solvent.train(build_trainer(**options), **notebook.terms)
    if not has_journal:
        shutil.rmtree(*list_runs())
    solvent.train(build_trainer(**options), **notebook.terms)
    assert list_steps(notebook) == steps


@pytest.mark.thorough
@pytest.mark.parametrize("moment", ["submit_bundle", "_send_lineage"])
def test_a_short_first_part_is_paid_once_without_its_journal(notebook: Notebook, moment: str) -> None:
    with mock.patch.object(pay_once, moment, side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt):
        solvent.train(build_trainer(), **notebook.terms)
    shutil.rmtree(*list_runs())
    solvent.train(trainer := build_trainer(), **notebook.terms)
    assert list_steps(notebook) == FOUR_PARTS
    assert_as_local(trainer)


@pytest.mark.thorough
def test_a_budget_for_one_task_still_trains_and_the_printed_one_buys_parts(
    notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(BudgetExceeded) as refusal:
        solvent.train(build_trainer(), **notebook.terms | {"budget": 0.001})
    (of_one_task,) = re.findall(r"may cost ([\d.]+) SOLV", str(refusal.value))
    capsys.readouterr()
    solvent.train(build_trainer(), **notebook.terms | {"budget": of_one_task})
    assert list_steps(notebook) == [16]

    (of_parts,) = re.findall(r"in 4 tasks, allow a budget of ([\d.]+) SOLV", capsys.readouterr().out)
    notebook.move_to("another")
    solvent.train(build_trainer(), **notebook.terms | {"budget": of_parts})
    assert list_steps(notebook) == [16, *FOUR_PARTS]


@pytest.mark.thorough
def test_a_seed_gives_the_bits_of_one_task_despite_dropout(notebook: Notebook) -> None:
    def train(name: str) -> Any:
        trainer = build_trainer()
        trainer.model.layer = torch.nn.Sequential(torch.nn.Dropout(0.5), trainer.model.layer)
        solvent.train(trainer, name=name, **notebook.terms | {"request": replace(notebook.terms["request"], seed=1)})
        return trainer.model.state_dict()

    in_parts = train("parts")
    with mock.patch.object(division, "PART_GAS", 10**18):
        torch.testing.assert_close(train("whole"), in_parts, rtol=0, atol=0)
    assert list_steps(notebook) == [*FOUR_PARTS, 16]


@pytest.mark.thorough
def test_lightning_saves_its_default_checkpoint_along_the_way_and_resumes_from_it(notebook: Notebook) -> None:
    class Module(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.classifier = Classifier()

        def training_step(self, batch: Any) -> Any:
            return self.classifier(**batch)["loss"]

        def configure_optimizers(self) -> Any:
            return torch.optim.Adam(self.parameters(), lr=0.1)

    def train(**options: Any) -> None:
        trainer = lightning.Trainer(max_epochs=3, logger=False, enable_progress_bar=False, accelerator="cpu")
        rows: Any = ROWS[:9]
        solvent.train(trainer, Module(), DataLoader(rows), **options, **notebook.terms)

    with mock.patch.object(division, "MIN_PART_STEPS", 6), interrupted_after(2):
        train()
    (checkpoint,) = Path("checkpoints").glob("*.ckpt")
    train(ckpt_path=checkpoint)
    assert (list_steps(notebook), len(list_runs())) == ([9, 9, 9], 1)


@pytest.mark.thorough(except_cases=["compiled"])
@pytest.mark.parametrize("source", ["compiled", "file"])
def test_a_run_whose_first_parts_are_pruned_continues_and_has_a_full_certificate(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    shorten_retention(monkeypatch)
    with interrupted_after(2):
        solvent.train(build_trainer(), **notebook.terms)
    (folder,) = list_runs()
    list(solvent.Run.open(folder, notebook.me.seed, notebook.client).check_proofs(waits=True))
    prune(notebook)

    solvent.train(trainer := build_trainer(), certify="model", **notebook.terms)
    assert [notebook.client.read(proofs.PROOFS, task) is None for task in notebook.tasks] == [True, True, False, False]
    assert_as_local(trainer)
    assert list_lacking(notebook) == [[]] * 4
    report = replay_elsewhere(notebook, long_loop.__file__ if source == "file" else folder / "model-0")
    assert any("unknown for 2 of the 4 tasks" in warning for warning in report["warnings"])


@pytest.mark.thorough
def test_parts_that_are_pruned_while_the_call_runs_keep_their_evidence(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    shorten_retention(monkeypatch)
    monkeypatch.setattr(division, "_can_start_unsettled", lambda *_: False)
    with before_each_part(lambda _: prune(notebook)):
        solvent.train(build_trainer(), certify="model", **notebook.terms)
    assert list_lacking(notebook) == [[]] * 4
    (folder,) = list_runs()
    replay_elsewhere(notebook, folder / "model-0")


@pytest.mark.thorough
def test_a_part_that_settles_and_is_pruned_unseen_is_reported_and_still_replays(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    shorten_retention(monkeypatch)
    with interrupted_after(1):
        solvent.train(build_trainer(), **notebook.terms)
    prune(notebook)
    solvent.train(build_trainer(), **notebook.terms)
    (folder,) = list_runs()
    trained = solvent.Run.open(folder, notebook.me.seed, notebook.client).result()
    trained.certify("model", notebook.site.client)  # only this client can be asked for old states
    assert list_lacking(notebook) == [[], [], [], ["stakes", "replays", "checkpoints"]]
    assert any("Reduced" in warning for warning in replay_elsewhere(notebook, folder / "model-0")["warnings"])


@pytest.mark.thorough
def test_a_run_of_an_earlier_release_saves_its_evidence_when_it_is_opened(notebook: Notebook) -> None:
    solvent.train(build_trainer(), **notebook.terms)
    (folder,) = list_runs()
    journal = json.loads((folder / JOURNAL_FILE).read_text())
    for entry in journal["entries"]:
        del entry["is_archived"]
    (folder / JOURNAL_FILE).write_text(json.dumps(journal))
    saved = sorted(evidence_folder().glob("*/*"))
    shutil.rmtree(evidence_folder())
    solvent.train(build_trainer(), **notebook.terms)
    assert sorted(evidence_folder().glob("*/*")) == saved
    kinds = ["losses"] * 4 + ["metrics"] * 4 + ["programs"] * 3 + ["settlements"] * 4
    assert [path.parent.name for path in saved] == kinds
