"""`Run` with every plan, on a market in this process: it survives kills and outages, and keeps to its budget."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import closing, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import Any, NoReturn, cast
from unittest.mock import Mock

import pytest
import torch

import solvent
from solvent import Parts, Rule, Run, Shards, Single, Sweep
from solvent.bench.market.shard_faults import REQUEST, SOURCE
from solvent.client import Outcome
from solvent.errors import BlobFailed, NodeUnreachable, RpcFailed, UnknownTask
from solvent.machine.directories import data_path
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.submitter import retry
from solvent.ml.submitter.accounting.budget import Budget
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, Journal
from solvent.ml.submitter.accounting.task_names import find_task, read_note, write_note
from solvent.ml.submitter.engine import collector
from solvent.ml.submitter.engine.builder import Compile
from solvent.ml.submitter.errors import BudgetExceeded, ChainRefused, InvalidRequest, NoResult, PartFailed, RunBusy
from solvent.ml.submitter.events import RoundFinished, RunFinished, TaskProgress, TaskReplaced, TaskSubmitted
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.plan import Plan
from solvent.ml.submitter.retry import Waiting
from solvent.ml.submitter.tasks import settled_audits
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.workers import registration
from solvent.ml.workers.inputs import task_inputs
from solvent.ml.workloads import shards
from solvent.runtime.codec import encode
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import balances, proofs, system, tasks, timestamp
from solvent.runtime.parameters import TOKEN
from tests.ml.submitter.honest_market import SHORT_BATCHES, open_market
from tests.scenarios.market import BALANCE, SUBMITTER
from tests.support.chain import account, secret_key_of

pytestmark = pytest.mark.extended
SEEDED = replace(REQUEST, seed=5, audits=1, checkpoint_interval=8)
SHORT_RETENTION = 5
"""The blocks for which the chain keeps an ended task in the tests of pruning."""
PLANS = {
    "single": Single(),
    "parts": Parts(8),
    "shards": Shards(2, 2, "momentum"),
    "sweep": Sweep({"lr": [0.05, 0.0001]}),
}


@pytest.fixture(scope="module")
def compiled(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Compile:
    """Compiles each version of the task once. A test may choose another task file."""
    cache = tmp_path_factory.mktemp("compiled")
    (cache / "model.py").write_text(getattr(request, "param", SOURCE))

    def compile_for(folder: Path, count: int, overrides: Sequence[str]) -> Bundle:
        kept = cache / f"{count}{overrides}"
        if not kept.exists():
            capture(cache / "model.py", kept, shards=count, figures=overrides)
        return Bundle.open(shutil.copytree(kept, folder))

    return compile_for


@pytest.fixture(autouse=True)
def _own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(retry, "FIRST_PAUSE", 0.0)


def start(client: Any, compiled: Compile, plan: Plan) -> Run:
    """Start a run whose budget is just its quote."""
    run = Run.create(secret_key_of(SUBMITTER), client, compiled, plan, SEEDED, "digits")
    run.start(run.quote.total)
    return run


def count_gone(client: Any) -> int:
    """Units that have left the submitter, held ones included."""
    return int(BALANCE - balances.account(client.state, account(SUBMITTER)).free)


def describe_outcome(client: Any, run: Run) -> tuple[Any, ...]:
    """The bits of the final state, the number of calls paid for, and the tasks with the size of their lineage."""
    state = {name: array.tobytes() for name, array in run.result().state.items()}
    endings = [
        (task.status, len(client.read(proofs.ORIGINS, task_id) or ())) for task_id, task in client.items(tasks.TASKS)
    ]
    return state, client.read(system.NONCES, account(SUBMITTER)), sorted(endings)


class Killed(BaseException):
    """Ends the submitter's program where it stands; nothing but its files is left."""


