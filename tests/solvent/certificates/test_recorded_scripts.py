"""``solvent verify --task`` for scripts whose own loop runs within `solvent.record`."""

from __future__ import annotations

import os
import runpy
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest

import solvent
from solvent import Request
from solvent.certificates.scores import read_statement
from solvent.ml.certificates.diff.folders import compare_folders
from solvent.ml.certificates.scripts import stored_recording
from solvent.ml.live.engine import Engine
from solvent.ml.training.saved_models.evaluations import list_evaluations
from solvent.runtime.codec import encode
from solvent.runtime.vm.program import Node
from tests.solvent.certificates.local_folders import read_verdict
from tests.solvent.certificates.scripts import SCRIPT, describe_claim
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
FOLDER = Path("model")
START = """
import copy, os, torch, solvent
from torch import nn
from torch.nn.functional import cross_entropy

torch.manual_seed(1)
x = torch.randn(20, 6)
y = (x.sum(1) > 0).long()
model = nn.Sequential(nn.Linear(6, 300), nn.Dropout(0.1), nn.Tanh(), nn.Linear(300, 2))
optimizer = torch.optim.Adam(model.parameters(), lr=0.01)
TERMS = {"certify": "model", "include_data": True}

def run_epoch(epoch):
    model.train()
    order = torch.randperm(20, generator=torch.Generator().manual_seed(epoch))
    for rows in order.split(BATCH):
        optimizer.zero_grad()
        cross_entropy(model(x[rows]), y[rows]).backward()
        optimizer.step()

BATCH = 10
# BEFORE
"""
PLAIN = (
    START
    + """
with solvent.record(model, optimizer, **TERMS):
    for epoch in range(2):
        run_epoch(epoch)
open("uploaded", "w").close()
"""
)
EARLY_STOPPING = (
    START
    + """
with solvent.record(model, optimizer, **TERMS):
    for epoch in range(3):
        run_epoch(epoch)
        if epoch == 1:
            best = copy.deepcopy(model.state_dict())
    model.load_state_dict(best)
"""
)
RESUMING = (
    START
    + """
first = 0
if os.path.exists("checkpoint.pt"):
    first, weights, state = torch.load("checkpoint.pt")
    model.load_state_dict(weights)
    optimizer.load_state_dict(state)
with solvent.record(model, optimizer, **TERMS):
    for epoch in range(first, 3):
        run_epoch(epoch)
        torch.save((epoch + 1, model.state_dict(), optimizer.state_dict()), "checkpoint.pt")
        # KILLED
"""
)
ROUNDED = "x *= 1 + 3e-7\nfor parameter in model.parameters(): parameter.data *= 1 + 3e-7"


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "publisher"))


def run(text: str) -> None:
    SCRIPT.write_text(text)
    runpy.run_path(str(SCRIPT), run_name="__main__")
    Path("uploaded").unlink(missing_ok=True)


def list_files() -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in Path("..").rglob("*") if path.is_file()}


def check(text: str, *options: str) -> dict[str, Any]:
    SCRIPT.write_text(text)
    return read_verdict(FOLDER, "--threads", 1, "--task", SCRIPT, *options)


def explain(text: str, *options: str) -> str:
    """Return why a script does not confirm the folder. It must not refute it, nor have checked anything."""
    document = check(text, *options)
    assert document["verdict"] == "unconfirmed", document.get("error")
    assert list_standings(document)["training"] == "publisher"
    return " ".join(document["unconfirmed"])


def assert_confirms(text: str, *options: str) -> dict[str, Any]:
    document = check(text, *options)
    assert (document["ok"], set(list_standings(document).values())) == (True, {"checked"}), document.get("error")
    return document


