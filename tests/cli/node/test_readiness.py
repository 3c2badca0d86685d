"""``solvent node check``: each thing that a node needs has its line, with what to do about it."""

from __future__ import annotations

import json
import logging
import shutil
import socket
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from click.testing import CliRunner

from solvent.chain.storage.db import Database
from solvent.cli.checks import print_checks
from solvent.cli.node import readiness
from solvent.cli.node.main import command
from solvent.cli.node.readiness import judge
from solvent.cli.paths import default_base_path
from solvent.node.network_probe import ProbeResult
from solvent.p2p.host import SocketHost


def run_check(*arguments: str) -> tuple[int, dict[str, str]]:
    """Exit code, and the line of each name."""
    done = CliRunner().invoke(command, ["check", "--chain", "local", "--port", "0", "--rpc-port", "0", *arguments])
    return done.exit_code, {line.split()[1]: line for line in done.output.splitlines() if line}


@pytest.mark.extended
def test_missing_requirements_are_reported_before_a_node_starts(tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("secret\n")
    data = tmp_path / "data"
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        code, lines = run_check(
            "--base-path", str(data), "--validator", "--password-file", str(password), "--rpc-port", port
        )
    assert code == 1
    assert "solvent validator rotate-key" in lines["keys"]
    assert "choose another with --rpc-port" in lines["rpc"]
    assert "specify a node with --bootnodes" in lines["peers"]
    assert "data" not in lines
    assert not data.exists(), "nothing is written"


def test_a_stopped_nodes_chain_is_left_unopened_and_not_vouched_for(tmp_path: Path) -> None:
    Database(tmp_path / "db").close()
    files = {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")}
    _, lines = run_check("--base-path", str(tmp_path))
    assert lines["data"].startswith("?")
    assert "needs a new --base-path" in lines["data"]
    assert {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")} == files


def test_a_temporary_node_is_checked_without_the_default_data_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setattr(readiness, "_find_running", lambda *_: None)
    monkeypatch.setattr(readiness, "probe_network", lambda *_: ProbeResult(2, 5, reached={True}))
    Database(default_base_path("local") / "db").close()
    assert "data" in run_check()[1]
    _, lines = run_check("--tmp")
    assert "data" not in lines
    assert str(tmp_path) not in lines["disk"]
    code, _ = run_check("--tmp", "--base-path", str(tmp_path))
    assert code == 2


@pytest.mark.parametrize("is_running", [False, True])
def test_only_a_stopped_node_is_to_be_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_running: bool
) -> None:
    client = SimpleNamespace(url="http://127.0.0.1:9944") if is_running else None
    monkeypatch.setattr(readiness, "_find_running", lambda *_: client)
    monkeypatch.setattr(readiness, "probe_network", lambda *_: ProbeResult(2, 5, reached={True}))
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=2**50))
    code, lines = run_check("--base-path", str(tmp_path))
    assert code == 0
    assert ("Start `solvent node`" in lines["problems"]) != is_running

    password = tmp_path / "password"
    password.write_text("secret\n")
    _, lines = run_check("--base-path", str(tmp_path), "--validator", "--password-file", str(password))
    assert "solvent validator rotate-key" in lines["keys"]
    assert ("start the node" in lines["keys"]) != is_running


def test_a_boot_node_without_a_peer_id_fails_the_check(tmp_path: Path) -> None:
    code, lines = run_check("--base-path", str(tmp_path), "--bootnodes", "/ip4/127.0.0.1/tcp/30333")
    assert code == 1
    assert lines["bootnode"].startswith("wrong")
    assert "/ip4/127.0.0.1/tcp/30333 is ignored: its address needs a port, and must end with /p2p/" in lines["bootnode"]


