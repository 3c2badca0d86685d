"""``solvent proxy``, and commands that sign with a proxy's secret."""

from __future__ import annotations

import json
import pickle
import random
from contextlib import suppress
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.client.proxy import command as proxy
from solvent.cli.client.tx import command as tx
from solvent.cli.root import solvent
from solvent.cli.suri import read_secret
from solvent.cli.task.main import command as task
from solvent.errors import BadArgument
from solvent.keys import ProxySeed, account_of, seed_of
from solvent.ml.submitter.tasks.private_tasks import keys_folder
from solvent.ml.submitter.tasks.task_files import capture
from solvent.node.config import development_genesis
from solvent.runtime.crypto import KeyFormatError, to_ss58
from solvent.runtime.pallets import system, workers
from solvent.runtime.parameters import TOKEN
from tests.cli.task.commands import invoke
from tests.support.chain import account, secret_key_of
from tests.support.node import running_node
from tests.support.task_sources import LOCAL_TASK

ALICE, BOB, DAVE = (to_ss58(account(who)) for who in ("//Alice", "//Bob", "//Dave"))


def test_a_proxys_secret_names_its_account(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("//Key")
    for found in (seed_of(f"proxy:{ALICE}://Key"), read_secret(f"proxy:{ALICE}:@{tmp_path / 'key'}")):
        copied = pickle.loads(pickle.dumps(found))
        assert (copied, account_of(copied)) == (secret_key_of("//Key"), account("//Alice"))


def test_a_malformed_proxy_secret_is_refused_without_being_quoted() -> None:
    chance, pieces = random.Random(1), ["proxy:", ":", ALICE, "//", "hunter2", " ", "0x"]
    for _ in range(500):
        text = "proxy:" + "".join(chance.choices(pieces, k=chance.randrange(5)))
        with suppress(KeyFormatError):
            assert isinstance(seed_of(text), ProxySeed)
    with pytest.raises(KeyFormatError, match="proxy:ACCOUNT:SECRET") as caught:
        seed_of("proxy:hunter2")
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "words", ["worker leave --url http://127.0.0.1:1 --from", "node --dev --rpc-port 0 --no-prometheus --faucet"]
)
def test_what_a_proxy_cannot_finish_is_not_begun(words: str) -> None:
    done = CliRunner().invoke(solvent, [*words.split(), f"proxy:{ALICE}://Key"])
    assert f"give the account's own secret as {words.split()[-1]}" in done.stderr


@pytest.mark.extended
def test_a_proxy_is_added_submits_a_private_task_and_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    (tmp_path / "model.py").write_text(LOCAL_TASK)
    file, mine, bobs = str(capture(tmp_path / "model.py", tmp_path / "out").folder), tmp_path / "a", tmp_path / "b"
    with running_node(tmp_path / "node") as (_, client):
        url = ["--url", client.url]
        adding = ["add", "--kind", "submitter", "--from", "//Alice", "--out", str(mine), *url]
        for cap in ("1", "500"):
            assert f"It signs for {ALICE} with --from @{mine}" in invoke(proxy, *adding, "--cap", cap)
        assert mine.stat().st_mode & 0o777 == 0o600
        working = ["add", "--kind", "worker", "--cap", "5", "--from", "//Bob", *url]
        assert "holds no proxy of" in invoke(proxy, *working, "--out", str(mine))
        assert "Sent" in invoke(proxy, *working, "--out", str(bobs), "--bond", "solver", "900")
        assert client.read(workers.WORKERS, (account("//Bob"), "solver")).bond == 900 * TOKEN
        assert "may not sign balances.transfer" in invoke(tx, "transfer", "1", "--to", BOB, "--from", f"@{mine}", *url)

        paying = ["--from", f"@{mine}", "--yes", "--json", "--name", "proxied", *url]
        name = json.loads(invoke(task, "submit", file, "--for", BOB, "--for", DAVE, *paying))["task"]
        answer = client.call("tasks_get", name)
        assert (answer["submitter"], answer["readers"]["accounts"]) == (ALICE, [BOB, DAVE])
        assert "1 workers can read" in invoke(task, "keys", name, "--from", f"@{mine}", "--without", DAVE, *url)
        for reader in ("//Alice", f"@{mine}", "//Bob", f"@{bobs}"):
            (keys_folder() / name[2:]).unlink()
            assert "Its keys are in" in invoke(task, "keys", name, "--from", reader, *url)

        (listed,) = json.loads(invoke(proxy, "list", ALICE, "--json", *url))
        assert int(listed["spent"]) + int(listed["atRisk"]) + int(listed["left"]) == int(listed["cap"]) == 500 * TOKEN
        assert min(int(listed["spent"]), int(listed["atRisk"])) > 0
        assert "submitter 500 SOLV" in invoke(proxy, "list", ALICE, *url)
        assert "Sent the removal" in invoke(proxy, "remove", listed["key"], "--from", "//Alice", *url)
        assert "has no proxies" in invoke(proxy, "list", ALICE, *url)
        assert "revoked" in invoke(task, "cancel", name, "--from", f"@{mine}", *url)


@pytest.mark.extended
@pytest.mark.usefixtures("sealed_only")
def test_a_chain_of_version_2_says_that_it_has_no_proxies(tmp_path: Path) -> None:
    genesis = development_genesis() | {"upgrades": {"2": 1, "4": 10**6}}
    with running_node(tmp_path / "node", genesis=genesis) as (_, client):
        assert client.submit_and_wait(secret_key_of("//Bob"), "system", system.Remark(b"")).ok
        out = tmp_path / "key"
        adding = ["add", "--kind", "worker", "--cap", "5", "--from", "//Bob", "--out", str(out), "--url", client.url]
        assert "need runtime version 4" in invoke(proxy, *adding)
        assert not out.exists()
        assert "no cap applies" in invoke(proxy, *adding, "--or-own-key")
        assert read_secret(f"@{out}") == secret_key_of("//Bob")
        with pytest.raises(BadArgument, match="need runtime version 4"):
            client.submit(ProxySeed(secret_key_of("//Key"), account("//Bob")), "system", system.Remark(b""))
