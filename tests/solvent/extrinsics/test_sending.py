"""A call that would fail is not sent, even to a third party's node; and what dry runs may cost the node."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.client import Client
from solvent.errors import RpcFailed, SubmissionRefused
from solvent.extrinsics.sending import describe_refusal, send, send_all, send_and_wait
from solvent.rpc.errors import RpcError
from solvent.rpc.transport import rate_limit
from solvent.rpc.transport.rate_limit import DryRunLimiter, TimeBudget, Validations
from solvent.rpc.transport.settings import RpcSettings
from solvent.runtime.crypto import derive_seed, public_key
from solvent.runtime.pallets import balances, groups, system, tasks
from tests.support.node import running_node

ALICE = derive_seed("//Alice")


@pytest.fixture
def client(tmp_path: Path) -> Iterator[Client]:
    """Of a node that serves everybody."""
    with running_node(tmp_path, rpc=RpcSettings(allows_unsafe=False)) as (_, client):
        client.submit_and_wait(ALICE, "system", system.Remark(b"a first block"))
        yield client


def test_a_call_that_would_fail_costs_nothing(client: Client) -> None:
    before = client.read(balances.ACCOUNTS, public_key(ALICE))
    outcome = send_and_wait(client, ALICE, "tasks", tasks.Cancel(bytes(32)))
    assert re.fullmatch(rf"tasks\.UnknownTask: .*{'00' * 32}.* \(not sent, no fee paid\)", describe_refusal(outcome))
    assert client.read(balances.ACCOUNTS, public_key(ALICE)) == before


def test_a_call_is_dry_run_after_the_pending_calls_of_its_account(client: Client) -> None:
    calls = [
        groups.Create("one"),
        groups.Create("two"),
        groups.Disband("two"),
        groups.Disband("two"),
        groups.Ask("one"),
    ]
    outcomes = send_all(client, ALICE, "groups", calls)
    assert [(one.ok, one.fee > 0) for one in outcomes] == [(True, True)] * 3 + [(False, False)]


def test_no_dry_run_is_made_for_a_sender_that_cannot_pay(client: Client) -> None:
    signed = client._signer.sign(derive_seed("//Nobody"), "system", system.Remark(b""), 0)
    with pytest.raises(SubmissionRefused) as caught:
        client.call("author_tryExtrinsic", "0x" + signed.raw.hex())
    assert caught.value.reason == "unaffordable"


@pytest.mark.extended
def test_dry_run_time_is_limited_per_address_and_in_total() -> None:
    now = 0.0

    def served(addresses: list[str]) -> float:
        """The part of 1,000 seconds that these get who ask without a pause, for a quarter of a second each."""
        nonlocal now
        given, end, spent = DryRunLimiter(lambda: now), now + 1000, 0.0
        while now < end:
            for address in addresses:
                try:
                    with given.spend(address):
                        now, spent = now + 0.25, spent + 0.25
                except RpcError:
                    now += 0.01
        return spent / 1000

    assert served(["a"]) == pytest.approx(0.025, abs=0.002)
    assert served([str(number) for number in range(50)]) == pytest.approx(0.1, abs=0.003)


def test_only_fee_queries_and_refused_extrinsics_use_up_an_address_s_time_for_validation() -> None:
    now = 0.0
    validations = Validations(lambda: now)
    for method in ("author_submitExtrinsic", "chain_getHeader", "payment_queryInfo"):
        with validations.spend("a", method):
            now += 10.0
    with pytest.raises(RpcError, match="Rate limit for fee"), validations.spend("a", "author_submitExtrinsic"):
        pass

    def refuse() -> None:
        nonlocal now
        with validations.spend("b", "author_submitExtrinsic"):
            now += 10.0
            raise RpcError(1010, "Invalid Transaction")

    with pytest.raises(RpcError, match="Invalid Transaction"):
        refuse()
    with pytest.raises(RpcError, match="Rate limit for fee"):
        refuse()


def test_a_node_without_dry_run_time_left_reports_it_and_accepts_the_call(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rate_limit, "ONE", TimeBudget(1e-9, 0.0))
    assert client.foresee(ALICE, "tasks", tasks.Cancel(bytes(32))) is not None
    signed = client._signer.sign(ALICE, "system", system.Remark(b""), 0)
    with pytest.raises(RpcFailed, match="Rate limit"):
        client.call("author_tryExtrinsic", "0x" + signed.raw.hex())
    assert send_and_wait(client, ALICE, "system", system.Remark(b"")).ok


def test_a_dry_run_uses_the_anchored_extrinsic_that_is_sent(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    anchor, shown = client.header(send_and_wait(client, ALICE, "system", system.Remark(b"first")).block_hash), []
    send_and_wait(client, ALICE, "system", system.Remark(b"later"))
    monkeypatch.setattr("solvent.client.dry_run_error", lambda _, raw: shown.append(raw))
    sent = send(client, ALICE, "system", system.Remark(b"on this fork"), anchor=anchor)
    assert shown == [sent.raw]
