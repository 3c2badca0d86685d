"""``solvent bench card`` on the card that is made of ordinary code: what it finds, and what it survives."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner
from torch import nn

from solvent.bench.kernels import card, card_cases, card_process, cublas
from solvent.bench.kernels.card_process import CardProcess, CardWorker, TimeUp
from solvent.bench.training import architectures
from solvent.bench.training.architectures import Architecture
from solvent.cli.bench import command
from solvent.ml.exact.cuda import driver
from solvent.ml.exact.instructions import KERNELS
from solvent.ml.training.data import Dataset
from tests.ml.exact import cuda_host
from tests.ml.exact.cuda_host import IMAGE, host_library


@pytest.fixture(autouse=True)
def _host_card(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(driver, "LIBRARY", host_library())
    monkeypatch.setattr(card_process, "SHORTEST_SECONDS", 0.01)


@pytest.mark.extended
def test_every_kernel_is_compared() -> None:
    assert {case.kernel for case in card_cases.all_cases()} == set(KERNELS)


@pytest.mark.extended
def test_faults_of_a_card_are_told_kernel_by_kernel_and_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(card, "CASE_SECONDS", 5.0)
    monkeypatch.setattr(card, "PRODUCTS", ((33, 65, 70),))
    monkeypatch.setattr(card, "ARCHITECTURES", ())
    image = IMAGE + b" wrong:solvent_softmax lost:solvent_layer_norm stuck:solvent_pad"
    lines: list[str] = []
    report = card.run(True, lines.append, tmp_path, CardProcess(200, image))
    rows = {row["kernel"]: row for row in report.figures["kernels"]}
    assert card.faults(report.figures) == ["layer_norm", "pad", "softmax"]
    assert card.describe(rows["softmax"]).startswith("softmax of sizes [100, 70, 20], scalars [1056964608, 1]: output")
    assert card.describe(rows["softmax"]).endswith("1 of 9,600 elements differ")
    assert rows["layer_norm"]["error"] == "CUDA: an illegal memory access was encountered"
    assert rows["pad"]["error"] == "timed out after 5 seconds"
    assert any(line.startswith("pad: pad of sizes") for line in lines)
    (product,) = report.figures["products"]
    assert product["result"] == card.SAME
    assert product["solvent_gflops"] > 0
    assert {table.title for table in report.tables} == {
        "Bit-exactness of the GPU against the CPU",
        "Matmuls on the GPU",
    }
    assert all(len(row) == len(table.columns) for table in report.tables for row in table.rows)
    assert json.loads((tmp_path / "cuda-Host.json").read_text()) == report.to_document()


@pytest.mark.extended
def test_a_product_is_measured_beside_cublas(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    library = tmp_path / "libcublas.so"
    source = Path(cuda_host.__file__).with_name("cublas_host.c")
    subprocess.run(["gcc", "-O1", "-fPIC", "-shared", "-o", str(library), str(source)], check=True, timeout=60)
    worker = CardWorker(IMAGE)
    monkeypatch.setattr(cublas, "find_libraries", lambda name: ["libnothing.so", str(library)])
    found = worker.multiply((7, 20, 33))
    assert found.pop("solvent_s") > 0
    assert found.pop("cublas_s") > 0
    assert found == {"cublas": ""}
    del worker.cublas
    monkeypatch.setattr(cublas, "find_libraries", lambda name: ["libnothing.so"])
    assert "pip install nvidia-cublas-cu12" in worker.multiply((7, 20, 33))["cublas"]


@pytest.mark.extended
def test_a_training_step_is_measured_and_compared(monkeypatch: pytest.MonkeyPatch) -> None:
    samples = {"x": np.ones((8, 5), np.float32), "label": np.zeros(8, np.int32)}
    small = Architecture(
        "small", lambda: nn.Linear(5, 3), lambda: Dataset(samples), nn.functional.cross_entropy,
        architectures.ARCHITECTURES[0].optimizer, 4, 1,
    )  # fmt: skip
    monkeypatch.setattr(architectures, "ARCHITECTURES", (small,))
    found = CardWorker(IMAGE).train("small")
    assert found.pop("card_s") > 0
    assert found.pop("cpu_s") > 0
    assert found == {"difference": None}


@pytest.mark.extended
def test_nothing_is_asked_after_the_time() -> None:
    with CardProcess(0) as process, pytest.raises(TimeUp, match="not tried"):
        process.describe()


@pytest.mark.extended
def test_a_machine_without_a_card_keeps_that_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(driver, "LIBRARY", "libcuda-that-is-not-there.so.1")
    result = CliRunner().invoke(command, ["card", "--keep", str(tmp_path)])
    assert result.exit_code == 1
    assert "no CUDA device: libcuda-that-is-not-there" in result.output
    assert "no CUDA device" in json.loads((tmp_path / "cuda-no-card.json").read_text())["figures"]["error"]
