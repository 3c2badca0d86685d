"""Samples that a secret map mixes before they are uploaded, and the plain model that comes back."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from torch import nn

from solvent.cli.task.compile import compile_file
from solvent.downloads.url_policy import Reach
from solvent.ml.backend.inputs.kept_bundles import keep_bundle
from solvent.ml.backend.inputs.start_state import require_same_map
from solvent.ml.capture.compile_file import capture_names
from solvent.ml.capture.passes.secret_map import draw_map, orthogonal
from solvent.ml.submitter.errors import IncompatibleStart
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.tasks.task_files import fetch_bundle
from solvent.ml.training.bundle import Bundle, Terms, save_local_tensors
from solvent.ml.training.local import run_locally
from solvent.ml.training.local_tensors import LOCAL_TENSORS_FILE, REFERENCE_FILE, local_tensors_folder
from solvent.ml.training.tensor_files import map_tensors
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks import TaskSpec

SIZE = 20


@pytest.fixture(autouse=True)
def own_seed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "own"))


def samples() -> tuple[np.ndarray, np.ndarray]:
    drawn = np.random.default_rng(0)
    x = drawn.integers(0, 256, (400, SIZE)).astype(np.uint8)
    return x, (x[:, 0].astype(int) + x[:, 1] > x[:, 2].astype(int) + x[:, 3]).astype(np.int32)


class Net(nn.Module):
    def __init__(self, *layers: nn.Module, after: str = "") -> None:
        super().__init__()
        self.layers, self.after = nn.Sequential(*layers), after

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        if self.after == "scaled":
            x = x * 2 - 1
        if self.after == "tied":
            return self.layers(x) + x.mean()
        return self.layers(x)


def head(*first: nn.Module) -> tuple[nn.Module, ...]:
    return (*first, nn.Linear(SIZE, 16), nn.ReLU(), nn.Linear(16, 2))


def compile_mapped(folder: Path, model: nn.Module, **options: object) -> Bundle:
    x, y = samples()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.3)
    names = {
        "build": lambda: (model, nn.CrossEntropyLoss(), optimizer),
        "DATA": ({"x": x, "y": y}, {"x": x[::2], "y": y[::2]}),
        "MAPPED": True,
        **options,
    }
    capture_names(names, folder, folder, 150, 20)
    return Bundle.open(folder)


def test_the_network_sees_mapped_samples_and_a_plain_model_comes_back(tmp_path: Path) -> None:
    def prepare(x: torch.Tensor) -> torch.Tensor:
        return (x.float() - 128) / 74

    torch.manual_seed(1)
    model = nn.Sequential(*head(nn.Flatten()))
    bundle = compile_mapped(tmp_path, model, PREPROCESS=prepare)
    assert isinstance(model[0], nn.Flatten), "the user's model stays as it is"
    assert "20 values per sample" in bundle.comparison_note
    assert "not encryption" in bundle.comparison_note
    assert (tmp_path / LOCAL_TENSORS_FILE).stat().st_mode & 0o077 == 0

    x, y = samples()
    plain = prepare(torch.tensor(x)).numpy()
    seen = map_tensors(bundle.data_file, {"mapped samples": ("f32", (400, SIZE)), "y": ("i32", (400,))})
    mapped = seen["mapped samples"]
    assert not np.allclose(mapped, plain, atol=0.5)
    assert np.allclose(mapped @ mapped.T, plain @ plain.T, atol=1e-2), "an orthogonal map keeps lengths and angles"

    _, state = run_locally(bundle, 1, 1, lambda *_: None)
    Trained(bytes(32), state, bundle).load_into(model)
    with torch.no_grad():
        found = model.eval()(prepare(torch.tensor(x[::2]))).argmax(1).numpy()
    assert bundle.accuracy(state) == pytest.approx((found == y[::2]).mean(), abs=0.006)
    assert (found == y[::2]).mean() > 0.85
    exported = bundle.export(state)
    assert np.allclose(exported["1.weight"], model[1].weight.detach().numpy())


@pytest.mark.extended
def test_a_folder_that_is_compiled_for_hosting_holds_no_map_and_is_whole_only_on_its_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "own"))
    site = tmp_path / "site"
    bundle = compile_mapped(site, nn.Sequential(*head()))
    ((name, matrix),) = bundle.home.items()
    monkeypatch.setattr("solvent.cli.task.compile.capture", lambda *_: bundle)  # which starts a process
    for _ in range(2):
        save_local_tensors(site, {name: matrix})
        output = CliRunner().invoke(compile_file, [__file__, "--out", str(site)], catch_exceptions=False).output

    (secret_file,) = local_tensors_folder().iterdir()
    assert secret_file.name in "".join(output.split())
    assert secret_file.stat().st_mode & 0o077 == 0
    assert not any(matrix[0].tobytes() in path.read_bytes() for path in site.rglob("*") if path.is_file())
    hosted = fetch_bundle(site.as_uri(), tmp_path / "fetched", Reach(allowed=(f"{site.as_uri()}/",)))
    for copy in (bundle, hosted):
        assert np.array_equal(copy.home[name], matrix)

    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "another"))
    (hosted.folder / REFERENCE_FILE).write_text(str(secret_file.with_suffix("")))
    assert not bundle.is_whole
    assert not hosted.is_whole, "a folder cannot name a path"


def test_without_the_map_no_unusable_model_is_returned(tmp_path: Path) -> None:
    bundle = compile_mapped(tmp_path, nn.Sequential(*head()))
    (tmp_path / LOCAL_TENSORS_FILE).unlink()
    with pytest.raises(ArtifactError, match=r"the map is in home\.safetensors"):
        bundle.export(bundle.blank_state())


def test_equal_samples_have_equal_maps_and_different_ones_do_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    x = samples()[0].astype(np.float32)
    first = draw_map(x)
    assert np.array_equal(first, draw_map(x.copy()))
    assert not np.allclose(first, draw_map(x[1:]), atol=0.1)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "another"))
    assert not np.allclose(first, draw_map(x), atol=0.1), "the seed is this machine's own"
    assert np.allclose(first @ first.T, np.eye(SIZE), atol=1e-6)
    (tmp_path / "another/solvent/maps.seed").write_bytes(b"")
    with pytest.raises(SolventError, match="has 0 bytes instead of 32"):
        draw_map(x)


def test_maps_have_no_preferred_direction() -> None:
    entries = np.array([orthogonal(bytes([number]), 3)[0, 0] for number in range(255)])
    assert abs(entries.mean()) < 0.15  # uniform on [-1, 1]: its standard error is 0.036
    assert abs((entries**2).mean() - 1 / 3) < 0.1


@pytest.mark.parametrize(
    ("model", "options", "why"),
    [
        (Net(nn.Unflatten(1, (1, SIZE)), nn.Conv1d(1, 2, 3)), {}, r"'layers\.1', a Conv1d, .* spatial"),
        (Net(nn.BatchNorm1d(SIZE), *head()), {}, "a BatchNorm1d, .* normalise in PREPROCESS"),
        (Net(nn.Dropout(0.5), *head()), {}, "random augmentation"),
        (Net(*head(), after="scaled"), {}, "input outside 'layers.0'"),
        (Net(*head(), after="tied"), {}, "input outside 'layers.0'"),
        (
            Net(nn.Unflatten(1, (4, 5)), nn.Linear(5, 2), nn.Flatten(), nn.Linear(8, 2)),
            {},
            r"of shape \[4, 5\]",
        ),
        (Net(*head()), {"MAPPED": "yes"}, "MAPPED .* 'yes'"),
        (Net(*head()), {"step": lambda: None}, "MAPPED cannot be combined"),
    ],
)
def test_a_model_that_cannot_read_mapped_samples_is_refused_with_the_reason(
    tmp_path: Path, model: Net, options: dict[str, object], why: str
) -> None:
    before = dict(model.named_modules())
    with pytest.raises(SolventError, match=why):
        compile_mapped(tmp_path, model, **options)
    assert dict(model.named_modules()) == before


def test_a_pretrained_first_layer_is_refused(tmp_path: Path) -> None:
    model = nn.Sequential(*head())
    with torch.no_grad():
        model[0].weight.fill_(0.1).view(-1)[::3] = 0.7
    with pytest.raises(SolventError, match=r"0\.weight has pretrained"):
        compile_mapped(tmp_path, model)


@pytest.mark.extended
def test_a_training_continues_with_the_same_map_only(tmp_path: Path) -> None:
    first, plain = (
        compile_mapped(tmp_path / str(mapped), nn.Sequential(*head()), MAPPED=mapped) for mapped in (True, False)
    )
    tasks = {bundle.folder: bytes([number]) * 32 for number, bundle in enumerate((first, plain))}
    for bundle in (first, plain):
        keep_bundle(bundle, tasks[bundle.folder])
        require_same_map(bundle, tasks[bundle.folder], make_spec(bundle))
    x, y = samples()
    fewer = compile_mapped(tmp_path / "fewer", nn.Sequential(*head()), DATA={"x": x[1:], "y": y[1:]})
    for bundle, before, why in (
        (fewer, first, "reads samples of another map, and this task would give it mapped ones"),
        (plain, first, "reads samples of another map, and this task would give it plain ones"),
        (first, plain, "reads plain samples, and this task would give it mapped ones"),
    ):
        with pytest.raises(IncompatibleStart, match=why):
            require_same_map(bundle, tasks[before.folder], make_spec(before))


def make_spec(bundle: Bundle) -> TaskSpec:
    terms = Terms(
        salt=bytes(32),
        base=b"",
        start=bytes(32),
        first_step=0,
        steps=1,
        seed=0,
        order_seed=bytes(32),
        checkpoint_interval=1,
        precision="",
        tau_max=0,
        audits=1,
        verifiers=1,
        price_limit=1,
        training_blocks=1,
    )
    return bundle.spec(terms)


def test_features_can_be_mapped_too(tmp_path: Path) -> None:
    torch.manual_seed(1)
    model = nn.Sequential(nn.Linear(SIZE, 12), nn.ReLU(), nn.Linear(12, 2))
    layers = dict(model.named_modules())
    bundle = compile_mapped(tmp_path, model, FEATURES=2)
    assert dict(model.named_modules()) == layers
    assert {"0.weight", "0.bias", "map of 2.weight"} == bundle.home.keys()
    _, state = run_locally(bundle, 1, 1, lambda *_: None)
    Trained(bytes(32), state, bundle).load_into(model)
    x, y = samples()
    with torch.no_grad():
        found = model.eval()(torch.tensor(x[::2]) * (1 / 255)).argmax(1).numpy()
    assert bundle.accuracy(state) == pytest.approx((found == y[::2]).mean(), abs=0.006)
