"""A pytest plugin that records every machine of the native kernels, for `probes.replay_recording`.

The tests compare those kernels with their definitions, so the recording has the right bits.
"""

from __future__ import annotations

import os
import pickle
import weakref
from functools import partialmethod
from hashlib import blake2b
from pathlib import Path

import pytest

from solvent.ml.exact import kernels
from tests.web.engine.probes import digest_result

_saved: set[bytes] = set()


def _save(path: Path, test: str, opening: bytes, calls: list) -> None:
    content = pickle.dumps((opening, calls))
    if (key := blake2b(content).digest()) not in _saved:  # tests repeat a case with more threads
        _saved.add(key)
        with path.open("ab") as file:
            file.writelines([pickle.dumps(test), content])


class RecordingMachine(kernels.CpuMachine):
    path: Path

    def __init__(self, backend, placement, types, block) -> None:
        super().__init__(backend, placement, types, block)
        self._calls = []
        test = os.environ.get("PYTEST_CURRENT_TEST", "collection")
        weakref.finalize(self, _save, self.path, test, pickle.dumps((placement, types)), self._calls)

    def _record(self, method: str, *arguments):
        result = getattr(super(), method)(*arguments)
        self._calls.append((method, pickle.dumps(arguments), digest_result(self, result)))
        return result

    write = partialmethod(_record, "write")
    write_bytes = partialmethod(_record, "write_bytes")
    run = partialmethod(_record, "run")
    read = partialmethod(_record, "read")
    read_bytes = partialmethod(_record, "read_bytes")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--recording", type=Path)


def pytest_configure(config: pytest.Config) -> None:
    RecordingMachine.path = config.getoption("recording")
    kernels.CpuMachine = RecordingMachine
    kernels.INSTRUCTION_SETS = kernels.INSTRUCTION_SETS[:1]
