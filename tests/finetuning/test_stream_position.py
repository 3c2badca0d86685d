"""Lightning shuffles from where its script has left the generator, and a repeated call is recognised all the same."""

from __future__ import annotations

import lightning
import pytest
import torch
from torch.utils.data import DataLoader, TensorDataset

import solvent
from solvent.ml.backend.objects.digests import digest_weights
from solvent.ml.capture.frontends.trainers import stream_positions
from solvent.ml.capture.frontends.trainers.stream_positions import count_words, find_position, skip_words
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.run import Run
from tests.finetuning.trainers_in_parts import Lit, X, Y
from tests.solvent.certificates.scripts import check, describe_claim, publish
from tests.support.restarts import crashing_before_load

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
PAIRS = TensorDataset(X, Y)
TWO_TRAININGS = """
import lightning, solvent, torch
from torch.utils.data import DataLoader

class Lit(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(4, 1)
    def training_step(self, batch):
        return self.layer(batch).square().mean()
    def validation_step(self, batch):
        self.log("loss", self.layer(batch).square().mean())
    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), lr=0.1)

lightning.seed_everything(3)
rows = torch.rand(16, 4)
for epochs, folder in ((1, None), (2, "model")):
    trainer = lightning.Trainer(max_epochs=epochs, accelerator="cpu", logger=False, enable_checkpointing=False)
    loaders = DataLoader(rows, 4, shuffle=True), DataLoader(rows[:8], 4)
    solvent.train(trainer, Lit(), *loaders, budget=50, name=f"run-{epochs}", certify=folder)
"""


def build_trainer(epochs=2):
    quiet = {"logger": False, "enable_checkpointing": False, "enable_progress_bar": False}
    return lightning.Trainer(max_epochs=epochs, accelerator="cpu", **quiet)


def fit(run, epochs=2, **terms):
    """A notebook's cell. The module's weights are fixed, but building it draws from the generator."""
    module = Lit()
    run(build_trainer(epochs), module, DataLoader(PAIRS, 4, shuffle=True), DataLoader(PAIRS, 4), **terms)
    return module


@pytest.mark.parametrize("words", [0, 1, 60, 62, 64, 575, 1_000, 1_598, 5_000])
def test_a_position_is_found_in_every_piece_of_the_stream(words, monkeypatch):
    monkeypatch.setattr(stream_positions, "PIECE_WORDS", 1_024)
    start = torch.manual_seed(5).get_state()
    skip_words(torch.default_generator, words)
    assert find_position(5) == words
    assert find_position(6) == 0
    assert count_words(start, torch.get_rng_state(), limit=64) == (words if words <= 60 else 0)


@pytest.mark.thorough(except_cases=["seed_everything"])
@pytest.mark.parametrize("seed", [lightning.seed_everything, torch.manual_seed], ids=lambda seed: seed.__name__)
def test_a_script_that_seeds_at_its_top_has_the_weights_of_fit(seed):
    def script(run, **terms):
        seed(7)
        torch.randn(1_001)
        return fit(run, **terms).state_dict(), torch.rand(1)

    torch.testing.assert_close(script(solvent.train, local=True), script(lightning.Trainer.fit), rtol=1e-3, atol=1e-5)


def test_a_cell_that_runs_again_does_not_pay_again_and_an_edited_one_has_its_own_order(notebook):
    lightning.seed_everything(7)
    with crashing_before_load():
        fit(solvent.train, **notebook.terms)
    assert digest_weights(fit(solvent.train, **notebook.terms)) == digest_weights(fit(solvent.train, **notebook.terms))
    assert len(list_runs()) == 1

    state = torch.get_rng_state()
    ours = fit(solvent.train, epochs=1, **notebook.terms)
    torch.set_rng_state(state)
    torch.testing.assert_close(ours.state_dict(), fit(lightning.Trainer.fit, 1).state_dict(), rtol=1e-3, atol=1e-5)


@pytest.mark.thorough
def test_a_run_without_a_stored_position_began_at_the_start_of_the_stream(notebook):
    module = Lit()
    lightning.seed_everything(7)
    loaders = DataLoader(PAIRS, 4, shuffle=True), DataLoader(PAIRS, 4)
    solvent.train(build_trainer(), module, *loaders, **notebook.terms)
    (folder,) = list_runs()
    with Run.open(folder, notebook.me.seed, notebook.client).editing() as journal:
        del journal.extras["position"]
    fit(solvent.train, epochs=1, **notebook.terms)

    lightning.seed_everything(7)
    assert digest_weights(fit(solvent.train, **notebook.terms)) == digest_weights(module)
    assert len(list_runs()) == 2


@pytest.mark.thorough
def test_a_scripts_second_training_is_confirmed(notebook):
    publish(notebook, TWO_TRAININGS)
    document = check(notebook, TWO_TRAININGS)
    assert describe_claim(document).startswith("checked"), document


@pytest.mark.thorough
def test_a_restarted_script_does_not_take_its_second_training_for_its_first(notebook):
    def train(**terms):
        module = Lit()
        module.net.layer.reset_parameters()
        solvent.train(build_trainer(), module, DataLoader(PAIRS, 4, shuffle=True), **notebook.terms | terms)
        return digest_weights(module)

    lightning.seed_everything(7)
    first = train()
    with crashing_before_load():
        train(name="second")

    lightning.seed_everything(7)
    assert train() == first
    assert train(name="second") != first
    assert len(list_runs()) == 2
