"""What the table of platforms says: a model that was trained here is verified and replayed there."""

from __future__ import annotations

import json
import shutil
import subprocess
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest
import torch
from torch import nn, optim

import solvent
from solvent.machine.resources import total_memory
from tests.platforms.conftest import Reader
from tests.support.node import running_node
from tests.support.notebook import Notebook
from tests.support.tiers import PROJECT, ROOT
from tests.support.verdicts import ACCEPTING

pytestmark = pytest.mark.timeout(1200)  # the first test of each reader downloads its Python

FILES = r"""
from pathlib import Path
from solvent.machine.file_locks import lock_file
from solvent.machine.atomic_files import write_pieces

write_pieces(Path("pieces"), [b"\n", bytes(100_000), b"\x1a\n"], is_cached=False)
assert Path("pieces").read_bytes() == b"\n" + bytes(100_000) + b"\x1a\n"
with open("pieces", "r+b") as second:
    with open("pieces", "r+b") as first:
        lock_file(first)
        try:
            lock_file(second)
        except BlockingIOError:
            print("taken", second.read(1))
    lock_file(second)
"""
OTHER_DRIVE = """
import os
from pathlib import Path
from solvent.certificates.verifying import _is_below

assert _is_below("clone/ml", Path("clone"))
os.path.lexists = None
assert not _is_below("C:/windows", Path("clone"))
"""


class Model(NamedTuple):
    folder: Path
    genesis: str


@pytest.fixture(scope="module")
def model(tmp_path_factory: pytest.TempPathFactory) -> Model:
    """The README's model after a few steps, in a folder whose name is in no single code page."""
    home = tmp_path_factory.mktemp("publisher")
    folder = home / "mon modèle 模型"
    torch.manual_seed(0)
    network = nn.Sequential(nn.Linear(784, 32), nn.ReLU(), nn.Linear(32, 10))
    training = (network, nn.CrossEntropyLoss(), optim.Adam(network.parameters(), lr=0.01), "mnist")
    with pytest.MonkeyPatch.context() as monkeypatch, closing(Notebook(home, monkeypatch)) as notebook:
        solvent.train(*training, steps=10, certify=folder, include_data=True, **notebook.terms)
        return Model(folder, notebook.site.genesis.hex())


def test_a_folder_is_verified_and_replayed(reader: Reader, model: Model) -> None:
    done = reader.solvent(
        "verify", model.folder, "--genesis", model.genesis, *ACCEPTING, "--replay", "all", "--verbose"
    )
    assert done.stdout.startswith("Verified")
    assert "you replayed all" in done.stdout
    assert "Falling back to NumPy" in done.stderr
    assert ("solvent verify " + ('"' if reader.is_windows else "'")) in done.stdout


def test_a_flipped_bit_fails(reader: Reader, model: Model, tmp_path: Path) -> None:
    folder = shutil.copytree(model.folder, tmp_path / "model")
    weights = bytearray((folder / "model.safetensors").read_bytes())
    weights[-1] ^= 1
    (folder / "model.safetensors").write_bytes(weights)
    assert reader.solvent("verify", folder, "--genesis", model.genesis, *ACCEPTING, code=1).stdout.startswith("Failed")


def test_paths_are_reported_as_on_linux(reader: Reader, model: Model, tmp_path: Path) -> None:
    folder = shutil.copytree(model.folder, tmp_path / "model")
    (folder / "été").mkdir()
    (folder / "été/模型.bin").touch()
    arguments = ("verify", folder, "--genesis", model.genesis, *ACCEPTING, "--json")
    assert json.loads(reader.solvent(*arguments, code=3).stdout)["uncovered"] == ["été/模型.bin"]
    reader.solvent(*arguments, "--allow", "été\\模型.bin" if reader.is_windows else "été/模型.bin")


def test_the_client_works_with_a_node_on_linux(reader: Reader, tmp_path: Path) -> None:
    with running_node(tmp_path) as (_, client):
        reader.run(ROOT / "tests/support/reader_client.py", client.url)


def test_a_node_says_what_this_platform_needs(reader: Reader) -> None:
    development = reader.solvent("dev", "--tmp", code=1).stderr
    networked = reader.solvent("node", "--chain", "local", "--tmp", code=1).stderr
    assert ("WSL2" if reader.is_windows else "pip install '.[node]'") in development
    assert ("WSL2" if reader.is_windows else "coincurve") in networked


def test_files_are_written_exactly_and_locked(reader: Reader) -> None:
    assert reader.run("-c", FILES).stdout == "taken b'\\n'\n"


def test_windows_does_not_look_for_an_adapters_base_on_another_drive(windows: Reader) -> None:
    windows.run("-c", OTHER_DRIVE)


def test_windows_reports_its_memory(windows: Reader) -> None:
    program = "from solvent.machine.resources import total_memory; print(total_memory())"
    assert total_memory() // 2 < int(windows.run("-c", program).stdout) < 2**48


@pytest.mark.parametrize("python", ["3.11", "3.12", "3.13", "3.14"])
@pytest.mark.parametrize("platform", ["aarch64-apple-darwin", "x86_64-apple-darwin", "x86_64-pc-windows-msvc"])
def test_every_dependency_of_a_reader_has_a_wheel(newest_python: Reader, platform: str, python: str) -> None:
    uv = [newest_python.folder / "python/bin/uv", "pip", "compile", "--no-python-downloads", "--only-binary", ":all:"]
    target = ["--python-platform", platform, "--python-version", python]
    project = PROJECT["project"]
    requirements = "\n".join(project["dependencies"] + project["optional-dependencies"]["replay"])
    target += ["--python", *newest_python.python]
    resolved = subprocess.check_output(
        [*uv, *target, "-"], input=requirements, env=newest_python.environment, text=True
    )
    assert "numpy==" in resolved
    assert "torch" not in resolved
