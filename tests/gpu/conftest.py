"""Tests that need NVRTC, NVIDIA's disassembler and a C++ compiler, but no GPU: `make test-gpu`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from solvent.ml.exact import devices, selftest
from solvent.ml.exact.cuda import driver
from solvent.ml.exact.cuda.machine import CudaBackend
from tests.gpu.stand_in import CAPABILITY, StandIn


@pytest.fixture
def gpu(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Iterator[StandIn]:
    """A new stand-in with two GPUs, which `open_backend` opens. They count as self-tested."""
    stand_in = StandIn(tmp_path_factory.mktemp("gpu"))
    monkeypatch.setattr(driver, "LIBRARY", str(stand_in.library))
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    names = {f"cuda:{number} Stand-in sm_{CAPABILITY}" for number in range(2)}
    monkeypatch.setattr(selftest, "_passed", selftest._passed | names)
    devices._card.cache_clear()
    yield stand_in
    devices._card.cache_clear()


@pytest.fixture
def backend(gpu: StandIn) -> CudaBackend:
    """The first GPU of the stand-in."""
    found = devices.open_backend("cuda")
    assert isinstance(found, CudaBackend)
    return found
