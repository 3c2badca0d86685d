"""What a later release may change, done to today's code."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from solvent.ml.submitter import Request


@dataclass(frozen=True)
class LaterRequest(Request):
    """A request with one more field."""

    priority: int = 0


def change_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make other programs that compute the same bits: element-wise operations are no longer fused."""
    monkeypatch.setattr("solvent.ml.capture.graph.builder.fuse", lambda draft: None)
    monkeypatch.setattr("solvent.ml.submitter.train_call.reuse.fingerprint.COMPILER", ("ml/capture/graph/builder.py",))
