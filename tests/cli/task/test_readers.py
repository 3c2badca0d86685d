"""Private tasks on the command line: the readers are printed before anything is paid."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from solvent.cli.client.group import command as group
from solvent.cli.task.main import command as task
from solvent.ml.submitter.tasks.private_tasks import keys_folder
from solvent.ml.submitter.tasks.task_files import capture
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, system, workers
from tests.cli.task.commands import invoke
from tests.support.chain import account, secret_key_of
from tests.support.node import running_node
from tests.support.task_sources import LOCAL_TASK

pytestmark = pytest.mark.extended


def test_a_task_is_submitted_for_the_members_of_a_group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    (tmp_path / "model.py").write_text(LOCAL_TASK)
    file = str(capture(tmp_path / "model.py", tmp_path / "out").folder)
    bob, dave = (to_ss58(account(who)) for who in ("//Bob", "//Dave"))
    with running_node(tmp_path / "node") as (_, client):
        url = ["--url", client.url]
        for role in workers.ROLES:
            for call in (workers.Register(role, 10**13, 50, 4), workers.Declare(role, system.RULES_VERSION)):
                assert client.submit_and_wait(secret_key_of("//Bob"), "workers", call).ok

        assert "Sent the group 'friends'" in invoke(group, "create", "friends", "--from", "//Alice", *url)
        assert "GroupExists" in invoke(group, "create", "friends", "--from", "//Bob", *url)
        assert "Sent the request" in invoke(group, "join", "friends", "--from", "//Bob", *url)
        (shown,) = json.loads(invoke(group, "show", "--json", *url))
        assert (shown["members"], shown["asking"]) == ([], [bob])
        for who in (bob, dave):
            assert "Sent" in invoke(group, "add", "friends", who, "--from", "//Alice", *url)
        assert "member" in invoke(group, "show", "friends", *url)
        assert "no group 'others'" in invoke(group, "show", "others", *url)

        assert "Everybody can read the data, and the trained model." in invoke(task, "estimate", file, *url)
        output = invoke(task, "estimate", file, "--for", "friends", *url)
        assert "You and 2 allowlisted workers of group 'friends' can read the data" in output
        assert "up to 4 KiB around each disputed number" in output
        assert "2 allowlisted accounts have 1 solvers and 1" not in output
        assert "1 allowlisted accounts have 0 solvers and 0" in invoke(task, "estimate", file, "--for", dave, *url)
        for wrong, message in (
            ("others", "--for is 'others', and the chain has no group of that name"),
            ("5Fnot-an-address", "Invalid value for '--for'"),
        ):
            assert message in invoke(task, "estimate", file, "--for", wrong, *url)

        paying = ("--from", "//Alice", "--yes", *url)
        found = json.loads(invoke(task, "submit", file, "--for", "friends", "--json", *paying))
        answer = client.call("tasks_get", found["task"])
        assert answer["readers"] == {"group": "friends", "accounts": [bob, dave]}
        kept = keys_folder() / found["task"][2:]
        keys = kept.read_text()
        kept.unlink()
        assert "Its keys are in" in invoke(task, "keys", found["task"], "--from", "//Bob", *url)
        assert kept.read_text() == keys
        assert "allowlist" in invoke(task, "keys", found["task"], "--from", "//Charlie", *url)
        changed = invoke(task, "keys", found["task"], "--from", "//Alice", "--without", dave, *url)
        assert "1 workers can read" in changed
        assert kept.read_text().startswith(keys)


def test_keys_change_when_somebody_is_removed_or_has_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    (tmp_path / "model.py").write_text(LOCAL_TASK)
    members = [to_ss58(account(who)) for who in ("//Bob", "//Charlie", "//Eve", "//Dave")]
    with running_node(tmp_path / "node") as (_, client):
        url = ("--url", client.url)
        owner = ("--from", "//Alice", *url)
        invoke(group, "create", "friends", *owner)
        for who in members:
            invoke(group, "add", "friends", who, *owner)
        terms = ("--for", "friends", "--from", "//Alice", "--yes", "--json", *url)
        name = json.loads(invoke(task, "submit", str(tmp_path / "model.py"), *terms))["task"]
        assert "has a new key" in invoke(group, "remove", "friends", "//Dave", *owner)
        assert client.call("tasks_get", name)["readers"]["accounts"] == members[:3]
        invoke(group, "leave", "friends", "--from", "//Eve", *url)
        invoke(task, "watch", name, "--timeout", "0.01", *url)
        assert "until its submitter runs `solvent group rekey friends`" in caplog.text
        invoke(task, "watch", name, "--timeout", "0.01", "--from", "//Alice", *url)
        assert client.call("tasks_get", name)["readers"]["accounts"] == members[:2]
        assert "None of your open tasks" in invoke(group, "rekey", "friends", *owner)
        invoke(group, "leave", "friends", "--from", "//Charlie", *url)
        assert "has a new key" in invoke(group, "rekey", "friends", *owner)
        assert client.call("tasks_get", name)["readers"]["accounts"] == members[:1]
        assert len((keys_folder() / name[2:]).read_text().split()) == 4
        before = client.read(balances.ACCOUNTS, account("//Bob"))
        assert "no fee paid" in invoke(task, "cancel", name, "--from", "//Bob", *url)
        assert client.read(balances.ACCOUNTS, account("//Bob")) == before


def test_a_verifier_that_is_removed_keeps_its_key_to_a_task_that_it_is_working_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has a stake in that, which it could not defend without."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    (tmp_path / "model.py").write_text(LOCAL_TASK)
    with running_node(tmp_path / "node") as (_, client):
        owner = ("--from", "//Alice", "--url", client.url)
        offer = workers.Register("verifier", 10**13, 1, 4), workers.SetTerms("verifier", 10**13, private=True)
        for call in (*offer, workers.Declare("verifier", system.RULES_VERSION), workers.TakeTolerant("verifier", True)):
            assert client.submit_and_wait(secret_key_of("//Bob"), "workers", call).ok
        invoke(group, "create", "friends", *owner)
        for who in ("//Bob", "//Dave"):
            invoke(group, "add", "friends", who, *owner)
        terms = ("--for", "friends", "--mode", "tolerant", "--from", "//Alice", "--yes", "--json", *owner[2:])
        name = json.loads(invoke(task, "submit", str(tmp_path / "model.py"), *terms))["task"]
        for _ in range(3):  # blocks for the draw of who profiles it
            client.submit_and_wait(secret_key_of("//Eve"), "system", system.Remark(b""))
        assert client.read(workers.LOCKS, (account("//Bob"), bytes.fromhex(name[2:]))) is not None
        assert "solvent group rekey friends" in invoke(group, "remove", "friends", "//Bob", *owner)
        assert len(client.call("tasks_get", name)["readers"]["accounts"]) == 2
        assert "has a new key" in invoke(group, "rekey", "friends", *owner)
