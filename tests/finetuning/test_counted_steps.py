"""``solvent verify`` counts the steps of a training with gradient accumulation as its trainer does."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from solvent.ml.certificates.reader_inputs import Options
from solvent.ml.certificates.replaying import Loss, replay_folder
from tests.solvent.certificates.scripts import check, describe_claim, publish
from tests.solvent.certificates.verifying import verify
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.thorough
ACCUMULATING = """
import solvent, torch, transformers

class Model(torch.nn.Linear):
    def forward(self, x, labels):
        return {"loss": torch.nn.functional.cross_entropy(super().forward(x), labels)}

torch.manual_seed(1)
rows = [{"x": x, "labels": int(x.sum() > 0)} for x in torch.randn(48, 4)]
arguments = transformers.TrainingArguments(
    "out", max_steps=4, per_device_train_batch_size=4, gradient_accumulation_steps=3, use_cpu=True, report_to=[],
    save_strategy="no",
)
trainer = transformers.Trainer(Model(4, 2), arguments, train_dataset=rows)
solvent.train(trainer, budget=50, certify="model", include_data=True)
"""


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    root = tmp_path_factory.mktemp("accumulating")
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(root, patches)) as notebook:
        patches.chdir(root)
        publish(notebook, ACCUMULATING)
        yield notebook


@pytest.fixture
def notebook(market: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Notebook:
    monkeypatch.chdir(tmp_path)
    shutil.copytree(market.folder / "model", "model")
    return market


def test_a_step_is_an_optimizer_update(notebook: Notebook) -> None:
    document = check(notebook, ACCUMULATING)
    assert describe_claim(document).startswith("checked: 4 steps;")
    assert sum("4 steps in 12 micro-batches of 4," in sentence for sentence in document["established"]) == 2
    card = Path("model", "README.md").read_text()
    assert "(4 steps;" in card
    assert "12 steps" not in card + str(document)

    losses: list[Loss] = []
    replay_folder(verify_accepting("model", notebook.site.genesis), Options(replay="all"), on_loss=losses.append)
    assert [(loss.step, loss.steps) for loss in losses] == [(1, 4), (2, 4), (3, 4), (4, 4)]


def test_only_a_certified_table_counts_the_updates(notebook: Notebook) -> None:
    folder = Path("model")
    (folder / "scalars.bin").unlink()
    assert describe_claim(verify(notebook.site, folder)).startswith("publisher: 4 steps;")
    (table,) = folder.rglob("scalars-*")
    table.write_bytes(bytes(table.stat().st_size))
    document = verify(notebook.site, folder)
    assert document["ok"]
    assert describe_claim(document).startswith("publisher: 12 micro-batches;")