def test_a_recorded_script_confirms_its_folder_and_writes_nothing() -> None:
    run(PLAIN)
    before = list_files()
    document = assert_confirms(PLAIN)
    assert list_files() == before
    assert describe_claim(document).endswith("the script, in line 24, gives its program and data")
    assert not document["warnings"]

    document = assert_confirms(PLAIN.replace("# BEFORE", ROUNDED))
    assert describe_claim(document).endswith("the data up to rounding, the first weights up to rounding")
    assert not any("certified root" in sentence for sentence in document["established"])
    assert "in update 1, the script's batch differs" in explain(PLAIN.replace("# BEFORE", "x *= 1.0001"))


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ("# BEFORE", "model[0].weight.data[0, 0] += 1e-3", "first weights differ in `model.0.weight`"),
        ("# BEFORE", "model[3].bias.data += 1e-3", "first weights differ in `model.3.bias`"),
        ("# BEFORE", "y[3] = 1 - y[3]", "the script's batch differs"),
        ("# BEFORE", "BATCH = 5", "Cannot confirm the training"),
        ("# BEFORE", "torch.manual_seed(2)", "seed does not follow"),
        ("torch.manual_seed(1)", "", "PyTorch needs a seed"),
        ("nn.Tanh()", "nn.ReLU()", "Cannot confirm the"),
        ("range(2)", "range(1)", "after 2 batches, and the folder has those after 4"),
        ("range(2)", "range(3)", "ends with the weights of update 6"),
        ("optimizer.step()", "model[0].weight.grad.mul_(2); optimizer.step()", "Cannot follow the script"),
    ],
)
def test_another_loop_is_not_confirmed_and_accuses_nobody(old: str, new: str, cause: str) -> None:
    run(PLAIN)
    assert cause in explain(PLAIN.replace(old, new))


@pytest.mark.thorough
def test_another_learning_rate_leads_the_verdict_and_adams_step_size_is_not_called_one() -> None:
    run(PLAIN)
    document = check(PLAIN.replace("lr=0.01", "lr=0.02"))
    assert (document["verdict"], list_standings(document)["training"]) == ("unconfirmed", "publisher")
    assert document["scope"].startswith("your file does not confirm its training; without a chain")
    reasons = " ".join(document["unconfirmed"])
    assert "in update 1, the script has another learning rate" in reasons
    assert "computed from those, with any bias correction, is 0.2, not 0.1" in reasons


@pytest.mark.thorough
def test_the_script_does_not_confirm_a_false_result_of_its_own_task() -> None:
    advance = Engine.advance

    def cheat(engine: Engine, index: int, rows: Any, scalars: Any) -> Any:
        return advance(engine, index, rows, [number * (1 + 1e-6) for number in scalars])

    with mock.patch.object(Engine, "advance", cheat):
        run(PLAIN)
    document = check(PLAIN)
    assert list_standings(document) == {"weights": "publisher", "training": "checked", "computation": "publisher"}
    assert "ends in other weights" in document["error"]
    assert check(PLAIN, "--replay", "all")["verdict"] == "failed"


@pytest.mark.thorough
def test_a_loop_that_returns_to_its_best_weights_is_confirmed() -> None:
    text = EARLY_STOPPING.replace("# BEFORE", "BATCH = 8")  # the last batch is short
    run(text)
    assert "6 steps" in describe_claim(assert_confirms(text))
    assert "another CPU may decide otherwise" in explain(text.replace("epoch == 1", "epoch == 0"))
    later = text.replace("epoch == 1", "epoch == 2")
    assert "The folder has 6 updates" in explain(later)
    assert "the folder ends earlier" in describe_claim(assert_confirms(later, "--accept", "other-training"))


@pytest.mark.thorough
def test_a_resumed_recording_is_confirmed_by_one_uninterrupted_run() -> None:
    with pytest.raises(ZeroDivisionError):
        run(RESUMING.replace("# KILLED", "1 / 0"))
    run(RESUMING)
    assert "run it where it finds none" in explain(RESUMING)
    Path("checkpoint.pt").unlink()
    assert "6 steps" in describe_claim(assert_confirms(RESUMING))


