"""Sets of tasks on a chain: shards that are merged, going on after an interruption, and variants that are compared."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent import Run, Shards, Sweep
from solvent.cli.root import solvent
from solvent.ml.submitter import Request, Submitter
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.tasks.snapshots import find_tasks
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups, proofs
from tests.ml.submitter.honest_market import open_market
from tests.scenarios.market import SUBMITTER
from tests.support.chain import account, secret_key_of
from tests.support.task_sources import NOTEBOOK_TASK


@pytest.mark.thorough
@pytest.mark.story
def test_several_train_one_model_and_the_chain_knows_what_it_was_made_of(
    me: Submitter, url: str, tmp_path: Path
) -> None:
    """For chosen workers alone, who merge what nobody else can read."""
    file, out = tmp_path / "shared.py", tmp_path / "model.safetensors"
    file.write_text(NOTEBOOK_TASK)
    sizes = (
        "--parallel",
        "2",
        "--rounds",
        "2",
        "--steps",
        "30",
        "--audits",
        "1",
        "--yes",
        "--json",
        "--merge",
        "momentum",
    )
    readers = [option for who in ("//Solver", "//Verifier") for option in ("--for", to_ss58(account(who)))]
    common = ("task", "train", str(file), *sizes, *readers, "--from", "//Submitter", "--url", url, "--out", str(out))
    done = CliRunner().invoke(solvent, common, catch_exceptions=False)
    assert done.exit_code == 0, done.output
    report = json.loads(done.stdout)
    assert [(one["round"], one["merged"]) for one in report["rounds"]] == [(0, [1]), (1, [1, 2]), (2, [1, 2])]
    assert out.stat().st_size > 0
    merged = bytes.fromhex(report["task"][2:])
    assert me.client.read(groups.READERS, merged) is not None
    origins = me.client.read(proofs.ORIGINS, merged)
    assert ["0x" + origin.base.hex() for origin in origins] == report["rounds"][2]["tasks"]
    again = CliRunner().invoke(
        solvent, (*common, "--continue", report["rounds"][0]["tasks"][0]), catch_exceptions=False
    )
    assert json.loads(again.stdout)["task"] == report["task"], "nothing is trained or paid for twice"
    folder = str(tmp_path / "certified")
    CliRunner().invoke(solvent, ("task", "result", report["task"], "--folder", folder, "--url", url))
    options = ("--url", url, "--accept", "development", "--task", str(file), "--replay", "all", "--verbose")
    checked = CliRunner().invoke(solvent, ("verify", folder, *options))
    assert "certified program, data and merge of every shard" in checked.stdout, checked.output
    assert "gave these weights bit for bit. So nothing is assumed about the workers" in checked.stdout


KILLED_OVER_A_SHARD = """
import os, signal
from solvent.cli.main import main
from solvent.client import Client
wait = Client.wait
def wait_and_die(client, *arguments):
    outcome = wait(client, *arguments)
    if any(name == "Submitted" for _, name, _ in outcome.events):
        os.kill(os.getpid(), signal.SIGKILL)
    return outcome
Client.wait = wait_and_die
main()
"""


@pytest.mark.story
@pytest.mark.thorough
def test_a_shard_that_was_submitted_by_a_killed_program_is_not_paid_for_again(
    me: Submitter, url: str, tmp_path: Path
) -> None:
    file, before = tmp_path / "shared.py", dict(find_tasks(me.client))
    file.write_text(NOTEBOOK_TASK)
    sizes = ("--parallel", "2", "--rounds", "1", "--steps", "20", "--merge", "mean", "--audits", "1", "--yes", "--json")
    places = ("--from", "//Submitter", "--url", url, "--out", str(tmp_path / "model.safetensors"))
    command = ("task", "train", str(file), *sizes, *places)
    killed = subprocess.run([sys.executable, "-c", KILLED_OVER_A_SHARD, *command], capture_output=True, check=False)
    assert killed.returncode == -signal.SIGKILL, killed.stderr.decode()
    (paid,) = dict(find_tasks(me.client)).keys() - before.keys()
    done = CliRunner().invoke(solvent, (*command, "--continue", "0x" + paid.hex()), catch_exceptions=False)
    (only,) = json.loads(done.stdout)["rounds"]
    assert "0x" + paid.hex() in only["tasks"]
    assert len(dict(find_tasks(me.client)).keys() - before.keys()) == 3, "two shards, and their merge"


@pytest.mark.extended
def test_the_price_covers_every_round(tmp_path: Path) -> None:
    (tmp_path / "shared.py").write_text(NOTEBOOK_TASK)
    client = open_market(tmp_path)
    run = Run.create(
        secret_key_of(SUBMITTER), client, tmp_path / "shared.py", Shards(2, 5, "mean"), Request(audits=1), steps=30
    )
    fees = [one[0].offer.estimate for one in run.quote.rounds]
    assert len(fees) == 6
    assert len({one.escrow for one in fees[1:5]}) == 1, "all but the first begin with a merge"
    assert fees[5].escrow < fees[1].escrow, "the last merge trains nothing"


@pytest.mark.story
def test_of_several_learning_rates_the_best_continues(me: Submitter, url: str, tmp_path: Path) -> None:
    file, out = tmp_path / "compared.py", tmp_path / "best.safetensors"
    file.write_text(NOTEBOOK_TASK)
    sizes = ("--set", "lr=0.05,0.000001", "--steps", "200", "--audits", "1", "--yes", "--json")
    sizes += ("--seed", "1")  # some initial weights classify these samples perfectly, untrained
    done = CliRunner().invoke(
        solvent,
        ("task", "sweep", str(file), *sizes, "--from", "//Submitter", "--url", url, "--out", str(out)),
        catch_exceptions=False,
    )
    assert done.exit_code == 0, done.output
    report = json.loads(done.stdout)
    assert report["best"] == ["lr=0.05"]
    assert [len(one["scores"]) for one in report["variants"]] == [2, 1], "the worse one was given up half way"
    assert out.exists()
    assert "lr=0.05" in out.with_suffix(".svg").read_text()
    assert len({task.spec.seed for _, task in find_tasks(me.client)[:3]}) == 1, "all began with the same weights"


def test_choices_are_combined() -> None:
    assert list(Sweep.parse(["lr=1,2", "BATCH_SIZE=8,16"]).variants.values()) == [
        ("lr=1", "BATCH_SIZE=8"),
        ("lr=1", "BATCH_SIZE=16"),
        ("lr=2", "BATCH_SIZE=8"),
        ("lr=2", "BATCH_SIZE=16"),
    ]
    for wrong, message in ((["lr"], "'lr' is not of the form NAME=VALUE,VALUE"), (["lr=1"], "1 variants: 2 to 64")):
        with pytest.raises(InvalidRequest, match=message):
            Sweep.parse(wrong)
