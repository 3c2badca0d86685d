"""The proxy and utility pallets, call by call."""

from __future__ import annotations

import pytest

from solvent.bench.weights.weighing import give_held
from solvent.runtime import registry
from solvent.runtime.block import Call
from solvent.runtime.codec import Record, encode
from solvent.runtime.dispute.moves import Select
from solvent.runtime.executive import validate_extrinsic
from solvent.runtime.pallet import EventRecord
from solvent.runtime.pallets import (
    balances,
    blobs,
    caps,
    disputes,
    groups,
    nonces,
    proofs,
    proxy,
    system,
    tasks,
    utility,
    workers,
)
from solvent.runtime.validity import HIGHEST_PRIORITY
from solvent.runtime.vm.program import Node
from solvent.runtime.weights import CALLS
from tests.runtime.market.market import SOLVERS, SUBMITTER, TOKEN, Market, submission, with_salt
from tests.runtime.pallets.blobs.withholding_markets import WithholdingMarket
from tests.support.chain import account, build_call

SOLVER, KEY, CAP = SOLVERS[0], "//Key", 50 * TOKEN
ASK, TRANSFER = workers.SetAsk("solver", 7, 2), balances.Transfer(account("//Bob"), TOKEN)


def batch(*calls: Record) -> utility.BatchAll:
    return utility.BatchAll(tuple(map(build_call, calls)))


def carried(args: Record, real: str = SOLVER) -> proxy.Proxied:
    return proxy.Proxied(account(real), build_call(args))


def add(market: Market, who: str = SOLVER, kind: str = caps.WORKER, cap: int = CAP) -> Market:
    market.submit(who, proxy.AddProxy(account(KEY), kind, cap))
    return market


@pytest.fixture
def market() -> Market:
    return add(Market(solvers=1, verifiers=2))


def test_a_key_without_tokens_signs_and_the_account_pays(market: Market) -> None:
    before, nonce = market.owned(SOLVER), market.nonce(SOLVER)
    (receipt,) = market.author(market.sign(KEY, carried(ASK), tip=5))
    assert market.events(workers.AskChanged) == [workers.AskChanged(account(SOLVER), "solver", 7, 2)]
    assert (market.owned(KEY), market.nonce(KEY), market.nonce(SOLVER)) == (0, 1, nonce)
    assert (
        before - market.owned(SOLVER)
        == receipt.fee
        == proxy.require_key(market.state, account(SOLVER), account(KEY)).lost
    )


@pytest.mark.parametrize(
    "args",
    [
        TRANSFER,
        workers.Unbond("solver", TOKEN),
        submission(),
        proxy.AddProxy(account(KEY), caps.WORKER, 2 * CAP),
        proxy.RemoveProxy(account(KEY)),
        batch(ASK, TRANSFER),
    ],
    ids=lambda args: type(args).__name__,
)
def test_a_call_that_the_kind_does_not_permit_is_invalid(market: Market, args: Record) -> None:
    market.refuse(market.sign(KEY, carried(args)), "not_proxy")


def test_each_call_of_the_market_is_a_workers_a_submitters_or_only_the_owners() -> None:
    """A new call fails here until it is in `proxy.PERMITTED`, or else in this list."""
    pallets = (workers.PALLET, tasks.PALLET, proofs.PALLET)
    calls = [(pallet.name, name) for pallet in pallets for name in pallet.calls]
    owners = {call for call in calls if not any(proxy.is_permitted(kind, *call) for kind in caps.KINDS)}
    assert owners == {("workers", "unbond"), ("workers", "withdraw")}


def test_every_permitted_call_exists() -> None:
    for pallets in proxy.PERMITTED.values():
        for pallet, names in pallets.items():
            assert names == proxy.ALL or set(names) <= registry.BY_NAME[pallet].calls.keys()


def test_a_key_signs_for_no_other_account_and_tips_no_more_than_the_cap(market: Market) -> None:
    market.refuse(market.sign(KEY, carried(ASK, SUBMITTER)), "not_proxy")
    market.refuse(market.sign(KEY, carried(ASK), tip=CAP), "cap_exceeded")


@pytest.mark.parametrize(
    "args",
    [
        batch(),
        batch(*[ASK] * (utility.MAXIMUM_CALLS + 1)),
        batch(batch(ASK)),
        batch(carried(ASK)),
        carried(carried(ASK)),
        carried(batch(batch(TRANSFER))),
        utility.BatchAll((Call("system", "nothing", b""),)),
        utility.BatchAll((Call("system", "remark", b"\xff"),)),
    ],
)
def test_nesting_and_length_are_bounded(market: Market, args: Record) -> None:
    market.refuse(market.sign(SOLVER, args), "malformed")