@pytest.mark.thorough(except_cases=["parts-False", "single-True"])
@pytest.mark.parametrize(("name", "has_holders"), [*((name, False) for name in PLANS), ("single", True)])
def test_a_run_that_is_killed_after_every_write_and_call_pays_once_for_the_same_model(
    name: str, has_holders: bool, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert_survives_kills(name, has_holders, compiled, tmp_path, monkeypatch)


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["single", "parts"])
@pytest.mark.parametrize("compiled", [SHORT_BATCHES], ids=["plan"], indirect=True)
def test_a_killed_run_stores_each_step_program_once(
    name: str, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (registration, task_inputs):  # these workers support the chain's runtime even before its release
        monkeypatch.setattr(module, "worker_version", lambda version: version)
    client = assert_survives_kills(name, False, compiled, tmp_path, monkeypatch)
    assert client.items(tasks.PLANS)


def assert_survives_kills(
    name: str, has_holders: bool, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Any:
    """Kill a run after every write and call, compare it with an undisturbed one, and return its client."""
    undisturbed = open_market(tmp_path / "undisturbed", has_holders)
    expected = describe_outcome(undisturbed, start(undisturbed, compiled, PLANS[name]))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "other home"))
    client = open_market(tmp_path / "killed", has_holders)
    deaths: set[tuple[str, bytes]] = set()

    def dying(kind: str, act: Callable[..., Any], describe: Callable[..., bytes]) -> Callable[..., Any]:
        def act_and_die(*arguments: Any, **options: Any) -> Any:
            result = act(*arguments, **options)
            point = (kind, describe(*arguments))
            if point not in deaths:
                deaths.add(point)
                raise Killed
            return result

        return act_and_die

    monkeypatch.setattr(Journal, "write", dying("write", Journal.write, lambda _, at: (at / "run.json").read_bytes()))
    client.submit = dying("call", client.submit, lambda _, __, call: encode(call))
    client.put_blob = dying("upload", client.put_blob, lambda data, *_: repr(data).encode())
    with pytest.raises(Killed):
        start(client, compiled, PLANS[name])
    while not (run := Run.open("digits", SUBMITTER, client)).journal.is_finished:
        assert len(deaths) < 500, "it does not get on"
        with suppress(Killed):
            run.result()
    assert describe_outcome(client, run) == expected
    assert sum(kind == "call" for kind, _ in deaths) == expected[1]
    assert sum(kind == "write" for kind, _ in deaths) > 2 * expected[1]
    assert count_gone(client) <= run.journal.paid + run.journal.fees <= run.journal.limit
    return client


def test_the_models_of_all_parts_are_released_when_they_have_settled(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Delivery, "_is_release_due", lambda _, task: task.status == "settled")  # as on a real network
    client = open_market(tmp_path, has_validator=True)
    start(client, compiled, PLANS["parts"]).result()
    parts = [task for _, task in client.items(tasks.TASKS)]
    assert len(parts) == 2
    assert all(any(payment.role == "storage" for payment in task.payments) for task in parts)
    assert not client.items(tasks.KEPT_MODELS)


def test_a_call_that_is_still_in_the_mempool_is_not_sent_again(compiled: Compile, tmp_path: Path) -> None:
    client = open_market(tmp_path)
    queued: list[Any] = []

    def queue(*call: Any, anchor: None) -> None:
        queued.append(call)
        raise Killed

    client.submit = queue
    with pytest.raises(Killed):
        start(client, compiled, Single()).result()
    del client.submit
    client.call = lambda *_: 1
    assert not list(Run.open("digits", SUBMITTER, client).follow(timeout=0))
    client.submit(*queued[0])
    Run.open("digits", SUBMITTER, client).result()
    assert (client.read(system.NONCES, account(SUBMITTER)), len(client.items(tasks.TASKS))) == (2, 1), "and a release"


@pytest.mark.thorough(except_cases=["read-trouble0-rate limit is reached", "get_blob-trouble4-cannot be fetched"])
@pytest.mark.parametrize(
    ("method", "trouble", "line"),
    [
        ("read", RpcFailed(retry.RATE_LIMITED, "Rate limit exceeded"), "rate limit is reached"),
        ("put_blob", BlobFailed(429, "too many"), "rate limit is reached"),
        ("wait", NodeUnreachable("it restarts"), "does not answer"),
        ("foresee", Failure("tasks", tasks.MarketFull.__name__, "behind"), "market is full"),
        ("get_blob", BlobFailed(404, "nobody has it"), "cannot be fetched"),
    ],
)
def test_a_run_waits_out_obstacles_and_reports_them(
    method: str, trouble: Any, line: str, compiled: Compile, tmp_path: Path
) -> None:
    client = open_market(tmp_path)
    run = start(client, compiled, Parts(8))
    original = getattr(client, method)
    troubles = [trouble] * 2

    def troubled(*arguments: Any, **options: Any) -> Any:
        if troubles and isinstance(trouble, Failure):
            return troubles.pop()
        if troubles:
            raise troubles.pop()
        return original(*arguments, **options)

    setattr(client, method, troubled)
    events = list(run)
    assert any(line in str(event) for event in events if isinstance(event, Waiting))
    assert (troubles, type(events[-1])) == ([], RunFinished)
    assert client.read(system.NONCES, account(SUBMITTER)) == 4, "a submission and a release for each part"


