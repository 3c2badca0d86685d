"""The exploit search finds rules that cannot be executed: each check of a block fires when its condition is broken."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.profit.findings import DEFECT, LATE, REFUSED, UNDECIDABLE
from solvent.bench.market.profit.game import Game
from solvent.bench.market.profit.strategies import Setting, Strategy, Tactic
from solvent.ml.workers.service.supported_runtimes import oldest_supported
from solvent.runtime.codec import Record, replace
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Reason
from solvent.runtime.pallets import balances, blobs, disputes, workers
from solvent.runtime.pallets.disputes import clocks, demands
from solvent.runtime.pallets.system import RULES_VERSION

ONE_TASK = Setting("testnet", tasks=("exact",), segments=2)
FALSE_CHALLENGE = Strategy(1, ONE_TASK._replace(roles=("whistleblower",)), (Tactic("cheat", how="false challenges"),))
ONE_DEMAND = Strategy(1, ONE_TASK, (Tactic("repeat", ("disputes.demand_state",), "any", "WindowOpened"),))


MANY_CALLS = tuple(
    """
    balances.transfer_all session.set_keys blobs.post_chunk workers.declare workers.unbond groups.create
    tasks.submit_counted tasks.place_data tasks.decline tasks.heartbeat tasks.submit_with_options
    tasks.submit_with_requirements proofs.register proofs.accept_audit proofs.take_share disputes.reveal
    disputes.demand_state reports.submit reports.reveal profiles.accept profiles.reveal payments.ask
    payments.withdraw democracy.back democracy.vote democracy.unlock council.move proxy.proxy
    """.split()  # noqa: SIM905
)
FEW_CALLS = tuple(
    """
    staking.bond workers.set_limits groups.disband tasks.locate disputes.commit disputes.place_sealed
    democracy.unlock council.retire
    """.split()  # noqa: SIM905
)
PAST_EXPLOITS = {
    "a dispute outlives its party": (
        Strategy(
            904385525,
            Setting(
                preset="dev",
                own_tasks=("exact", "exact", "exact"),
                verifiers=2,
                roles=("solver", "holder", "whistleblower"),
                accounts=3,
                undercuts=True,
                holder_bond=100,
                segments=2,
                challengers=2,
                declares=0,
                balance=2,
                honest_verifiers=12,
                odd_funds=True,
            ),
            (Tactic("mix", MANY_CALLS, size=3), Tactic("bluff", size=10)),
        )
    ),
    "sham disputes buy time elsewhere": (
        Strategy(
            1,
            Setting(
                own_tasks=("private", "exact"),
                roles=("solver", "holder"),
                accounts=3,
                percent=19,
                undercuts=True,
                holder_bond=100,
                segments=2,
                audits=1,
                balance=2,
                odd_funds=True,
            ),
            (Tactic("mix", FEW_CALLS, size=3), Tactic("bluff", size=30), Tactic("sham", size=4)),
        )
    ),
}
"""Games that the search found against earlier runtimes."""


def build_game(strategy: Strategy) -> Game:
    return Game(Rules.of(RULES_VERSION), strategy)


def list_faults(game: Game) -> set[tuple[str, str]]:
    return {(fault.kind, fault.who) for fault in game.play().faults}


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("name", PAST_EXPLOITS)
def test_a_past_exploit_fails_on_the_draft(name: str) -> None:
    on_draft = build_game(PAST_EXPLOITS[name])
    assert not list_faults(on_draft)
    assert on_draft.judge.checks.counts["timeouts on forks"] > 0


def test_a_broken_invariant_shows_after_its_block() -> None:
    game = build_game(Strategy(1, ONE_TASK))
    with game.market as market:
        assert not game.judge.checks.list_faults([], game.world.setup)
        sent = market.step()
        state = market.state
        balances.ISSUANCE.put(state, balances.ISSUANCE.get(state) + 1)
        market.chain.commit(state)
        (fault,) = game.judge.checks.list_faults([], sent)
    assert (fault.kind, fault.who) == (DEFECT, "invariant")
    assert "issuance" in fault.detail


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["2"])
@pytest.mark.parametrize("refusals", [1, 2])
def test_an_honest_move_that_is_refused_twice_in_a_row_is_a_fault(refusals: int) -> None:
    spoiled: list[Record] = []

    def spoil(_: str, call: Record) -> Record:
        if not isinstance(call, disputes.Play) or len(spoiled) == refusals:
            return call
        spoiled.append(call)
        return replace(call, number=call.number + 1)

    game = build_game(FALSE_CHALLENGE)
    for name in game.world.honest["solver"]:
        game.market.set_conduct(name, filter=spoil)
    assert list_faults(game) == ({(REFUSED, "solver: Play")} if refusals == 2 else set())
    assert len(spoiled) == refusals


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["challenger"])
@pytest.mark.parametrize("silent", Party)
def test_a_timeout_that_would_fail_is_a_fault_although_nobody_times_out(
    silent: Party, monkeypatch: pytest.MonkeyPatch
) -> None:
    on_decided = disputes.OWNERS[disputes.PROOF]

    def fail_after_silence(ctx: Any, dispute: disputes.Dispute, verdict: Any) -> None:
        if verdict.reason is Reason.SILENCE and verdict.winner is not silent:
            raise workers.NotRegistered("the loser has left")
        on_decided(ctx, dispute, verdict)

    monkeypatch.setitem(disputes.OWNERS, disputes.PROOF, fail_after_silence)
    game = build_game(FALSE_CHALLENGE)
    assert list_faults(game) == {(UNDECIDABLE, silent)}
    assert not game.market.chain.defects


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["8"])
@pytest.mark.parametrize("extra_blocks", [7, 8])
def test_a_move_may_get_seven_replays_and_no_block_more(extra_blocks: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The solver has one dispute and one job here, and a replay takes one block."""
    monkeypatch.setattr(clocks, "replays_done", lambda ctx, *_: ctx.clock + extra_blocks)
    expected = {(LATE, "defender")} if extra_blocks > 7 else set()
    assert list_faults(build_game(FALSE_CHALLENGE)) == expected


@pytest.mark.extended
@pytest.mark.parametrize("excess", [0, 1])
def test_a_demand_may_wait_for_a_week_and_its_own_delivery(excess: int, monkeypatch: pytest.MonkeyPatch) -> None:
    game = build_game(ONE_DEMAND)
    limits = blobs.parameters(game.market.state)
    week = max(disputes.parameters(game.market.state).clock_blocks, limits.answer_blocks)
    own_delivery = 64
    monkeypatch.setattr(demands.debts, "compute_time_left", lambda *_: week + own_delivery + excess)
    assert list_faults(game) == ({(LATE, "solver")} if excess else set())
    assert game.judge.checks.counts["demands"] == 1


@pytest.mark.extended
def test_a_game_can_upgrade_while_a_dispute_is_open() -> None:
    game = build_game(FALSE_CHALLENGE._replace(setting=FALSE_CHALLENGE.setting._replace(upgrade_after=45)))
    assert game.rules.version == max(RULES_VERSION - 1, oldest_supported())
    assert not list_faults(game)
    assert game.market.chain.rules.version == RULES_VERSION
    assert game.judge.checks.counts["disputes open at an upgrade"] > 0
