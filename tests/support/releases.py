"""What a later release may change, done to today's code."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from solvent.ml.submitter import Request
from solvent.ml.training import compiler_version


@dataclass(frozen=True)
class LaterRequest(Request):
    """A request with one more field."""

    priority: int = 0


def raise_compiler_version(monkeypatch: pytest.MonkeyPatch) -> None:
    """Become a release that may read a script otherwise. A test imitates that by changing its script."""
    monkeypatch.setattr(compiler_version, "CURRENT", compiler_version.CURRENT + 1)


def change_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make other programs that compute the same bits: element-wise operations are no longer fused."""
    monkeypatch.setattr("solvent.ml.capture.graph.builder.fuse", lambda draft: None)
    monkeypatch.setattr("solvent.ml.submitter.train_call.reuse.fingerprint.COMPILER", ("ml/capture/graph/builder.py",))
