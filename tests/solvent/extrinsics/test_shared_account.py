"""Programs that share an account: each success is one execution, judged by the balances on chain."""

from __future__ import annotations

import random
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client
from solvent.errors import BadArgument, NodeUnreachable, RpcFailed, SubmissionRefused
from solvent.extrinsics import salt
from solvent.extrinsics.sending import send_and_wait
from solvent.following import wait_until_final
from solvent.keys import ProxySeed
from solvent.node.config import development_genesis
from solvent.rpc.views.render import render_call
from solvent.runtime.block import decode_extrinsic
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, proxy, system, tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.salt import is_salted
from tests.support.front import in_front_of
from tests.support.network import running_network
from tests.support.node import running_node

ALICE, BOB = derive_seed("//Alice"), public_key(derive_seed("//Bob"))
SUBMIT, REMARK, PAYMENT = "author_submitExtrinsic", system.Remark(b""), balances.Transfer(BOB, 7 * TOKEN)


@pytest.fixture(scope="module")
def direct(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with running_node(tmp_path_factory.mktemp("node"), seal_seconds=3600.0) as (_, client):
        client.submit_and_wait(ALICE, "system", REMARK)
        yield client


@pytest.fixture
def client(direct: Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setattr("solvent.extrinsics.waiter.RESUBMIT_SECONDS", 0.01)
    with Client(direct.url) as client:
        yield client


def funds(client: Client, account: bytes = BOB) -> int:
    return int((client.read(balances.ACCOUNTS, account) or balances.EMPTY).free)


def interrupt(monkeypatch: pytest.MonkeyPatch, client: Client, method: str, rival: Callable[[], object]) -> None:
    """Let a rival act once, between the client's signature and the request that uses it."""
    call_once, rivals = client._transport.call_once, [rival]

    def interrupted(name: str, *params: Any) -> Any:
        if name == method and rivals:
            rivals.pop()()
        return call_once(name, *params)

    monkeypatch.setattr(client._transport, "call_once", interrupted)


@pytest.mark.parametrize("is_included", [False, True])
def test_equal_calls_with_one_nonce_are_two_payments(
    client: Client, direct: Client, monkeypatch: pytest.MonkeyPatch, is_included: bool
) -> None:
    before, rivals = funds(direct), []
    submit = direct.submit_and_wait if is_included else direct.submit
    interrupt(monkeypatch, client, SUBMIT, lambda: rivals.append(submit(ALICE, "balances", PAYMENT)))
    assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
    assert funds(direct) == before + 2 * PAYMENT.amount


def test_of_two_equal_free_calls_only_the_one_that_ran_succeeds(
    client: Client, direct: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = public_key(derive_seed("//Revoked"))
    assert direct.submit_and_wait(ALICE, "proxy", proxy.AddProxy(key, "worker", TOKEN)).ok
    revocation, post, rivals = proxy.RemoveProxy(key), client._outbox._post, []

    def lose_to_rival(*_: object, **__: object) -> None:  # as if the rival's went to another node
        monkeypatch.setattr(client._outbox, "_post", post)
        rivals.append(direct.submit_and_wait(ALICE, "proxy", revocation))

    monkeypatch.setattr(client._outbox, "_post", lose_to_rival)
    assert not client.submit_and_wait(ALICE, "proxy", revocation).ok
    assert [(rival.ok, rival.fee) for rival in rivals] == [(True, 0)]


def test_the_first_call_of_a_chain_has_a_salt_and_no_tip_and_is_shown_without_the_salt(tmp_path: Path) -> None:
    with running_node(tmp_path, seal_seconds=3600.0) as (_, client):
        submitted = client.submit(ALICE, "balances", PAYMENT)
        assert client.wait(submitted).ok
    assert is_salted(decode_extrinsic(submitted.raw).call)
    shown = render_call(submitted.raw)
    assert (shown["pallet"], shown["call"], shown["tip"]) == ("balances", "transfer", "0")


def test_on_runtime_7_a_node_tells_apart_senders_that_drew_the_same_tip(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(salt.Salt, "added_tip", 5)
    genesis = development_genesis() | {"upgrades": {"7": 1, "8": 10**6}}  # or the chain upgrades itself
    with running_node(tmp_path, genesis=genesis, seal_seconds=3600.0) as (_, direct), Client(direct.url) as client:
        before, rivals = funds(direct), []
        interrupt(monkeypatch, client, SUBMIT, lambda: rivals.append(direct.submit(ALICE, "balances", PAYMENT)))
        assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
        assert funds(direct) == before + 2 * PAYMENT.amount
        assert client.read(system.RUNTIME_VERSION) == 7
        assert not is_salted(decode_extrinsic(rivals[0].raw).call)


def test_a_higher_tip_does_not_displace_a_pending_call(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.extrinsics.outbox._NONCE_ATTEMPTS", 2)  # each gets the same nonce
    with running_node(tmp_path, seal_seconds=3600.0) as (_, client):
        client.submit_and_wait(ALICE, "system", REMARK)
        client._signer.prepare = lambda *_: (2, client.head(), client.head())  # behind a gap, so it stays pending
        pending = client.submit(ALICE, "balances", PAYMENT)
        rival = "0x" + client._signer.sign(ALICE, "system", REMARK, TOKEN).raw.hex()
        with pytest.raises(SubmissionRefused, match="another pending extrinsic has nonce 2"):
            client.call(SUBMIT, rival, "0x01")
        with pytest.raises(SubmissionRefused, match="another pending extrinsic has nonce 2"):
            client.submit(ALICE, "system", REMARK, TOKEN)
        assert client.call("author_pendingExtrinsics") == ["0x" + pending.raw.hex()]
        client.call(SUBMIT, rival)
        assert client.call("author_pendingExtrinsics") == [rival], "by default, it replaces as in Substrate"
        with pytest.raises(RpcFailed, match="senderKey: expected 1 to 32 bytes"):
            client.call(SUBMIT, rival, "0x" + "00" * 33)


@pytest.mark.parametrize("send", [Client.submit_and_wait, send_and_wait])
def test_a_call_that_loses_its_nonce_at_another_node_is_signed_again(
    client: Client, direct: Client, monkeypatch: pytest.MonkeyPatch, send: Any
) -> None:
    post, before = client._outbox._post, funds(direct)

    def lose_to_rival(*_: object, **__: object) -> None:
        monkeypatch.setattr(client._outbox, "_post", post)
        assert direct.submit_and_wait(ALICE, "balances", PAYMENT).ok

    monkeypatch.setattr(client._outbox, "_post", lose_to_rival)
    assert send(client, ALICE, "balances", PAYMENT).ok
    assert funds(direct) == before + 2 * PAYMENT.amount


def test_a_request_that_a_proxy_repeats_after_its_block_pays_once(
    client: Client, direct: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    post, before = client._outbox._post, funds(direct)

    def post_twice(submitted: Any, may_replace: bool) -> None:
        post(submitted, may_replace)
        direct.wait(submitted)
        post(submitted, may_replace)

    monkeypatch.setattr(client._outbox, "_post", post_twice)
    assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
    assert funds(direct) == before + PAYMENT.amount


def test_a_call_that_is_repeated_after_its_wait_lost_the_node_pays_once(
    client: Client, direct: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose_node(*_: object) -> None:
        raise NodeUnreachable("no node answers")

    before = funds(direct)
    with monkeypatch.context() as patch:
        patch.setattr(client, "wait", lose_node)
        with pytest.raises(NodeUnreachable, match="may still be executed"):
            client.submit_and_wait(ALICE, "balances", PAYMENT)
    assert client.submit_and_wait(ALICE, "balances", PAYMENT).ok
    assert funds(direct) == before + PAYMENT.amount


def test_a_fee_is_estimated_although_another_program_uses_the_nonce(
    client: Client, direct: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    interrupt(monkeypatch, client, "payment_queryInfo", lambda: direct.submit_and_wait(ALICE, "system", REMARK))
    assert client.estimate_fee(ALICE, "system", REMARK) > 0


def test_a_forked_process_draws_its_own_salt(monkeypatch: pytest.MonkeyPatch) -> None:
    inherited = salt.Salt()
    value, key = inherited.value, inherited.sender_key
    monkeypatch.setattr(salt.os, "getpid", lambda: 0)
    assert inherited.value != value
    assert inherited.sender_key != key


@pytest.mark.parametrize("tip", [-1, 2**63, 0.5])
def test_an_impossible_tip_is_refused_before_signing(client: Client, tip: Any) -> None:
    with pytest.raises(BadArgument, match="a tip is an integer"):
        client.submit(ALICE, "system", REMARK, tip)


def test_duties_and_revoking_a_proxy_need_no_free_balance(client: Client) -> None:
    owner, key = derive_seed("//Dave"), derive_seed("//Key")
    assert client.submit_and_wait(owner, "proxy", proxy.AddProxy(public_key(key), "worker", TOKEN)).ok
    duty = client._signer.sign(ProxySeed(key, public_key(owner)), "tasks", tasks.Accept(bytes(32)), 0)
    assert decode_extrinsic(duty.raw).tip == 0
    assert client.submit_and_wait(owner, "balances", balances.TransferAll(BOB, keep_alive=True)).ok
    with pytest.raises(SubmissionRefused, match=r"the fee is 0\.\d+ SOLV"):
        client.submit(owner, "system", REMARK)
    revoked = client.submit_and_wait(owner, "proxy", proxy.RemoveProxy(public_key(key)))
    assert (revoked.ok, revoked.fee) == (True, 0)


def send_from_many(clients: Sequence[Client], seed: int, pay: Callable[[Client, balances.Transfer], Any]) -> int:
    """Let two threads of each client make three transfers, most of them equal. Return the sum, once all succeeded."""
    generator = random.Random(seed)
    senders = [(client, generator.choices([7, 7, 7, 300], k=3)) for client in clients for _ in range(2)]
    start = threading.Barrier(len(senders))

    def run(client: Client, amounts: list[int]) -> list[Any]:
        start.wait()
        return [pay(client, balances.Transfer(BOB, amount)) for amount in amounts]

    with ThreadPoolExecutor(len(senders)) as threads:
        futures = [threads.submit(run, *sender) for sender in senders]
    outcomes = [outcome for future in futures for outcome in future.result()]
    assert all(outcome.ok for outcome in outcomes)
    assert len({(outcome.block_hash, outcome.index) for outcome in outcomes}) == len(outcomes)
    return sum(sum(amounts) for _, amounts in senders)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0"])
@pytest.mark.parametrize("seed", range(5))
def test_many_senders_pay_once_each_despite_lost_responses_and_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr("solvent.extrinsics.waiter.RESUBMIT_SECONDS", 0.1)
    settings = {"rpc_port": reserve_port(), "seal_seconds": 0.2}
    payments = threading.Semaphore(0)

    def pay(client: Client, transfer: balances.Transfer) -> Any:
        try:
            return client.submit_and_wait(ALICE, "balances", transfer)
        finally:
            payments.release()

    with ExitStack() as stack:
        front = stack.enter_context(in_front_of(f"http://127.0.0.1:{settings['rpc_port']}"))
        front.luck = random.Random(seed)
        clients = [stack.enter_context(Client(front.url, patience=60.0)) for _ in range(6)]
        with running_node(tmp_path, **settings) as (_, direct):
            before = funds(direct)
            sending = stack.enter_context(ThreadPoolExecutor(1)).submit(send_from_many, clients, seed, pay)
            for _ in range(10):
                assert payments.acquire(timeout=60)
        with running_node(tmp_path, **settings) as (_, direct):
            sent = sending.result()
            direct.submit_and_wait(ALICE, "system", REMARK)  # whatever is still pending goes first
            assert funds(direct) == before + sent


@pytest.mark.story
@pytest.mark.thorough
def test_senders_at_different_nodes_pay_once_each(tmp_path: Path) -> None:
    with running_network(tmp_path, validators=1) as network, ExitStack() as stack:
        network.until(lambda: network.all_final(1), "a block is final on every node")
        clients = [stack.enter_context(Client(node.url)) for node in network.clients for _ in range(2)]
        before = funds(network.full)
        sent = send_from_many(clients, 0, lambda client, call: client.submit_and_wait(ALICE, "balances", call, 0, 120))
        wait_until_final(network.full, network.full.submit(ALICE, "system", REMARK))
        assert funds(network.full) == before + sent
