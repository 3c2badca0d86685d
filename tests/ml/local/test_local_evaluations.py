"""`solvent.evaluate(..., local=True)`: a chain's results without a chain, and scores that only a replay confirms."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import numpy as np
import pytest
from torch import nn

import solvent
from solvent.certificates.scores import name_results, name_statement
from solvent.ml.backend.scores import Evaluation
from solvent.ml.local import run as local_run
from solvent.ml.local.saved_states import states_folder
from solvent.ml.progress import Progress, reporting
from solvent.ml.submitter import Request, Start
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.training.job import JobInputs
from solvent.ml.training.replay import StepRunner
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from tests.solvent.certificates.local_folders import read_verdict
from tests.solvent.certificates.verifying import list_standings
from tests.support.evaluations import copying_labels, terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTING

pytestmark = pytest.mark.extended
SCRIPT = """
import solvent
import torch
from torch import nn

generator = torch.Generator().manual_seed(0)
x = torch.randint(-9, 9, (77, 6), generator=generator) / 4
y = x[:, :3].argmax(1)
train, test = (x[:40], y[:40]), (x[40:], y[40:])

def make():
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(6, 8), nn.Tanh(), nn.Linear(8, 3))

def fit(model, **options):
    optimizer = torch.optim.Adam(model.parameters(), 0.05)
    return solvent.train(model, nn.CrossEntropyLoss(), optimizer, train, steps=6, batch_size=8, **options)

if __name__ == "__main__":
    solvent.evaluate(fit(make(), local=True), test, batch_size=4, local="cuda:7", certify="written")
