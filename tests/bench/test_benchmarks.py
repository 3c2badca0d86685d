"""Every benchmark gives results, in a mode so small that their values mean nothing. Nothing here asserts a time."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

import solvent.bench.network.rpc
import solvent.bench.network.sync
import solvent.bench.network.transfers
import solvent.bench.training.disputes
import solvent.bench.training.exact
import solvent.bench.weights.fat_task
import solvent.bench.weights.table
from solvent.bench.report import Report, percentile
from solvent.bench.training.exact_sides import SideError, SideProcess
from solvent.chain.sync.warp import MIN_GAP
from solvent.cli.bench import command
from solvent.runtime import weights
from tests.bench.reports import require_document


@pytest.mark.thorough
@pytest.mark.story
def test_exact_training_is_measured_with_one_thread_and_two(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(solvent.bench.training.exact, "ARCHITECTURES", solvent.bench.training.exact.ARCHITECTURES[:2])
    monkeypatch.setattr("solvent.bench.training.exact_proof.SHAPES", solvent.bench.training.disputes.SHAPES[:1])
    figures = require_document(solvent.bench.training.exact.run(quick=True, pairs=1, steps=1), "exact")
    models = figures["models"]
    assert isinstance(models, list)
    assert [row["threads"] for model in models for row in model["times"]] == [1, 2, 1, 2]
    assert all(row["exact_us"] > 0 and row["eager_ratio"] > 0 for model in models for row in model["times"])
    assert all(model["peak_bytes"]["exact"] > 0 and model["operators"]["eager"] for model in models)
    assert all(row["int8_eager_cpu_ratio"] > 0 and row["int8_gas"] > 0 for model in models for row in model["times"])
    assert all(one["library"] and one["gflops"] > 0 for one in figures["pytorch_matmuls"].values())
    assert all(model["proof"]["trace_us"] > model["proof"]["hash_us"] > 0 for model in models)


@pytest.mark.extended
@pytest.mark.thorough
def test_a_side_that_cannot_run_is_reported_with_its_own_error() -> None:
    with SideProcess("eager", "no such model") as side, pytest.raises(SideError, match="StopIteration"):
        side.ask("use", 1)


@pytest.mark.extended
def test_every_transfer_is_authored_and_imported_three_ways() -> None:
    report = solvent.bench.network.transfers.run(count=24, rounds=1)
    assert report.tables[0].columns == ("", ">per second", ">CPU us each")
    figures = require_document(report, "transfers")
    for way in solvent.bench.network.transfers.LABELS:
        assert figures[f"{way}_per_second"] > 0  # type: ignore[operator]


@pytest.mark.extended
@pytest.mark.thorough
def test_a_node_process_syncs_a_chain_and_warps_to_it() -> None:
    blocks = MIN_GAP + 20
    figures = require_document(solvent.bench.network.sync.run(quick=True, blocks=blocks), "sync")
    for name in ("low", "high", "wall"):
        assert figures[f"{name}_blocks_per_second"] > 0  # type: ignore[operator]
    assert figures["imported"] == blocks
    assert figures["downloads_per_block"] == 1
    assert figures["merkle_updates_per_second"] > 0  # type: ignore[operator]


@pytest.mark.extended
def test_dispute_games_have_exactly_the_length_that_the_widths_predict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(solvent.bench.training.disputes, "SHAPES", solvent.bench.training.disputes.SHAPES[:1])
    monkeypatch.setattr(solvent.bench.training.disputes, "SEGMENT_STEPS", 3)
    figures = require_document(solvent.bench.training.disputes.run(played=1, fault_count=5), "disputes")
    assert figures["games_played"] >= 4  # type: ignore[operator]
    assert figures["longest_moves"] <= solvent.bench.training.disputes.TARGET_MOVES  # type: ignore[operator]


@pytest.mark.thorough
@pytest.mark.extended
def test_the_longest_game_of_every_model_is_within_the_target() -> None:
    for shape in solvent.bench.training.disputes.SHAPES:
        moves = solvent.bench.training.disputes.count_model(shape)["moves"]
        assert moves <= solvent.bench.training.disputes.TARGET_MOVES, shape.name


@pytest.mark.extended
@pytest.mark.thorough
def test_every_call_has_a_case_that_measures_its_weight(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, few in (("DISTINCT_NODES", 120), ("IDENTICAL_NODES", 400), ("TENSORS", 40), ("MOST_NODES", 400)):
        monkeypatch.setattr(f"solvent.bench.weights.large_programs.{name}", few)
    monkeypatch.setattr("solvent.bench.weights.disputes.PADDING", 20)
    monkeypatch.setattr("solvent.bench.weights.sortition.LARGEST", 300)
    monkeypatch.setattr("solvent.bench.weights.weighing.MINIMUM_SAMPLES", 1)
    monkeypatch.setattr("solvent.bench.weights.weighing.TREE_SAMPLES", 2)
    monkeypatch.setattr("solvent.bench.weights.weighing.MANY_RUNS", 1)
    monkeypatch.setattr("solvent.bench.weights.weighing.FEW_RUNS", 1)
    monkeypatch.setattr("solvent.bench.weights.shapes.LENGTH", 2048)
    monkeypatch.setattr("solvent.bench.weights.shapes.RUNS", 1)
    monkeypatch.setattr("solvent.bench.weights.weighing.SPINS", 50)
    target = tmp_path / "weights.py"
    source = Path(weights.__file__).read_text(encoding="utf-8")
    target.write_text(source, encoding="utf-8")
    figures = require_document(solvent.bench.weights.table.run(target=target, samples=1, accounts=1200), "weights")
    entries, lacking = figures["entries"], figures["without_case"]
    assert isinstance(entries, dict)
    assert not lacking, f"{lacking}: CONTRIBUTING.md says how to give a call its case"
    assert entries.keys() == weights.CALLS.keys() | {"EXTRINSIC", "PER_BYTE"}
    assert figures["shapes"]
    written = dict[str, object]()
    exec(compile(target.read_text(encoding="utf-8"), "weights.py", "exec"), written)
    calls = written["CALLS"]
    assert isinstance(calls, dict)
    for name, entry in entries.items():
        assert (calls[name] if name in calls else written[name]) == entry["proposed"]


def test_rounding_up_keeps_two_digits() -> None:
    assert [solvent.bench.weights.table.round_up(number) for number in (0, 7, 99, 101, 1_234_567)] == [
        0,
        7,
        99,
        110,
        1_300_000,
    ]


def test_a_percentile_of_few_samples_is_the_largest() -> None:
    assert percentile([3.0, 1.0, 2.0], 99) == 3.0
    assert percentile(list(range(100)), 50) == 50


def test_the_command_lists_every_benchmark() -> None:
    result = CliRunner().invoke(command, ["--help"])
    assert result.exit_code == 0
    for name in ("exact", "disputes", "transfers", "weights"):
        assert name in result.output


def test_the_command_prints_one_json_document(monkeypatch: pytest.MonkeyPatch) -> None:
    report = Report("exact", {"rows": [1]}, ())
    monkeypatch.setattr(solvent.bench.training.exact, "run", lambda quick, progress, device, only: report)
    result = CliRunner().invoke(command, ["exact", "--json"])
    assert json.loads(result.output) == report.to_document()


@pytest.mark.extended
@pytest.mark.thorough
def test_calls_are_measured_over_every_transport() -> None:
    figures = require_document(solvent.bench.network.rpc.run(quick=True, seconds=0.01), "rpc")
    rows = figures["rows"]
    assert isinstance(rows, list)
    assert [row["method"] for row in rows] == list(solvent.bench.network.rpc.METHODS)
    for transport, batch in solvent.bench.network.rpc.MODES:
        assert all(row[f"{transport}_{batch}"]["per_second"] > 0 for row in rows)
    assert figures["heads"]["blocks"] > 0
    assert figures["heads"]["told_share"] > 0
