"""``solvent task compile`` and ``solvent task run`` on a small model, without a node."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.task.main import command
from solvent.ml.backend.inputs.intervals import cheapest_interval
from solvent.ml.progress import Progress, reporting
from solvent.ml.training.bundle import Bundle
from solvent.runtime import codec
from solvent.runtime.pallets import tasks
from tests.support.node import running_node
from tests.support.task_sources import LOCAL_TASK
from tests.support.web import serve_files, serving


@pytest.fixture(scope="module")
def compiled(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[str, object]]:
    """A compiled task's folder, and what `compile` said about it."""
    folder = tmp_path_factory.mktemp("task")
    (folder / "model.py").write_text(LOCAL_TASK)
    result = CliRunner().invoke(command, ["compile", str(folder / "model.py"), "--out", str(folder / "out"), "--json"])
    assert result.exit_code == 0, result.output
    return folder / "out", json.loads(result.output)


@pytest.mark.extended
def test_compiling_reports_operators_memory_gas_and_time(compiled: tuple[Path, dict[str, object]]) -> None:
    folder, found = compiled
    assert (folder / "bundle.task").stat().st_size > int(str(found["program_bytes"])) > 500
    operators = found["operators"]
    assert isinstance(operators, dict)
    assert operators["matmul"] == 5
    assert sum(operators.values()) == found["nodes"]
    assert (found["steps"], found["batch_size"], found["samples"]) == (6, 10, 30)
    for name in ("memory", "state", "gas", "gas_of_step", "seconds"):
        assert float(str(found[name])) > 0


@pytest.mark.extended
def test_running_twice_ends_in_one_state_root_and_another_seed_in_another(
    compiled: tuple[Path, dict[str, object]], tmp_path: Path
) -> None:
    roots = []
    for seed, threads in ((0, 1), (0, 2), (1, 1)):
        arguments = ["run", str(compiled[0]), "--seed", str(seed), "--threads", str(threads), "--json"]
        result = CliRunner().invoke(command, [*arguments, "--model", str(tmp_path / "model.safetensors")])
        assert result.exit_code == 0, result.output
        document = json.loads(result.output)
        assert document["steps"] == 6
        roots.append(document["root"])
    assert roots[0] == roots[1] != roots[2]
    assert (tmp_path / "model.safetensors").stat().st_size > 100
    seen: list[Progress] = []
    with reporting(seen.append):
        spoken = CliRunner().invoke(command, ["run", str(compiled[0]), "--device", "cpu"])
    shown = [str(one) for one in seen if one.stage == "training"][-1]
    assert shown.startswith("training: 6 of 6 steps, loss ")
    assert f"to {shown.split()[-1]}." in spoken.output
    assert f"State root {roots[0]}" in spoken.output
    assert "6 steps" in spoken.output


NUMBERS = LOCAL_TASK.replace('(np.arange(40) % 3).astype("int32")', "np.sin(x[:, :3])").replace("CrossEntropy", "MSE")
PLACES = (
    LOCAL_TASK.replace('(np.arange(40) % 3).astype("int32")', 'np.where(x > 0.5, (x * 240 % 3).astype("int32"), -100)')
    .replace("nn.Linear(6, 4), ", "nn.Unflatten(1, (1, 6)), nn.Conv1d(1, 4, 3, padding=1), ")
    .replace("nn.LayerNorm(4), nn.Linear(4, 3)", "nn.Conv1d(4, 3, 1)")
)


@pytest.mark.extended
@pytest.mark.parametrize(("source", "classifies"), [(NUMBERS, False), (PLACES, True)])
def test_accuracy_is_reported_only_for_classifiers_whatever_their_class_axis(
    source: str, classifies: bool, tmp_path: Path
) -> None:
    (tmp_path / "model.py").write_text(source)
    result = CliRunner().invoke(command, ["run", str(tmp_path / "model.py"), "--json"])
    assert result.exit_code == 0, result.output
    accuracy = json.loads(result.output)["accuracy"]
    assert (accuracy is not None) is classifies


@pytest.mark.extended
def test_an_unsupported_operator_is_refused_by_name_and_line(tmp_path: Path) -> None:
    source = LOCAL_TASK.replace("nn.GELU()", "nn.RReLU()")
    (tmp_path / "model.py").write_text(source)
    line = next(number for number, text in enumerate(source.splitlines(), 1) if "RReLU" in text)
    result = CliRunner().invoke(command, ["compile", str(tmp_path / "model.py")])
    assert result.exit_code != 0
    output = result.output + str(result.exception)
    assert "aten.rrelu_with_noise" in output
    assert f"model.py:{line}" in output


