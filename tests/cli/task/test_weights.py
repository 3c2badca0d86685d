"""A task file's own weights are uploaded once and reported; tasks train and continue from them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import cast

import numpy as np
import pytest
from click.testing import CliRunner

from solvent.bench.market.shard_faults import TurnTakingClient
from solvent.cli.task.main import command
from solvent.client import Client
from solvent.downloads.url_policy import Reach
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter.errors import IncompatibleStart
from solvent.ml.submitter.inputs.start_state import choose_start
from solvent.ml.submitter.tasks.task_files import capture, fetch_bundle
from solvent.ml.training.bundle import START_FILE, Bundle
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import compute_task_id
from tests.cli.task.commands import fetch_checkpoint, settle
from tests.scenarios.market import SUBMITTER, Market
from tests.support.web import serve_files, serving

SOURCE = """
import numpy as np, torch
from torch import nn, optim
def DATA():
    x = np.random.default_rng(1).random((40, 40), dtype="float32")
    y = (np.arange(40) % 3).astype("int32")
    return {"x": x[:30], "y": y[:30]}, {"x": x[30:], "y": y[30:]}
BATCH_SIZE, STEPS, WIDTH = 10, 6, 30
def build():
    weight, bias = torch.linspace(-1, 1, 40 * WIDTH).sin().view(WIDTH, 40), torch.linspace(0, 1, WIDTH)
    checkpoint = {"weight": weight, "bias": bias}
    model = nn.Sequential(nn.Linear(40, WIDTH), nn.ReLU(), nn.Linear(WIDTH, 3))
    model[0].load_state_dict(checkpoint)
    return model, nn.CrossEntropyLoss(), optim.AdamW(model.parameters(), lr=0.01)
"""
WEIGHT = np.sin(np.linspace(-1, 1, 1200, dtype=np.float32)).reshape(30, 40)


def compiled(folder: Path, source: str = SOURCE) -> Bundle:
    folder.mkdir(exist_ok=True)
    (folder / "model.py").write_text(source)
    return capture(folder / "model.py", folder / "out")


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    return compiled(tmp_path_factory.mktemp("weights"))


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Market:
    market = Market(tmp_path_factory.mktemp("market"))
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    return market


@pytest.mark.extended
def test_a_task_trains_from_uploaded_weights_and_others_continue_from_it(
    market: Market, bundle: Bundle, tmp_path: Path
) -> None:
    client = cast(Client, market.chain)
    first = settle(market, bundle, Start(until=4))
    base = compute_task_id(first.spec)
    assert (first.spec.base, first.spec.start) == (b"", bundle.start_root)
    proof = market.chain.read(proofs.PROOFS, base)
    begun = fetch_checkpoint(market, proof, first, 0)
    assert np.allclose(begun["model.0.weight"], WEIGHT, atol=1e-7)
    assert not begun["mean.0.weight"].any()
    (audit,) = market.chain.read(proofs.AUDITS, base).audits
    assert audit.segments[0] == 0

    rest = settle(market, bundle, Start(continues=base), seed_of_weights=None)
    assert (rest.spec.base, rest.spec.start, rest.spec.first_step) == (base, first.final_root, 4)
    tuned = settle(market, bundle, Start(fine_tunes=base))
    taken = fetch_checkpoint(market, market.chain.read(proofs.PROOFS, compute_task_id(tuned.spec)), tuned, 0)
    assert (taken["model.0.weight"] == market.final_state(base)["model.0.weight"]).all(), "not the file's own"

    other = compiled(tmp_path / "wider", SOURCE.replace("10, 6, 30", "10, 6, 60"))
    with pytest.raises(IncompatibleStart, match=r"fixed values for 0\.bias, 0\.weight, .* INITIAL"):
        choose_start(client, other, Start(fine_tunes=base))


def invoke(*arguments: object) -> str:
    result = CliRunner().invoke(command, [str(one) for one in arguments])
    assert result.exit_code == 0, result.output + str(result.exception)
    return " ".join(result.output.split())


@pytest.mark.thorough
@pytest.mark.extended
def test_a_submitter_is_shown_which_weights_it_uploads(
    market: Market, bundle: Bundle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("solvent.cli.task.estimate.Client", lambda url: TurnTakingClient(market.chain))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    message = "Uploads 2 tensors of initial weights, 4.9 kB; initialized at random: 2.bias, 2.weight."
    assert message in invoke("compile", bundle.folder.parent / "model.py")
    assert message in invoke("estimate", bundle.folder)
    priced = json.loads(invoke("estimate", bundle.folder, "--json"))
    assert (priced["brought_tensors"], priced["brought_bytes"]) == (2, 1230 * 4)
    once, again, other = (
        json.loads(invoke("run", bundle.folder, "--seed", one, "--json"))["root"] for one in (3, 3, 4)
    )
    assert once == again != other


@pytest.mark.extended
def test_weights_may_be_hosted_with_the_compiled_task(
    market: Market, bundle: Bundle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("solvent.cli.task.submit.Client", lambda url: TurnTakingClient(market.chain))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    files = {f"/mine/{path.name}": path.read_bytes() for path in bundle.folder.iterdir()}
    before = dict(market.chain.blobs)
    with serving(serve_files(files)) as site:
        folder = f"{site.url}mine/"
        assert fetch_bundle(folder, tmp_path / "copy", Reach(allowed=(site.url,))).start_root == bundle.start_root
        hosted = ["submit", folder, "--allow-url", site.url, "--from", SUBMITTER, "--yes", "--json"]
        name = bytes.fromhex(json.loads(invoke(*hosted))["task"][2:])
    spec = market.task(name).spec
    assert tasks.Location(spec.start, folder + START_FILE) in market.chain.read(tasks.LOCATIONS, name)
    assert market.chain.blobs == before, "nothing was uploaded"
    market.chain.chain.submit(SUBMITTER, tasks.Cancel(name))


def test_a_task_compiled_before_uploaded_weights_existed_starts_from_no_tensors(tmp_path: Path) -> None:
    (old,) = (Path(__file__).parents[2] / "compat/data/0.1.0").glob("**/bundle.task")
    assert Bundle.open(old.parent).start_root == EMPTY_STATE_ROOT
