"""What commands that send a call promise, and what they warn of."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner, Result

from solvent.cli.client import tx
from solvent.cli.client.stranding import describe_stranding
from solvent.cli.worker.leave import leave
from solvent.client import Client
from solvent.errors import InsufficientBalance, WaitTimedOut
from solvent.proxies import batch_all
from solvent.runtime.pallets import balances, democracy, staking, workers
from solvent.runtime.parameters import TOKEN
from tests.support.chain import account, secret_key_of
from tests.support.node import running_node

BOND = workers.Register("solver", 100 * TOKEN, 1, 1)


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with running_node(tmp_path_factory.mktemp("node"), seal_seconds=3600.0) as (_, client):
        assert client.submit_and_wait(secret_key_of("//Dave"), "workers", BOND).ok
        yield client


def run(client: Client, *arguments: str) -> Result:
    return CliRunner().invoke(tx.command, [*arguments, "--url", client.url])


def test_without_waiting_a_call_is_only_pending(client: Client) -> None:
    arguments = ("remark", "hello", "--from", "//Alice", "--no-wait")
    assert "It is pending" in run(client, *arguments).stdout
    assert json.loads(run(client, *arguments, "--json").stdout)["status"] == "pending"


def test_a_block_that_is_not_finalized_is_reported_as_such(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = ("remark", "hello", "--from", "//Alice", "--json")
    assert json.loads(run(client, *arguments).stdout)["finalized"]
    monkeypatch.setattr(tx, "FINALITY_SECONDS", 0.0)
    monkeypatch.setattr(Client, "finalized_number", lambda _: 0)
    done = run(client, *arguments)
    assert not json.loads(done.stdout)["finalized"]
    assert "is not finalized yet" in done.stderr


def test_a_call_with_an_unknown_outcome_is_named(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    def time_out(*_: object) -> None:
        raise WaitTimedOut("the extrinsic was not included")

    monkeypatch.setattr(Client, "wait", time_out)
    done = run(client, "remark", "hello", "--from", "//Alice")
    assert done.exit_code == 1
    assert "may still be executed" in done.stderr


def test_transfer_all_warns_of_a_bond_and_leaving_says_what_is_missing(client: Client) -> None:
    assert client.submit_and_wait(secret_key_of("//Eve"), "workers", BOND).ok
    done = run(client, "transfer-all", "--from", "//Eve", "--to", "//Bob")
    assert done.exit_code == 0
    assert "this leaves 100 SOLV bonded or locked" in done.stderr
    with pytest.raises(InsufficientBalance, match=r"too little for fees: send it 0\.049 SOLV"):
        list(leave(client, secret_key_of("//Eve"), account("//Eve")))
    assert run(client, "transfer", "0.05", "--from", "//Bob", "--to", "//Eve").stderr == ""
    assert "unbonded the solver's bond" in list(leave(client, secret_key_of("//Eve"), account("//Eve")))


@pytest.mark.parametrize(
    ("suri", "build", "is_warned"),
    [
        ("//Dave", lambda free: balances.Transfer(account("//Bob"), free - TOKEN // 100), True),
        ("//Dave", lambda free: balances.Transfer(account("//Bob"), free - TOKEN), False),
        ("//Dave", lambda free: balances.TransferAll(account("//Dave"), False), False),
        ("//Dave", lambda free: democracy.Vote(0, True, 1, free), False),  # its bond backs a part of the vote
        ("//Charlie", lambda free: balances.TransferAll(account("//Bob"), False), False),
        ("//Charlie", lambda free: staking.Bond(free - TOKEN // 100), True),
        ("//Charlie", lambda free: democracy.Vote(0, True, 1, free - TOKEN // 100), True),
        ("//Charlie", lambda free: batch_all(("workers", workers.Register("solver", free - 1000, 1, 0))), True),
    ],
)
def test_only_a_call_that_strands_tokens_is_warned_of(client: Client, suri: str, build: Any, is_warned: bool) -> None:
    free = client.read(balances.ACCOUNTS, account(suri)).free
    assert bool(describe_stranding(client, account(suri), build(free), 0)) == is_warned
