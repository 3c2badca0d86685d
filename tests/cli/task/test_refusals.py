"""What cannot be trained is refused by ``solvent task compile``: by name, with the reason and the user's line."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.task.main import command
from solvent.ml.capture.compile_file import capture_file
from solvent.runtime.errors import SolventError

SOURCE = """
import numpy as np, torch
from torch import nn, optim
from torch.nn import functional
def DATA():
    x = np.arange(240, dtype="float32").reshape(40, 6) / 240
    y = (np.arange(40) % 3).astype("int32")
    return {"x": x[:30], "y": y[:30]}, {"x": x[30:], "y": y[30:]}
BATCH_SIZE, STEPS = 10, 6
class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.first, self.second = nn.Linear(6, 4), nn.Linear(4, 3)
    def forward(self, x):
        h = self.first(x)
        FORWARD
        return self.second(h)
def loss(found, wanted):
    LOSS
    return functional.cross_entropy(found, wanted)
def build():
    model = Net()MORE
    return model, loss, optim.SGD(model.parameters(), lr=RATE)
"""


def write(folder: Path, forward: str = "pass", loss: str = "pass", more: str = "", rate: str = "0.1") -> Path:
    text = SOURCE.replace("FORWARD", forward).replace("LOSS", loss).replace("MORE", more).replace("RATE", rate)
    (folder / "model.py").write_text(text)
    return folder / "model.py"


def line_of(path: Path, words: str) -> int:
    return next(number for number, text in enumerate(path.read_text().splitlines(), 1) if words in text)


REFUSALS = {
    "a dynamic shape": ("h = h + h[h.sum(1) > 0].std(0)", "std of a masked selection", "depends on the data"),
    "a branch on data": ("h = h * 2 if h.sum() > 0 else h", "a branch or shape", "depends on the data"),
    "a number read from data": ("h = h * h.mean().item()", "aten._local_scalar_dense", "depends on the data"),
    "an operator without a definition": ("h = h.abs().i0()", "aten.i0.default", "not supported"),
    "an earlier call": (
        "h = h + getattr(self, 'last', h); self.last = h",
        "an earlier call",
        "use register_buffer",
    ),
    "another precision": ("h = h.double().float()", "aten._to_copy.default", "torch.float64"),
    "an absurd size": ("h = h + h.repeat(10**5, 10**5).sum()", "aten.repeat.default", "1,600,000,000,000 bytes"),
}


@pytest.mark.thorough(except_cases=["a branch on data"])
@pytest.mark.extended(except_cases=["a branch on data"])
@pytest.mark.parametrize("name", REFUSALS)
def test_unsupported_code_in_a_forward_pass_is_refused_by_name_and_line(name: str, tmp_path: Path) -> None:
    forward, operator, reason = REFUSALS[name]
    path = write(tmp_path, forward)
    with pytest.raises(SolventError) as refusal:
        capture_file(path, tmp_path / "out")  # what the command runs in a process of its own, as the tests below show
    message = str(refusal.value)
    assert operator in message
    assert f"model.py:{line_of(path, forward)}:" in message
    assert reason in message
    assert "\n" not in message
    assert not (tmp_path / "out" / "bundle.task").exists()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"loss": "found = torch.special.bessel_j0(found.detach()) + found"}, "aten.special_bessel_j0.default at"),
        ({"more": ".double()"}, "model.first.weight is torch.float64"),
        ({"more": "; model.extra = nn.Parameter(torch.zeros(1).expand(10**12))"}, "not enough memory on this machine"),
    ],
)
def test_unsupported_losses_and_parameters_are_refused(options: dict[str, str], words: str, tmp_path: Path) -> None:
    path = write(tmp_path, **options)
    result = CliRunner().invoke(command, ["compile", str(path)])
    assert words in str(result.exception)
    if "loss" in options:
        assert f"model.py:{line_of(path, 'bessel')}:" in str(result.exception)


@pytest.mark.thorough
@pytest.mark.extended
def test_in_place_writes_through_views_are_supported(tmp_path: Path) -> None:
    path = write(tmp_path, "h.view(-1)[0] = 0.0")
    result = CliRunner().invoke(command, ["compile", str(path), "--json"])
    assert result.exit_code == 0, result.exception
    assert json.loads(result.output)["operators"]["concat"] >= 1


@pytest.mark.thorough
@pytest.mark.extended
def test_training_that_diverges_ends_as_defined_and_is_reported(tmp_path: Path) -> None:
    path = write(tmp_path, rate="1e38")
    result = CliRunner().invoke(command, ["compile", str(path), "--out", str(tmp_path / "out")])
    assert result.exit_code == 0, result.exception
    runs = [CliRunner().invoke(command, ["run", str(tmp_path / "out"), "--json"]) for _ in range(2)]
    documents = [json.loads(run.stdout) for run in runs]
    assert [run.exit_code for run in runs] == [1, 1]
    assert documents[0] == documents[1], "NaN has one bit pattern, so the root is the same"
    assert (documents[0]["broken_from"], documents[0]["last_loss"]) == (1, None)
    spoken = CliRunner().invoke(command, ["run", str(tmp_path / "out"), "--certify", str(tmp_path / "model")])
    assert (spoken.exit_code, (tmp_path / "model").exists()) == (1, False)
    assert "The loss is first nan at step 1." in spoken.stdout
    assert "the training diverged" in spoken.stderr


@pytest.mark.parametrize(
    ("values", "message"), [("lr=0.1", "2 to 64 can be compared"), ("lr", "NAME=VALUE,VALUE, such")]
)
def test_a_wrong_sweep_is_a_usage_error(tmp_path: Path, values: str, message: str) -> None:
    result = CliRunner().invoke(command, ["sweep", str(write(tmp_path)), "--set", values, "--from", "//Alice"])
    assert result.exit_code == 2
    assert message in result.output
