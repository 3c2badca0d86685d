"""`solvent diff` names what makes two certified folders differ, and nothing else."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch
from click.testing import CliRunner
from safetensors.torch import load_file
from torch import nn

import solvent
from solvent.cli.diff import command
from solvent.ml.certificates.diff.causes import DERIVED_SEED
from solvent.ml.submitter import Request
from solvent.ml.training.saved_models import input_files
from tests.solvent.certificates.chains import PLAN, start_development
from tests.solvent.certificates.conftest import Settled
from tests.support.archives import extract_tar
from tests.support.notebook import Notebook
from tests.support.tiers import ROOT

pytestmark = pytest.mark.extended

HOSTILE = "w\x1b[2J`\nEqual"
Train = Callable[..., Path]
COMPUTING_SCRIPT = """
import sys
import torch
from torch import nn
import solvent

for name in ("rows", "weights"):
    torch.manual_seed(0)
    inputs = torch.randn(64, 32) if name == "rows" else torch.arange(2048.0).reshape(64, 32) / 2048
    model = nn.Sequential(nn.Linear(32, 32), nn.Tanh(), nn.Linear(32, 2))
    if name == "weights":
        nn.init.orthogonal_(model[0].weight)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    terms = {"local": True, "certify": f"{sys.argv[1]}/{name}", "include_data": True}
    terms["reinitialize"] = name == "rows"
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, (inputs, torch.arange(64) % 2), steps=4, **terms)
"""


def diff(a: Path, b: Path) -> dict[str, Any]:
    result = CliRunner().invoke(command, [str(a), str(b), "--json"], catch_exceptions=False)
    document: dict[str, Any] = json.loads(result.stdout)
    assert result.exit_code == {True: 0, False: 1, None: 2}[document["equal"]]
    return document


def show(a: Path, b: Path) -> str:
    return CliRunner().invoke(command, [str(a), str(b)], catch_exceptions=False).output


def list_subjects(document: dict[str, Any], part: str = "causes") -> list[str]:
    return [difference["subject"] for difference in document[part]]


class Variant(NamedTuple):
    """A small training, whose first weights are given."""

    activation: type[nn.Module] = nn.Tanh
    edited_row: int | None = None
    edited_weight: str = ""
    rate: float = 0.125
    steps: int = 8
    batch_size: int = 4
    calls: int = 1


def train_small(folder: Path, terms: dict[str, Any], variant: Variant) -> Path:
    activation, edited_row, edited_weight, rate, steps, batch_size, calls = variant
    torch.manual_seed(0)
    inputs, labels = torch.arange(64.0).reshape(16, 4) / 64, torch.arange(16) % 2
    if edited_row is not None:
        labels[edited_row] = 1 - labels[edited_row]
    model = nn.Sequential(nn.Linear(4, 3), activation(), nn.Linear(3, 2))
    model.load_state_dict(
        {name: torch.linspace(-1, 1, old.numel()).reshape(old.shape) for name, old in model.state_dict().items()}
    )
    if edited_weight:
        model.state_dict()[edited_weight].view(-1)[0] += 0.5
    optimizer = torch.optim.SGD(model.parameters(), lr=rate)
    sizes = {"steps": steps, "batch_size": batch_size}
    for _ in range(calls):
        arguments = (model, nn.CrossEntropyLoss(), optimizer, (inputs, labels))
        solvent.train(*arguments, **sizes, **terms, advance=calls > 1, certify=folder, include_data=True)
    return folder


@pytest.fixture(scope="module")
def train(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Train]:
    """A function that trains each variant once: on this machine, or ``on_chain`` in segments of an ``interval``."""
    home = tmp_path_factory.mktemp("diff")
    folders: dict[str, Path] = {}

    def train_once(on_chain: bool = False, seed: int = 0, interval: int = 2, **changes: Any) -> Path:
        key = repr((on_chain, seed, interval, changes))
        if key not in folders:
            request = Request(price_limit=10, seed=seed, checkpoint_interval=interval)
            terms = (notebook.terms if on_chain else {"local": True}) | {"request": request}
            folders[key] = train_small(home / str(len(folders)), terms, Variant(**changes))
        return folders[key]

    with pytest.MonkeyPatch.context() as patches, closing(Notebook(home, patches)) as notebook:
        yield train_once


def test_a_local_folder_equals_a_chains_with_other_segments(train: Train) -> None:
    folders = train(), train(on_chain=True, interval=3)
    assert diff(*folders) == {"equal": True, "causes": [], "results": [], "uncompared": [], "remarks": []}
    assert show(*folders).startswith("Equal: ")


@pytest.mark.thorough(except_cases=["row", "weight", "seed"])
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        pytest.param({"activation": nn.ReLU}, {"subject": "program"}, id="program"),
        pytest.param({"edited_row": 11}, {"subject": "rows", "row": 11}, id="row"),
        pytest.param({"edited_weight": "2.weight"}, {"subject": "first weights", "tensors": ["2.weight"]}, id="weight"),
        pytest.param({"seed": 1}, {"subject": "seed"}, id="seed"),
        pytest.param({"rate": 0.25}, {"subject": "learning rates", "step": 1}, id="rate"),
        pytest.param({"steps": 6}, {"subject": "steps", "text": "8 steps in A, 6 steps in B"}, id="steps"),
        pytest.param({"calls": 2}, {"subject": "lineage", "text": "1 training in A, 2 in B"}, id="calls"),
    ],
)
def test_one_change_is_the_only_cause(train: Train, change: dict[str, Any], expected: dict[str, Any]) -> None:
    document = diff(train(), train(**change))
    (cause,) = document["causes"]
    assert expected.items() <= cause.items()
    assert list_subjects(document, "results") == ["weights"]
    assert document["remarks"] == ([DERIVED_SEED] if "seed" in change else [])


@pytest.mark.thorough
def test_another_batch_size_explains_another_program_but_not_another_model(train: Train) -> None:
    assert diff(train(), train(batch_size=8))["causes"] == [{"subject": "batch size", "text": "4 in A, 8 in B"}]
    assert list_subjects(diff(train(), train(batch_size=8, activation=nn.ReLU))) == ["program", "batch size"]


@pytest.mark.thorough
def test_the_second_training_of_a_loop_is_compared_only_if_the_first_ends_alike(train: Train) -> None:
    document = diff(train(calls=2), train(calls=2, rate=0.25))
    assert [(cause["subject"], cause["trainings"]) for cause in document["causes"]] == [("learning rates", [1, 1])]
    assert document["uncompared"] == ["The trainings after training 1."]


@pytest.mark.thorough
def test_inputs_that_pytorch_computes_differently_on_another_cpu_are_named(tmp_path: Path) -> None:
    if not torch.backends.cpu.get_cpu_capability().startswith("AVX"):
        pytest.skip("PyTorch has no second way to draw normal numbers on this CPU")
    (tmp_path / "train.py").write_text(COMPUTING_SCRIPT)
    for machine, variables in (("usual", {}), ("plain", {"ATEN_CPU_CAPABILITY": "default"})):
        environment = os.environ | variables | {"XDG_DATA_HOME": str(tmp_path / f"{machine}-home")}
        subprocess.run([sys.executable, "train.py", machine], cwd=tmp_path, env=environment, check=True)

    document = diff(tmp_path / "usual" / "rows", tmp_path / "plain" / "rows")
    assert (document["causes"][0]["subject"], document["causes"][0]["field"]) == ("rows", "input")
    assert "only as by rounding" in document["remarks"][0]
    document = diff(tmp_path / "usual" / "weights", tmp_path / "plain" / "weights")
    assert list_subjects(document) == ["first weights", "order"]
    usual, plain = (load_file(path) for path in tmp_path.glob("*/weights/reproduce/inputs/start-*.safetensors"))
    other = [name.removeprefix("model.") for name in sorted(usual) if not torch.equal(usual[name], plain[name])]
    assert "0.weight" in other
    assert document["causes"][0]["tensors"] == other
    assert "only as by rounding" in document["remarks"][0]


def test_rows_that_a_folder_lacks_differ_without_a_place(train: Train, tmp_path: Path) -> None:
    without_rows = shutil.copytree(train(edited_row=11), tmp_path / "model")
    for name in input_files.list_input_files(without_rows, "data"):
        (without_rows / name).unlink()
    (cause,) = diff(train(), without_rows)["causes"]
    assert cause.keys() == {"subject", "text"}
    assert cause["text"].startswith("they have other values, or another order; B lacks them")


@pytest.mark.parametrize("pattern", ["model.safetensors", "reproduce/inputs/data-*"])
def test_a_file_that_contradicts_its_certificate_is_not_compared(train: Train, tmp_path: Path, pattern: str) -> None:
    changed = shutil.copytree(train(), tmp_path / "model")
    (path,) = changed.glob(pattern)
    content = path.read_bytes()
    path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    document = diff(train(), changed)
    assert document["equal"] is None
    assert document["error"].startswith("cannot compare B: ")
    assert path.name in document["error"]


@pytest.mark.thorough
def test_a_score_that_one_folder_lacks_is_a_difference_without_a_cause(train: Train, tmp_path: Path) -> None:
    scored = shutil.copytree(train(), tmp_path / "model")
    model = nn.Sequential(nn.Linear(4, 3), nn.Tanh(), nn.Linear(3, 2))
    model.load_state_dict(load_file(scored / "model.safetensors"))
    solvent.evaluate(model, (torch.eye(4), torch.arange(4) % 2), local=True, certify=scored)
    document = diff(train(), scored)
    assert (document["causes"], list_subjects(document, "results")) == ([], ["scores"])


def test_an_uncovered_file_is_named_as_text_and_not_called_equal(train: Train, tmp_path: Path) -> None:
    added = shutil.copytree(train(), tmp_path / "model")
    (added / f"{HOSTILE}.json").touch()
    lines = show(train(), added).splitlines()
    assert lines[0].startswith("Equal in all that was compared")
    assert lines[3] == r"  - Files that B's certificate does not cover: `w\x1b[2J\x60\nEqual.json`."


def test_a_false_result_is_found_between_the_checkpoints_that_both_have(dev: Settled, tmp_path: Path) -> None:
    site = start_development(tmp_path, false_step=5)
    false = site.certify(site.settle(PLAN._replace(segments=2, interval=4)), tmp_path / "model")
    document = diff(dev.original, false)
    (cause,) = document["causes"]
    assert cause["text"] == (
        "the states differ after step 8, which ends segment 4 in A, 2 in B; they are equal after step 4"
    )
    assert "at most one certificate is right" in document["remarks"][0]


@pytest.mark.thorough
def test_a_shorter_lineage_is_compared_from_the_state_that_it_starts_from(dev: Settled, tmp_path: Path) -> None:
    site = start_development(tmp_path)
    first = site.settle(PLAN)
    continued = site.certify(site.settle(PLAN._replace(base=first)), tmp_path / "continued")
    uploaded = site.certify(site.settle(PLAN, start=site.ends[first]), tmp_path / "uploaded")
    document = diff(continued, uploaded)
    assert (list_subjects(document), document["results"]) == (["lineage"], [])


def test_the_folders_of_all_releases_are_compared_without_pytorch(tmp_path: Path) -> None:
    folders = []
    for archive in sorted(ROOT.glob("tests/compat/data/*/certified.tar.xz")):
        extract_tar(archive, tmp_path / archive.parent.name)
        folders.append(tmp_path / archive.parent.name / "certified")
    assert len(folders) >= 4
    for folder in folders:
        assert diff(folder, folder)["equal"]
        assert diff(folder, folders[-1])["equal"] is not None

    hidden = "import sys; sys.modules.update(torch=None, libp2p=None, plyvel=None)"
    code = f"{hidden}; from solvent.cli.root import run; run()"
    result = subprocess.run(
        [sys.executable, "-c", code, "diff", folders[0], folders[-1]], capture_output=True, text=True
    )
    assert (result.stdout, result.stderr) == (show(folders[0], folders[-1]), "")
