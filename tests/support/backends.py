"""The two places where `solvent.train` and `solvent.evaluate` run, for tests of what a call does in both."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file
from torch import nn

import solvent
from solvent.certificates import Verified
from solvent.connection.interception import NO_NODE
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.runtime.crypto import to_ss58
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.chain import account
from tests.support.local_runs import watch_steps
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting


class Backend:
    """The market of a ``notebook`` or, without one, this machine."""

    def __init__(self, notebook: Notebook | None = None) -> None:
        self.notebook = notebook
        self.is_local = notebook is None
        self.terms: dict[str, Any] = notebook.terms if notebook else {"local": True, "request": solvent.Request()}
        """The keywords that send a call here."""

    def train(self, *objects: Any, **keywords: Any) -> Any:
        return solvent.train(*objects, **self.terms | keywords)

    def evaluate(self, *objects: Any, **keywords: Any) -> solvent.Evaluation:
        return solvent.evaluate(*objects, **self.terms | keywords)

    def list_readers(self) -> tuple[str, ...]:
        """Return the ``readers`` of a private task. A chain's workers have registered their keys by then."""
        if self.notebook is None:
            return ("team",)
        market = self.notebook.site.market
        market.run(lambda: market.number > 6)
        return tuple(to_ss58(account(worker)) for worker in (SOLVER, VERIFIER))

    def verify(self, folder: Path) -> Verified:
        """Verify a folder against the chain, or by a replay. That needs a folder with its inputs."""
        if self.notebook:
            return verify_accepting(folder, self.notebook.site.genesis)
        return solvent.verify_by_replay(folder)

    def assert_certifies(self, folder: Path, model: nn.Module) -> None:
        """Check that a folder verifies, and has the model's bits."""
        assert self.verify(folder).ok
        torch.testing.assert_close(load_file(folder / "model.safetensors"), dict(model.state_dict()), rtol=0, atol=0)

    def assert_paid(self, tasks: int, runs: int | None = None) -> None:
        """Check the number of tasks on the chain, and of the runs that submitted them. A local call has no run."""
        if self.notebook:
            assert len(self.notebook.tasks) == tasks
            assert runs in (None, len(list_runs()))
        else:
            assert not list_runs()


@pytest.fixture(params=["local", "chain"])
def backend(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Backend]:
    """Each backend in turn, with an empty home. A test may choose its cases with ``indirect=["backend"]``."""
    if request.param == "local":
        monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
        monkeypatch.setenv("SOLVENT_URL", NO_NODE)
        yield Backend()
    else:
        with closing(Notebook(tmp_path, monkeypatch)) as notebook:
            yield Backend(notebook)


@pytest.fixture
def steps_run(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The steps that local runs compute, each of which they save. A chain adds none."""
    return watch_steps(monkeypatch)


def copy_bits(model: nn.Module) -> dict[str, bytes]:
    """Return the bytes of a model's weights and buffers."""
    return {name: tensor.flatten().view(torch.uint8).numpy().tobytes() for name, tensor in model.state_dict().items()}


def read_files(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def read_lineage(folder: Path) -> list[dict[str, Any]]:
    """Return what a folder's certificate says of its tasks, the oldest first."""
    return list(reversed(json.loads((folder / "certificate.json").read_text())["predicate"]["tasks"]))