"""
NAMES: dict[str, Any] = {"__name__": "imported"}
exec(SCRIPT, NAMES)
make, fit, TEST_ROWS = NAMES["make"], NAMES["fit"], NAMES["test"]
REPLAY = ("--replay", "all")


class Scored(NamedTuple):
    """A model, its score, and the folder with both and their inputs."""

    model: nn.Module
    evaluation: Evaluation
    folder: Path

    def copy_folder(self, parent: Path) -> Path:
        return Path(shutil.copytree(self.folder, parent / "model"))


def evaluate(model: nn.Module, rows: Any = TEST_ROWS, **options: Any) -> Evaluation:
    return solvent.evaluate(model, rows, **{"batch_size": 4, "local": True, **options})


def name_local(evaluation: Evaluation) -> str:
    return name_statement(evaluation.task, is_local=True)


def assert_same_bits(first: Evaluation, second: Evaluation) -> None:
    assert first.data_root == second.data_root
    assert first.metrics == second.metrics
    assert {name: rows.tobytes() for name, rows in first.rows.items()} == {
        name: rows.tobytes() for name, rows in second.rows.items()
    }


def assert_replayed_without_witness(folder: Path, scores: int) -> None:
    verdict = read_verdict(folder, *REPLAY)
    assert verdict["verdict"] == "verified", verdict["unconfirmed"]
    assert not {"chain", "workers"} & {*list_standings(verdict).values()}
    claims = [claim for claim in verdict["claims"] if claim["subject"].startswith("evaluations/")]
    assert [claim["standing"] for claim in claims] == ["publisher"] * scores
    assert all("you replayed it bit for bit" in claim["how"] for claim in claims)


@pytest.fixture(scope="module")
def local(tmp_path_factory: pytest.TempPathFactory) -> Scored:
    home = tmp_path_factory.mktemp("local")
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setenv("XDG_DATA_HOME", str(home))
        model = fit(make(), local=True)
        return Scored(model, evaluate(model, certify=home / "model", include_data=True), home / "model")


@pytest.fixture(scope="module")
def notebook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    with pytest.MonkeyPatch.context() as patch, closing(Notebook(tmp_path_factory.mktemp("chain"), patch)) as opened:
        yield opened


@pytest.fixture(scope="module")
def settled(notebook: Notebook) -> Scored:
    model = fit(make(), **notebook.terms)
    folder = notebook.folder / "model"
    return Scored(model, evaluate(model, local=False, certify=folder, include_data=True, **terms_of(notebook)), folder)


def test_the_results_and_the_digest_are_a_chains(
    local: Scored, settled: Scored, notebook: Notebook, capsys: pytest.CaptureFixture[str]
) -> None:
    assert_same_bits(local.evaluation, settled.evaluation)
    assert local.evaluation.cost == 0

    market_terms = Request(price_limit=1, verifiers=3, value=5, assurance=tasks.SAMPLED)
    assert_same_bits(evaluate(settled.model, budget=0, account="none", request=market_terms), settled.evaluation)
    root = notebook.client.read(tasks.TASKS, settled.evaluation.task).final_root
    assert capsys.readouterr().out.splitlines()[-1].endswith(f": {root[:8].hex()}")


def test_only_a_complete_replay_verifies_a_local_training_and_its_score(local: Scored) -> None:
    assert_replayed_without_witness(local.folder, scores=1)
    for options in ((), ("--replay", "99"), ("--allow", name_local(local.evaluation))):
        assert read_verdict(local.folder, *options)["verdict"] == "unconfirmed"
    assert read_verdict(local.folder, "--genesis", "11" * 32, *REPLAY)["verdict"] == "unchecked"


def test_a_score_without_its_rows_is_not_confirmed_even_if_it_is_allowed(local: Scored, tmp_path: Path) -> None:
    folder = local.copy_folder(tmp_path)
    path = name_local(evaluate(local.model, [field[:9] for field in TEST_ROWS], certify=folder))
    for options in ((), ("--allow", path)):
        verdict = read_verdict(folder, *REPLAY, *options)
        assert [claim["subject"] for claim in verdict["claims"] if claim["unconfirmed"]] == [path]
        assert "lacks the rows" in verdict["error"]


def test_allowing_a_score_does_not_spare_it_the_replay(local: Scored) -> None:
    verdict = read_verdict(local.folder, *REPLAY, "--allow", name_local(local.evaluation))
    assert verdict["verdict"] == "verified"
    assert "you replayed it bit for bit" in verdict["claims"][-1]["how"]


def test_a_folder_with_only_a_score_is_verified_by_its_replay(tmp_path: Path) -> None:
    evaluate(make(), certify=tmp_path / "model", include_data=True)
    assert read_verdict(tmp_path / "model")["verdict"] == "unconfirmed"
    assert_replayed_without_witness(tmp_path / "model", scores=1)
    assert "only an input of the scores" in read_verdict(tmp_path / "model", *REPLAY)["claims"][0]["how"]

    shutil.rmtree(tmp_path / "model/reproduce")
    assert read_verdict(tmp_path / "model", *REPLAY)["verdict"] == "unconfirmed"


def test_a_chain_does_not_vouch_for_a_local_score_in_its_folder(
    settled: Scored, notebook: Notebook, tmp_path: Path
) -> None:
    folder = settled.copy_folder(tmp_path)
    path = name_local(evaluate(settled.model, certify=folder, include_data=True))
    genesis = ("--genesis", notebook.site.genesis.hex(), *ACCEPTING)
    for options in (genesis, (*genesis, "--allow", path)):
        verdict = read_verdict(folder, *options)
        assert [claim["subject"] for claim in verdict["claims"] if claim["unconfirmed"]] == [path]
        assert path[-21:-5] not in " ".join(verdict["established"])
    standings = list_standings(read_verdict(folder, *genesis, *REPLAY))
    assert (standings["weights"], standings[path]) == ("chain", "publisher")
    assert_replayed_without_witness(folder, scores=2)


def test_a_chains_score_in_a_local_folder_must_be_replayed_too(
    local: Scored, notebook: Notebook, tmp_path: Path
) -> None:
    folder = local.copy_folder(tmp_path)
    options = {"local": False, "certify": folder, **terms_of(notebook)}
    rows = [field[:9] for field in TEST_ROWS]
    path = name_statement(evaluate(local.model, rows, **options).task)
    verdict = read_verdict(folder, *REPLAY)
    assert [claim["subject"] for claim in verdict["claims"] if claim["unconfirmed"]] == [path]

    evaluate(local.model, rows, include_data=True, **options)
    assert_replayed_without_witness(folder, scores=2)
    assert read_verdict(folder, "--genesis", notebook.site.genesis.hex(), *ACCEPTING, *REPLAY)["verdict"] == "unchecked"


def test_false_results_with_fitting_checkpoints_fail_their_replay(tmp_path: Path) -> None:
    model = make()
    honest = evaluate(model)
    take_batch = JobInputs.batch
    with mock.patch.object(JobInputs, "batch", lambda inputs, step: take_batch(inputs, 0 if step == 3 else step)):
        forged = evaluate(model, batch_size=5, certify=tmp_path / "model", include_data=True)
    assert forged.metrics != honest.metrics
    assert read_verdict(tmp_path / "model")["verdict"] == "unconfirmed"
    verdict = read_verdict(tmp_path / "model", *REPLAY)
    assert list_standings(verdict)[name_local(forged)] == "false"


def test_a_changed_result_fails(local: Scored, tmp_path: Path) -> None:
    folder = local.copy_folder(tmp_path)
    results = folder / name_results(name_local(local.evaluation))
    results.write_bytes(np.float32(7).tobytes() + results.read_bytes()[4:])
    assert read_verdict(folder, *REPLAY)["verdict"] == "failed"


def test_a_replay_does_not_check_a_program_that_copies_the_labels(tmp_path: Path) -> None:
    with copying_labels():
        assert evaluate(make(), certify=tmp_path / "model", include_data=True).metrics["accuracy"] == 1
    assert_replayed_without_witness(tmp_path / "model", scores=1)


def test_a_verifier_runs_the_script_without_its_gpu_folder_or_saved_states(
    local: Scored, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "reader"))
    monkeypatch.setattr(local_run, "SavedStates", None)
    Path("script.py").write_text(SCRIPT)
    verdict = read_verdict(local.folder, "--task", "script.py", *REPLAY)
    assert verdict["verdict"] == "verified", verdict["unconfirmed"]
    assert list_standings(verdict)[name_local(local.evaluation)] == "checked"
    assert not Path("written").exists()


@pytest.mark.parametrize("is_trained", [True, False])
def test_a_script_gives_the_rows_that_a_folder_lacks(is_trained: bool, local: Scored, tmp_path: Path) -> None:
    folder = tmp_path / "model"
    path = name_local(evaluate(local.model if is_trained else make(), certify=folder))
    assert read_verdict(folder, *REPLAY)["verdict"] == "unconfirmed"
    script = tmp_path / "script.py"
    script.write_text(SCRIPT if is_trained else SCRIPT.replace("fit(make(), local=True)", "make()"))
    verdict = read_verdict(folder, *REPLAY, "--task", script)
    assert verdict["verdict"] == "verified", verdict["unconfirmed"]
    assert list_standings(verdict)[path] == "checked"


def test_an_interrupted_evaluation_resumes_to_the_same_folder(
    local: Scored, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setattr(local_run.LocalRun, "_is_worth_saving", lambda *_: True)
    steps: list[int] = []
    advance = StepRunner.advance

    def fail_once(runner: StepRunner, step: int) -> Any:
        if len(steps) == 6:
            steps.append(-1)
            raise KeyboardInterrupt
        steps.append(step)
        return advance(runner, step)

    monkeypatch.setattr(StepRunner, "advance", fail_once)
    with pytest.raises(KeyboardInterrupt):
        evaluate(local.model)
    assert any(states_folder().iterdir())
    seen: list[Progress] = []
    with reporting(seen.append):
        evaluation = evaluate(local.model, certify=tmp_path / "model", include_data=True)
    assert "after 5 of 10 batches" in capsys.readouterr().out
    assert steps[-6:] == [0, 5, 6, 7, 8, 9]  # first, the initialization
    assert [progress.done for progress in seen if progress.stage == "evaluating"][-1] == 10
    path = name_local(evaluation)
    assert json.loads((tmp_path / "model" / path).read_text()) == json.loads((local.folder / path).read_text())


def test_a_half_precision_model_is_scored_with_its_unrounded_result(tmp_path: Path) -> None:
    model = fit(make().bfloat16(), local=True, certify=tmp_path / "model", include_data=True)
    evaluate(model, certify=tmp_path / "model", include_data=True)
    assert_replayed_without_witness(tmp_path / "model", scores=1)


def test_readers_keep_the_rows_out_of_the_folder(tmp_path: Path) -> None:
    request = Request(readers=(to_ss58(bytes(32)),))
    evaluate(make(), certify=tmp_path / "model", include_data=True, request=request)
    assert not [*(tmp_path / "model").rglob("data-*")]
    assert read_verdict(tmp_path / "model", *REPLAY)["verdict"] == "unconfirmed"


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"request": Request(mode=tasks.TOLERANT)}, "always exact"),
        ({"request": Request(start=Start(fine_tunes=bytes(32)))}, "leave `start` out"),
        ({"local": 1}, "`local` is 1"),
    ],
)
def test_what_would_change_the_result_is_refused(options: dict[str, Any], cause: str) -> None:
    with pytest.raises(InvalidRequest, match=cause):
        evaluate(make(), **options)
