"""JavaScript programs that share an account: each success is one execution, judged by the balance on chain."""

from __future__ import annotations

import json
import random
import shutil
import subprocess
from pathlib import Path

import pytest

from solvent.rpc.transport.page import FOLDER
from solvent.runtime.pallets import balances, system
from tests.support.chain import account, secret_key_of
from tests.support.front import in_front_of
from tests.support.node import running_node

PRELUDE = """
const [library, url, directUrl] = process.argv.slice(2);
const { Account, Client, Expired } = await import(library);
const alice = await Account.from("//Alice");
const transfer = { to: (await Account.from("//Bob")).address, amount: 7 };
const finish = (result) => process.stdout.write(JSON.stringify(result), () => process.exit(0));
"""
MANY_SENDERS = """
async function pay(client) {
  for (;;) {
    try {
      return await client.wait(await client.submit(alice, "balances.transfer", transfer));
    } catch (error) {
      if (!(error instanceof Expired)) throw error;
    }
  }
}
const clients = [1, 2, 3, 4].map(() => new Client(url));
const outcomes = await Promise.all(clients.flatMap((client) => [pay(client), pay(client), pay(client)]));
finish(outcomes.map((outcome) => outcome.ok));
"""
EQUAL_TIPS = """
const draw = crypto.getRandomValues.bind(crypto);
crypto.getRandomValues = (array) => (array instanceof Uint32Array ? array : draw(array));
"""
USURPED = """
const [first, second] = [new Client(directUrl), new Client(directUrl)];
const loser = await first.sign(alice, "balances.transfer", transfer);
const winner = await second.wait(await second.submit(alice, "balances.transfer", transfer));
finish([winner.ok, await first.wait(loser).catch((error) => error.name)]);
"""


def run(tmp_path: Path, program: str, luck: random.Random | None = None) -> tuple[list[object], int]:
    """Return a program's result, and how many units have arrived."""
    node = shutil.which("node")
    if node is None:
        pytest.fail("this test needs node: install Node.js 20 or later")
    (tmp_path / "pay.mjs").write_text(PRELUDE + program, "utf-8")
    with running_node(tmp_path / "chain", seal_seconds=3600.0) as (_, client), in_front_of(client.url) as front:
        front.luck = luck
        before = client.read(balances.ACCOUNTS, account("//Bob")).free
        command = [node, "pay.mjs", (FOLDER / "client" / "index.js").as_uri(), front.url, client.url]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, done.stderr
        client.submit_and_wait(
            secret_key_of("//Alice"), "system", system.Remark(b"")
        )  # whatever is still pending goes first
        return json.loads(done.stdout), client.read(balances.ACCOUNTS, account("//Bob")).free - before


def test_equal_transfers_all_arrive_despite_lost_and_repeated_requests(tmp_path: Path) -> None:
    assert run(tmp_path, MANY_SENDERS, random.Random(0)) == ([True] * 12, 12 * 7)


def test_equal_transfers_with_equal_tips_all_arrive(tmp_path: Path) -> None:
    assert run(tmp_path, EQUAL_TIPS + MANY_SENDERS) == ([True] * 12, 12 * 7)


def test_an_equal_call_that_lost_its_nonce_does_not_claim_the_other_s_outcome(tmp_path: Path) -> None:
    assert run(tmp_path, EQUAL_TIPS + USURPED) == ([True, "Expired"], 7)