@pytest.mark.thorough
def test_blocks_that_continue_each_other_are_one_training() -> None:
    text = (
        START + "for epoch in range(2):\n    with solvent.record(model, optimizer, **TERMS):\n        run_epoch(epoch)"
    )
    run(text)
    assert "4 steps" in describe_claim(assert_confirms(text))


@pytest.mark.thorough
def test_the_folder_may_come_from_a_later_training_of_a_sweep() -> None:
    text = START + (
        "first = copy.deepcopy(model.state_dict())\n"
        "for decay in (0.5, 0.1):\n"
        "    model.load_state_dict(first)\n"
        "    optimizer = torch.optim.SGD(model.parameters(), 0.1, weight_decay=decay)\n"
        "    with solvent.record(model, optimizer, certify='model' if decay < 0.5 else 'other', include_data=True):\n"
        "        run_epoch(0)\n"
    )
    run(text)
    assert_confirms(text)


@pytest.mark.thorough
def test_the_publisher_cannot_choose_the_seed_of_an_earlier_phase() -> None:
    text = START + (
        "with solvent.record(model, optimizer, certify='first'):\n"
        "    run_epoch(0)\n"
        "model[1].p = 0\n"
        "optimizer = torch.optim.SGD(model.parameters(), 0.1)\n"
        "with solvent.record(model, optimizer, **TERMS):\n"
        "    run_epoch(1)\n"
    )
    run(text.replace("# BEFORE", "torch.manual_seed(2)"))

    assert "seed does not follow" in explain(text)


@pytest.mark.thorough
def test_batches_that_exceed_the_memory_are_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    run(PLAIN)
    monkeypatch.setattr(stored_recording, "available_memory", lambda: 500)

    assert "too much for this machine's memory" in explain(PLAIN)


@pytest.mark.thorough
def test_an_edited_number_of_the_loss_is_shown() -> None:
    text = PLAIN.replace("model(x[rows]),", "model(x[rows]) * 0.5,")
    run(text)

    assert "it is 0.25, not 0.5. The script or its data may have changed" in explain(text.replace("0.5,", "0.25,"))


@pytest.mark.thorough
def test_a_folder_without_data_is_confirmed_only_by_equal_bits() -> None:
    text = PLAIN.replace('"include_data": True', '"include_data": False')
    run(text)
    assert_confirms(text)
    assert_confirms(text, "--replay", "all")
    assert "a hash does not show by how much" in explain(text.replace("# BEFORE", "x *= 1 + 3e-7"))
    assert "other learning rates" in explain(text.replace("lr=0.01", "lr=0.02"))
    assert "compiles to another" in explain(text.replace("nn.Tanh()", "nn.Sigmoid()"))


@pytest.mark.thorough
def test_the_script_gives_the_programs_that_a_folder_without_data_withholds() -> None:
    """Only those show that a buffer which the folder leaves out was not changed."""
    unsaved = "BATCH = 8\nmodel.register_buffer('table', torch.arange(3.0), persistent=False)"
    text = PLAIN.replace('"include_data": True', '"include_data": False').replace("# BEFORE", unsaved)
    run(text)
    assert "withholds its step programs" in " ".join(read_verdict(FOLDER)["unconfirmed"])
    assert_confirms(text)
    assert_confirms(text, "--replay", "all")


@pytest.mark.thorough
@pytest.mark.parametrize("plan", [solvent.Single(), solvent.Parts(4)], ids=["whole", "in parts"])
def test_the_script_also_confirms_the_folder_that_a_network_certified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, plan: Any
) -> None:
    text = PLAIN.replace("# BEFORE", "BATCH = 8")
    run(text)
    root = read_verdict(FOLDER)["root"]
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        terms: dict[str, Any] = {"account": notebook.me.seed, "node": notebook.client, "plan": plan}
        solvent.submit(FOLDER, budget=50, request=Request(price_limit=10), **terms).certify(
            "settled", include_data=True
        )
        document = verify(notebook.site, Path("settled"), "--task", SCRIPT)
    assert (document["ok"], document["root"]) == (True, root), document.get("error")
    assert list_standings(document).items() >= {"weights": "chain", "training": "checked"}.items()


