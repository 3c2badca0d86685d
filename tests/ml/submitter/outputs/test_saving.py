"""Whoever fetches a result gets the model's ``state_dict``, which safetensors loads."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file, load_model
from torch import Tensor, nn

import solvent
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.submitter.tasks.results import fetch_result
from tests.support.notebook import Notebook
from tests.support.submitting import fetch_model
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
TOKENS = torch.arange(8)


class Tied(nn.Module):
    """Has what Llama has: an output layer that is the embedding, and a table outside the ``state_dict``."""

    table: Tensor

    def __init__(self) -> None:
        super().__init__()
        self.embedding, self.head = nn.Embedding(8, 4), nn.Linear(4, 8, bias=False)
        self.head.weight = self.embedding.weight
        self.register_buffer("table", torch.arange(4.0).cos(), persistent=False)

    def state_dict(self) -> dict[str, Tensor]:  # type: ignore[override]
        """Take no arguments, as some models' do."""
        return super().state_dict()

    def forward(self, tokens: Tensor) -> Tensor:
        logits: Tensor = self.head(self.embedding(tokens) * self.table)
        return logits


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def test_every_machine_gets_the_same_file_of_a_new_a_continued_and_a_fine_tuned_task(
    notebook: Notebook, tmp_path: Path
) -> None:
    model, weights = Tied(), []
    optimizer = torch.optim.Adam(model.parameters())
    for advance, name in ((True, None), (True, None), (False, "tuned")):
        optimizer = optimizer if advance else torch.optim.Adam(model.parameters())
        more = {"steps": 2, "advance": advance, "name": name} | notebook.terms
        solvent.train(model, nn.CrossEntropyLoss(), optimizer, (TOKENS, TOKENS.roll(1)), **more)
        weights.append(model.head.weight.detach().clone())

    for number, (task, wanted) in enumerate(zip(notebook.tasks, weights, strict=True)):
        for machine in ("elsewhere", "home"):
            notebook.move_to(machine)
            out, folder = tmp_path / f"{machine}.safetensors", tmp_path / f"{machine}-{number}"
            fetch_result(notebook.client, task, kept_bundle(task), out)
            fetch_model(notebook.me, task).certify(folder, notebook.site.client)
            for path in (out, folder / "model.safetensors"):
                load_model(again := Tied(), path)
                assert torch.equal(again.head.weight, wanted)
                assert list(load_file(path)) == ["embedding.weight"]
            assert list(verify_accepting(folder, notebook.site.genesis).weights.omitted) == ["model.table"]
        assert out.read_bytes() == (tmp_path / "elsewhere.safetensors").read_bytes()


def test_a_plain_model_that_a_third_party_fetches_keeps_the_released_names(notebook: Notebook, tmp_path: Path) -> None:
    model, x = nn.Linear(1, 8, bias=False), TOKENS[:, None] / 8
    solvent.train(
        model, nn.CrossEntropyLoss(), torch.optim.Adam(model.parameters()), (x, TOKENS), steps=2, **notebook.terms
    )
    (task,) = notebook.tasks
    notebook.move_to("elsewhere")
    fetch_result(notebook.client, task, None, tmp_path / "file")
    fetch_model(notebook.me, task).certify(tmp_path / "folder", notebook.site.client)
    assert [list(load_file(tmp_path / one)) for one in ("file", "folder/model.safetensors")] == [
        ["model.weight"],
        ["weight"],
    ]
