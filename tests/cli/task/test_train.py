"""``solvent task train``: parts are paid one by one until the model is good enough, and never twice."""

from __future__ import annotations

import json
import math
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner, Result

from solvent.bench.market.shard_faults import TurnTakingClient
from solvent.cli.task.main import command
from solvent.cli.task.run_steps import explaining_resume
from solvent.client import Client
from solvent.ml.submitter import run
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.engine import pay_once
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.tasks import snapshots
from solvent.ml.submitter.tasks.snapshots import Snapshot
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import RECORD_FILE, Bundle
from solvent.runtime.codec import encode, replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, groups, tasks
from tests.scenarios.market import SUBMITTER, Market, support_own_runtime
from tests.support.chain import account
from tests.support.task_sources import TASK_IN_PARTS

POLL_TASK = snapshots.poll_task


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("training")
    (folder / "model.py").write_text(TASK_IN_PARTS)
    return capture(folder / "model.py", folder / "out")


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Market:
    market = Market(tmp_path_factory.mktemp("market"))
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    return market


@pytest.fixture
def market(shared: Market, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Market:
    """The commands talk to a chain in this process, whose workers get their turns while a command waits."""
    monkeypatch.setattr("solvent.cli.task.train.Client", lambda url: TurnTakingClient(shared.chain))
    monkeypatch.setattr(run, "Client", lambda url: TurnTakingClient(shared.chain))
    support_own_runtime(monkeypatch)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    wait_by(monkeypatch, shared, lambda name: shared.run_until(name, "settled"))
    return shared


def wait_by(monkeypatch: pytest.MonkeyPatch, market: Market, wait: Callable[[bytes], object]) -> None:
    """What happens while the command follows a task."""

    def poll_task(client: Client, name: bytes) -> Snapshot | None:
        if market.task(name).status not in tasks.OVER:
            wait(name)
        return POLL_TASK(client, name)

    monkeypatch.setattr(snapshots, "poll_task", poll_task)


def train(bundle: Bundle, *arguments: object) -> Result:
    options = ["--from", SUBMITTER, "--yes", "--json", *map(str, arguments)]
    return CliRunner().invoke(command, ["train", str(bundle.folder), *options])


def document(result: Result) -> Any:
    assert result.exit_code == 0, result.output + str(result.exception)
    return json.loads(result.stdout)


def count_tasks(market: Market) -> int:
    return len(market.chain.items(tasks.TASKS))


def paid_for(market: Market, *names: bytes) -> int:
    """What others have got out of tasks' escrows."""
    payments = [entry for name in names for entry in market.payments(name).items()]
    return sum(amount for (_, role), amount in payments if role != "refund")


@pytest.mark.extended
def test_training_ends_when_the_model_is_good_enough_and_pays_for_those_parts_only(
    market: Market, bundle: Bundle
) -> None:
    known = count_tasks(market)
    outcome = document(train(bundle, "--part", 2, "--stop-at", 0.9))
    assert (outcome["reached"], outcome["step"], outcome["steps"]) == (True, 4, 8)
    assert [part["accuracy"] for part in outcome["parts"]] == [0, 1]
    assert count_tasks(market) == known + 2
    assert int(outcome["paid"]) == paid_for(market, *(bytes.fromhex(part["task"][2:]) for part in outcome["parts"])) > 0
    assert int(outcome["not_needed"]) > int(outcome["paid"]) / 2
    assert Path(outcome["model"]).stat().st_size > 24


@pytest.mark.extended
def test_parts_are_private_and_their_readers_are_printed_first(market: Market, bundle: Bundle) -> None:
    known = {name for name, _ in market.chain.items(tasks.TASKS)}
    readers = [option for who in ("//Solver1", "//Verifier1") for option in ("--for", to_ss58(account(who)))]
    common = ["train", str(bundle.folder), "--part", "2", "--stop-at", "0.9", "--from", SUBMITTER, "--yes"]
    outcome = CliRunner().invoke(command, [*common, *readers])
    assert outcome.exit_code == 0, outcome.output
    assert "You and 2 allowlisted workers can read the data and the trained model" in " ".join(outcome.stdout.split())
    parts = {name for name, _ in market.chain.items(tasks.TASKS)} - known
    assert len(parts) == 2
    assert all(market.chain.read(groups.READERS, name) for name in parts)
    refused = CliRunner().invoke(command, [*common, "--for", "others"])
    assert "--for is 'others', and the chain has no group of that name" in " ".join(refused.output.split())
    runs = list_runs().keys()
    public = CliRunner().invoke(command, [*common, "--fine-tune", min(parts).hex()])
    assert (public.exit_code, list_runs().keys()) == (2, runs), "a run that can never go on was kept"
    assert "give --for" in " ".join(public.output.split())


@pytest.mark.extended
def test_an_interrupted_training_resumes_with_the_command_that_it_names(
    market: Market, bundle: Bundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    known, waited = count_tasks(market), list[bytes]()

    def interrupt(name: bytes) -> None:
        waited.append(name)
        if len(waited) == 2:
            raise KeyboardInterrupt
        market.run_until(name, "settled")

    wait_by(monkeypatch, market, interrupt)
    stopped = train(bundle, "--part", 2, "--stop-at", 0.9)
    assert stopped.exit_code == 130
    again = shlex.split(stopped.stderr.splitlines()[-1])
    assert again[:3] == ["solvent", "task", "resume"]
    resumed = document(CliRunner().invoke(command, [*again[2:], "--json"]))
    assert (resumed["reached"], [one["task"] for one in resumed["parts"]]) == (
        True,
        ["0x" + x.hex() for x in waited[:2]],
    )
    options = ("--part", 2, "--stop-at", 0.9, "--continue", "0x" + waited[1].hex())
    outcome = document(train(bundle, *options))
    assert (outcome["reached"], outcome["step"], len(outcome["parts"])) == (True, 4, 1)
    assert int(outcome["paid"]) == paid_for(market, *waited[:2]), "the part before the interruption counts"
    assert count_tasks(market) == known + 2, "the part in training was waited for, not submitted again"
    assert document(train(bundle, *options))["task"] == outcome["task"]
    assert count_tasks(market) == known + 2, "nor does a good model cost anything more"


@pytest.mark.parametrize("is_late", [False, True])
def test_an_interrupted_submission_prints_how_to_avoid_paying_twice(
    market: Market, bundle: Bundle, monkeypatch: pytest.MonkeyPatch, is_late: bool
) -> None:
    known = count_tasks(market)

    def submit(*arguments: Any, **options: Any) -> bytes:
        if is_late:
            submit_bundle(*arguments, **options)
        raise KeyboardInterrupt

    with monkeypatch.context() as patches:
        patches.setattr(pay_once, "submit_bundle", submit)
        stopped = train(bundle, "--part", 2, "--stop-at", 0)
    again = shlex.split(stopped.stderr.splitlines()[-1])
    assert document(CliRunner().invoke(command, [*again[2:], "--json"]))["reached"]
    assert count_tasks(market) == known + 1


@pytest.mark.extended
def test_a_target_that_is_never_reached_ends_with_the_schedule(market: Market, bundle: Bundle) -> None:
    outcome = document(train(bundle, "--part", 1, "--until", 2, "--stop-at", 0.9))
    assert (outcome["reached"], outcome["step"], outcome["accuracy"], outcome["not_needed"]) == (False, 2, 0, "0")
    assert len(outcome["parts"]) == 2


@pytest.mark.extended
def test_after_a_failed_part_the_printed_command_trains_it_again(
    market: Market, bundle: Bundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    waited = list[bytes]()

    def cancel(name: bytes) -> None:
        waited.append(name)
        if len(waited) == 2:
            market.chain.chain.submit(SUBMITTER, tasks.Cancel(name))
        else:
            market.run_until(name, "settled")

    wait_by(monkeypatch, market, cancel)
    broken = train(bundle, "--part", 2, "--stop-below", 0.6)
    assert (broken.exit_code, "cancelled" in broken.stderr) == (1, True)
    assert not balances.held(market.chain.chain.state, account(SUBMITTER), tasks.escrow_reason(waited[1]))
    again = shlex.split(broken.stderr.splitlines()[-1])
    outcome = document(CliRunner().invoke(command, [*again[2:], "--json"]))  # the reserve covers the lost listing fee
    assert (outcome["reached"], outcome["step"], len(outcome["parts"])) == (True, 4, 2)
    assert outcome["loss"] < 0.6


def test_an_unmeasurable_or_too_expensive_training_is_refused_before_payment(
    market: Market, tmp_path: Path, bundle: Bundle
) -> None:
    known = count_tasks(market)
    shutil.copytree(bundle.folder, tmp_path / "untested")
    (tmp_path / "untested" / RECORD_FILE).write_bytes(encode(replace(bundle.record, test_samples=0)))
    other = Bundle.open(tmp_path / "untested")
    for case, arguments, reason in (
        (other, ("--stop-at", 0.9), "class labels"),
        (other, ("--stop-below", 0.9), "0 samples in it, and batches of 5"),
        (bundle, ("--budget", "0.000000001"), "more than --budget"),
    ):
        refused = train(case, *arguments)
        assert (refused.exit_code, reason in refused.stderr) == (1, True), refused.output
    assert count_tasks(market) == known


def test_a_part_that_became_more_expensive_than_agreed_is_not_submitted(
    market: Market, bundle: Bundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    known = count_tasks(market)
    monkeypatch.setattr("solvent.ml.submitter.engine.quote.Quote.total", 1)
    monkeypatch.setattr("solvent.ml.submitter.launch.cost_cap.estimate_reserve", lambda run, quote: 0)
    refused = train(bundle, "--part", 2)
    assert (refused.exit_code, "the next task may cost" in refused.stderr) == (1, True)
    assert count_tasks(market) == known


def test_the_held_out_loss_of_an_uninformed_model_is_the_entropy_of_its_classes(bundle: Bundle) -> None:
    assert bundle.held_out_loss(bundle.blank_state()) == pytest.approx(math.log(2))


@pytest.mark.parametrize("secret", ["legal winner thank", "//Alice///password", "0x" + "12" * 32])
def test_the_command_that_resumes_hides_secrets(secret: str, capsys: pytest.CaptureFixture[str]) -> None:
    named: Any = SimpleNamespace(name="a b")
    with pytest.raises(SystemExit, match="130"), explaining_resume(named, secret):
        raise KeyboardInterrupt
    assert capsys.readouterr().err.endswith("solvent task resume 'a b' --from SECRET\n")
