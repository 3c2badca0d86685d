"""What ``solvent task train --parallel`` prints and does, on a market in this process."""

from __future__ import annotations

import gc
import re
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest
from click.testing import CliRunner

from solvent.amounts import show_amount
from solvent.bench.market.shard_faults import HONEST, REQUEST, SOURCE, VERIFIERS, TurnTakingClient
from solvent.cli.task.main import command
from solvent.client import Client
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter import Submitter
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.plan import NEVER
from solvent.ml.submitter.pricing.costs import paid_for
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.snapshots import find_tasks
from solvent.ml.workloads.resuming import resume_shards
from solvent.ml.workloads.shards import Shards
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups
from solvent.runtime.parameters import TOKEN
from tests.scenarios.direct_stages import DirectStage
from tests.scenarios.market import BALANCE, SUBMITTER, support_own_runtime
from tests.support.chain import account

pytestmark = pytest.mark.extended


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> DirectStage:
    """Honest workers, who take their turns while the submitter waits."""
    support_own_runtime(monkeypatch)
    stage = DirectStage(tmp_path / "people")
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    for module in ("train", "list"):
        monkeypatch.setattr(
            f"solvent.cli.task.{module}.Client", lambda url: TurnTakingClient(stage.market.chain, stage.turn)
        )
    return stage


@pytest.mark.thorough
def test_a_single_trainer_begins_and_the_same_command_resumes(tmp_path: Path, stage: DirectStage) -> None:
    file = tmp_path / "model.py"
    file.write_text(SOURCE)
    out = tmp_path / "model.safetensors"
    typed = ["train", str(file), "--parallel", "4", "--rounds", "2", "--merge", "momentum", "--steps", "40"]
    typed += ["--price-limit", "100", "--from", SUBMITTER, "--yes", "--out", str(out)]
    with Submitter(SUBMITTER, cast(Client, TurnTakingClient(stage.market.chain, stage.turn))) as me:
        output = " ".join(CliRunner().invoke(command, typed, catch_exceptions=False).output.split())
        assert "A single solver trains the first 2 steps, with the whole batch" in output
        assert (
            "4 shards train 38 steps each, on batches of 5 of their own samples, and are merged 2 times with" in output
        )
        assert re.search(
            r"Finished the start .* Finished round 1 .* Finished round 2 .* Finished the last merge", output
        )
        assert out.exists()
        tasks = find_tasks(me.client)
        assert len(tasks) == 1 + 4 + 4 + 1
        calls = BALANCE - stage.market.wealth(SUBMITTER) - sum(paid_for(task) for _, task in tasks)
        (foretold,) = re.findall(r"costs up to ([\d.]+) SOLV in fees", output)
        assert calls <= float(foretold) * TOKEN < 1.5 * calls
        assert f"and {show_amount(calls)} in fees" in output
        first, listed = tasks[-1][0], " ".join(CliRunner().invoke(command, ["list"]).output.split())
        assert "model Shards finished 10" in listed
        assert CliRunner().invoke(command, [*typed, "--continue", "0x" + first.hex()]).exit_code == 0
        run = Run.open("model", me.seed, me.client)
        rounds, trained = list(run.rounds()), run.result()
        assert len(find_tasks(me.client)) == len(tasks), "nothing is trained or paid for twice"
        assert (trained.name, rounds) == (tasks[0][0], []), "the same from a program"
        assert f"test accuracy {trained.accuracy():.2%}" in output.split("Finished round 2")[1].split("Submitted")[0]
        assert "more than --budget" in CliRunner().invoke(command, [*typed, "--budget", "0.00000001"]).output
        assert len(find_tasks(me.client)) == len(tasks)
        gc.collect()
        assert len(list((tmp_path / "home/solvent/runs").iterdir())) == 1, "nothing stays of what was too dear"


@pytest.mark.thorough
def test_resuming_without_the_options_keeps_readers_shards_and_budget(tmp_path: Path, stage: DirectStage) -> None:
    file, readers = tmp_path / "model.py", tuple(to_ss58(account(f"//{name}")) for name in (*HONEST, *VERIFIERS))
    file.write_text(SOURCE + "MAPPED = True")
    with Submitter(SUBMITTER, cast(Client, TurnTakingClient(stage.market.chain, stage.turn))) as me:
        private = replace(REQUEST, readers=readers)
        begun = Run.create(me.seed, me.client, file, Shards(2, 2, "mean"), private, steps=4, batch_size=8)
        begun.start(50 * TOKEN)
        next(begun.rounds())
        bare = replace(REQUEST, start=Start(continues=find_tasks(me.client)[0][0]))
        with pytest.raises(InvalidRequest, match="2 rounds, and cannot resume with 3"):
            resume_shards(me.seed, me.client, {"rounds": 3}, NEVER, bare, budget=None)
        resumed = resume_shards(me.seed, me.client, {}, NEVER, bare, budget=None)
        assert resumed is not None
        trained = resumed.result()
        assert [run.limit for run in list_runs().values()] == [50 * TOKEN]
        assert [groups.is_private(stage.state, name) for name, _ in find_tasks(me.client)] == [True] * 5
        assert trained.model()["0.weight"].shape == (8, 6), "the last merge has what stayed at home"
