"""What ``solvent verify`` tells a reader: of first weights, a parent folder, a genesis hash and Ctrl-C."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from unittest import mock

import pytest
from click.testing import CliRunner, Result

from solvent.cli.verify import command
from solvent.ml.certificates.provenance import PROGRAM, SEED, trace_start
from solvent.ml.training.replay import StepRunner
from solvent.runtime.vm.check import PROGRAM_VERSION, check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.solvent.certificates.chains import Site
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.scripts import SCRIPT, describe_claim, publish
from tests.solvent.certificates.verifying import verify
from tests.support.notebook import Notebook
from tests.support.verdicts import ACCEPTING

TRAINING = """
import signal, torch, solvent
from torch import nn

torch.manual_seed(1)
x = torch.randn(48, 4)
model = nn.Sequential(nn.Linear(4, 80), nn.LayerNorm(80), nn.Linear(80, 2))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
# change
solvent.train(
    model, nn.CrossEntropyLoss(), optimizer, (x, (x.sum(1) > 0).long()), steps=4, batch_size=12,
    budget=50, compare=False, certify="model", include_data=True,
)
"""


def run(site: Site, folder: Path, *options: object) -> Result:
    return CliRunner().invoke(command, [str(folder), "--genesis", site.genesis.hex(), *ACCEPTING, *map(str, options)])


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    root = tmp_path_factory.mktemp("plain")
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(root, patches)) as notebook:
        patches.chdir(root)
        publish(notebook, TRAINING)
        yield notebook


@pytest.fixture
def notebook(market: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Notebook:
    monkeypatch.chdir(tmp_path)
    shutil.copytree(market.folder / "model", "model")
    return market


@pytest.fixture
def terminal() -> Iterator[None]:
    """Ctrl-C as in a terminal, also if the tests run as a background job, which ignores it."""
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous)


@pytest.mark.extended
@pytest.mark.thorough
def test_the_row_of_a_model_without_a_base_names_none(notebook: Notebook) -> None:
    document = verify(notebook.site, Path("model"), "--replay", "all")
    assert describe_claim(document).endswith(
        "first weights: set by the publisher's program, 2 tensors (640 B): `1.bias`, `1.weight`; "
        "uploaded by the publisher, 4 tensors (2.2 kB): `0.weight`, `2.weight`, `0.bias`, `2.bias`"
    )
    assert "base" not in str(document["claims"])


def test_an_upload_with_noise_is_not_drawn_from_the_seed() -> None:
    inputs = (Input("key", "key", "u32", (2,)), Input("state", "model.w", "f32", (4,)))
    nodes = (Node("uniform", (0, 0, 0x3F800000, 4), (0,)), Node("concat", (0,), (1, 2)))
    init = check_program(Program(PROGRAM_VERSION, inputs, nodes, (Named("model.noise", 2), Named("model.w", 3)), ()))
    assert [tensor.supplier for tensor in trace_start({}, {}, init)] == [SEED, PROGRAM]


@pytest.mark.parametrize("subfolder", ["model", "download/model v2"])
def test_a_parent_folder_is_not_accused(dev: Settled, tmp_path: Path, subfolder: str) -> None:
    dev.copy(tmp_path / subfolder)
    (tmp_path / "__MACOSX/model").mkdir(parents=True)
    (tmp_path / "loop").symlink_to(tmp_path)
    document = verify(dev.site, tmp_path)
    assert (document["verdict"], document["claims"]) == ("unchecked", [])
    assert f"its subfolder `{subfolder}` has one" in document["error"]
    assert CliRunner().invoke(command, [str(tmp_path), "--replay", "all"]).exit_code == 4


def test_a_wrong_genesis_hash_does_not_invite_the_folders_own(dev: Settled) -> None:
    result = CliRunner().invoke(command, [str(dev.original), "--genesis", "12" * 32])
    assert result.exit_code == 1
    assert f"{dev.site.genesis.hex()}. Passing that hash would show only" in result.stderr
    assert "It would not show that a network that you trust settled these weights" in result.stderr


def press_ctrl_c(*_: object) -> None:
    signal.raise_signal(signal.SIGINT)


def catch_ctrl_c(*_: object) -> None:
    with suppress(BaseException):
        press_ctrl_c()


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize("action", [press_ctrl_c, catch_ctrl_c, KeyboardInterrupt])
@pytest.mark.parametrize("phase", ["solvent.certificates.verifying.validate_claims", "solvent.cli.verify.say"])
def test_ctrl_c_does_not_exit_like_a_forgery(dev: Settled, phase: str, action: object) -> None:
    with mock.patch(phase, side_effect=action):
        assert run(dev.site, dev.original).exit_code == 130
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize(
    "change",
    [
        "pass",
        "signal.raise_signal(signal.SIGINT)",
        "try: signal.raise_signal(signal.SIGINT)\nexcept: raise SystemExit(1)",
        "signal.signal(signal.SIGINT, print); signal.raise_signal(signal.SIGINT)",
    ],
)
def test_ctrl_c_ends_a_script_or_a_replay_without_a_verdict(notebook: Notebook, change: str) -> None:
    SCRIPT.write_text(TRAINING.replace("# change", change))
    with mock.patch.object(StepRunner, "advance", side_effect=press_ctrl_c) as advance:
        result = run(notebook.site, Path("model"), "--task", SCRIPT, "--replay", "all")
    assert (result.exit_code, result.stdout) == (130, "")
    assert advance.called == (change == "pass")