@pytest.mark.extended
def test_noise_is_measured_in_any_segment_at_each_precision(compiled: tuple[Path, dict[str, object]]) -> None:
    measured = []
    for after in ("0", "3"):
        arguments = ["tolerance", str(compiled[0]), "--segment", "3", "--after", after]
        result = CliRunner().invoke(command, [*arguments, "--json"])
        assert result.exit_code == 0, result.output + str(result.exception)
        measured.append(json.loads(result.output))
    assert {"fp32", "bf16"} <= measured[0].keys()
    for first, later in zip(*(found.values() for found in measured), strict=True):
        assert 0 < first["noise"] != later["noise"] > 0
        assert 0 < first["off"] != later["off"] > 0
    late = CliRunner().invoke(command, ["tolerance", str(compiled[0]), "--after", "6"])
    assert "has only 6 steps" in str(late.exception)


@pytest.mark.extended
def test_a_missing_gpu_is_named(compiled: tuple[Path, dict[str, object]], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.ml.exact.cuda.driver.LIBRARY", "libcuda-that-is-not-there.so.1")
    for device in ("cuda", "cuda:1"):
        spoken = CliRunner().invoke(command, ["run", str(compiled[0]), "--device", device])
        assert spoken.exit_code == 1
        assert "no CUDA device" in str(spoken.exception)
    assert "one GPU" in CliRunner().invoke(command, ["run", str(compiled[0]), "--device", "cuda:0,cuda:1"]).output


@pytest.mark.extended
def test_a_compiled_task_behind_a_url_is_submitted_and_nothing_uploaded(
    compiled: tuple[Path, dict[str, object]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    files = {f"/mnist/{path.name}": path.read_bytes() for path in compiled[0].iterdir()}
    with serving(serve_files(files)) as site, running_node(tmp_path / "chain") as (node, client):
        arguments = ["submit", f"{site.url}mnist/", "--from", "//Alice", "--yes", "--json", "--url", client.url]
        strange = CliRunner().invoke(command, arguments)
        assert "not public" in str(strange.exception)
        result = CliRunner().invoke(command, [*arguments, "--allow-url", site.url])
        assert result.exit_code == 0, result.output + str(result.exception)
        name = bytes.fromhex(json.loads(result.output)["task"][2:])
        located = client.read(tasks.LOCATIONS, name)
        assert [one.url for one in located] == [
            f"{site.url}mnist/{name}" for name in ("data.safetensors", "scalars.bin")
        ]
        assert [node.blobs.size(one.root) for one in located] == [None, None]

        local = ["submit", str(compiled[0]), *arguments[2:], "--allow-url", site.url, "--data-url"]
        refused = CliRunner().invoke(command, [*local, f"{site.url}mnist/scalars.bin"])
        assert "do not match the blob" in str(refused.exception)
        assert CliRunner().invoke(command, [*local, f"{site.url}mnist/data.safetensors"]).exit_code == 0
        assert [node.blobs.size(one.root) is None for one in located] == [True, False]


@pytest.mark.extended
def test_long_tasks_are_cut_into_more_segments_so_that_audits_stay_cheap(
    compiled: tuple[Path, dict[str, object]],
) -> None:
    bundle = Bundle.open(compiled[0])
    counts = []
    for steps in (6, 200, 20_000, 10**7):
        longer = Bundle(bundle.folder, codec.replace(bundle.record, steps=steps))
        counts.append(-(-steps // cheapest_interval(longer, steps)))
    assert counts[:2] == [3, 10]
    assert 10 < counts[2] < counts[3] == 100


@pytest.mark.extended
def test_no_segment_has_a_single_step_which_nobody_could_prove_to_have_replayed(
    compiled: tuple[Path, dict[str, object]],
) -> None:
    bundle = Bundle.open(compiled[0])
    for steps in range(2, 300):
        interval = cheapest_interval(Bundle(bundle.folder, codec.replace(bundle.record, steps=steps)), steps)
        assert min(interval, steps) > 1
        assert steps % min(interval, steps) != 1
