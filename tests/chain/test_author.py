"""Extrinsics that do not fit keep no others out of a block that has room, and cost its author next to nothing."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.chain.pool import RECHECK_BLOCKS
from solvent.chain.rules import rules_in_force, rules_of_block
from solvent.chain.storage.views import Layer
from solvent.runtime import executive
from solvent.runtime.block import IMMORTAL, sign_extrinsic
from solvent.runtime.codec import U63, Record, encode
from solvent.runtime.errors import DispatchError, InvalidExtrinsic
from solvent.runtime.pallet import Context, Pallet
from solvent.runtime.pallets import balances, system, tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases import DIGESTS
from solvent.runtime.releases.versions import newest_version
from solvent.runtime.state import Map, State
from solvent.runtime.weights import CALLS, EXTRINSIC
from tests.support import probe
from tests.support.chain import build_call

PALLET = Pallet("sizes")
LOAD = PALLET.value("load", U63, 0)
TAKEN: Map[int, bool] = PALLET.map("taken", U63, bool)
PERCENT = 5_000_001
"""A hundredth of the weight limit, which is not the default, so that no migration changes it."""
LENGTH_LIMIT = 40_000
SENDERS = [f"//Sender{number}" for number in range(60)]


class Work(Record):
    """An ordinary call that also weighs `LOAD` if it ``grows``."""

    weight: U63
    grows: bool = False
    padding: bytes = b""


class Take(Record):
    """An operational call that succeeds once for each prize, and also weighs `LOAD` if it ``grows``."""

    prize: U63
    weight: U63
    grows: bool = False
    padding: bytes = b""


class SetLoad(Record):
    """Change the weight of the calls that grow."""

    load: U63


class Offer(Record):
    """Make a prize available again."""

    prize: U63


@PALLET.error
class Lost(DispatchError):
    """Somebody was earlier."""


def weigh_load(state: State, args: Work | Take) -> int:
    return LOAD.get(state) if args.grows else 0


@PALLET.call(weight=lambda args: args.weight, load=weigh_load)
def work(ctx: Context, origin: bytes, args: Work) -> None:
    pass


@PALLET.call(weight=lambda args: args.weight, load=weigh_load, operational=True)
def take(ctx: Context, origin: bytes, args: Take) -> None:
    if TAKEN.contains(ctx.state, args.prize):
        raise Lost("the prize is gone")
    TAKEN.put(ctx.state, args.prize, True)


@PALLET.call(weight=0, operational=True)
def set_load(ctx: Context, origin: bytes, args: SetLoad) -> None:
    LOAD.put(ctx.state, args.load)


@PALLET.call(weight=0)
def offer(ctx: Context, origin: bytes, args: Offer) -> None:
    TAKEN.delete(ctx.state, args.prize)


def open_chain(version: int) -> LedgerConnection:
    chain = LedgerConnection(
        dict.fromkeys(SENDERS, 1000 * TOKEN),
        {"block": {"length_limit": LENGTH_LIMIT, "weight_limit": 100 * PERCENT}},
        version,
    )
    chain.seal()
    return chain


@pytest.fixture
def chain() -> Iterator[LedgerConnection]:
    with probe.registered(PALLET):
        yield open_chain(newest_version())


def send(chain: LedgerConnection, who: str, args: Record, tip: int = 0) -> bytes:
    nonce = chain.pool.next_nonce(account(who), system.nonce(chain.state, account(who)))
    genesis = chain.genesis_hash()
    raw = encode(sign_extrinsic(secret_key_of(who), build_call(args), nonce, tip, IMMORTAL, genesis, genesis, 1))
    chain.pool.submit(raw, chain.ledger.head_number, 0.0)
    return raw


def seal_and_judge(chain: LedgerConnection) -> Layer:
    """Make a block. Replay it with the executive alone, and require that nothing that was left out can follow."""
    state, parent = chain.state, chain.head()
    waiting = [entry.raw for entry in chain.pool]
    layer = chain.seal(finalize=False)
    rules = rules_of_block(state, layer.header.number, {})
    context = rules.initialize_block(state, parent, layer.header.digest)
    for raw in layer.block.body:
        rules.apply_extrinsic(context, raw, verified=True)
    for raw in waiting:
        if raw not in layer.block.body:
            with pytest.raises(InvalidExtrinsic):
                rules.apply_extrinsic(context, raw, verified=True)
    return layer


def build_released_call(weight: int, length: int) -> Record:
    """Return a call of the sealed runtimes, of about this weight, or else of this length."""
    if weight:
        return tasks.SubmitCounted(tasks.Submit(b"", b"", b"", ()), weight // CALLS["tasks.submit.node"])
    return system.Remark(bytes(length))


def draw_call(rng: random.Random) -> Record:
    """Return a call of any class. About half of them take so much weight or length that few fit into a block."""
    weight = rng.choice([0, 0, 0, rng.randrange(20), rng.randrange(20, 40), 40]) * PERCENT
    padding = bytes(rng.choice([0, 0, 0, 0, rng.randrange(8_000), rng.randrange(15_000, 29_000)]))
    grows = rng.random() < 0.3
    if rng.random() < 0.4:
        return Take(rng.randrange(30), weight, grows, padding)
    return Work(weight, grows, padding)


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0", "1"])
@pytest.mark.parametrize("number", range(20))
def test_no_call_that_would_still_fit_is_left_out(chain: LedgerConnection, number: int) -> None:
    rng = random.Random(number)
    most_left = 0
    for block in range(6):
        for _ in range(rng.randrange(40, 100)):
            send(chain, rng.choice(SENDERS), draw_call(rng), tip=rng.choice([0, 10 ** rng.randrange(9)]))
        send(chain, "//Alice", SetLoad(6 * block * PERCENT))
        seal_and_judge(chain)
        most_left = max(most_left, len(chain.pool))
    assert most_left > 50


@pytest.mark.extended
@pytest.mark.parametrize("version", DIGESTS)
def test_no_call_that_would_still_fit_is_left_out_on_a_sealed_runtime(version: int) -> None:
    chain, rng = open_chain(version), random.Random(version)
    assert system.RUNTIME_VERSION.get(chain.state) == version
    for _ in range(3):
        for who in SENDERS:
            weight = rng.choice([0, 0, rng.randrange(1, 60)]) * PERCENT if version >= 4 else 0
            length = rng.choice([0, rng.randrange(29_000), rng.randrange(20_000, 29_000)])
            send(chain, who, build_released_call(weight, length), tip=rng.choice([0, 10 ** rng.randrange(9)]))
        seal_and_judge(chain)
    assert len(chain.pool) > 50


BLOCKERS = {
    "heavy": Work(75 * PERCENT - 2 * EXTRINSIC),
    "long": Work(0, padding=bytes(29_700)),
    "heavy move": Take(1, 100 * PERCENT - EXTRINSIC - 10_000),
    "failing move": Take(0, 75 * PERCENT - 2 * EXTRINSIC),
    "growing": Work(45 * PERCENT - 2 * EXTRINSIC, grows=True),
    "growing move": Take(1, 70 * PERCENT - EXTRINSIC - 10_000, grows=True),
}


@pytest.mark.parametrize("kind", BLOCKERS)
def test_calls_that_do_not_fit_are_passed_over_without_decoding(
    chain: LedgerConnection, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for who in SENDERS[:20]:
        send(chain, who, BLOCKERS[kind], tip=10**6)
        send(chain, who, Work(0), tip=10**6)
    send(chain, "//Alice", SetLoad(30 * PERCENT))
    send(chain, "//Charlie", Take(0, 0))

    def seal_behind_a_leader() -> Layer:
        # It fails from the second block on. Then it pays, takes ordinary room, and its tip puts it first.
        send(chain, "//Dave", Take(0, PERCENT, padding=bytes(300)), tip=TOKEN)
        transfer = send(chain, "//Bob", balances.Transfer(account("//Alice"), 1))
        layer = chain.seal()
        assert transfer in layer.block.body
        assert len(chain.pool) == 40
        return layer

    seal_behind_a_leader()
    monkeypatch.setattr(chain.pool, "_recheck_first_extrinsics", lambda number: None)
    assert rules_in_force(chain.state) is executive
    blockers = {entry.raw for entry in chain.pool}
    for name in ("apply_extrinsic", "validate_extrinsic"):
        original = getattr(executive, name)

        def refuse_blockers(*args: object, original=original, **options: object) -> object:
            assert blockers.isdisjoint(arg for arg in args if isinstance(arg, bytes))
            return original(*args, **options)

        monkeypatch.setattr(executive, name, refuse_blockers)
    seal_behind_a_leader()


def test_a_move_that_only_its_predecessor_makes_valid_gets_the_reserved_share(chain: LedgerConnection) -> None:
    send(chain, "//Bob", Take(0, 0))
    chain.seal()
    send(chain, "//Charlie", Work(70 * PERCENT), tip=TOKEN)
    send(chain, "//Alice", Offer(0))
    move = send(chain, "//Alice", Take(0, 20 * PERCENT))
    assert move in chain.seal().block.body


def test_a_call_that_has_become_lighter_is_noticed(chain: LedgerConnection) -> None:
    send(chain, "//Alice", SetLoad(70 * PERCENT))
    chain.seal()
    lighter = send(chain, "//Bob", Work(0, grows=True))
    send(chain, "//Alice", SetLoad(0))
    included: list[bytes] = []
    for _ in range(RECHECK_BLOCKS + 1):
        send(chain, "//Charlie", Work(10 * PERCENT), tip=TOKEN)
        included += chain.seal().block.body
    assert lighter in included
