"""What ``solvent task train --parallel`` says and does, on a market in this process."""

from __future__ import annotations

import re
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from solvent.amounts import format_amount
from solvent.bench.market.shards import HONEST, REQUEST, SOURCE, VERIFIERS
from solvent.cli.task.parallel import Wishes, continues_shards, train_in_shards
from solvent.cli.task.watch import TaskBars
from solvent.client import Client
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.submitter import Submitter
from solvent.ml.submitter.errors import TooDear, WrongRequest
from solvent.ml.submitter.parts import Rule
from solvent.ml.submitter.snapshots import find_tasks, take_snapshot
from solvent.ml.submitter.stacking import Start
from solvent.ml.submitter.training import paid_for
from solvent.ml.workloads import workload
from solvent.ml.workloads.together import Division, open_workload, train_together
from solvent.ml.workloads.workload import Round
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups
from solvent.runtime.parameters import TOKEN
from tests.scenarios.market import BALANCE, SUBMITTER
from tests.scenarios.test_workloads import DirectStage
from tests.support.chain import account

pytestmark = pytest.mark.extended


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> DirectStage:
    """Honest workers, who take their turns while the submitter waits."""
    stage = DirectStage(tmp_path / "people")
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(workload, "time", SimpleNamespace(sleep=lambda _: stage.turn(), monotonic=time.monotonic))
    return stage


def test_one_trainer_begins_and_the_same_command_goes_on(
    tmp_path: Path, stage: DirectStage, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "model.py"
    file.write_text(SOURCE)
    division, wishes = Division(4, 2, "momentum", 40), Wishes(None, True, tmp_path / "model.safetensors", False)
    with Submitter(SUBMITTER, cast(Client, stage.market.chain)) as me:
        train_in_shards(me, file, division, REQUEST, Rule(), wishes, ())
        said = " ".join(capsys.readouterr().out.split())
        assert "One trainer does the first 2 steps, with the whole batch" in said
        assert "4 shards train 38 steps each, on batches of 5 of their own samples, and are merged 2 times with" in said
        assert re.search(r"One trainer has done the first 2 steps .* Round 1 is merged .* Round 2 is merged", said)
        assert wishes.out.exists()
        tasks = find_tasks(me.client)
        assert len(tasks) == 1 + 4 + 4 + 1
        calls = BALANCE - stage.market.wealth(SUBMITTER) - sum(paid_for(task) for _, task in tasks)
        (foretold,) = re.findall(r"costs up to ([\d.]+) SOLV in fees", said)
        assert calls <= float(foretold) * TOKEN < 1.5 * calls
        assert f"and {format_amount(calls)} in fees" in said
        first, task = tasks[-1]
        with TaskBars(["shard 1"], 40, is_quiet=True) as bars:
            bars.show("shard 1", take_snapshot(me.client, first))
            assert bars.progress.tasks[0].fields["cost"] == format_amount(paid_for(task))
        begun, rounds = replace(REQUEST, start=Start(continues=first)), list[Round]()
        train_in_shards(me, file, division, begun, Rule(), wishes, ())
        trained = train_together(me, str(file), division, request=begun, tell=rounds.append)
        assert len(find_tasks(me.client)) == len(tasks), "nothing is trained or paid for twice"
        assert (trained.name, [one.number for one in rounds]) == (tasks[0][0], [2]), "the same from a program"
        assert trained.accuracy() == rounds[0].score.accuracy
        with pytest.raises(TooDear, match="more than `max_fee`"):
            train_together(me, file, division, request=REQUEST, max_fee=10)
        assert len(find_tasks(me.client)) == len(tasks)
        assert len(list((tmp_path / "home/solvent/workloads").iterdir())) == 1, "nothing stays of what was too dear"


def test_who_goes_on_without_the_options_keeps_readers_division_and_bound(tmp_path: Path, stage: DirectStage) -> None:
    def interrupt(_: Round) -> None:
        raise KeyboardInterrupt

    file, readers = tmp_path / "model.py", tuple(to_ss58(account(f"//{name}")) for name in (*HONEST, *VERIFIERS))
    file.write_text(SOURCE + "MAPPED = True")
    with Submitter(SUBMITTER, cast(Client, stage.market.chain)) as me:
        closed, division = replace(REQUEST, readers=readers), Division(2, 2, "mean", 4, 8)
        with pytest.raises(KeyboardInterrupt):
            train_together(me, file, division, request=closed, max_fee=50 * TOKEN, tell=interrupt)
        bare = replace(REQUEST, start=Start(continues=find_tasks(me.client)[0][0]))
        assert continues_shards(bare)
        with open_workload(me, file, Division(), bare) as found:
            assert found.purse.most == 50 * TOKEN
        with pytest.raises(WrongRequest, match="began with 2 rounds, and cannot go on with 3"):
            train_together(me, file, Division(rounds=3), request=bare)
        trained = train_together(me, file, request=bare)
        assert [groups.is_closed(stage.state, name) for name, _ in find_tasks(me.client)] == [True] * 5
        assert trained.model()["0.weight"].shape == (8, 6), "the last merge has what stayed at home"
