"""Workers' options, their file, what they refuse before they start, their metrics and their earnings."""

from __future__ import annotations

import dataclasses
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner
from prometheus_client.parser import text_string_to_metric_families

from solvent.cli.worker import main as worker
from solvent.cli.worker.earnings import collect_earnings, print_earnings
from solvent.cli.worker.metrics import MetricsPortTaken, serve_metrics
from solvent.ml.workers.resources.limits import Limits, Need
from solvent.ml.workers.telemetry.metrics import TaskProgress
from solvent.rpc.index.earnings import PREPAID
from solvent.runtime.codec import replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, blobs, disputes, timestamp, workers
from solvent.runtime.pallets.workers import Worker
from solvent.runtime.releases.versions import newest_version
from tests.cli.worker.sessions import session_of
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.scenarios.holder_markets import BLOBS
from tests.scenarios.market import BALANCE, HOLDERS, Market
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account
from tests.support.node import solvent


def options_of(tmp_path: Path, text: str, *arguments: str) -> dict[str, Any]:
    """What ``solvent worker solver`` would run with, given a file and arguments."""
    path = tmp_path / "worker.toml"
    path.write_text(text)
    context = worker.solver.make_context("solver", ["--config", str(path), *arguments])
    return context.params


def test_a_file_may_hold_any_option_and_the_command_line_overrides_it(tmp_path: Path) -> None:
    text = 'from = "//Solver"\nprice = 7\nbond = 12.5\nmax-memory = "2GiB"\nlog-format = "json"\nmetrics-port = 9616\n'
    found = options_of(tmp_path, text, "--price", "8")
    assert (found["suri"], found["price"], found["bond"]) == ("//Solver", 8, 12_500_000_000)
    assert (found["max_memory"], found["log_format"], found["metrics_port"]) == (2 * 2**30, "json", 9616)
    assert found["max_disk"] == 64 * 2**30


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("prize = 7", "worker.toml: prize is not an option of solvent worker solver; did you mean price?"),
        (
            "max_disk = '1GiB'",
            "worker.toml: max_disk is not an option of solvent worker solver; did you mean max-disk?",
        ),
        ("extra-segments = 1", "worker.toml: extra-segments is not an option of solvent worker solver"),
        ("price = 0", "worker.toml: price: 0 is not in the range x>=1"),
        ("price = 'cheap'", "worker.toml: price: 'cheap' is not a valid integer"),
        ("max-memory = '2 gigs'", "worker.toml: max-memory: '2 gigs' is not a size such as 20GiB"),
        ("device = 'tpu'", "worker.toml: device: 'tpu' is not one of 'cpu', 'cuda'"),
        ("price = true", "worker.toml: price must be a number or a string, not True"),
        ("price = [1]", "worker.toml: price takes one value, not [1]"),
        ("[solver]\nprice = 1", "worker.toml: solver is not an option"),
        ("price = ", "worker.toml is not TOML"),
    ],
)
def test_a_wrong_file_is_refused_with_its_name_and_the_key(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(click.UsageError) as caught:
        options_of(tmp_path, text, "--from", "//Solver")
    assert message in caught.value.message


def test_a_missing_file_is_refused_by_name(tmp_path: Path) -> None:
    done = CliRunner().invoke(worker.command, ["solver", "--config", str(tmp_path / "none.toml")])
    assert done.exit_code == 2
    assert "none.toml: No such file or directory" in done.output


def test_a_missing_device_is_refused_before_anything_starts(tmp_path: Path) -> None:
    done = solvent("worker", "solver", "--from", "//Solver", "--device", "cuda", "--work-dir", str(tmp_path))
    assert done.returncode == 1
    assert "DeviceMissing" in done.stdout
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ("", []),
        ("--max-memory 1GiB --threads 2", []),
        ("--max-memory 4GiB --threads 4", ["--max-memory", "--threads"]),
        ("--jobs 3", ["--threads"]),
        ("--threads 8 --cluster tls://127.0.0.1:1", []),
    ],
)
def test_options_above_a_containers_limits_are_named(
    arguments: str, named: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker, "count_cores", lambda: 2)
    monkeypatch.setattr(worker, "total_memory", lambda: 2**30)
    options = worker.solver.make_context("solver", ["--from", "//Solver", *arguments.split()]).params
    assert [excess.split()[0] for excess in worker._list_excesses(options)] == named


