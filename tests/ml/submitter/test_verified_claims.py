"""`solvent verify --task` on folders whose tasks and scores have more than one reading."""

import runpy
import shlex
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner

import solvent
from solvent.cli.verify import command
from solvent.ml.submitter import Start
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import RECORD_FILE
from solvent.runtime import codec
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTING

pytestmark = [pytest.mark.extended, pytest.mark.thorough]
FOLDER = Path("model")
TASK = """
import torch
from torch import nn
torch.manual_seed(0)
X = torch.randn(80, 2)
Y = {targets}
DATA = {data}
STEPS, BATCH_SIZE, COMPARE = 20, 10, False
def build():
    model = nn.Linear(2, 2)
    return model, nn.{loss}(), torch.optim.SGD(model.parameters(), lr=0.3)
"""
CLASSIFIER = TASK.format(
    targets="(X.sum(1) > 0).long()", data="(X[:30], Y[:30]), (X[30:50], Y[30:50])", loss="CrossEntropyLoss"
)


@pytest.fixture
def notebook(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    opened = Notebook(tmp_path, monkeypatch)
    yield opened
    opened.close()


def submit(notebook, source, folder=FOLDER, **start):
    request = replace(notebook.terms["request"], start=Start(**start))
    run = solvent.submit(source, budget=50, request=request, account=notebook.me.seed, node=notebook.client)
    result = run.result()
    run.certify(folder)
    return result


def train_classifier(notebook):
    """Certify a classifier. Return it, and its test rows."""
    Path("train.py").write_text(CLASSIFIER)
    names = runpy.run_path("train.py")
    return submit(notebook, "train.py").load_into(names["build"]()[0]), names["DATA"][1]


def test_a_part_that_swaps_the_names_of_inputs_and_targets_is_another_training(notebook):
    for name, data in (("train.py", "X, Y"), ("swapped.py", "Y, X")):
        Path(name).write_text(TASK.format(targets="X / 2", data=data, loss="MSELoss"))
    submit(notebook, "train.py", "first", until=2)
    ((first, spec),) = notebook.tasks.items()
    record = capture(Path("swapped.py"), Path("compiled")).record
    swapped = codec.replace(record, fields=record.fields[::-1], data_root=spec.data.root)
    Path("compiled", RECORD_FILE).write_bytes(codec.encode(swapped))
    submit(notebook, "compiled", continues=first)
    document = verify(notebook.site, FOLDER, "--task", "train.py", "--replay", "all")
    standings = list_standings(document)
    # The folder has only the hash of its floats, which cannot tell this lie from another CPU's rounding.
    assert (standings["training"], standings["computation"]) == ("publisher", "workers")
    assert "the data is not what the task was trained on" in " ".join(document["unconfirmed"])


def test_the_suggested_command_refutes_no_honest_score(notebook):
    model, (x, y) = train_classifier(notebook)
    np.savez("rows.npz", x=x.numpy(), y=y.numpy())
    solvent.evaluate(model, (x, y), dataset="clean", certify=FOLDER, **terms_of(notebook))
    solvent.evaluate(model, (x, y), dataset="dim", preprocess=lambda x: x / 2, certify=FOLDER, **terms_of(notebook))
    arguments = [
        str(FOLDER),
        "--genesis",
        notebook.site.genesis.hex(),
        *ACCEPTING,
        "--task",
        "train.py",
        "--data",
        "rows.npz",
    ]
    suggested = CliRunner().invoke(command, arguments).output.partition("To check more: solvent verify")[2]
    assert CliRunner().invoke(command, shlex.split(suggested)).exit_code == 3


def test_deleting_a_score_does_not_make_its_metric_checked(notebook):
    model, rows = train_classifier(notebook)
    card = (FOLDER / "README.md").read_text()
    solvent.evaluate(model, rows, certify=FOLDER, **terms_of(notebook))
    (FOLDER / "config.json").write_text("{}")
    shutil.rmtree(FOLDER / "evaluations")
    (FOLDER / "README.md").write_text(card)
    assert list_standings(verify(notebook.site, FOLDER, "--task", "train.py"))["test rows"] == "publisher"


def test_a_base_that_is_no_state_is_not_confirmed(notebook):
    train_classifier(notebook)
    document = verify(notebook.site, FOLDER, "--task", "train.py", "--base", "train.py")
    assert "Cannot read --base" in document["unconfirmed"][0]


def test_the_accuracy_is_that_of_the_readers_rows(notebook):
    model, (x, _) = train_classifier(notebook)
    np.savez("rows.npz", x=x.numpy(), y=model(x).argmin(1).numpy())
    assert verify(notebook.site, FOLDER, "--task", "train.py", "--data", "rows.npz")["accuracy"] == 0
