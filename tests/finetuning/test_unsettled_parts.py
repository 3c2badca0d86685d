"""A trainer that may stop early trains in parts, each of which starts before the one before it has settled."""

from __future__ import annotations

import re
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import torch
from peft import LoraConfig, get_peft_model
from safetensors.torch import load_file
from transformers import Trainer, TrainerCallback, TrainingArguments

import solvent
from solvent.amounts import TOKEN
from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, list_runs
from solvent.ml.submitter.engine import interim_parts, pay_once
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.matching import market
from solvent.ml.submitter.tasks.results import fetch_trained
from solvent.ml.submitter.train_call.model_origin import find_origin
from solvent.ml.submitter.train_call.trainers.unsettled_parts import UnsettledParts
from solvent.ml.training import transfers
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, proofs, tasks, workers
from tests.finetuning import tiny
from tests.finetuning.trainers_in_parts import (
    EVERY_TWO,
    QUIET,
    Data,
    Lit,
    Net,
    Reporter,
    assert_alike,
    assert_same_bits,
    build_lightning,
    make,
    train_locally,
)
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.usefixtures("library_warnings", "elsewhere")
BEST = EVERY_TWO | {"load_best_model_at_end": True}


@pytest.fixture(autouse=True)
def declared_workers(notebook: Notebook) -> None:
    """Let both workers declare their runtime version, without which parts wait for each other."""
    notebook.wait_for(lambda: len(list(notebook.client.items(workers.KNOWLEDGE))) == 2)


def list_statuses(notebook: Notebook) -> list[str]:
    return [notebook.client.read(tasks.TASKS, task_id).status for task_id in notebook.tasks]


def read_balance(notebook: Notebook) -> int:
    return int(notebook.client.read(balances.ACCOUNTS, account(SUBMITTER)).free)


