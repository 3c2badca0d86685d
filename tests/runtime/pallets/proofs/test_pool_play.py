"""Requirements against cheats, played by the shipped workers on networks with several validators."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import MemoryChain
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms, key_of
from solvent.ml.privacy.keys import public_keys, seal_keys
from solvent.runtime.codec import Record, replace
from solvent.runtime.pallets import disputes, groups, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN

pytestmark = pytest.mark.extended

CHEAT, ACCOMPLICE, SUBMITTER = "//Cheat", "//Accomplice", "//Submitter"
HONEST = [f"//Verifier{number}" for number in range(4)]
BOND = 12_000 * TOKEN
"""Enough for the lock of a full audit."""


def build_market() -> PalletMarket:
    funds = dict.fromkeys((CHEAT, ACCOMPLICE, SUBMITTER, *HONEST), 100 * BOND)
    return PalletMarket(Rules.of(system.RULES_VERSION), "testnet", funds, faster=20)


def submit(market: PalletMarket, plan: TaskTerms, requirements: tasks.Requirements) -> bytes:
    market.play(lambda: False, 5)
    order = market.order(SUBMITTER, plan)
    market.publish(order)
    plain = order.calls[0]
    while not isinstance(plain, tasks.Submit):
        plain = plain.submission  # type: ignore[attr-defined]
    counted = tasks.SubmitCounted(plain, tasks.most_distinct(plain))
    calls = (tasks.SubmitWithRequirements(counted, plan.options, requirements), *order.calls[1:])
    assert all(sent.ok for sent in market.step([(SUBMITTER, call) for call in calls]))
    return order.task


def leave_pool(market: PalletMarket, price: int) -> None:
    """Raise the honest asks. A worker that is online would restore its own."""
    for name in HONEST:
        market.set_conduct(name, offline=True)
    market.step([(name, workers.SetAsk("verifier", price, 4)) for name in HONEST])


@pytest.mark.parametrize("returns", [True, False])
def test_a_cheat_that_proves_while_only_its_accomplice_could_be_drawn_must_wait(returns: bool) -> None:
    with build_market() as market:
        market.solver(CHEAT, "corrupt", step=18, bond=50 * BOND)
        market.verifier(ACCOMPLICE, "accomplice", accomplice_of=CHEAT, bond=BOND)
        for name in HONEST:
            market.verifier(name, bond=10 * BOND)
        task = submit(market, TaskTerms(full_audit=True), tasks.Requirements(20 * BOND))
        assert market.play(lambda: bool(market.task(task).solver), 200)
        leave_pool(market, market.task(task).spec.price_limit + 1)
        wait = workers.parameters(market.state).pool_blocks
        market.play(lambda: False, wait * 3 // 4)
        assert market.task(task).status == "proved"
        if returns:
            for name in HONEST:
                market.set_conduct(name, offline=False)
        assert market.play(lambda: market.task(task).status == "settled" or bool(market.task(task).excluded), 2 * wait)
        market.check()
        record = proofs.POOLS.get(market.state, task)
        assert record is not None
        slashed = [slash.account for slash in market.task(task).slashes]
        if returns:
            assert (slashed, record.pool.verifiers, record.waited_out) == ([account(CHEAT)], 5, False)
        else:
            assert (slashed, record.pool.verifiers, record.waited_out) == ([], 1, True)


def run_to_public_beacon(market: PalletMarket) -> bytes:
    """Submit a full audit with a share for each verifier, and play until the beacon of their draw is public."""
    market.solver(CHEAT, bond=50 * BOND)
    for name in (ACCOMPLICE, *HONEST):
        market.verifier(name, bond=BOND)
    task = submit(market, TaskTerms(full_audit=True, audits=1, verifiers=5), tasks.Requirements(5 * BOND // 2))
    market.run_to_status(task, "proved")
    market.run(lambda: not tasks.awaits_model(market.state, task))
    board = proofs.AUDITS.get(market.state, task)
    assert board is not None
    while market.number < system.beacon_due(market.state, board.since):
        market.step()
    return task


def draw_audits(chain: MemoryChain, task: bytes) -> tuple[proofs.Audit, ...]:
    """Return the audits once the beacon is final."""
    for _ in range(3):
        chain.step()
    board = proofs.AUDITS.get(chain.state, task)
    assert board is not None
    return board.audits


def test_an_accomplice_that_dislikes_the_beacon_cannot_have_a_full_audit_drawn_again() -> None:
    with build_market() as market:
        task = run_to_public_beacon(market)
        assert market.chain.step([(ACCOMPLICE, workers.SetAsk("verifier", market.price, 0))])[0].ok
        assert {audit.verifier for audit in draw_audits(market.chain, task)} == set(map(account, HONEST))


def test_the_beacon_reveals_neither_who_is_drawn_nor_for_which_share() -> None:
    with build_market() as market:
        task = run_to_public_beacon(market)
        orders = set()
        shares = set()
        for seed in range(2, 40):
            chain = market.chain.fork()
            chain.seed = seed  # only the VRF outputs of later blocks differ
            audits = draw_audits(chain, task)
            orders.add(tuple(audit.verifier for audit in audits))
            shares.add(audits[0].required)
        assert {order[0] for order in orders} == set(map(account, (ACCOMPLICE, *HONEST)))
        assert shares == set(proofs.list_shares(market.task(task).spec))


def test_a_private_task_cannot_take_out_just_the_verifiers_that_come_before_an_accomplice() -> None:
    """The accomplice has a fifth of the stake. The cheat's submitter edits the allowlist of a tiny private task once
    the beacon is public, so that its draw makes the right verifiers busy. It has no later block's VRF output."""
    verifiers = (ACCOMPLICE, *HONEST)
    keys = (key_of(SUBMITTER), bytes(32))
    with build_market() as market:
        market.price = 1
        market.solver(CHEAT, bond=50 * BOND)
        market.set_conduct(CHEAT, filter=lambda _, call: None if isinstance(call, proofs.RegisterProof) else call)
        for name in verifiers:
            market.verifier(name, bond=1_000 * TOKEN)
        target = submit(market, TaskTerms(fee=250 * TOKEN), tasks.Requirements(2_500 * TOKEN))
        decoy = market.submit(SUBMITTER, TaskTerms(fee=100 * TOKEN, verifiers=4, readers=(CHEAT, *HONEST), salt=1))
        market.step()
        market.run(lambda: market.task(target).status == market.task(decoy).status == "training")

    def lock_out(chain: MemoryChain, victims: list[bytes]) -> bytes | None:
        """Return who is drawn for the target if the decoy lists only these verifiers."""
        readers = seal_keys(keys, dict.fromkeys((account(SUBMITTER), account(CHEAT), *victims)), {})
        assert chain.step([(SUBMITTER, groups.ChangeKeys(decoy, readers, public_keys(keys)[1]))])[0].ok
        return next((audit.verifier for audit in draw_audits(chain, target)), None)

    games = 40
    wins = 0
    for seed in range(2, 2 + games):
        chain = market.chain.fork()
        chain.seed = seed
        false_proofs = (proofs.RegisterProof(task, (bytes(32),) * 11, (), bytes(32)) for task in (decoy, target))
        releases = [(SUBMITTER, disputes.ReleaseModel(task, bytes(32))) for task in (decoy, target)]
        assert all(sent.ok for sent in chain.step([*((CHEAT, proof) for proof in false_proofs), *releases]))
        for _ in range(system.beacon_due(chain.state, 0)):
            chain.step()
        victims: list[bytes] = []
        while len(victims) < 2:  # with more, the target would wait for its pool
            rehearsal = chain.fork()
            rehearsal.seed = 1_000 + seed
            drawn = lock_out(rehearsal, victims)
            if drawn in (None, account(ACCOMPLICE)):
                break
            victims.append(drawn)
        wins += lock_out(chain, victims) == account(ACCOMPLICE)
    assert wins < games // 2, "blind, it wins a third of the draws at most; with the order known, three fifths"