def scrape(port: int) -> dict[tuple[str, ...], float]:
    """Every sample that a worker serves, by name and label values."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as answer:
        text = answer.read().decode()
    families = list(text_string_to_metric_families(text))
    return {(one.name, *one.labels.values()): one.value for family in families for one in family.samples}


def test_metrics_report_tasks_money_and_limits(tmp_path: Path) -> None:
    session = session_of(tmp_path)
    metrics = session.metrics
    metrics.record = Worker(account("//Solver1"), "solver", 1, 4, 500, 200, 0, (bytes(32),), 0, 1, 30)
    metrics.earned, metrics.slashed, metrics.fees = 70, 30, 5
    metrics.ended["settled"] += 2
    metrics.calls["tasks.Accept", True] += 3
    metrics.progress[bytes(32)] = TaskProgress(40, 100, 0.5)
    session.reservations.admit(bytes(32), Need(600, 700))
    (tmp_path / "blobs").mkdir()
    (tmp_path / "blobs" / "data").write_bytes(bytes(123))
    found = scrape(serve_metrics(session, "solver", 0))
    prefix = "solvent_worker_"
    expected = {
        ("info", session.address, "solver"): 1,
        ("node_is_away",): 0,
        ("earned_units_total",): 70,
        ("penalty_units_total",): 30,
        ("fee_units_total",): 5,
        ("bond_units",): 500,
        ("locked_units",): 200,
        ("slashed_units",): 30,
        ("tasks",): 1,
        ("jobs_running",): 0,
        ("tasks_ended_total", "settled"): 2,
        ("calls_total", "tasks.Accept", "true"): 3,
        ("task_steps", "done", "00" * 32): 40,
        ("task_steps", "all", "00" * 32): 100,
        ("task_loss", "00" * 32): 0.5,
        ("memory_reserved_bytes",): 600,
        ("memory_limit_bytes",): 1000,
        ("disk_bytes",): 123,
        ("disk_limit_bytes",): 2000,
    }
    assert {key: found[prefix + key[0], *key[1:]] for key in expected} == expected


def test_a_port_in_use_is_refused_with_the_name_of_its_option(tmp_path: Path) -> None:
    port = serve_metrics(session_of(tmp_path), "solver", 0)
    with pytest.raises(MetricsPortTaken, match=f"port {port} of --metrics-port"):
        serve_metrics(session_of(tmp_path), "solver", port)


class IndexedNodeClient:
    """The RPC of a node that keeps an index, as the report's client sees it."""

    def __init__(self, view: Any) -> None:
        self._view = view

    def call(self, method: str, *params: Any) -> Any:
        return ask(self._view, method, *params)["result"]


@pytest.fixture(scope="module")
def cheated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[LedgerChain, IndexedNodeClient]]:
    """A task whose first solver cheated and lost, and whose second one was paid."""
    folder = tmp_path_factory.mktemp("cheated")
    market: Any = Market(folder, chain=LedgerChain())
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    name = market.submit(tiny_task())
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    market.run_until(name, "settled")
    view = View(market.chain, folder)
    while view.indexes.advance():
        pass
    yield market.chain, IndexedNodeClient(view)
    view.indexes.close()


@pytest.mark.parametrize("suri", ["//Solver1", "//Mallory", "//Verifier1", "//Verifier2"])
def test_the_net_of_an_earnings_report_is_the_change_in_the_accounts_balance(
    cheated: tuple[LedgerChain, IndexedNodeClient], suri: str
) -> None:
    chain, asked = cheated
    report = collect_earnings(asked, account(suri))  # type: ignore[arg-type]
    money = balances.account(chain.state, account(suri))
    assert report.net == money.free + money.held - BALANCE
    assert report.fees.total() > 0
    document = report.document()
    fees_for_no_task = sum(fee for call, fee in report.fees.items() if call.startswith("workers."))
    assert sum(int(task["net"]) for task in document["tasks"]) - fees_for_no_task == report.net
    assert int(document["net"]) == sum(
        int(document[key]) * sign for key, sign in (("earned", 1), ("fees", -1), ("penalties", -1))
    )


def test_an_earnings_report_names_tasks_roles_and_penalties(
    cheated: tuple[LedgerChain, IndexedNodeClient], capsys: pytest.CaptureFixture[str]
) -> None:
    _, asked = cheated
    honest, cheat = (collect_earnings(asked, account(suri)) for suri in ("//Solver1", "//Mallory"))  # type: ignore[arg-type]
    assert set(honest.roles) == {"solver"}
    assert (honest.penalties, cheat.roles.total()) == (0, 0)
    assert cheat.penalties > 0
    print_earnings(honest)
    shown = capsys.readouterr().out
    assert to_ss58(account("//Solver1")) in shown
    assert next(iter(honest.tasks)) in shown
    assert "earned as solver" in shown


def test_the_bond_of_a_false_accusation_counts_in_the_report_and_in_the_sums_of_the_node(tmp_path: Path) -> None:
    market: Any = Market(tmp_path, chain=LedgerChain())
    market.verifier("//Verifier1", "accuse")
    market.solver("//Solver1")
    name = market.submit(tiny_task())
    market.run_until(name, "disputed")
    market.run(lambda: market.task(name).status != "disputed")
    view = View(market.chain, tmp_path)
    while view.indexes.advance():
        pass
    for who in (account("//Solver1"), account("//Verifier1")):
        report, sums = collect_earnings(IndexedNodeClient(view), who), view.indexes.sums(who)  # type: ignore[arg-type]
        money = balances.account(market.chain.state, who)
        assert report.net == money.free + money.held - BALANCE
        assert (sums.earned, sums.slashed) == (report.roles.total(), report.penalties) != (0, 0)
    view.indexes.close()


