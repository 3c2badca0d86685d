"""A network that the previous release has founded and run upgrades by the commands of the guide, in real processes."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.cli.processes import ANY_RPC_PORT, Child, ChildProcesses, solvent_command
from solvent.client import Client
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import balances, democracy, system
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import newest_sealed, release_of
from tests.deploy.machines import commands_under, require_release_to_upgrade
from tests.support.chain import account
from tests.support.sealed import ROOT, unpack_release
from tests.support.waiting import until

GUIDE = "guides/upgrading.md"
FAST_BLOCKS = {"block": {"slot_milliseconds": 300, "minimum_period_milliseconds": 100}}


def run(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def get_finalized_number(client: Client) -> int:
    return int(client.call("chain_getHeader", client.call("chain_getFinalizedHead"))["number"], 16)


@pytest.mark.slow
@pytest.mark.usefixtures("sealed_only")
def test_a_network_of_the_previous_release_upgrades_by_a_vote(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    propose, status, vote, watch = commands_under("By a vote", GUIDE).splitlines()
    previous, version = require_release_to_upgrade(GUIDE), newest_sealed()
    sources = unpack_release(previous, tmp_path / "release")
    program = f"import sys; sys.path.insert(0, {str(sources)!r}); from solvent.cli.main import main; main()"
    old_solvent = [sys.executable, "-P", "-c", program]
    assert previous in run([*old_solvent, "--version"])

    folder = tmp_path / "net"
    run([*old_solvent, "testnet", "1", "--out", str(folder)])
    genesis = folder / "genesis.json"
    genesis.write_text(json.dumps(json.loads(genesis.read_text()) | {"parameters": FAST_BLOCKS}))
    data = folder / "validator-1"
    node = ["node", "--chain", str(genesis), *ANY_RPC_PORT]
    validator = [*node, "--base-path", str(data), "--validator", "--password-file", str(data / "password")]
    validator += ["--listen-addr", f"/ip4/127.0.0.1/tcp/{reserve_port()}"]
    follower = [*node, "--base-path", str(folder / "rpc"), "--listen-addr", "/ip4/127.0.0.1/tcp/0"]

    def follow_guide(line: str) -> str:
        placeholders = {"DATA": str(data), "KEY": "//Alice"}
        arguments = [placeholders.get(word, word) for word in shlex.split(line)[1:]]
        return run(solvent_command(*arguments))

    with ChildProcesses(tmp_path / "logs") as processes:

        def start_old(name: str, *arguments: str) -> Child:
            processes.children[name] = Child(name, [*old_solvent, *arguments], processes.log_of(name))
            return processes.children[name]

        with Client(start_old("validator", *validator).wait_for_url()) as client:
            until(lambda: get_finalized_number(client))
            follower += ["--bootnodes", client.call("system_localListenAddresses")[0]]
            straggler = start_old("follower", *follower)
            transfer = balances.Transfer(account("//Newcomer"), 7 * TOKEN)
            assert client.submit_and_wait(derive_seed("//Bob"), "balances", transfer).ok
            height = client.head().number
            until(lambda: get_finalized_number(client) >= height)
            old_block = client.call("chain_getBlockHash", height)
        processes.stop("validator")

        url = processes.start("validator", *validator).wait_for_url()
        monkeypatch.setenv("SOLVENT_URL", url)
        with Client(url) as client:
            assert client.read(system.RUNTIME_VERSION) == version - 1
            assert "all would have the same result" in follow_guide(commands_under("Upgrading a network", GUIDE))
            follow_guide(propose)
            until(lambda: client.read(democracy.RUNNING))
            follow_guide(status)
            follow_guide(vote)
            until(lambda: client.read(system.RUNTIME_VERSION) == version, 300)
            assert f"```text\n{follow_guide(watch)}```" in (ROOT / "docs" / GUIDE).read_text("utf-8")
            upgraded = client.head().number

        until(lambda: not straggler.running)
        assert f"install Solvent {release_of(version)}" in straggler.tail()
        with Client(processes.start("follower", *follower).wait_for_url()) as client:
            until(lambda: get_finalized_number(client) > upgraded)
            assert client.read(system.RUNTIME_VERSION) == version
            assert client.call("chain_getBlockHash", height) == old_block
            assert client.read(balances.ACCOUNTS, account("//Newcomer")).free == 7 * TOKEN