@pytest.mark.thorough
def test_a_reader_with_other_instructions_confirms_the_folder() -> None:
    """PyTorch's portable kernels draw other last bits, and give a teacher other outputs."""
    text = PLAIN.replace("# BEFORE", "nn.init.normal_(model[0].weight)\nx = nn.Linear(6, 6)(x).tanh().detach()")
    run(text)
    command = [str(Path(sys.executable).with_name("solvent")), "verify", str(FOLDER), "--task", str(SCRIPT)]
    environment = os.environ | {"ATEN_CPU_CAPABILITY": "default"}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


SCORED = """
import torch, solvent
from torch import nn

class Model(nn.Linear):
    def forward(self, rows):
        return super().forward((rows - self.mean) * self.scale)

torch.manual_seed(1)
x = torch.randn(32, 6)
y = (x.sum(1) > 0).long()
x[0, :2] = torch.tensor([0.6123457, 0.8912343])
model = Model(6, 2)
model.scale = x[0, 0].item()
model.register_buffer("mean", x[0, 1].repeat(6), persistent=False)
optimizer = torch.optim.SGD(model.parameters(), 0.1)
with solvent.record(model, optimizer, certify="model", include_data=False):
    for rows in torch.arange(16).split(8):
        nn.functional.cross_entropy(model(x[rows]), y[rows]).backward()
    optimizer.step()
solvent.evaluate(model, (x[16:], y[16:]), certify="model", local=True, include_data=False)
"""
TRAINING = SCORED.partition("solvent.evaluate")[0]
PUBLISHED = SCORED.replace("include_data=False", "include_data=True")


def count_shown_numbers() -> int:
    """Return how many of the two numbers that the model of `SCORED` has from a row are in its scores' programs."""
    scores = [read_statement(FOLDER, path) for path in list_evaluations(FOLDER)]
    assert len(scores) == 1
    programs = b"".join(scores[0].evidence.programs)
    nodes = (Node("", (int(np.float32(number).view(np.uint32)),), ()) for number in (0.6123457, 0.8912343))
    start = len(encode(Node("", (), ()))) - 1
    return sum(encode(node)[start:-1] in programs for node in nodes)


@pytest.mark.thorough
def test_a_score_withholds_the_numbers_that_its_recording_does() -> None:
    run(SCORED)
    assert count_shown_numbers() == 0
    assert_confirms(SCORED)
    assert_confirms(SCORED, "--replay", "all")
    assert "Cannot replay evaluation" in " ".join(read_verdict(FOLDER, "--replay", "all")["unconfirmed"])

    run(PUBLISHED.replace('certify="model", include_data=True', 'certify="model", include_data=False'))
    assert count_shown_numbers() == 1, "the score's own consent publishes its step program"
    run(SCORED)
    assert count_shown_numbers() == 0


@pytest.mark.thorough
def test_a_recording_without_data_takes_back_the_programs_of_earlier_scores() -> None:
    run(PUBLISHED)
    assert count_shown_numbers() == 1
    run(TRAINING)
    assert not list_evaluations(FOLDER)
    assert "accuracy" not in (FOLDER / "README.md").read_text()
    assert_confirms(TRAINING)
    run(SCORED)
    assert count_shown_numbers() == 0


@pytest.mark.thorough
def test_an_accumulating_recording_is_the_same_training_with_and_without_its_data() -> None:
    run(TRAINING)
    run(TRAINING.replace('"model", include_data=False', '"published", include_data=True'))
    assert not compare_folders(FOLDER, Path("published")).causes
