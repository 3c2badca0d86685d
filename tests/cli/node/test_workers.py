"""``solvent dev --workers``: a chain with all that a newcomer's task needs, in one command."""

from __future__ import annotations

import signal

import pytest

from tests.support.node import dev_process


@pytest.mark.thorough
@pytest.mark.extended
def test_one_command_runs_a_chain_with_its_workers_and_ctrl_c_ends_them_all() -> None:
    with dev_process("--tmp", "--workers", "--no-prometheus") as (process, _):
        assert process.stdout is not None
        lines: list[str] = []
        while sum(" registered " in line for line in lines) < 2 or not any("whistleblower" in line for line in lines):
            lines.append(process.stdout.readline())
            assert lines[-1], "".join(lines)
        process.send_signal(signal.SIGINT)
        rest = process.stdout.read()  # ends when the last process that writes there has
        assert process.wait() == 0
    for role in ("solver", "verifier", "whistleblower"):
        assert any(role in line and "stopped" in line for line in rest.splitlines()), rest
    assert "solver        paused" in rest  # the node still answered
    for role in ("solver", "verifier", "whistleblower"):
        assert f"It is safe to switch off this {role}: " in rest
