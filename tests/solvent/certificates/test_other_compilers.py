"""``solvent verify --task`` on another compiler's folder: a difference is a doubt that names the release to use."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.verify import command
from solvent.ml.submitter.tasks import task_files
from solvent.ml.training import compiler_version
from solvent.version import VERSION
from tests.compat.surface import DATA
from tests.solvent.certificates.scripts import check, publish
from tests.solvent.certificates.verifying import capture_here, list_standings
from tests.support.archives import extract_tar
from tests.support.notebook import Notebook
from tests.support.releases import raise_compiler_version
from tests.support.verdicts import ACCEPTING

pytestmark = pytest.mark.extended
NAMED = {
    "0.4.0": "like those of 0.4.0 to 0.6.0",
    "0.5.0": "like those of 0.5.0 to 0.6.0",
    "0.6.0": "like those of 0.5.0 to 0.6.0",
    "0.6.1": "names Solvent 0.6.1",
    "0.7.0": "names Solvent 0.7.0",
}
CHANGES = {
    "labels": ("argmax", "argmin"),
    "rates": ("lr=0.02", "lr=0.2"),
    "refusal": ("steps=6", "steps=6, epochs=1"),
}
OBJECTS = """
import torch, solvent
from torch import nn

torch.manual_seed(1)
x = torch.randn(32, 4)
y = (x.sum(1) > 0).long()
model = nn.Sequential(nn.Linear(4, 8), nn.Tanh(), nn.Linear(8, 2))
objects = model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""
SCRIPT = f"""{OBJECTS}
solvent.train(*objects, (x, y), steps=3, batch_size=8, budget=50, certify="model", include_data=True, compare=False)
solvent.evaluate(model, (x[:8] + 1, y[:8]), budget=50, certify="model", include_data=True)
"""
OTHER_TRAINING = f"""{OBJECTS}
DATA, STEPS, BATCH_SIZE = (x, 1 - y), 3, 8

def build():
    return objects
"""
OTHER_EVALUATION = f"""{OBJECTS.replace("Tanh", "ReLU")}
DATA = (x[:8] + 1, y[:8])

def build():
    return model
"""


def verify_released(release: str, scratch: Path, change: tuple[str, str], *options: str) -> dict[str, Any]:
    """Verify the folder of a release with its script, after a change that stands for one in the compiler."""
    extract_tar(DATA / release / "certified.tar.xz", scratch)
    script = scratch / "train.py"
    script.write_text((DATA / release / "notebook.py").read_text().replace("limit=", "budget=").replace(*change))
    genesis = json.loads((DATA / release / "expected.json").read_text())["genesis"]["genesis-dev.json"]
    arguments = [
        str(scratch / "certified"),
        "--genesis",
        genesis,
        *ACCEPTING,
        "--json",
        "--task",
        str(script),
        *options,
    ]
    return json.loads(CliRunner().invoke(command, arguments, catch_exceptions=False).stdout)


@pytest.mark.thorough(except_cases=["0.7.0-labels", "0.4.0-rates"])
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("release", NAMED)
def test_the_folder_of_an_earlier_compiler_is_not_confirmed(
    release: str, change: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    raise_compiler_version(monkeypatch)
    document = verify_released(release, tmp_path, CHANGES[change])
    assert (document["verdict"], list_standings(document)["training"]) == ("unconfirmed", "publisher"), document
    assert NAMED[release] in document["error"]


@pytest.mark.thorough
def test_an_earlier_compiler_excuses_nothing_that_agrees(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    raise_compiler_version(monkeypatch)
    document = verify_released("0.7.0", tmp_path, ("", ""), "--replay", "all")
    assert (document["verdict"], list_standings(document)["training"]) == ("verified", "checked"), document


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    root = tmp_path_factory.mktemp("compilers")
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(root, patches)) as notebook:
        patches.chdir(root)
        patches.setattr(task_files, "run_capture", capture_here)
        publish(notebook, SCRIPT)
        yield notebook


@pytest.fixture
def published(market: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Notebook:
    monkeypatch.chdir(tmp_path)
    shutil.copytree(market.folder / "model", "model")
    return market


def state(**fields: object) -> None:
    for path in Path("model").rglob("environment-*"):
        path.write_text(json.dumps(json.loads(path.read_text()) | fields))


@pytest.mark.parametrize("file", [OTHER_TRAINING, OTHER_EVALUATION], ids=["training", "score"])
def test_a_difference_refutes_only_a_folder_of_the_running_compiler(published: Notebook, file: str) -> None:
    document = check(published, file)
    assert document["verdict"] == "failed", document
    state(compiler=compiler_version.CURRENT - 1)
    document = check(published, file)
    assert document["verdict"] == "unconfirmed", document
    assert f"names Solvent {VERSION}" in document["error"]
    assert "checked" not in list_standings(document).values()


@pytest.mark.thorough
def test_an_earlier_release_excuses_no_changed_file(published: Notebook) -> None:
    state(versions={"solvent": "0.6.1"})
    samples = next(Path("model").rglob("data-*"))
    samples.write_bytes(samples.read_bytes()[:-1] + b"\x01")
    assert check(published, OTHER_TRAINING, "--replay", "all")["verdict"] == "failed"
