"""The GPU benchmark's report, built from given results."""

from __future__ import annotations

from solvent.bench.kernels import gpu
from solvent.bench.kernels.gpu_process import GpuProcess


def test_the_report_names_what_the_time_limit_left_unchecked() -> None:
    training = [{"model": "small", "result": gpu.SAME}]
    figures: gpu.Row = {"card": {}, "kernels": [], "products": [], "training": training, "counts": None}
    assert not gpu._report(figures, None).remarks
    with GpuProcess(0) as process:
        figures["products"].append(gpu.measure_matmul(process, (2, 3, 4)))
        training.append(gpu.measure_training(process, "large"))
    assert not gpu.faults(figures)
    remark = "Time ran out, so these were NOT checked against the CPU: matmul [2, 3, 4], large."
    assert remark in gpu._report(figures, None).remarks
