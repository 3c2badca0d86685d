"""Calls that would cost every node far more than their weight says."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import encode
from solvent.runtime.dispute.moves import Reveal
from solvent.runtime.errors import InvalidExtrinsic, ProgramError
from solvent.runtime.executive import apply_extrinsic
from solvent.runtime.pallets import disputes, proofs, system, workers
from solvent.runtime.pallets.tasks.programs import ProgramCache, weigh_reading
from solvent.runtime.pallets.tasks.spec import _compare_layouts
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Program
from solvent.runtime.vm.types import TensorType
from solvent.runtime.weights import CALLS, compute_extrinsic_weight
from tests.runtime.dispute.dispute_market import ALICE, BOB, HONEST, DisputeMarket
from tests.runtime.market.market import VERIFIERS, Market, init_program, secret_of, training_program


def test_a_verdict_of_more_segments_than_were_drawn_is_refused_before_it_is_scanned() -> None:
    market = Market().to_opened()
    verifier = market.auditors("opened")[0]
    vast = proofs.SubmitVerdict(market.task, secret_of(verifier), tuple(range(100_000)), ())
    market.refuse(market.sign(verifier, vast), "malformed")
    failed = tuple(range(10_000))
    receipt = market.reject(verifier, proofs.SubmitVerdict(market.task, secret_of(verifier), failed, ()), "BadVerdict")
    assert "10000 failed segments" in receipt.error.message
    assert market.audit(verifier).status == "opened"


def test_the_message_of_a_failure_does_not_repeat_the_arguments_at_length() -> None:
    market = Market()
    with pytest.raises(InvalidExtrinsic) as refusal:
        market.author((VERIFIERS[0], workers.Register("x" * 200_000, 1, 1, 1)))
    assert len(str(refusal.value)) < 1_100
    receipt = market.reject(VERIFIERS[0], workers.Register("x" * 30_000, 1, 1, 1), "UnknownRole")
    assert len(receipt.error.message) < 1_100


class Compared(str):
    """A name that counts comparisons."""

    comparisons = 0

    def __eq__(self, other: object) -> bool:
        Compared.comparisons += 1
        return super().__eq__(other)

    __hash__ = str.__hash__


def test_state_layouts_are_compared_in_a_time_proportional_to_their_length() -> None:
    def layout(count: int) -> list[tuple[str, TensorType]]:
        return [(Compared(f"s{number}"), TensorType("f32", (1,))) for number in range(count)]

    _compare_layouts("it leaves", layout(1_000), layout(1_000))
    assert Compared.comparisons < 20_000
    with pytest.raises(ProgramError, match="s1000"):
        _compare_layouts("it leaves", layout(1_001), layout(1_000))


def weight_of(program: Program) -> int:
    return weigh_reading(check_program(program).summary)


def test_a_call_about_a_program_pays_for_reading_it_even_if_the_call_fails() -> None:
    """A node reads each program from its disk. Were that free, one cheap call could fill a block."""
    dispute_market = DisputeMarket(HONEST)
    train, init = map(weight_of, (training_program(), init_program()))
    challenges = ((ALICE, 2), (BOB, 1), (VERIFIERS[5], 0))
    dispute_market.author(*[(who, dispute_market.commitment(who, segment)) for who, segment in challenges])
    dispute_market.to_hearing()
    calls = [(who, dispute_market.reveal_call(segment, 3 - number)) for number, (who, segment) in enumerate(challenges)]
    for (who, args), check in zip(calls, (train, train, init), strict=True):
        ctx = dispute_market.start_block()
        before, raw = ctx.weight, dispute_market.sign(who, args)
        receipt = apply_extrinsic(ctx, raw)
        assert receipt.ok, receipt.error
        stated = compute_extrinsic_weight(len(raw), CALLS["disputes.reveal"])
        assert ctx.weight - before == receipt.weight == stated + check, "nothing is counted that nobody pays for"
        dispute_market.finish_block(ctx)
    (number, dispute), *_ = disputes.DISPUTES.items(dispute_market.state)
    illegal = disputes.Play(number, dispute.moves, Reveal(()))
    receipt = dispute_market.reject(dispute_market.solver, illegal, "InvalidMove")
    assert receipt.weight > CALLS["disputes.play"] + train


def test_a_move_about_a_program_fits_only_with_reading_it() -> None:
    dispute_market = DisputeMarket(HONEST)
    dispute_market.open()
    turn = dispute_market.next_play()
    assert turn is not None
    raw = dispute_market.sign(*turn)
    stated = compute_extrinsic_weight(len(raw), CALLS["disputes.play"])
    check, limit = weight_of(training_program()), system.parameters(dispute_market.state).block.weight_limit
    ctx = dispute_market.start_block()
    ctx.weight = limit - stated - check + 1
    with pytest.raises(InvalidExtrinsic, match="block is full"):
        apply_extrinsic(ctx, raw)
    ctx.weight = limit - stated - check
    assert apply_extrinsic(ctx, raw).ok


def test_checked_programs_are_kept_by_their_bytes_not_by_their_number() -> None:
    programs = [encode(training_program(width)) for width in range(1, 200)]
    limit = 50 * len(programs[0])
    cache = ProgramCache(limit)
    for data in programs:
        assert cache.check(data) is cache.check(data)
        assert cache.size <= limit
    last = cache.check(programs[-1])
    cache.check(programs[0])
    assert cache.check(programs[-1]) is last
    tiny = ProgramCache(10)
    tiny.check(programs[0])
    assert tiny.size == 0, "what is too large for the cache is not kept"
