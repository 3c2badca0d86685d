"""Only operational calls that succeed pause the clock, and no other call keeps one of those out of a block."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.chain.pool import Pool, PoolLimits
from solvent.runtime.block import IMMORTAL, sign_extrinsic
from solvent.runtime.codec import U63, Record, encode
from solvent.runtime.errors import DispatchError, InvalidExtrinsic
from solvent.runtime.executive import apply_extrinsic, validate_extrinsic
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.pallets import caps, disputes, proofs, proxy, system, tasks, transaction_payment, utility
from solvent.runtime.parameters import TESTNET, TOKEN
from solvent.runtime.state import Map
from tests.runtime.market.market import SOLVERS, Market
from tests.support import probe
from tests.support.chain import TestChain, account, build_call, secret_key_of
from tests.support.ledger import DevChain

PALLET = Pallet("race")
TAKEN: Map[int, bool] = PALLET.map("taken", U63, bool)
PERCENT = TESTNET.block.weight_limit // 100


class Take(Record):
    """An operational call that succeeds once for each prize ``number``. It first consumes ``extra`` weight."""

    number: U63
    weight: U63
    extra: U63 = 0
    is_free: bool = True


class Work(Record):
    """An ordinary call that consumes weight beyond its own."""

    extra: U63


@PALLET.error
class Lost(DispatchError):
    """Somebody was earlier."""


@PALLET.call(weight=lambda args: args.weight, operational=True, free=lambda state, origin, args: args.is_free)
def take(ctx: Context, origin: bytes, args: Take) -> None:
    ctx.consume(args.extra)
    ctx.programs.add(encode(args))
    if TAKEN.contains(ctx.state, args.number):
        raise Lost("the prize is gone")
    TAKEN.put(ctx.state, args.number, True)


@PALLET.call(weight=0)
def work(ctx: Context, origin: bytes, args: Work) -> None:
    ctx.consume(args.extra)


@pytest.fixture
def chain() -> Iterator[TestChain]:
    """A chain on which prize 0 is gone."""
    with probe.registered(PALLET):
        chain = TestChain()
        ctx = chain.start_block()
        apply_extrinsic(ctx, chain.sign("//Alice", Take(0, 0)))
        chain.finish_block(ctx)
        yield chain


@pytest.fixture
def node(tmp_path: Path) -> Iterator[DevChain]:
    with probe.registered(PALLET), DevChain(tmp_path) as node:
        node.seal()
        yield node


def send(node: DevChain, who: str, args: Record, tip: int = 0) -> bytes:
    nonce = node.pool.next_nonce(account(who), system.nonce(node.ledger.state(), account(who)))
    genesis = node.ledger.genesis_hash
    raw = encode(sign_extrinsic(secret_key_of(who), build_call(args), nonce, tip, IMMORTAL, genesis, genesis, 1))
    node.pool.submit(raw, node.ledger.head_number, 0.0)
    return raw


# --- in a block


@pytest.mark.parametrize(("prize", "is_crowded"), [(0, False), (1, True)])
def test_a_move_is_free_and_pauses_the_clock_only_if_it_succeeds(
    chain: TestChain, prize: int, is_crowded: bool
) -> None:
    raw = chain.sign("//Bob", Take(prize, 30 * PERCENT))
    validity = validate_extrinsic(chain.state, chain.head, raw)
    ctx = chain.start_block()
    receipt = apply_extrinsic(ctx, raw)
    assert receipt.ok == validity.operational == system.is_crowded(ctx) == is_crowded
    fee = 0 if receipt.ok else transaction_payment.compute_fee(chain.state, len(raw), receipt.weight, 0)
    assert receipt.fee == validity.fee == ctx.fees == fee
    chain.finish_block(ctx)
    assert [paid.fee for paid in chain.events(transaction_payment.FeePaid)] == [fee]


@pytest.mark.parametrize("args", [Take(0, 0, 30 * PERCENT), Work(30 * PERCENT)])
def test_the_extra_work_of_an_ordinary_or_failing_call_is_ordinary(chain: TestChain, args: Record) -> None:
    ctx = chain.start_block()
    apply_extrinsic(ctx, chain.sign("//Bob", args))
    assert ctx.normal_weight > 30 * PERCENT
    assert not system.is_crowded(ctx)


def test_failing_moves_leave_the_reserved_share_and_one_that_does_not_fit_leaves_no_trace(chain: TestChain) -> None:
    ctx = chain.start_block()
    assert not apply_extrinsic(ctx, chain.sign("//Bob", Take(0, 70 * PERCENT))).ok
    before = (ctx.state.changes(), list(ctx.events), set(ctx.programs), ctx.fees, ctx.weight, ctx.extrinsic)
    with pytest.raises(InvalidExtrinsic, match="block is full"):
        apply_extrinsic(ctx, chain.sign("//Charlie", Take(0, 10 * PERCENT, PERCENT), tip=5))
    assert (ctx.state.changes(), ctx.events, ctx.programs, ctx.fees, ctx.weight, ctx.extrinsic) == before
    assert apply_extrinsic(ctx, chain.sign("//Charlie", Take(1, 24 * PERCENT))).ok
    chain.finish_block(ctx)


def test_a_failing_move_that_cannot_pay_is_invalid(chain: TestChain) -> None:
    chain.refuse(chain.sign("//Penniless", Take(0, 0)), "unaffordable")


def test_revoking_proxies_goes_ahead_of_tips_but_does_not_pause_the_clock(chain: TestChain) -> None:
    chain.narrow_blocks(weight_limit=50 * PERCENT)
    keys = [account(f"//Key{number}") for number in range(proxy.MAXIMUM_PROXIES)]
    chain.author(*(("//Bob", proxy.AddProxy(key, caps.SUBMITTER, 0)) for key in keys))
    removal = validate_extrinsic(chain.state, chain.head, chain.sign("//Bob", proxy.RemoveProxy(keys[0])))
    tipped = validate_extrinsic(chain.state, chain.head, chain.sign("//Alice", Work(0), tip=1000 * TOKEN))
    assert removal.priority > tipped.priority
    receipts = chain.author(*(("//Bob", proxy.RemoveProxy(key)) for key in keys))
    assert sum(receipt.weight for receipt in receipts if receipt.ok) > 50 * PERCENT // 4
    assert system.CLOCK_LIMIT.get(chain.state) > system.CLOCK.get(chain.state)


@pytest.mark.parametrize("form", ["direct", "proxied", "batched", "proxied batch"])
def test_a_solvers_padded_and_failing_proof_does_not_pause_the_clock(form: str) -> None:
    market = Market(solvers=1).to_training()
    solver = SOLVERS[0]
    market.submit(solver, proxy.AddProxy(account("//Key"), caps.WORKER, 1000 * TOKEN))
    args: Record = proofs.RegisterProof(market.task, (bytes(32),) * 25_000, (), bytes(32))
    if "batch" in form:
        args = utility.BatchAll((build_call(args),))
    if "proxied" in form:
        args = proxy.Proxied(account(solver), build_call(args))
    signer = "//Key" if "proxied" in form else solver
    assert [receipt.error.code for receipt in market.author(*[(signer, args)] * 2)] == ["WrongCheckpoints"] * 2
    assert system.CLOCK_LIMIT.get(market.state) > system.CLOCK.get(market.state)


# --- in the pool, and for the author


def test_copies_of_a_move_do_not_keep_a_heavy_one_out_of_the_block(node: DevChain) -> None:
    for _ in range(40):
        send(node, "//Bob", Take(1, 2 * PERCENT, is_free=False))
    for who in ("//Charlie", "//Dave", "//Eve"):
        send(node, who, Take(1, 20 * PERCENT))
    honest = send(node, "//Alice", Take(2, 70 * PERCENT))
    layer = node.seal()
    assert honest in layer.block.body


def test_copies_of_a_move_do_not_keep_a_heavy_one_out_of_a_full_pool(node: DevChain) -> None:
    node.pool = Pool(node.ledger.validate, PoolLimits(count=8))
    for _ in range(8):
        send(node, "//Bob", Take(1, 0, is_free=False))
    honest = send(node, "//Alice", Take(2, 70 * PERCENT))
    assert honest in node.seal().block.body


def test_a_move_that_loses_a_race_holds_up_neither_its_sender_nor_the_block(node: DevChain) -> None:
    winner = send(node, "//Bob", Take(1, 0))
    loser = send(node, "//Alice", Take(1, PERCENT))
    following = send(node, "//Alice", Take(2, 0, is_free=False))
    send(node, "//Charlie", Work(74 * PERCENT), tip=TOKEN)
    layer = node.build()
    assert layer.block.body[-4:-1] == (winner, loser, following)
    assert [receipt.error.code for receipt in layer.outcome.receipts[-4:-1]] == ["", "Lost", ""]
    assert node.execute(layer.block).hash == layer.hash


def test_a_lost_move_that_cannot_pay_frees_its_nonce_in_a_pool_that_did_not_author(node: DevChain) -> None:
    send(node, "//Penniless", Take(1, 0))
    bystander = node.pool
    node.pool = Pool(node.ledger.validate)
    send(node, "//Bob", Take(1, 0))
    layer = node.seal()
    assert bystander.next_nonce(account("//Penniless"), 0) == 1
    bystander.on_block(layer.block.body, layer.header.number)
    assert bystander.next_nonce(account("//Penniless"), 0) == 0


@pytest.mark.parametrize("is_author", [True, False])
def test_a_sender_without_funds_learns_that_its_moves_lost_and_makes_the_others(
    node: DevChain, is_author: bool
) -> None:
    for prize in (1, 2):
        send(node, "//Bob", Take(prize, 0, is_free=False))
    author = Pool(node.ledger.validate)
    for entry in node.pool:
        author.submit(entry.raw, node.ledger.head_number, 0.0)
    lost = send(node, "//Penniless", Take(1, 30 * PERCENT))
    send(node, "//Penniless", Take(2, 30 * PERCENT))
    send(node, "//Penniless", Take(3, 0))
    own = node.pool
    node.pool = author
    layer = node.seal()
    node.pool = own
    if is_author:
        node.seal()
    else:
        own.on_block(layer.block.body, layer.header.number)
    for _ in range(2):  # a ban would hide the reason from the second attempt
        with pytest.raises(InvalidExtrinsic, match="can spend only 0"):
            own.submit(lost, node.ledger.head_number, 0.0)
    assert own.next_nonce(account("//Penniless"), 0) == 0
    send(node, "//Penniless", Take(3, 0))
    send(node, "//Penniless", Take(4, 0))
    node.seal()
    assert system.nonce(node.ledger.state(), account("//Penniless")) == 2


# --- in the market


@pytest.mark.extended
def test_a_task_settles_while_a_third_party_fills_blocks_with_demands_that_fail() -> None:
    holders = [f"//Holder{number}" for number in range(3)]
    people = dict.fromkeys(("//Solver", "//Verifier", "//Submitter", "//Stranger", *holders), 20_000 * TOKEN)
    with PalletMarket(Rules.of(system.RULES_VERSION), "mainnet", people, faster=50) as market:
        market.solver("//Solver")
        market.verifier("//Verifier")
        for holder in holders:
            market.holder(holder)
        market.play(lambda: False, 5)
        task = market.submit("//Submitter", TaskTerms())
        market.run(lambda: (board := proofs.AUDITS.get(market.state, task)) is not None and board.phase == "window")
        window_end = proofs.AUDITS.get(market.state, task).window
        demands = [("//Stranger", disputes.DemandState(task, 9_999, b""))] * 48
        for clock in range(market.clock, window_end + 1):
            assert all(not sent.ok and sent.fee for sent in market.step(demands))
            assert market.clock == clock + 1
        assert market.task(task).status == "settled"
        market.check()


@pytest.mark.extended
def test_a_solver_that_fills_the_blocks_does_not_keep_out_a_small_submitters_demand_for_its_model() -> None:
    """Holders have signed for the model, so the demand is an appeal to the validators."""
    holders = [f"//Holder{number}" for number in range(3)]
    people = dict.fromkeys(("//Solver", "//Verifier", *holders), 20_000 * TOKEN) | {"//Submitter": 50 * TOKEN}
    with PalletMarket(Rules.of(system.RULES_VERSION), "mainnet", people, faster=50) as market:
        for holder in holders:
            market.holder(holder)
        market.price = 1
        market.solver("//Solver", bond=1_000 * TOKEN)
        market.verifier("//Verifier", bond=1_000 * TOKEN)
        market.play(lambda: False, 5)
        task = market.submit("//Submitter", TaskTerms(fee=10 * TOKEN))
        market.run(lambda: (board := proofs.AUDITS.get(market.state, task)) is not None and board.phase == "window")
        demand = disputes.DemandState(task, tasks.segment_count(market.task(task).spec), b"")
        filler = [("//Solver", disputes.DemandState(task, 9_999, b""))] * 160
        *_, last_filler, sent = market.chain.step([*filler, ("//Submitter", demand)])
        assert (last_filler.code, sent.code) == ("block_full", "")
