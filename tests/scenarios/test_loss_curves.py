"""The loss of every step travels with the proof, whatever happened to the heartbeats or the solver."""

from __future__ import annotations

import json
import struct
from contextlib import nullcontext
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.task import losses as command
from solvent.errors import BadArgument
from solvent.following import fetch_losses
from solvent.ml.training.checkpoints.loss_log import LOSS_FILE, LossLog
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.solving.training import initial_state
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.curves import UNKNOWN_LOSS
from tests.runtime.market import market as pallets
from tests.scenarios.market import Market
from tests.scenarios.tiny import INTERVAL, STEPS, tiny_task


class Killed(BaseException):
    """Stands for SIGKILL: nothing catches it."""


def test_the_curve_is_complete_after_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    market, advance = Market(tmp_path), StepRunner.advance
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    name = market.submit(tiny_task())

    def die_in_step(runner: StepRunner, step: int) -> object:
        if step == INTERVAL + 2:
            raise Killed
        return advance(runner, step)

    with monkeypatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        patch.setattr(StepRunner, "advance", die_in_step)
        market.run_until(name, "settled")
    solver = market.solver("//Solver1")
    materials = solver.inputs_of(name, market.run_until(name, "proved", "auditing"))
    materials.trainer.load(initial_state(materials))
    expected = {step + 1: materials.trainer.advance(step)["loss"].item() for step in range(STEPS)}
    assert fetch_losses(market.chain, name) == expected
    assert fetch_losses(market.chain, name.hex()) == expected
    assert fetch_losses(market.chain, "0x" + name.hex()) == expected
    with pytest.raises(BadArgument, match="not a task id"):
        fetch_losses(market.chain, "mnist")

    monkeypatch.setattr(command, "Client", lambda url: nullcontext(market.chain))
    shown = CliRunner().invoke(command.losses, [name.hex()]).output.splitlines()
    assert shown[:2] == ["step,loss", f"1,{expected[1]:.9g}"]
    plotted = CliRunner().invoke(command.losses, [name.hex(), "--json", "--plot", str(tmp_path / "loss.svg")])
    assert json.loads(plotted.output)[-1] == {"step": STEPS, "loss": expected[STEPS]}
    assert "<polyline" in (tmp_path / "loss.svg").read_text()


@pytest.mark.parametrize("blob", [None, b"short", bytes(4 * STEPS + 4)])
def test_heartbeats_stand_in_for_a_curve_that_is_gone_or_malformed(tmp_path: Path, blob: bytes | None) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    name = market.submit(tiny_task())
    market.run_until(name, "proved", "auditing")
    root = market.chain.read(tasks.CURVES, name)
    market.chain.blobs.pop(root) if blob is None else market.chain.blobs.update({root: blob})
    points = [{"attempt": attempt, "step": 1, "loss": attempt} for attempt in (1, 0)]
    market.chain.call = lambda method, task: points
    assert fetch_losses(market.chain, name) == {1: 1.0}


def test_a_log_drops_steps_that_are_trained_again_and_marks_those_that_it_missed(tmp_path: Path) -> None:
    log = LossLog(tmp_path, 2)  # as in a folder that an earlier release wrote
    log.extend([5.0, 6.0])
    log.flush()
    LossLog(tmp_path, 3)
    assert (tmp_path / LOSS_FILE).read_bytes() == 2 * UNKNOWN_LOSS + struct.pack("<f", 5.0)


def test_only_the_solver_attaches_losses_and_they_go_with_its_attempt() -> None:
    market = pallets.Market(solvers=1).to_assigned()
    call = tasks.AttachLosses(market.task, bytes(32))
    market.reject(market.solver, call, "WrongStatus")
    market.submit(market.solver, tasks.Accept(market.task))
    market.reject(pallets.SUBMITTER, call, "NotTheSolver")
    market.submit(market.solver, call)
    assert tasks.CURVES.get(market.state, market.task) == bytes(32)
    market.until("pooled")
    assert tasks.CURVES.get(market.state, market.task) is None