def test_a_proxied_call_keeps_its_class_its_events_and_its_error(market: Market) -> None:
    market.to_assigned()
    accept = tasks.Accept(market.task)
    own, proxied, batched, tipped = (
        validate_extrinsic(market.state, market.head, raw)
        for raw in (
            market.sign(SOLVER, accept),
            market.sign(KEY, carried(accept)),
            market.sign(SOLVER, batch(accept)),
            market.sign(KEY, carried(accept), tip=TOKEN),
        )
    )
    assert (own.operational, proxied.operational, batched.operational) == (True, True, False)
    assert proxied.weight - own.weight in range(CALLS["proxy.proxy"], CALLS["proxy.proxy"] + 1_000)
    assert tipped.priority == proxied.priority == own.priority
    market.submit(KEY, carried(accept))
    events: tuple[EventRecord, ...] = system.EVENTS.get(market.state)
    assert [one.name for one in events if one.extrinsic > 0] == ["FeePaid", "Accepted", "ExtrinsicSucceeded"]
    (again,) = market.author((KEY, carried(accept)))
    assert (again.error.pallet, again.error.code) == ("tasks", "WrongStatus")


def test_a_proxy_bonds_at_most_its_cap(market: Market) -> None:
    calls = [workers.Register("verifier", CAP + 1, 1, 1), workers.Register("verifier", CAP, 1, 1)]
    receipts = market.author(*((KEY, carried(call)) for call in (*calls, workers.BondMore("verifier", 1))))
    assert [one.error.code for one in receipts] == ["CapExceeded", "", "CapExceeded"]


def test_revoking_is_free_pauses_the_ask_and_leaves_running_jobs_to_the_next_key(market: Market) -> None:
    market.to_training()
    removal = proxy.RemoveProxy(account(KEY))
    assert validate_extrinsic(market.state, market.head, market.sign(SOLVER, removal)).priority == HIGHEST_PRIORITY
    assert market.submit(SOLVER, removal).fee == 0
    assert (market.worker(SOLVER).capacity, market.worker(SOLVER).jobs) == (0, (market.task,))
    market.refuse(market.sign(KEY, carried(market.registration())), "not_proxy")
    market.reject(SOLVER, proxy.AddProxy(account("//Next"), caps.WORKER, market.stake(SOLVER) - 1), "CapExceeded")
    market.submit(SOLVER, proxy.AddProxy(account("//Next"), caps.WORKER, CAP))
    market.submit("//Next", carried(market.registration()))
    market.reject(SOLVER, removal, "NotProxy")


def test_a_proxy_keeps_its_nonce_when_its_own_account_is_pruned(
    monkeypatch: pytest.MonkeyPatch, market: Market
) -> None:
    monkeypatch.setattr(nonces, "REMEMBERED", 2)
    market.submit("//Alice", balances.Transfer(account(KEY), TOKEN))
    market.author(raw := market.sign(KEY, carried(ASK)))
    market.submit(KEY, balances.TransferAll(account("//Alice"), False))
    market.skip(4)
    market.refuse(raw, "stale_nonce")
    market.submit(SOLVER, proxy.RemoveProxy(account(KEY)))
    market.skip(4)
    assert not system.NONCES.contains(market.state, account(KEY))
    add(market).refuse(raw, "stale_nonce")


@pytest.mark.parametrize(
    ("key", "kind"), [("//Next", "any"), (SOLVER, "submitter"), (KEY, "submitter"), ("//Next", "worker")]
)
def test_a_bad_proxy_is_rejected(market: Market, key: str, kind: str) -> None:
    market.reject(SOLVER, proxy.AddProxy(account(key), kind, CAP), "BadProxy")


