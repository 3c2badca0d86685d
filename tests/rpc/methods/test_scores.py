"""`tasks_score` on a market with real workers: the score of `solvent.evaluate`, or why the node has none."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch
import trio
from torch import nn

import solvent
from solvent.formats.state_files import PARTIAL_PREFIX, Manifest
from solvent.ml.backend.scores import Evaluation
from solvent.node.blobs.store import BlobStore
from solvent.rpc.views import scores
from solvent.runtime.codec import decode, encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import groups, proofs, tasks
from tests.node.blobs.stores import put
from tests.rpc.view import View, ask
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended


class Evaluated(NamedTuple):
    """A chain on which a model was trained and then evaluated."""

    chain: Any
    evaluation: Evaluation

    @property
    def task(self) -> str:
        return "0x" + self.evaluation.task.hex()

    def find_state_file(self) -> bytes:
        manifest = decode(self.chain.blobs[self.chain.read(proofs.PROOFS, self.evaluation.task).manifest], Manifest)
        return manifest.states[-1].blob


@pytest.fixture(scope="module")
def evaluated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Evaluated]:
    torch.manual_seed(0)
    features = torch.randn(40, 32)
    rows = features, features[:, :3].argmax(1)
    model = nn.Linear(32, 3)
    with pytest.MonkeyPatch.context() as patch, closing(Notebook(tmp_path_factory.mktemp("scores"), patch)) as notebook:
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, rows, steps=4, batch_size=8, **notebook.terms)
        evaluation = solvent.evaluate(model, (features[:9], rows[1][:9]), batch_size=4, **terms_of(notebook))
        yield Evaluated(notebook.site.market.connection("//Submitter"), evaluation)


@pytest.fixture
def view(evaluated: Evaluated, tmp_path: Path) -> Iterator[View]:
    view = View(evaluated.chain, tmp_path)
    view.blobs = BlobStore(tmp_path / "all blobs", 10**8, 10**8)
    for content in evaluated.chain.blobs.values():
        put(view.blobs, content)
    yield view
    view.indexes.close()


def compute(view: View, task: str) -> Any:
    """Ask for a score, let the node do what that asked of it, and ask again."""
    ask(view, "tasks_score", task)
    trio.run(view.scores.compute_waiting)
    return ask(view, "tasks_score", task)["result"]


def test_the_node_has_the_score_of_the_sdk_once_the_results_are_there(
    evaluated: Evaluated, view: View, monkeypatch: pytest.MonkeyPatch
) -> None:
    blob = evaluated.find_state_file()
    view.blobs.remove(blob)
    assert ask(view, "tasks_score", evaluated.task)["result"]["status"] == "computing"
    assert compute(view, evaluated.task) == {"status": "unavailable", "scorer": None, "metrics": None}
    assert view.blobs.wanted.among([blob]) == [blob]

    put(view.blobs, evaluated.chain.blobs[blob])
    monkeypatch.setattr(view, "now", lambda: scores.RETRY_SECONDS)
    score = compute(view, evaluated.task)
    assert score == {"status": "scored", "scorer": "classification", "metrics": evaluated.evaluation.metrics}
    assert next(iter(score["metrics"])) == "accuracy"


def test_the_results_are_found_through_a_two_level_manifest(
    evaluated: Evaluated, view: View, monkeypatch: pytest.MonkeyPatch
) -> None:
    inner = evaluated.chain.read(proofs.PROOFS, evaluated.evaluation.task).manifest
    outer = encode(Manifest(evaluated.evaluation.task, (), PARTIAL_PREFIX + inner.hex()))
    put(view.blobs, outer)
    score = view.scores._score_manifest
    monkeypatch.setattr(
        view.scores, "_score_manifest", lambda state: score(state._replace(manifest=tensor_root(outer)))
    )
    assert compute(view, evaluated.task)["metrics"] == evaluated.evaluation.metrics


def test_an_evaluation_does_not_continue_its_model(evaluated: Evaluated, view: View) -> None:
    while view.indexes.advance():
        pass
    base = "0x" + evaluated.chain.read(tasks.TASKS, evaluated.evaluation.task).spec.base.hex()
    training = ask(view, "tasks_get", base)["result"]
    assert (training["continuedBy"], training["evaluatedBy"]) == ([], [evaluated.task])
    assert ask(view, "tasks_score", base)["result"] is None

    shown = ask(view, "tasks_get", evaluated.task)["result"]
    assert int(shown["cost"]) + int(shown["fees"]) == evaluated.evaluation.cost


def test_the_results_of_a_private_evaluation_are_not_read(
    evaluated: Evaluated, view: View, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = view.ledger.state()
    state.put(groups.READERS.key(evaluated.evaluation.task), b"\xc0")
    monkeypatch.setattr(view.ledger, "state", lambda: state)
    assert compute(view, evaluated.task)["status"] == "private"


def test_a_large_file_is_not_read(evaluated: Evaluated, view: View, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scores, "MAX_FILE_BYTES", 100)
    assert compute(view, evaluated.task)["status"] == "too_large"


@pytest.mark.parametrize("code", ["raise MemoryError", "print('no JSON')", "import signal; signal.pause()"])
def test_a_child_that_fails_or_hangs_does_not_stop_the_node(
    evaluated: Evaluated, view: View, monkeypatch: pytest.MonkeyPatch, code: str
) -> None:
    monkeypatch.setattr(scores, "COMMAND", (sys.executable, "-S", "-c", code))
    if "pause" in code:
        monkeypatch.setattr(scores, "TIMEOUT_SECONDS", 0.3)
    assert compute(view, evaluated.task)["status"] == "unavailable"