def start_with_withheld_model(
    spare: int, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> tuple[Any, Run, bytes]:
    """Return a client, a run with ``spare`` nano-SOLV left of its budget, and its task, whose model is withheld."""
    monkeypatch.setattr("solvent.runtime.pallets.tasks.calls.store_model", lambda *_: None)  # as before version 8
    client = open_market(tmp_path, has_validator=True)
    run = start(client, compiled, Single())
    get_blob = client.get_blob
    (task,) = run.submit_round()
    with run.editing() as journal:
        journal.limit = journal.entries[0].escrow + journal.fees + spare

    def hide_manifest(root: bytes, max_bytes: int) -> Any:
        if root == client.read(proofs.PROOFS, task).manifest:
            raise BlobFailed(404, "nobody has it")
        return get_blob(root, max_bytes)

    client.get_blob = hide_manifest
    return client, run, task


def test_a_demand_beyond_the_budget_names_one_that_covers_it(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, run, task = start_with_withheld_model(0, compiled, tmp_path, monkeypatch)
    with closing(run.follow()) as events:
        refusal = next(str(event) for event in events if str(event).startswith("Cannot demand"))
    (budget,) = re.findall(r"resume with a higher `budget` \(([\d.]+) SOLV cover it\)", refusal)
    run.set_budget(float(budget))
    assert compute_state_root(run.result().state) == client.read(tasks.TASKS, task).final_root


@pytest.mark.parametrize("spare", [0, TOKEN], ids=["no budget", "budget"])
def test_a_run_demands_a_withheld_model_if_its_budget_allows(
    spare: int, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, run, task = start_with_withheld_model(spare, compiled, tmp_path, monkeypatch)
    monkeypatch.setattr(collector, "DOWNLOAD_POLLS", 2)
    notices = list[str]()
    with nullcontext() if spare else pytest.raises(PartFailed, match="cannot be fetched"):
        notices.extend(str(event) for event in run if isinstance(event, Waiting))
    if spare:
        assert notices[1].startswith("Demanded the model of digits on chain.")
        assert compute_state_root(run.result().state) == client.read(tasks.TASKS, task).final_root
    else:
        assert notices[1].startswith("Cannot demand the model of digits: the next call to the chain may cost")
    assert count_gone(client) <= run.journal.limit


def test_a_run_stops_at_a_part_that_settled_unaudited_until_that_is_accepted(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = open_market(tmp_path)
    run = start(client, compiled, Parts(8))
    (first,) = run.submit_round()
    monkeypatch.setattr(settled_audits, "_find_unaudited", lambda _, task, __: [task] if task == first else [])
    with pytest.raises(NoResult, match="--accept unaudited"):
        run.result()
    assert (len(run.journal.entries), run.journal.rounds) == (1, [])
    settled_audits.accept_unaudited(client, first)
    assert run.result().name != first


def test_a_window_for_a_replay_outlasts_a_slow_training_and_is_in_the_quote(compiled: Compile, tmp_path: Path) -> None:
    client = open_market(tmp_path)
    default, patient, brief = (
        Run.create(
            secret_key_of(SUBMITTER), client, compiled, Single(), replace(SEEDED, challenge_blocks=blocks), "digits"
        )
        for blocks in (None, "replay", 1)
    )
    assert brief.quote.total == default.quote.total < patient.quote.total
    patient.start(patient.quote.total)
    priced = client.read(tasks.TASKS, patient.submit_round()[0]).estimate
    assert priced == patient.quote.rounds[0][0].offer.estimate
    assert priced.challenge_blocks > priced.training_blocks + default.quote.rounds[0][0].offer.estimate.challenge_blocks
    with pytest.raises(InvalidRequest, match="1 or more, or 'replay'"):
        replace(SEEDED, challenge_blocks="soon")


@pytest.mark.thorough
def test_a_shard_that_cannot_be_fetched_is_replaced(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = open_market(tmp_path, has_validator=True)
    fetch = shards.fetch_end
    run = start(client, compiled, Shards(2, 1, "mean"))
    run.set_budget(100)
    withheld = run.submit_round()[0]

    def fetch_others(client: Any, task: bytes, *where: Any) -> Any:
        if task == withheld:
            raise BlobFailed(404, "nobody has it")
        return fetch(client, task, *where)

    monkeypatch.setattr(shards, "fetch_end", fetch_others)
    monkeypatch.setattr(collector, "DOWNLOAD_POLLS", 4)
    (replaced,) = [str(event) for event in run if isinstance(event, TaskReplaced)]
    assert replaced == "digits.1.1 has a state that cannot be fetched; replacing it."
    origins = client.read(proofs.ORIGINS, run.result().name)
    assert (len(origins), withheld in [origin.base for origin in origins]) == (2, False)


@pytest.mark.thorough(except_cases=["shards-False"])
@pytest.mark.parametrize(("name", "has_holders"), [("shards", False), ("shards", True), ("sweep", False)])
def test_a_submitter_spends_no_more_than_the_budget(
    name: str, has_holders: bool, compiled: Compile, tmp_path: Path
) -> None:
    client = open_market(tmp_path, has_holders)
    run = Run.create(secret_key_of(SUBMITTER), client, compiled, PLANS[name], SEEDED)
    escrows = sum(price.offer.estimate.escrow for price in run.quote.rounds[0])
    run.start(escrows)
    with pytest.raises(BudgetExceeded, match="the next task may cost"):
        run.result()
    assert len(run.journal.entries) < len(run.quote.rounds[0]), "the escrows alone would have fitted"
    assert count_gone(client) <= escrows
    with run.editing() as journal:
        journal.limit = run.quote.total
    run.result()
    counted = run.journal.paid + run.journal.fees
    assert count_gone(client) <= counted <= run.quote.total
    assert has_holders or counted == count_gone(client), "what holders have not earned comes back"


def test_submit_returns_a_run_that_opens_by_its_name(compiled: Compile, tmp_path: Path) -> None:
    client = open_market(tmp_path)
    bundle = compiled(tmp_path / "digits", 1, ())
    where: dict[str, Any] = {"account": SUBMITTER, "node": client}
    with pytest.raises(BudgetExceeded, match=r"more than `budget` 0\.001 SOLV"):
        solvent.submit(bundle.folder, budget="0.001 SOLV", **where)
    plan = Parts(4, until=Rule(accuracy=0))
    first = solvent.submit(bundle.folder, budget="50 SOLV", plan=plan, request=SEEDED, **where)
    assert (first.name, len(client.items(tasks.TASKS))) == ("digits", 1)
    with pytest.raises(InvalidRequest, match="is paid by"):
        Run.open("digits", "//Alice", client)
    with pytest.raises(InvalidRequest, match="no run on this machine is called 'letters'"):
        Run.open("letters", **where)
    events = iter(Run.open("digits", **where))
    assert isinstance(next(events), TaskProgress)
    with pytest.raises(RunBusy):
        first.result()
    events = list(events)
    assert [type(event) for event in events if not isinstance(event, TaskProgress)] == [RoundFinished, RunFinished]
    assert any(re.search(r"challenge window .*, up to [\d.]+ (second|minute)s? left", str(event)) for event in events)
    first.result().save(tmp_path / "model.safetensors")
    assert (find_task("digits", client), len(client.items(tasks.TASKS))) == (first.result().name, 1)
    assert solvent.submit(bundle.folder, budget=50, **where).name == "digits-2"


def test_live_objects_are_trained_in_shards(tmp_path: Path) -> None:
    x = torch.arange(96.0).reshape(32, 3) / 96
    model = torch.nn.Linear(3, 2)
    parts = model, torch.nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
    config = from_objects(*parts, (x, (x[:, 0] > 0.5).long()), steps=4, batch_size=8)
    where: dict[str, Any] = {"budget": 50, "request": SEEDED, "account": SUBMITTER, "node": open_market(tmp_path)}
    with pytest.raises(InvalidRequest, match="give a file, not a TrainingConfig"):
        solvent.submit(config, plan=PLANS["sweep"], **where)
    before = model.weight.detach().clone()
    assert not torch.equal(solvent.submit(config, plan=Shards(2), **where).result().load_into(model).weight, before)


def test_wrong_arguments_are_named_before_anything_is_compiled(tmp_path: Path) -> None:
    client = open_market(tmp_path)
    accuracy = cast(Any, 0.9)
    for plan in (cast(Any, Single), Parts(8, until=accuracy)):
        with pytest.raises(InvalidRequest, match="`plan` is"):
            solvent.submit("missing.py", budget=1, plan=plan, account=SUBMITTER, node=client)
    with pytest.raises(InvalidRequest, match="`seed` is -1"):
        replace(REQUEST, seed=-1)


def test_a_run_that_is_not_started_leaves_nothing(compiled: Compile, tmp_path: Path) -> None:
    assert Run.create(secret_key_of(SUBMITTER), open_market(tmp_path), compiled).quote.total > 0
    assert not list(data_path("runs").iterdir())


CLAIM = """
import sys, types
from solvent.ml.submitter.accounting.task_names import claim_name
name, lock = claim_name("twin", types.SimpleNamespace(url=sys.argv[1]))
print(name)
"""


@pytest.mark.thorough
def test_another_process_does_not_get_the_name_of_a_run_that_is_not_on_chain_yet(compiled, tmp_path):
    def claim_elsewhere():
        return subprocess.check_output([sys.executable, "-c", CLAIM, client.url], text=True).strip()

    client = open_market(tmp_path)
    run = Run.create(secret_key_of(SUBMITTER), client, compiled, name="twin")
    assert (run.name, claim_elsewhere()) == ("twin", "twin-2")
    del run
    assert claim_elsewhere() == "twin"


def test_a_cancelled_task_is_submitted_again_only_on_request(compiled: Compile, tmp_path: Path) -> None:
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    outcome: Outcome = client.submit(secret_key_of(SUBMITTER), "tasks", tasks.Cancel(run.submit_round()[0]))
    assert outcome.ok
    for _ in range(2):
        with pytest.raises(PartFailed, match="ended as cancelled"):
            run.result()
    run.retry()
    run.set_budget(50)
    assert sum(isinstance(event, TaskSubmitted) for event in run) == 1


def test_the_cost_of_a_task_that_ends_between_two_polls_is_journaled_before_the_run_fails(
    compiled: Compile, tmp_path: Path
) -> None:
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    (task_id,) = run.submit_round()
    events = iter(run)
    assert isinstance(next(events), TaskProgress)
    assert client.submit(secret_key_of(SUBMITTER), "tasks", tasks.Cancel(task_id)).ok
    with pytest.raises(PartFailed, match="ended as cancelled"):
        list(events)
    (entry,) = run.journal.entries
    assert entry.paid is not None


def test_the_cost_of_a_task_that_ends_while_nobody_follows_it_is_journaled(compiled: Compile, tmp_path: Path) -> None:
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    (task_id,) = run.submit_round()
    events = run.follow()
    next(events)
    events.close()
    assert client.submit(secret_key_of(SUBMITTER), "tasks", tasks.Cancel(task_id)).ok
    list(run.check_proofs())
    (entry,) = run.journal.entries
    assert entry.paid is not None


def test_a_running_task_is_not_read_for_its_cost_after_each_poll(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    run.submit_round()
    read = client.read
    readers = []

    def note_reader(*arguments: Any, **keywords: Any) -> Any:
        readers.append(sys._getframe(1).f_code.co_name)
        return read(*arguments, **keywords)

    monkeypatch.setattr(client, "read", note_reader)
    run.result()
    assert readers.count("take_snapshot") > 10
    assert readers.count("record_costs") == 2  # before the first poll, and once it has ended


def pass_retention(client: Any) -> None:
    for _ in range(SHORT_RETENTION + 2):
        client.turn()


def cancel_and_prune(client: Any, task_id: bytes) -> None:
    assert client.submit(secret_key_of(SUBMITTER), "tasks", tasks.Cancel(task_id)).ok
    pass_retention(client)
    assert client.read(tasks.TASKS, task_id) is None


@pytest.mark.parametrize("killed_after", ["submit", "wait"])
def test_a_paid_task_that_the_chain_has_pruned_is_paid_again_only_on_request_and_within_the_budget(
    killed_after: str, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", SHORT_RETENTION)
    client = open_market(tmp_path)
    run = Run.create(secret_key_of(SUBMITTER), client, compiled, Single(), SEEDED, "digits")
    run.start(run.quote.total + run.quote.fees)  # room for another transaction fee, but not for another escrow
    method = getattr(Budget, killed_after)

    def act_and_die(*arguments: Any, **options: Any) -> NoReturn:
        method(*arguments, **options)
        raise Killed

    with monkeypatch.context() as patches:
        patches.setattr(Budget, killed_after, act_and_die)
        with pytest.raises(Killed):
            run.submit_round()
    ((task_id, _),) = client.items(tasks.TASKS)
    cancel_and_prune(client, task_id)
    gone = count_gone(client)

    run = Run.open("digits", SUBMITTER, client)
    with pytest.raises(PartFailed, match="may have been paid"):
        run.submit_round()
    run.retry()
    with pytest.raises(BudgetExceeded):
        run.submit_round()
    assert count_gone(client) == gone

    run.set_budget(50)
    assert run.result().name != task_id


def kill_during(method: str, run: Run) -> None:
    """Submit a run's round, and end its program when it calls a method of the client."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(run.client, method, Mock(side_effect=Killed))
        with pytest.raises(Killed):
            run.submit_round()


@pytest.mark.parametrize("killed_in", ["put_blob", "submit"], ids=["never sent", "dropped"])
def test_a_task_that_reached_no_block_is_sent_however_late_the_run_resumes(
    killed_in: str, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", SHORT_RETENTION)
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    kill_during(killed_in, run)
    task_id = run.journal.entries[0].task
    pass_retention(client)

    run = Run.open("digits", SUBMITTER, client)
    run.retry()
    assert run.submit_round() == [task_id]


@pytest.mark.parametrize("sees_failure", [True, False], ids=["seen", "found by the next process"])
def test_a_task_whose_paying_call_failed_is_sent_however_late_the_run_resumes(
    sees_failure: bool, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", SHORT_RETENTION)
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    run.set_budget(run.quote.total * 1.5 / TOKEN)  # room for the fee of the failed call, but not for another escrow
    submit = client.submit

    def submit_failing_call(signer: bytes, *_: Any, anchor: None) -> Outcome:
        outcome: Outcome = submit(signer, "tasks", tasks.Cancel(bytes(32)))
        return outcome

    with monkeypatch.context() as patches:
        patches.setattr(client, "submit", submit_failing_call)
        if sees_failure:
            with pytest.raises(ChainRefused):
                run.submit_round()
        else:
            kill_during("wait", run)
            kill_during("put_blob", run)
    assert client.read(system.NONCES, account(SUBMITTER)) == 1
    task_id = run.journal.entries[0].task
    pass_retention(client)

    run = Run.open("digits", SUBMITTER, client)
    run.retry()
    assert run.submit_round() == [task_id]


def test_a_call_that_seemed_dropped_but_arrived_is_not_paid_again_after_its_task_is_pruned(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", SHORT_RETENTION)
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    with monkeypatch.context() as patches:
        other_node = Mock(side_effect=Killed)
        patches.setattr(client, "submit", other_node)
        with pytest.raises(Killed):
            run.submit_round()
    kill_during("put_blob", run)
    assert not run.journal.pending, "the second process took the call for dropped"
    assert client.submit(*other_node.call_args.args).ok
    cancel_and_prune(client, run.journal.entries[0].task)

    with pytest.raises(PartFailed, match="may have been paid"):
        Run.open("digits", SUBMITTER, client).submit_round()


def store_as_release_4(run: Run) -> None:
    """Remove from a run's journal what 0.4.0 did not record, and date its notes by the test chain's own time."""
    path = run.folder / JOURNAL_FILE
    stored = json.loads(path.read_text())
    for entry in stored["entries"]:
        del entry["may_be_paid"], entry["sent_at"], entry["paying_call"]
    del stored["format"]
    path.write_text(json.dumps(stored))
    for entry in run.journal.entries:
        write_note(entry.task, replace(read_note(entry.task), written=run.client.read(timestamp.NOW) / 1000))


@pytest.mark.parametrize("is_interrupted", [False, True], ids=["submitted", "interrupted while paying"])
def test_a_run_of_release_4_replaces_its_pruned_task_only_on_request_and_within_the_budget(
    is_interrupted: bool, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", SHORT_RETENTION)
    client = open_market(tmp_path)
    run = start(client, compiled, Single())
    if is_interrupted:
        kill_during("wait", run)
    else:
        run.submit_round()
    store_as_release_4(run)
    task_id = run.journal.entries[0].task
    cancel_and_prune(client, task_id)

    run = Run.open("digits", SUBMITTER, client)
    with pytest.raises(PartFailed if is_interrupted else UnknownTask):
        run.result()
    run.retry()
    with pytest.raises(BudgetExceeded):
        run.submit_round()
    run.set_budget(50)
    assert run.submit_round() != [task_id]


def test_a_run_of_release_4_keeps_a_task_that_the_node_cannot_have_pruned(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", SHORT_RETENTION)
    client = open_market(tmp_path / "ahead")
    lagging_node = open_market(tmp_path / "behind")
    for node in (client, client, lagging_node):
        pass_retention(node)
    run = start(client, compiled, Single())
    task_ids = run.submit_round()
    store_as_release_4(run)

    run = Run.open("digits", SUBMITTER, lagging_node)
    run.retry()
    assert run.submit_round() == task_ids


@pytest.mark.parametrize("has_arrived", [True, False], ids=["on chain", "arriving later"])
def test_an_adopted_task_that_the_chain_has_pruned_is_replaced_only_on_request(
    has_arrived: bool, compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", SHORT_RETENTION)
    client = open_market(tmp_path)
    earlier = start(client, compiled, Single())
    with monkeypatch.context() as patches:
        mempool = Mock(side_effect=Killed)
        patches.setattr(client, "submit", mempool)
        with pytest.raises(Killed):
            earlier.submit_round()
    (sent,) = earlier.journal.entries

    run = Run.create(secret_key_of(SUBMITTER), client, compiled, Single(), SEEDED, "adopter")
    if has_arrived:
        assert client.submit(*mempool.call_args.args).ok
    run.adopt(sent.task, sent.read_spec())
    run.start(50 * TOKEN)
    if not has_arrived:
        assert client.submit(*mempool.call_args.args).ok
    cancel_and_prune(client, sent.task)

    with pytest.raises(UnknownTask if has_arrived else PartFailed):
        run.result()
    assert run.journal.entries[0].escrow == (0 if has_arrived else sent.escrow), "what the budget counts"
    run.retry()
    assert run.submit_round() != [sent.task]


def test_a_run_goes_back_to_the_round_of_an_interim_task_that_the_chain_has_pruned(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = open_market(tmp_path, has_validator=True)
    run = start(client, compiled, Shards(2, 1, "mean"))
    run.set_budget(100)
    next(run.rounds())
    pruned = run.journal.entries[0]
    assert not pruned.is_settled
    monkeypatch.setattr(tasks.storage, "RETENTION", 0)
    read = client.read

    def read_without_task(item: Any, *key: Any, **options: Any) -> Any:
        return None if key[:1] == (pruned.task,) else read(item, *key, **options)

    client.read = read_without_task
    with pytest.raises(UnknownTask):
        run.result()
    run.retry()
    origins = client.read(proofs.ORIGINS, run.result().name)
    assert len(origins) == 2
    assert pruned.task not in [origin.base for origin in origins]


def test_the_plan_in_contributing_runs_and_resumes(
    compiled: Compile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    guide = (Path(__file__).parents[3] / "CONTRIBUTING.md").read_text("utf-8")
    source = guide.split("## Adding a plan")[1].split("```python\n")[1].split("```")[0]
    module = ModuleType("plateau")
    monkeypatch.setitem(sys.modules, "plateau", module)
    exec(source, vars(module))
    client = open_market(tmp_path)
    run = start(client, compiled, module.Plateau(steps=4, gain=2.0))
    assert len(run.quote.rounds) == 4, "the quote is that of the whole schedule"
    next(run.rounds())
    again = Run.open("digits", SUBMITTER, client)
    assert [event.round.ranking[0].step for event in again.rounds()] == [8], "no model gains that much"
    assert again.result().model()["1.num_batches_tracked"] == 8
