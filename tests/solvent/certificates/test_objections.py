"""What a check has found against a folder reaches the first line and the exit code, unless the reader accepts it."""

from __future__ import annotations

import runpy
import shlex
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.certificates import NotChecked, Unconfirmed, verify_folder
from solvent.cli.root import solvent
from solvent.ml.submitter.tasks import task_files
from solvent.ml.training.saved_models.suggestion import suggest_verification
from tests.solvent.certificates.chains import PLAN, SOLVER, VERIFIER, certify_with_inputs
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.local_folders import read_verdict, run_verify
from tests.solvent.certificates.verifying import capture_here, list_standings

REPLAY = ("--replay", "all", "--threads", 1)
START = """
import solvent, torch
from torch import nn

x = torch.linspace(-1, 1, 1600).view(4, 400).T.contiguous()
y = torch.arange(400) % 2
"""
SCRIPT = f"""{START}
torch.manual_seed(1)
model = nn.Linear(4, 2)
nn.init.ones_(model.weight), nn.init.zeros_(model.bias)
terms = dict(local=True, certify="model", include_data=True)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
solvent.train(model, nn.CrossEntropyLoss(), optimizer, (x[:200], y[:200]), steps=4, compare=False, **terms)
"""
TASK_FILE = f"""{START}
DATA, STEPS, BATCH_SIZE = (x, y), 3, 2

def build():
    model = nn.Linear(4, 2)
    return model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""


def read_first_line(folder: Path, *options: object) -> tuple[int, str]:
    result = run_verify(folder, *options)
    return result.exit_code, result.stdout.splitlines()[0].replace(f" {folder}", "")


def test_a_development_chain_confirms_nothing_unless_it_is_accepted(dev: Settled) -> None:
    folder, trusted = dev.original, ("--genesis", dev.site.genesis.hex())
    refused = (3, "Not confirmed: it is from a development chain")
    assert read_first_line(folder, *trusted) == read_first_line(folder, *trusted, "--accept", "unaudited") == refused
    document = read_verdict(folder, *trusted)
    assert (set(list_standings(document).values()), document["accepted"]) == ({"publisher"}, [])
    assert "weights are certified" not in document["error"]

    accepting = (*trusted, "--accept", "old-block", "--accept", "development")
    code, line = read_first_line(folder, *accepting)
    assert (code, line.partition("; ")[0]) == (0, "Verified: the chain that you named settled these weights")
    assert line.endswith("you did not replay their training; you accepted development (it is from a development chain)")
    assert read_verdict(folder, *accepting)["accepted"] == ["development"]
    assert "development" in read_verdict(folder, *accepting)["scope"]


def test_python_accepts_by_the_same_names(dev: Settled) -> None:
    for trusted in ({"genesis": dev.site.genesis}, {"client": dev.site.client}):
        with pytest.raises(Unconfirmed, match="--accept development"):
            verify_folder(dev.original, **trusted)
        assert verify_folder(dev.original, **trusted, accept=["development"]).accepted == ["development"]
    with pytest.raises(NotChecked, match="`accept` has `dev`; the names are other-training, overlap, development"):
        verify_folder(dev.original, dev.site.genesis, accept=["dev"])
    assert run_verify(dev.original, "--genesis", dev.site.genesis.hex(), "--accept", "dev").exit_code == 2


def test_only_a_complete_replay_lifts_a_development_chain(dev: Settled, tmp_path: Path) -> None:
    folder = certify_with_inputs(dev.site, dev.task, dev.task, tmp_path / "model")
    trusted = ("--genesis", dev.site.genesis.hex())
    assert read_first_line(folder, *trusted, "--replay", 2)[0] == 3
    scope = "Verified: its programs, on its stated inputs, give these files"
    assert read_first_line(folder, *trusted, *REPLAY) == (0, scope)
    standings = list_standings(read_verdict(folder, *trusted, *REPLAY))
    assert standings == {"weights": "checked", "training": "publisher", "computation": "checked"}
    assert read_verdict(folder, *trusted, *REPLAY, "--accept", "development")["accepted"] == []


def test_a_task_whose_submitter_chose_the_verifiers_is_unaudited(dev: Settled, tmp_path: Path) -> None:
    name = dev.site.settle(PLAN._replace(salt=3001, readers=(SOLVER, VERIFIER)))
    folder = dev.site.certify(name, tmp_path / "model")
    trusted = ("--genesis", dev.site.genesis.hex(), "--accept", "development")
    code, line = read_first_line(folder, *trusted)
    assert (code, line.partition(";")[0]) == (3, "Not confirmed: no independent verifier audited it")
    assert read_verdict(folder, *shlex.split(suggest_verification(folder))[3:])["ok"]
    replayed = read_verdict(folder, *trusted, "--task", tmp_path / "model-task", *REPLAY)
    assert (replayed["ok"], replayed["accepted"]) == (True, [])


def test_an_old_block_confirms_nothing_and_a_recent_one_needs_no_word(network: Settled) -> None:
    folder, site = network.original, network.site
    chain = verify_folder(folder, site.genesis, accept=["old-block"]).certified.require_chain()
    later = chain.time + chain.slashable + 1
    with pytest.raises(Unconfirmed, match="--accept old-block"):
        verify_folder(folder, site.genesis, now=later)
    assert verify_folder(folder, site.genesis, now=later, accept=["old-block"]).accepted == ["old-block"]
    assert verify_folder(folder, site.genesis, now=chain.time).ok
    assert verify_folder(folder, checkpoint=chain.block, now=later).ok


def publish(text: str) -> Path:
    Path("train.py").write_text(text)
    runpy.run_path("train.py", run_name="__main__")
    return Path("model")


def check(text: str, *options: object) -> dict[str, Any]:
    Path("shown.py").write_text(text)
    return read_verdict(Path("model"), "--task", "shown.py", *REPLAY, *options)


def read_reservation(text: str, *options: object) -> tuple[int, str]:
    Path("shown.py").write_text(text)
    return read_first_line(Path("model").resolve(), "--task", "shown.py", *REPLAY, *options)


@pytest.fixture
def _elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(task_files, "run_capture", capture_here)


@pytest.mark.extended
@pytest.mark.usefixtures("_elsewhere")
def test_another_seed_than_the_scripts_is_another_training() -> None:
    publish(SCRIPT)
    assert check(SCRIPT)["ok"]
    other = SCRIPT.replace("manual_seed(1)", "manual_seed(2)")
    refused = check(other)
    assert (refused["verdict"], list_standings(refused)["training"]) == ("unconfirmed", "publisher")
    accepted = check(other, "--accept", "other-training")
    assert (accepted["ok"], accepted["accepted"]) == (True, ["other-training"])


@pytest.mark.extended
@pytest.mark.usefixtures("_elsewhere")
def test_other_sizes_than_the_task_files_are_another_training() -> None:
    main = """