def test_a_submitter_key_spends_its_cap_once_and_touches_only_its_own_tasks(market: Market) -> None:
    market.to_pooled()
    escrow, first, second = market.record.escrow, with_salt(1), with_salt(2)
    add(market, SUBMITTER, caps.SUBMITTER, escrow * 3 // 2 + TOKEN // 50)
    calls = [
        tasks.Name(market.task, "the owner's"),
        batch(submission(first), submission(second)),
        batch(submission(first), tasks.Name(tasks.compute_task_id(first), "its own")),
        submission(second),
    ]
    receipts = market.author(*((KEY, carried(call, SUBMITTER)) for call in calls))
    assert [one.error.code for one in receipts] == ["NotPermitted", "CapExceeded", "", "CapExceeded"]
    market.submit(SUBMITTER, submission(second))


def test_a_key_plays_only_the_disputes_that_count_against_its_cap(market: Market) -> None:
    add(market, SUBMITTER, caps.SUBMITTER, 500 * TOKEN).submit(KEY, carried(market.submission(), SUBMITTER))
    market.submit(SUBMITTER, proxy.AddProxy(account("//Worker"), caps.WORKER, CAP))
    market.to_window()
    commitment = disputes.commitment_of(market.task, 1, bytes(32), account(SUBMITTER))
    market.submit(KEY, carried(disputes.Commit(market.task, commitment), SUBMITTER))
    market.to_exposed()

    def codes(args: Record) -> list[str]:
        return [
            one.error.code for one in market.author(*((key, carried(args, SUBMITTER)) for key in ("//Worker", KEY)))
        ]

    assert codes(disputes.Reveal(0, 1, bytes(32))) == ["NotPermitted", ""]
    assert caps.BUDGETS.get(market.state, (account(SUBMITTER), disputes.bond_reason(0))) == account(KEY)
    own, other = (codes(disputes.Play(number, 0, Select(0))) for number in (0, 1))
    assert own[0] == other[1] == "NotPermitted"
    assert "NotPermitted" not in (own[1], other[0])


def test_a_submitter_key_disputes_its_own_task_while_verifiers_are_sought(market: Market) -> None:
    add(market, SUBMITTER, caps.SUBMITTER, 500 * TOKEN).submit(KEY, carried(market.submission(), SUBMITTER))
    market.submit(SUBMITTER, proxy.AddProxy(account("//Other"), caps.SUBMITTER, 500 * TOKEN))
    market.to_proved()
    opening = carried(disputes.Open(market.task, 1), SUBMITTER)
    assert [one.error.code for one in market.author(("//Other", opening), (KEY, opening))] == ["NotPermitted", ""]
    assert caps.BUDGETS.get(market.state, (account(SUBMITTER), disputes.bond_reason(0))) == account(KEY)


def test_a_submitter_key_releases_the_model_of_its_own_settled_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks.storage, "RETENTION", 4)
    market = add(WithholdingMarket(receipts=0), SUBMITTER, caps.SUBMITTER)
    market.places_models = True
    market.submit(SUBMITTER, proxy.AddProxy(account("//Other"), caps.SUBMITTER, CAP))
    market.submit(KEY, carried(market.submission(), SUBMITTER))
    market.to_proved()
    final_state = tasks.segment_count(market.spec)
    market.submit(market.solver, market.answer_demand(final_state))
    market.submit("//Alice", blobs.SignReceipt(market.record_of(final_state).placement))
    market.until("auditing")
    for verifier in market.auditors("drawn"):
        market.accept_audit(verifier)
    market.skip(1)
    for verifier in market.auditors("opened"):
        market.give_verdict(verifier)
    market.until("settled")

    release = carried(disputes.ReleaseModel(market.task, market.record.final_root), SUBMITTER)
    assert [one.error.code for one in market.author(("//Other", release), (KEY, release))] == ["NotPermitted", ""]
    assert not list(blobs.PLACEMENTS.keys(market.state))
    market.skip(5)
    assert not groups.SIGNERS.contains(market.state, market.task)


def test_a_dispute_bond_from_before_the_upgrade_counts_against_a_worker_key(market: Market) -> None:
    state, worker = market.state, caps.Proxy(account(KEY), caps.WORKER, CAP, 0)
    give_held(state, account(SOLVER), TOKEN, {disputes.bond_reason(7): 5, b"group:a": 100})
    for _ in range(2):
        proxy.count_contested(state)
    assert caps.at_risk(state, account(SOLVER), worker) == 5


def test_a_batch_makes_all_of_its_calls_or_none(market: Market) -> None:
    market.reject(SOLVER, batch(ASK, TRANSFER, balances.Transfer(account("//Bob"), 10**18)), "InsufficientBalance")
    receipt = market.submit(SOLVER, batch(ASK, TRANSFER))
    kinds = [type(one).__name__ for one in market.events()][receipt.first_event + 1 :][:4]
    assert kinds == ["AskChanged", "ItemCompleted", "Transferred", "ItemCompleted"]
    assert receipt.weight > CALLS["workers.set_ask"] + CALLS["balances.transfer"]


def test_a_batch_cannot_do_more_work_than_it_has_paid_for(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(utility, "GROWTH", 0)
    market.reject(SOLVER, batch(workers.Register("verifier", CAP, 1, 1), workers.BondMore("verifier", 1)), "Overweight")
    nodes = encode(Node(op="", attributes=(), inputs=())) * 2_000  # bytes outside of records weigh little
    market.refuse(market.sign(SOLVER, batch(*[tasks.Submit(b"", nodes, b"", ())] * 64)), "too_heavy")
