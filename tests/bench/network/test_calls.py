"""The benchmark of workers' calls."""

from __future__ import annotations

import pytest

from solvent.bench.network import calls


@pytest.mark.slow
def test_a_task_takes_a_solver_and_a_verifier_a_few_dozen_calls() -> None:
    figures = calls.run(quick=True).figures
    assert figures["this"]["by_method"]["author_submitExtrinsic"] >= 7 * figures["tasks"]
    assert figures["this"]["calls"] < 60 * figures["tasks"]