def test_a_solver_that_undeclares_after_the_draw_and_withholds_a_state_loses_its_stake() -> None:
    def withhold(_: str, call: Record) -> Record | None:
        return None if isinstance(call, disputes.PlaceState) and call.segment == 5 else call

    with build_market() as market:
        state = market.state
        network = system.parameters(state)
        system.PARAMETERS.put(state, replace(network, disputes=replace(network.disputes, clock_blocks=140)))
        market.chain.commit(state)
        market.solver(CHEAT, "corrupt", step=18, bond=50 * BOND)
        market.verifier(HONEST[0], bond=BOND)
        market.set_conduct(CHEAT, shares=False, filter=withhold)
        task = submit(market, TaskTerms(audits=10), tasks.Requirements(slashable=True))
        assert market.play(lambda: market.task(task).status == "assigned", 200)
        market.set_conduct(CHEAT, declares=1)
        market.step([(CHEAT, workers.Declare("solver", 1))])
        assert market.play(lambda: bool(market.task(task).excluded), 3_000)
        assert workers.KNOWLEDGE.get(market.state, (account(CHEAT), "solver")).rules == 1  # type: ignore[union-attr]
        record = market.task(task)
        assert record.slashes == (tasks.Payment(account(CHEAT), "solver", record.estimate.solver_lock),)