def list_files(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def with_request(notebook: Notebook, **options: Any) -> dict[str, Any]:
    return notebook.terms | {"request": replace(notebook.terms["request"], **options)}


def test_parts_do_not_wait_but_the_end_of_training_does_within_the_printed_maximum(
    notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    seen = []

    class Watching(TrainerCallback):  # type: ignore[misc]
        def on_save(self, *_: Any, **__: Any) -> None:
            seen.append(list_statuses(notebook))

        on_train_end = on_save

    balance = read_balance(notebook)
    trainer = make(tmp_path / "ours", Watching(), **BEST)
    with mock.patch.object(transfers, "put_tensors", wraps=transfers.put_tensors) as uploads:
        solvent.train(trainer, certify="model", **notebook.terms)
    _, _, tensors, _, places = uploads.call_args.args
    assert tensors.keys() == places.keys()  # the node can copy the last part's start from the proof before it
    assert "settled" not in seen[1]
    assert seen[-1] == ["settled"] * 3
    assert_alike(trainer, train_locally(tmp_path / "plain", load_best_model_at_end=True))
    assert list_files(tmp_path / "ours") == ["checkpoint-2", "checkpoint-4", "checkpoint-6"]
    verified = verify_accepting("model", notebook.site.genesis)
    assert list(verified.certified.lineage) == list(reversed(notebook.tasks))
    assert len({spec.seed for spec in notebook.tasks.values()}) == 3

    (maximum,) = re.findall(r"cost at most ([\d.]+) SOLV", capsys.readouterr().out)
    assert 0 < balance - read_balance(notebook) <= float(maximum) * TOKEN
    # The printed maximum suffices as a budget. Just below it, the parts hold one deposit at a time.
    for name, budget, bases in (("exact", float(maximum) + 1e-4, 0), ("less", float(maximum) - 0.05, 2)):
        notebook.move_to(name)
        earlier = notebook.tasks
        solvent.train(make(tmp_path / name, **BEST), **notebook.terms | {"budget": budget})
        assert sum(bool(spec.base) for task, spec in notebook.tasks.items() if task not in earlier) == bases


def test_parts_wait_for_each_other_if_no_worker_supports_a_cut_part(notebook: Notebook, tmp_path: Path) -> None:
    find_supporting = market.find_supporting

    def find_earliest(client: Any, role: str, version: int) -> Any:
        return find_supporting(client, role, version) if version == 1 else []

    with mock.patch.object(market, "find_supporting", find_earliest):
        solvent.train(make(tmp_path / "ours", **BEST), **with_request(notebook, assurance="sampled"))
    assert [bool(spec.base) for spec in notebook.tasks.values()] == [False, True, True]


def test_a_refuted_proof_ends_the_call_leaves_no_checkpoint_and_the_same_call_trains_on(
    notebook: Notebook, tmp_path: Path
) -> None:
    notebook.corrupt_solver(step=1)
    terms = with_request(notebook, assurance="full")
    trainer = make(tmp_path / "ours", **BEST)
    with pytest.raises(NoResult, match="the proof of part 1 of 'Net' was refuted"):
        solvent.train(trainer, **terms)
    saved = list_files(tmp_path / "ours")
    assert saved
    assert all(name.startswith("refuted-checkpoint-") for name in saved)
    torch.testing.assert_close(trainer.model.state_dict(), Net().state_dict(), rtol=0, atol=0)
    first = next(iter(notebook.tasks))

    solvent.train(trainer, certify="model", **terms)
    assert_alike(trainer, train_locally(tmp_path / "plain", load_best_model_at_end=True))
    (journal,) = list_runs().values()
    assert [entry.task for entry in journal.entries if entry.round == 0] == [first]
    assert list(verify_accepting("model", notebook.site.genesis).certified.lineage)[-1] == first


def kill_after_first_checkpoint(trainer: Any, terms: dict[str, Any]) -> None:
    """End a call as a signal does that cannot be handled, just after the second part is paid."""
    with (
        mock.patch.object(UnsettledParts, "close"),
        mock.patch.object(pay_once, "_send_lineage", side_effect=[None, KeyboardInterrupt]),
        pytest.raises(KeyboardInterrupt),
    ):
        solvent.train(trainer, **terms)


@pytest.mark.thorough
def test_a_killed_call_is_repeated_or_resumed_with_the_same_bits(notebook: Notebook, tmp_path: Path) -> None:
    kill_after_first_checkpoint(make(tmp_path / "ours", **BEST), notebook.terms)
    assert list_files(tmp_path / "ours") == ["checkpoint-2", "unsettled-checkpoint-2.json"]
    assert [journal.is_finished for journal in list_runs().values()] == [False]
    solvent.train(resumed := make(tmp_path / "ours", **BEST), resume_from_checkpoint=True, **notebook.terms)
    assert list_files(tmp_path / "ours") == ["checkpoint-2", "checkpoint-4", "checkpoint-6"]
    solvent.train(repeated := make(tmp_path / "repeated", **BEST), **notebook.terms)
    assert_same_bits(resumed, repeated)
    assert list_statuses(notebook) == ["settled"] * 3
    assert all(notebook.client.read(proofs.ORIGINS, task_id) for task_id in list(notebook.tasks)[1:])


def kill_until_all_have_settled(notebook: Notebook, folder: Path) -> None:
    """Kill a call as soon as it has paid for its second part, and repeat it only when that part is over."""
    settings = EVERY_TWO | {"max_steps": 4}
    kill_after_first_checkpoint(make(folder, Reporter(), **settings), notebook.terms)
    notebook.wait_for(lambda: list_statuses(notebook) == ["settled"] * 2)
    solvent.train(make(folder, Reporter(), **settings), certify="model", **notebook.terms)


def test_a_part_that_is_paid_has_its_lineage(notebook: Notebook, tmp_path: Path) -> None:
    kill_until_all_have_settled(notebook, tmp_path / "ours")
    assert list(verify_accepting("model", notebook.site.genesis).certified.lineage) == list(reversed(notebook.tasks))


@pytest.mark.thorough
def test_a_lineage_that_did_not_fit_beside_its_task_is_reported_if_it_is_lost(
    notebook: Notebook, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with mock.patch.object(interim_parts, "MAXIMUM_CALLS", 1):
        kill_until_all_have_settled(notebook, tmp_path / "ours")
    assert "`solvent verify --task` cannot confirm" in caplog.text
    assert len(verify_accepting("model", notebook.site.genesis).certified.lineage) == 1


def test_the_checkpoint_of_a_killed_call_is_not_resumed_if_its_proof_is_refuted(
    notebook: Notebook, tmp_path: Path
) -> None:
    notebook.corrupt_solver(step=1)
    terms = with_request(notebook, assurance="full")
    kill_after_first_checkpoint(make(tmp_path, **BEST), terms)
    with pytest.raises(NoResult, match="checkpoint-2 had the weights of a refuted proof"):
        solvent.train(make(tmp_path, **BEST), resume_from_checkpoint=True, **terms)
    assert [path.name for path in tmp_path.glob("*checkpoint*")] == ["refuted-checkpoint-2"]


def test_the_checkpoints_of_lightning_are_renamed_too(notebook: Notebook, tmp_path: Path) -> None:
    class Hooked(Lit):
        def on_validation_epoch_end(self) -> None: ...

    notebook.corrupt_solver(step=1)
    with pytest.raises(NoResult, match="was refuted"):
        solvent.train(
            build_lightning(tmp_path / "ours", 2), Hooked(), Data(False), **with_request(notebook, assurance="full")
        )
    saved = list_files(tmp_path / "ours")
    assert "refuted-last.ckpt" in saved
    assert all(name.startswith("refuted-") for name in saved)


@pytest.mark.parametrize("kind", ["private", "tolerant"])
def test_private_and_tolerant_parts_train_as_the_trainer_does(notebook: Notebook, tmp_path: Path, kind: str) -> None:
    readers = tuple(to_ss58(account(name)) for name in (SOLVER, VERIFIER))
    options = {"readers": readers} if kind == "private" else {"mode": "tolerant", "precision": "fp32"}
    trainer = make(tmp_path / "ours", Reporter(), **EVERY_TWO | {"max_steps": 4})
    solvent.train(trainer, **with_request(notebook, **options))
    assert notebook.client.read(proofs.ORIGINS, list(notebook.tasks)[1])
    assert_alike(trainer, train_locally(tmp_path / "plain", max_steps=4))


@pytest.mark.slow
@pytest.mark.parametrize("has_callback", [False, True], ids=["one task", "parts"])
def test_an_adapter_on_a_base_in_half_precision_trains_and_is_certified(notebook: Notebook, has_callback: bool) -> None:
    model = get_peft_model(tiny.build_llama().to(torch.bfloat16), LoraConfig(r=2, task_type="CAUSAL_LM"))
    rows = [{"input_ids": row, "labels": row} for row in torch.arange(4, 36).view(8, 4)]
    arguments = TrainingArguments("out", max_steps=4, save_steps=2, per_device_train_batch_size=2, **QUIET)
    trainer = Trainer(model, arguments, train_dataset=rows, callbacks=[Reporter()] if has_callback else [])
    solvent.train(trainer, compare=False, certify="model", **notebook.terms)
    assert len(verify_accepting("model", notebook.site.genesis).certified.lineage) == (2 if has_callback else 1)
    middle, last, certified = (
        load_file(Path(folder, "adapter_model.safetensors"))
        for folder in ("out/checkpoint-2", "out/checkpoint-4", "model")
    )
    torch.testing.assert_close(certified, last, rtol=0, atol=0)
    assert not all(torch.equal(middle[name], last[name]) for name in last)


def test_a_seeded_training_with_dropout_has_the_same_bits_however_it_is_divided(
    notebook: Notebook, tmp_path: Path
) -> None:
    def train(machine: str, *callbacks: Any) -> Any:
        notebook.move_to(machine)
        trainer = make(tmp_path / machine, *callbacks, **EVERY_TWO | {"max_steps": 4})
        trainer.model.layer = torch.nn.Sequential(torch.nn.Dropout(0.5), trainer.model.layer)
        solvent.train(trainer, compare=False, **with_request(notebook, seed=1))
        return trainer

    assert_same_bits(train("one task"), train("parts", Reporter()))
    assert len(notebook.tasks) == 3


def test_the_submitter_certifies_a_cut_part_after_the_chain_has_pruned_its_programs(
    notebook: Notebook, tmp_path: Path
) -> None:
    solvent.train(make(tmp_path / "ours", Reporter(), **EVERY_TWO | {"max_steps": 4}), **notebook.terms)
    _, last = notebook.tasks
    trained = fetch_trained(notebook.client, last, kept_bundle(last))
    client = notebook.site.client
    read = client.read

    def read_pruned(stored: Any, *key: Any, **block: Any) -> Any:
        return None if stored is tasks.PROGRAMS else read(stored, *key, **block)

    with mock.patch.object(client, "read", read_pruned):
        trained.certify("model", client)
    certified = verify_accepting("model", notebook.site.genesis).certified
    assert certified.list_lacking(certified.last) == []
    assert "Last micro-batch of the program: 8 of 8, in 2 tasks" in Path("model", "README.md").read_text()


def test_refuted_weights_are_no_result_of_any_task_once_all_have_settled(notebook: Notebook, tmp_path: Path) -> None:
    notebook.corrupt_solver(step=5)  # only the first part is that long
    trainer = make(tmp_path, **BEST | {"eval_steps": 4, "save_steps": 4})
    with pytest.raises(NoResult, match="was refuted"):
        solvent.train(trainer, **with_request(notebook, assurance="full"))
    notebook.wait_for(lambda: list_statuses(notebook) == ["settled"] * 2)

    trainer.model.load_state_dict(load_file(tmp_path / "refuted-checkpoint-4" / "model.safetensors"))
    assert find_origin(notebook.client, trainer.model).tasks == ()
    first, second = notebook.tasks
    with pytest.raises(NoResult, match=f"a proof of task {first.hex()} that is void"):
        fetch_trained(notebook.client, second, None)


@pytest.mark.thorough
def test_a_run_whose_journal_is_lost_prices_and_counts_only_the_remaining_steps(
    notebook: Notebook, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(KeyboardInterrupt):
        solvent.train(make(tmp_path / "first", Reporter(interrupts=1), **EVERY_TWO), **notebook.terms)
    shutil.rmtree(*list_runs())
    capsys.readouterr()
    solvent.train(make(tmp_path / "second", Reporter(), **EVERY_TWO), **notebook.terms)
    assert re.search(r"^4 updates on recorded batches in 2 parts", capsys.readouterr().out, re.MULTILINE)
    (journal,) = list_runs().values()
    assert [done.ranking[0].step for done in journal.rounds] == [4, 8, 12]
    assert len(notebook.tasks) == 3


@pytest.mark.thorough
@pytest.mark.parametrize("is_resent", [False, True])
def test_later_parts_are_not_paid_again_if_the_journal_is_damaged(
    notebook: Notebook, tmp_path: Path, is_resent: bool
) -> None:
    if is_resent:
        with (
            mock.patch.object(pay_once, "submit_bundle", side_effect=KeyboardInterrupt),
            pytest.raises(KeyboardInterrupt),
        ):
            solvent.train(make(tmp_path / "first", Reporter(), **EVERY_TWO), **notebook.terms)
    solvent.train(paid := make(tmp_path / "first", Reporter(), **EVERY_TWO), **notebook.terms)
    *_, last_part = notebook.tasks
    for folder in list_runs():
        (folder / JOURNAL_FILE).write_text("{")
    with pytest.raises(InvalidRequest, match=f"Nothing was paid: `solvent task result 0x{last_part.hex()}`"):
        solvent.train(make(tmp_path / "second", Reporter(), **EVERY_TWO), **notebook.terms)
    assert len(notebook.tasks) == 3

    fetch_trained(notebook.client, last_part, None).load_into(model := Net())
    assert all(map(torch.equal, model.parameters(), paid.model.parameters()))
    solvent.train(make(tmp_path / "third", Reporter(), **EVERY_TWO), name="again", **notebook.terms)
    assert len(notebook.tasks) == 6