@pytest.mark.extended
def test_bonds_of_demands_and_of_challenges_and_the_pay_of_holders_are_counted(tmp_path: Path) -> None:
    chain = LedgerChain({"blobs": BLOBS}, rules=newest_version())
    market: Any = Market(tmp_path, chain=chain)
    for suri in HOLDERS:
        market.holder(suri)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    name = market.submit(tiny_task())
    market.run_until(name, "proved", "auditing")
    holder = next(seat.holder for seat in chain.read(blobs.PLACEMENTS, name).seats if seat.signed)
    for call in (disputes.DemandState(name, 2, b""), blobs.ChallengeChunk(name, holder, 0, 0)):
        assert chain.submit("//Whistle", call).ok
    market.run_until(name, "settled")
    view, now = View(chain, tmp_path), chain.read(timestamp.NOW)
    while view.indexes.advance():
        pass
    reports = {}
    for who in (account("//Whistle"), account("//Solver1"), holder):
        report = reports[who] = collect_earnings(IndexedNodeClient(view), who)  # type: ignore[arg-type]
        money, today = balances.account(chain.state, who), view.indexes.takings(who, now, 0)
        assert report.net == today.earned - today.slashed - today.fees == money.free + money.held - BALANCE
        assert list(report.tasks) == ["0x" + name.hex()]
    view.indexes.close()
    demander, solver = reports[account("//Whistle")], reports[account("//Solver1")]
    assert demander.penalties > solver.roles["defender"] > 0, "it has lost the bond of its challenge, too"
    assert demander.fees["storage"] > 0
    assert demander.fees["duties"] > 0


@pytest.mark.thorough
@pytest.mark.extended
@pytest.mark.parametrize("is_on_tab", [True, False], ids=["a verifier's tab", "a whistleblower's bond"])
def test_the_fees_of_a_dispute_are_counted_for_its_challenger(tmp_path: Path, is_on_tab: bool) -> None:
    chain = LedgerChain(rules=newest_version())
    market: Any = Market(tmp_path, chain=chain)
    verifier = account("//Verifier1")
    challenger = verifier if is_on_tab else account("//Whistle")
    market.verifier("//Verifier1", "honest" if is_on_tab else "accomplice", accomplice_of="//Solver1")
    market.solver("//Solver1", "corrupt")
    tiny = tiny_task()
    # A job's credit is a part of its stake, which follows from the price limit.
    name = market.submit(dataclasses.replace(tiny, spec=replace(tiny.spec, price_limit=10**7)))
    market.run_until(name, "training", "proved")
    if is_on_tab:
        assert chain.submit("//Verifier1", balances.TransferAll(account("//Verifier2"), keep_alive=True)).ok
    else:
        market.join("//Whistle", "whistleblower")
    given_away = {verifier: balances.free(chain.state, account("//Verifier2")) - BALANCE}
    market.run_until(name, "disputed")
    market.run(lambda: not workers.LOCKS.contains(chain.state, (verifier, name)))

    view = View(chain, tmp_path)
    while view.indexes.advance():
        pass
    client: Any = IndexedNodeClient(view)
    duty_fees = {}
    for who in (verifier, account("//Solver1"), account("//Whistle")):
        report = collect_earnings(client, who)
        money = balances.account(chain.state, who)
        today = view.indexes.takings(who, chain.read(timestamp.NOW), 0)
        change = money.free + money.held - BALANCE + given_away.get(who, 0)
        assert report.net == today.earned - today.slashed - today.fees == change
        listed = client.call("workers_earnings", to_ss58(who), 100)["items"]
        assert listed or who != challenger
        assert all(entry["task"] == "0x" + name.hex() for entry in listed)
        duty_fees[who] = report.fees["duties"]
    assert duty_fees[challenger] > 0
    numbers = list(disputes.DISPUTES.keys(chain.state))
    from_bonds = sum(int(client.call("disputes_get", number)["feesFromBond"]) for number in numbers)
    history = client.call("explorer_accountHistory", to_ss58(account("//Whistle")), 100)["items"]
    moved = [event["fields"] for item in history for event in item["events"] if event["name"] == "HeldMoved"]
    prepaid = sum(int(fields["amount"]) for fields in moved if fields["reason"].startswith("0x" + PREPAID.hex()))
    assert from_bonds + prepaid == duty_fees[account("//Whistle")]
    view.indexes.close()


def test_a_worker_is_not_drawn_for_a_task_beyond_its_limits_and_any_node_reports_why(tmp_path: Path) -> None:
    market: Any = Market(tmp_path, chain=LedgerChain(rules=newest_version()))
    market.verifier("//Verifier1")
    session = market.solver("//Solver1", limits=Limits(memory=2**30, disk=2**20)).session
    market.solver("//Solver2", price=2)
    name = market.submit(tiny_task())
    market.run_until(name, "training")
    assert (market.task(name).solver, market.task(name).excluded) == (account("//Solver2"), ())
    view = View(market.chain, tmp_path)
    (role,) = IndexedNodeClient(view).call("workers_standing", session.address)["roles"]
    view.indexes.close()
    assert role["passedBy"] == [
        {"reason": "the task needs 6 MiB of disk, above the limit of 1 (--max-disk)", "tasks": 1}
    ]
