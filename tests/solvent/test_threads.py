"""Threads may share a client: for reads, submissions, blobs and subscriptions."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

import pytest

from solvent.client import Client
from solvent.errors import SubscriptionEnded
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, system
from tests.support.node import running_node

T = TypeVar("T")
ALICE, BOB = derive_seed("//Alice"), derive_seed("//Bob")
THREADS = 8

INTERRUPTED_DECODER = """
import sys, threading
from solvent.runtime.codec import Record, decode

sys.setswitchinterval(1000)  # a thread runs until it ends or blocks
second = threading.Thread(target=lambda: print(decode(DATA, {second})))

def interrupt():
    if second.ident is None:
        second.start()
    return int

class Inner(Record):
    number: "interrupt()"  # msgspec evaluates this while it builds the first decoder

class Outer(Record):
    inner: Inner

DATA = b"\\x92\\xa5Outer\\x92\\xa5Inner\\x07"
first = decode(DATA, Outer)
second.join()
print(first)
"""


@pytest.mark.parametrize("second", ["Outer", "Outer | None"])
def test_a_thread_decodes_a_record_while_another_builds_its_first_decoder(second: str) -> None:
    """In a child process, because the failure is a segmentation fault."""
    command = [sys.executable, "-c", INTERRUPTED_DECODER.format(second=second)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == ["Outer(inner=Inner(number=7))"] * 2


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with running_node(tmp_path_factory.mktemp("node")) as (_, client):
        yield client


def at_once(work: Callable[[int], T]) -> list[T]:
    """The results of ``work(0)``, ``work(1)``, ..., started together in threads of their own."""
    gate = threading.Barrier(THREADS)

    def run(index: int) -> T:
        gate.wait()
        return work(index)

    with ThreadPoolExecutor(THREADS) as threads:
        return list(threads.map(run, range(THREADS)))


def test_each_thread_gets_the_answer_to_its_own_read(client: Client) -> None:
    accounts = [bytes([index + 1]) * 32 for index in range(THREADS)]
    amounts = [10**9 + index for index in range(THREADS)]
    sent = [client.submit(ALICE, "balances", balances.Transfer(*one)) for one in zip(accounts, amounts, strict=True)]
    block = [client.wait(one) for one in sent][-1].block_hash

    def read(index: int) -> set[int]:
        account = accounts[index]
        return {
            client.read(balances.ACCOUNTS, account).free,
            client.verify_storage(balances.ACCOUNTS, account, at=block).free,
            dict(client.items(balances.ACCOUNTS))[account].free,
        }

    assert at_once(read) == [{amount} for amount in amounts]


def test_threads_use_each_nonce_of_an_account_once_and_get_their_own_outcomes(client: Client) -> None:
    def transfer(index: int) -> int:
        args = balances.Transfer(public_key(ALICE), index + 1)
        assert client.estimate_fee(BOB, "balances", args) > 0
        assert client.foresee(BOB, "balances", args) is None
        submitted = client.submit(BOB, "balances", args)
        moved = [record for _, name, record in client.wait(submitted).events if name == "Transferred"]
        assert moved == [balances.Transferred(public_key(BOB), public_key(ALICE), index + 1)]
        return submitted.nonce

    assert sorted(at_once(transfer)) == list(range(THREADS))


def test_threads_upload_and_save_the_same_blob(client: Client, tmp_path: Path) -> None:
    data = bytes(range(256)) * 2000

    def move(_: int) -> bytes:
        root = client.put_blob(data, ALICE)
        client.save_blob(root, tmp_path / "blob")
        return root

    assert at_once(move) == [tensor_root(data)] * THREADS
    assert [(path.name, path.read_bytes()) for path in tmp_path.iterdir()] == [("blob", data)]


def test_the_subscription_of_every_thread_reports_the_block_of_its_extrinsic(client: Client) -> None:
    def follow(index: int) -> tuple[int, int]:
        with client.subscribe("chain_subscribeNewHeads") as heads:
            number = client.submit_and_wait(ALICE, "system", system.Remark(bytes([index]))).block_number
            return number, next(height for head in heads if (height := int(head["number"], 16)) >= number)

    assert all(included == reported for included, reported in at_once(follow))


@pytest.mark.parametrize("reconnect", [False, True])
def test_closing_a_subscription_ends_the_thread_that_waits_for_it(client: Client, reconnect: bool) -> None:
    silent = client.subscribe("state_subscribeChanges", ["0xffff"], reconnect=reconnect)
    silent.next_within(10)  # the first result confirms the subscription; no other follows
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(silent.next_within, 10)
        client.head()
        silent.close()
        with pytest.raises(SubscriptionEnded, match="was closed by this program"):
            waiting.result()


@pytest.mark.thorough
@pytest.mark.extended
def test_a_closed_subscription_does_not_wait_for_a_node_that_is_down(tmp_path: Path) -> None:
    with running_node(tmp_path) as (_, client):
        silent = client.subscribe("state_subscribeChanges", ["0xffff"], reconnect=True)
        silent.next_within(10)
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(silent.next_within, None)
        silent.close()
        with pytest.raises(SubscriptionEnded, match="was closed by this program"):
            waiting.result()