if __name__ == "__main__":
    solvent.train(*build(), DATA, steps=3, batch_size=2, reinitialize=True, local=True, certify="model", compare=False)
"""
    publish(TASK_FILE + main)
    assert check(TASK_FILE)["ok"]
    assert check(TASK_FILE.replace("DATA, STEPS, BATCH_SIZE = (x, y), 3, 2", "DATA = x, y"))["ok"]
    mentions = """'STEPS and the loader are yours.'\nDATA, steps = (x, y), torch.linspace(0, 1, steps=2)"""
    assert check(TASK_FILE.replace("DATA, STEPS, BATCH_SIZE = (x, y), 3, 2", mentions))["ok"]
    longer = TASK_FILE.replace("3, 2", "20, 10")
    (reason,) = check(longer)["unconfirmed"]
    assert reason.startswith("The task file has 20 steps in batches of 10, and the folder 3 steps in batches of 2.")
    code, line = read_reservation(longer, "--accept", "other-training")
    assert (code, "; it ran 3 of the task file's 20 steps; you accepted other-training" in line) == (0, True)


@pytest.mark.extended
@pytest.mark.usefixtures("_elsewhere")
def test_another_seed_than_the_task_files_is_another_training() -> None:
    Path("task.py").write_text(TASK_FILE)
    arguments = ["task", "run", "task.py", "--seed", "977", "--certify", "model", "--include-data"]
    assert CliRunner().invoke(solvent, arguments, catch_exceptions=False).exit_code == 0
    assert check(f"{TASK_FILE}torch.manual_seed(977)")["ok"]
    (reason,) = check(f"{TASK_FILE}torch.manual_seed(5)")["unconfirmed"]
    assert reason.startswith("The task's seed does not follow from the task file's.")


@pytest.mark.extended
@pytest.mark.usefixtures("_elsewhere")
def test_a_seed_that_may_be_derived_is_named_in_the_first_line() -> None:
    Path("task.py").write_text(TASK_FILE)
    arguments = ["task", "run", "task.py", "--seed", str(2**40), "--certify", "model", "--include-data"]
    assert CliRunner().invoke(solvent, arguments, catch_exceptions=False).exit_code == 0
    assert read_reservation(f"{TASK_FILE}torch.manual_seed(5)")[1].endswith("may not follow from the task file's")


@pytest.mark.extended
@pytest.mark.usefixtures("_elsewhere")
def test_the_first_line_says_why_a_script_confirms_nothing() -> None:
    text = SCRIPT.replace("nn.init.ones_(model.weight), nn.init.zeros_(model.bias)", "")
    publish(text)
    start = "Not confirmed: the replay matched, but your file"
    assert read_reservation(f"1 / 0\n{text}") == (3, f"{start} could not be run far enough")
    unseeded = read_reservation(text.replace("torch.manual_seed(1)", ""))
    assert unseeded == (3, f"{start} does not confirm its training, perhaps for lack of a seed")


@pytest.mark.extended
@pytest.mark.usefixtures("_elsewhere")
@pytest.mark.parametrize(("first", "code"), [(0, 3), (300, 0)])
def test_a_score_is_compared_with_the_rows_of_every_call(first: int, code: int) -> None:
    text = f"""{SCRIPT.replace("**terms", "local=True")}
optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
solvent.train(model, nn.CrossEntropyLoss(), optimizer, (x[200:300], y[200:300]), steps=2, compare=False, **terms)
solvent.evaluate(model, (x[{first}:][:50], y[{first}:][:50]), **terms)
"""
    publish(text)
    scope = "Verified: its programs, on its stated inputs, give these files"
    assert read_reservation(text) == (code, "Not confirmed: a score was measured on training rows" if code else scope)
    assert read_first_line(Path("model").resolve(), *REPLAY) == (0, f"{scope}; a score may be of training rows")


@pytest.mark.extended
@pytest.mark.usefixtures("_elsewhere")
@pytest.mark.parametrize(("first", "is_held_out"), [(199, True), (198, False)])
def test_a_score_is_not_confirmed_once_a_hundredth_of_its_rows_were_trained_on(first: int, is_held_out: bool) -> None:
    text = f"{SCRIPT}solvent.evaluate(model, (x[{first}:][:200], y[{first}:][:200]), **terms)\n"
    publish(text)
    document = check(text)
    assert (document["ok"], [*list_standings(document).values()][-1] == "checked") == (is_held_out, is_held_out)
    if not is_held_out:
        assert check(text, "--accept", "overlap")["accepted"] == ["overlap"]