@pytest.mark.thorough
@pytest.mark.extended
@pytest.mark.trio
async def test_a_boot_node_on_another_chain_is_reported_without_a_log_line(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("solvent.node.network_probe.PATIENCE_SLOTS", 2)  # no block comes, so the probe waits them all
    loopback = "/ip4/127.0.0.1/tcp/0"
    foreign = SocketHost(b"f" * 32, "other", (), loopback)
    async with trio.open_nursery() as nursery:
        await nursery.start(foreign.run)
        options = ("--base-path", str(tmp_path), "--listen-addr", loopback, "--bootnodes", foreign.addresses()[0])
        arguments = ["check", "--chain", "local", "--rpc-port", "0", *options]
        done = await trio.to_thread.run_sync(CliRunner().invoke, command, arguments)
        nursery.cancel_scope.cancel()
    assert done.exit_code == 1, done.output
    assert done.output.count("is on another chain") == 1
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert logging.getLogger("solvent.p2p.host").level == logging.NOTSET


@pytest.mark.parametrize(
    ("heard", "verdicts"),
    [
        (ProbeResult(2, 5, "", False, {True, False}), {"peers": "ok", "clock": "ok", "port": "ok"}),
        (
            ProbeResult(2, 5, "its clock is 9 seconds behind: have NTP set it", False, {False}),
            {"clock": "wrong", "port": "note"},
        ),
        (ProbeResult(1, foreign={"12D3KooW"}), {"chain": "wrong"}),
        (ProbeResult(1, 1, mistaken={"12D3KooWa": "12D3KooWb"}), {"bootnode": "wrong", "peers": "ok"}),
        (ProbeResult(1), {"clock": "?", "port": "?"}),
    ],
)
def test_peers_answers_decide_the_clock_and_port_checks(heard: ProbeResult, verdicts: dict[str, str]) -> None:
    found = {one.name: one.verdict for one in judge(heard, 30333, has_bootnodes=True)}
    assert found.items() >= verdicts.items()


def test_only_a_node_that_announces_an_address_has_to_be_reachable() -> None:
    behind_nat = ProbeResult(2, 5, reached={False})
    assert all(one.is_good for one in judge(behind_nat, 30333, has_bootnodes=True))
    (wrong,) = (one for one in judge(behind_nat, 30333, has_bootnodes=True, is_public=True) if not one.is_good)
    assert wrong.name == "port"


def test_a_port_that_cannot_be_dialled_is_noted_with_its_consequence_and_fails_nothing(
    capsys: pytest.CaptureFixture[str],
) -> None:
    checks = list(judge(ProbeResult(2, 5, reached={False}), 30333, has_bootnodes=True))
    print_checks(checks, "solvent node", as_json=False)
    output = " ".join(capsys.readouterr().out.split())
    assert "note port peers cannot reach port 30333" in output
    assert "only through a reachable peer of both that relays" in output
    print_checks(checks, "solvent node", as_json=True)
    document = json.loads(capsys.readouterr().out)
    assert (document["ok"], document["checks"][-1]["ok"]) == (True, True)
    assert document["port"] == {"number": 30333, "reachable": False}


def test_a_small_disk_fails_only_a_blob_capacity_that_was_asked_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=12 * 2**30))
    assert run_check("--base-path", str(tmp_path))[1]["disk"].startswith("?")
    assert run_check("--base-path", str(tmp_path), "--blob-capacity", "9GiB")[1]["disk"].startswith("wrong")


def test_the_disk_must_hold_a_year_of_what_the_node_keeps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def check_disk(free_gib: int, *options: str) -> str:
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free_gib * 2**30))
        return run_check("--base-path", str(tmp_path), "--blob-capacity", "1GiB", *options)[1]["disk"]

    monkeypatch.setattr(readiness, "probe_network", lambda *_: ProbeResult(2, 5, reached={True}))
    tight = check_disk(8)
    assert tight.startswith("?")
    assert "12 GiB of chain" in tight
    assert "--blocks-pruning" in tight
    assert check_disk(8, "--blocks-pruning", "100000").startswith("ok")
    assert check_disk(50).startswith("ok")
    assert check_disk(50, "--state-pruning", "archive").startswith("?")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--public-addr", "/ip4/0.0.0.0/tcp/30333"), "cannot be dialled"),
        (("--public-addr", "example.org"), "is not a multiaddress"),
        (("--rpc-host", "localhost"), "is not an IP address"),
        (("--rpc-host", "::1", "--rpc-external"), "use one of them"),
    ],
)
def test_a_wrong_address_is_refused_before_anything_starts(options: tuple[str, ...], message: str) -> None:
    done = CliRunner().invoke(command, ["--chain", "local", *options])
    assert done.exit_code == 2
    assert message in done.output


def test_a_node_is_one_validator() -> None:
    done = CliRunner().invoke(command, ["--chain", "local", "--alice", "--bob"])
    assert done.exit_code == 2
    assert "not Alice and Bob" in done.output


def test_a_validators_disk_is_checked_for_its_larger_default(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=30 * 2**30))
    disk = run_check("--base-path", str(tmp_path), "--alice")[1]["disk"]
    assert disk.startswith("?")
    assert "64 GiB of blobs" in " ".join(disk.split())
