"""Draws on a network of several validators, where a beacon can be read before it is used; and a market that is full."""

from random import Random

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import MemoryChain
from solvent.bench.market.harness.rules import VALIDATORS, Rules
from solvent.bench.market.harness.tasks import PRICE, TaskTerms, build_order, build_task
from solvent.runtime import executive
from solvent.runtime.codec import replace
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, disputes, proofs, system, tasks, workers
from solvent.runtime.pallets.tasks.assignment import MAXIMUM_LAG
from solvent.runtime.pallets.tasks.reserves import Reservation
from solvent.runtime.pallets.tasks.storage import DRAWABLE
from solvent.runtime.pallets.workers.auction import draw_solver
from solvent.runtime.pallets.workers.consent import ANY_STAKE
from solvent.runtime.pallets.workers.draws import Ask, choose_solver
from solvent.runtime.pallets.workers.storage import GAS
from solvent.runtime.parameters import TOKEN
from solvent.runtime.sortition import Stakes
from solvent.runtime.state import MemoryBackend, State

SOLVERS, VERIFIERS, HOLDERS = ([f"//{role}{number}" for number in range(12)] for role in ("S", "V", "H"))
LATE = [f"//Late{number}" for number in range(3)]
OUTPUTS = 4
DRAFT = system.RULES_VERSION


def network(version=DRAFT, seed=1, preset="mainnet", **market):
    """Twelve workers in each role, whose bonds and asks differ."""
    rules, random = Rules.of(version), Random(seed)
    people = dict.fromkeys(("//Submitter", *SOLVERS, *VERIFIERS, *HOLDERS, *LATE), 10**6 * TOKEN)
    parameters = {"consensus": {"beacon_outputs": OUTPUTS}, "market": market}
    chain = MemoryChain(rules, rules.genesis(preset, people, parameters=parameters), seed)
    for role, names in (("solver", SOLVERS), ("verifier", VERIFIERS)):
        offers = ((random.randrange(10**13, 10**14), random.randrange(PRICE // 2, PRICE)) for _ in names)
        send(chain, [(name, workers.Register(role, *offer, 64)) for name, offer in zip(names, offers, strict=True)])
        send(chain, [(name, workers.Declare(role, 2)) for name in names])
    send(chain, [(name, blobs.RegisterHolder(random.randrange(10**12, 10**13))) for name in HOLDERS])
    return chain


def send(chain, calls):
    assert [one.code for one in chain.step(calls) if not one.ok] == []


def order(chain, **plan):
    tiny = build_task(TaskTerms(**plan), {})
    made = build_order(chain.rules, chain.state, "//Submitter", tiny, {}, plan.get("readers", ()))
    return made.task, [("//Submitter", call) for call in made.calls]


def until(chain, name, blocks=60):
    """Make blocks, in which holders or validators sign and solvers deliver, until that event. Returns it."""
    names, calls = {account(one): one for one in (*SOLVERS, *HOLDERS, *VALIDATORS)}, []
    for _ in range(blocks):
        for event in chain.events():
            if type(event).__name__ == name:
                return event
            if type(event).__name__ == "CommitteeDrawn":
                calls += [(names[holder], blobs.SignReceipt(event.placement)) for holder in event.committee]
            if type(event).__name__ == "Assigned":
                roots = tuple(bytes([number]) * 32 for number in range(11))
                proof = proofs.RegisterProof(event.task, roots, (), bytes(32))
                calls += [(names[event.solver], call) for call in (tasks.Accept(event.task), proof)]
                if tasks.MODELS.contains(chain.state, event.task):  # nobody has the tensors of these roots
                    calls.append(("//Submitter", disputes.ReleaseModel(event.task, roots[-1])))
        chain.step(calls)
        calls = []
    raise AssertionError(f"no {name}")


DRAWS = {
    "holder": ("CommitteeDrawn", "committee", HOLDERS, {}),
    "solver": ("Assigned", "solver", SOLVERS, {}),
    "private solver": ("Assigned", "solver", SOLVERS, {"readers": (*SOLVERS[:9], *VERIFIERS)}),
    "verifier": ("VerifierDrawn", "verifier", VERIFIERS, {}),
    "profiler": ("ProfilerDrawn", "verifier", VERIFIERS, {"mode": "tolerant"}),
}


def meddle(random, role, who):
    if role == "holder":
        return random.choice((blobs.LeaveHolder(), blobs.RegisterHolder(10**5 * TOKEN)))
    if who in LATE:
        return workers.Register(role, 10**5 * TOKEN, 1, 8)
    asks = (workers.SetAsk(role, random.choice((1, PRICE, 2 * PRICE)), capacity) for capacity in (0, 8))
    bonds = (workers.BondMore(role, 10**5 * TOKEN), workers.Unbond(role, 5_000 * TOKEN))
    return random.choice((*asks, *bonds, workers.SetLimits(role, 1, 1)))


def outcomes(version, draw, seed):
    """Who is drawn if nobody acts, and whenever some of the others act in the block before the draw."""
    event, field, people, plan = DRAWS[draw]
    chain, random = network(version, seed), Random(seed)
    send(chain, order(chain, **plan)[1])
    forks, step = [], chain.step
    chain.step = lambda calls=(): (forks.append((chain.fork(), calls)), step(calls))[1]
    drawn = getattr(until(chain, event), field)
    before, calls = forks[-2]
    del before.step
    role, found = "holder" if draw == "holder" else "solver" if people is SOLVERS else "verifier", {drawn}
    others = [one for one in (*people, *LATE) if account(one) not in (drawn if draw == "holder" else (drawn,))]
    for _ in range(8):
        fork, acting = before.fork(), random.sample(others, random.randrange(1, 7))
        fork.step([*calls, *((who, meddle(random, role, who)) for who in acting)])
        found.add(getattr(until(fork, event), field))
    return found


@pytest.mark.extended(except_cases=["verifier"])
@pytest.mark.parametrize("draw", DRAWS)
def test_nothing_that_others_do_after_reading_the_beacon_changes_a_draw(draw):
    assert [len(outcomes(DRAFT, draw, seed)) for seed in range(3)] == [1] * 3


@pytest.mark.extended
@pytest.mark.parametrize("draw", DRAWS)
def test_the_same_calls_steered_every_draw_of_runtime_version_2(draw):
    assert any(len(outcomes(2, draw, seed)) > 1 for seed in range(3))


def test_holders_cannot_choose_the_solver_by_when_they_sign():
    chain = network()
    task, calls = order(chain)
    send(chain, calls)
    until(chain, "Placed")
    placed = chain.number
    until(chain, "Assigned")
    assert chain.task(task).since > placed


@pytest.mark.parametrize("case", ["holders", "no holders", "solvers that verify"])
def test_a_verifier_that_the_task_needs_cannot_veto_a_solver_by_pausing(case):
    chain = network(preset="testnet" if case == "no holders" else "mainnet")
    if case == "solvers that verify":
        send(chain, [(name, workers.Register("verifier", 10**4 * TOKEN, 2 * PRICE, 8)) for name in SOLVERS])
    send(chain, [(name, workers.SetAsk("verifier", PRICE, 0)) for name in VERIFIERS[1 + (case != "holders") :]])
    task, calls = order(chain, verifiers=2)
    send(chain, calls)
    until(chain, "Placed")
    if case == "holders":
        for _ in range(4 * OUTPUTS):
            chain.step()
        assert chain.task(task).status == "pooled"
        send(chain, [(VERIFIERS[1], workers.SetAsk("verifier", PRICE, 8))])
    while not DRAWABLE.contains(chain.state, task) or chain.number < chain.task(task).since + OUTPUTS:
        chain.step()
    drawn = until(chain.fork(), "Assigned", blocks=6).solver
    send(chain, [(VERIFIERS[1], workers.SetAsk("verifier", PRICE, 0))])
    assert until(chain, "Assigned", blocks=6).solver == drawn


def test_a_verifier_that_the_task_needs_is_not_drawn_as_its_solver():
    chain = network(preset="testnet")
    send(chain, [(name, workers.SetAsk("verifier", PRICE, 0)) for name in VERIFIERS])
    send(chain, [(name, workers.SetAsk("solver", PRICE, 0)) for name in SOLVERS[2:]])
    send(chain, [(SOLVERS[0], workers.Register("verifier", 10**4 * TOKEN, PRICE, 8))])
    send(chain, [(SOLVERS[0], workers.BondMore("solver", 8 * 10**5 * TOKEN))])
    send(chain, order(chain)[1])
    assert until(chain, "Assigned", blocks=3 * OUTPUTS).solver == account(SOLVERS[1])


@pytest.mark.parametrize(("rules", "capacity", "is_drawn"), [(DRAFT, 1, True), (2, 1, False), (DRAFT, 0, False)])
def test_tiny_audits_keep_no_verifier_out_of_the_draw_for_a_larger_one(rules, capacity, is_drawn):
    chain, who = network(preset="testnet"), VERIFIERS[0]
    send(chain, [(name, workers.SetAsk("verifier", PRICE, int(name == who))) for name in VERIFIERS])
    send(chain, [(who, workers.BondMore("verifier", 10**5 * TOKEN)), (who, workers.Declare("verifier", rules))])
    send(chain, order(chain)[1])
    task = chain.task(until(chain, "VerifierDrawn").task)
    send(chain, [(who, workers.SetAsk("verifier", PRICE, capacity))])
    lock = task.estimate.verifier_lock
    assert [can_audit(chain, task, who, stake) for stake in (lock, lock + 1)] == [False, is_drawn]


@pytest.mark.parametrize(("rules", "capacity", "is_drawn"), [(DRAFT, 1, True), (2, 1, False), (DRAFT, 0, False)])
def test_a_full_solver_is_drawn_for_more_gas_than_its_jobs_have_whatever_the_stakes(rules, capacity, is_drawn):
    chain, who = network(preset="testnet"), SOLVERS[0]
    send(chain, [(name, workers.SetAsk("solver", PRICE, int(name == who))) for name in SOLVERS])
    send(chain, [(who, workers.Declare("solver", rules))])
    send(chain, order(chain)[1])
    name = until(chain, "Assigned").task
    send(chain, [(who, workers.SetAsk("solver", PRICE, capacity))])
    task, ctx = chain.task(name), Context(chain.state, chain.number, chain.clock, b"", b"")

    def can_solve(gas, stake):
        other = replace(task, estimate=replace(task.estimate, gas=gas))
        return tasks.Candidates(ctx, other, "solver", chain.number, Reservation(stake, 0), ()).qualifies(account(who))

    assert not can_solve(task.estimate.gas, task.estimate.solver_lock + 1)
    assert can_solve(task.estimate.gas + 1, 1) == is_drawn
    GAS.delete(ctx.state, (account(who), name))
    assert not can_solve(task.estimate.gas + 1, 1), "a job from before the upgrade"


def can_audit(chain, task, who, stake):
    ctx = Context(chain.state, chain.number, chain.clock, b"", b"")
    return tasks.Candidates(ctx, task, "verifier", chain.number, Reservation(stake, 0), ()).qualifies(account(who))


def test_a_private_task_takes_neither_the_bond_nor_the_capacity_that_a_public_audit_needs():
    chain, who = network(preset="testnet"), VERIFIERS[0]
    calls = (workers.BondMore("verifier", 10**5 * TOKEN), workers.SetAsk("verifier", PRICE, 1))
    calls += (workers.Declare("verifier", DRAFT), workers.SetTerms("verifier", ANY_STAKE, True))
    send(chain, [(who, call) for call in calls])
    (private, first), (public, second) = order(chain, readers=(SOLVERS[0], who)), order(chain, salt=1)
    send(chain, first)
    half = workers.require_worker(chain.state, account(who), "verifier").bond // 2
    assert [can_audit(chain, chain.task(private), who, stake) for stake in (half, half + 1)] == [True, False]
    assert until(chain, "VerifierDrawn").verifier == account(who)
    send(chain, second)
    assert can_audit(chain, chain.task(public), who, TOKEN)
    lock = chain.task(private).estimate.verifier_lock
    assert [can_audit(chain, chain.task(private), who, stake) for stake in (lock, lock + 1)] == [False, True]


@pytest.mark.parametrize("event", ["Submitted", "CommitteeDrawn", "Placed", "ProofRegistered"])
def test_draws_that_wait_at_the_upgrade_take_place(event):
    chain = network(2)
    task, calls = order(chain)
    send(chain, calls)
    until(chain, event)
    state = chain.state
    executive.upgrade(state)
    upgraded = MemoryChain(Rules.of(DRAFT), State(MemoryBackend()), chain.seed)
    upgraded.backend, upgraded.number = chain.backend, chain.number
    upgraded.commit(state)
    until(upgraded, "VerifierDrawn", blocks=40)
    upgraded.rules.check(upgraded.state)
    assert (upgraded.task(task).attempt, upgraded.task(task).slashes, upgraded.defects) == (1, (), ())
    assert workers.parameters(upgraded.state).maximum_workers >= 10_000


# --- the price


def auction(asks, beacon, qualifies=lambda who: True, limit=100):
    stakes = Stakes.priced((ask.price, ask.account, ask.stake) for ask in asks)
    ctx, by_account = Context(State(MemoryBackend()), 0, 0, b"", b""), {ask.account: ask.stake for ask in asks}
    return draw_solver(ctx, stakes, limit, beacon.to_bytes(32, "big"), qualifies, by_account.__getitem__)


def random_asks(random, count):
    prices = random.sample(range(1, 110), count)
    return [Ask(price, bytes([number]) * 32, random.randrange(1, 30)) for number, price in enumerate(prices)]


@pytest.mark.parametrize("count", [1, 5, 6, 14])
def test_where_everybody_qualifies_the_same_solvers_win_at_the_same_prices_as_in_version_2(count):
    asks = random_asks(Random(count), count)
    before = {choose_solver(asks, 100, beacon.to_bytes(32, "big")) for beacon in range(500)}
    assert {auction(asks, beacon) for beacon in range(500)} == before


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["45-5"])
@pytest.mark.parametrize("busy", [0, 5, 8])
@pytest.mark.parametrize("cost", [10, 45, 80])
def test_no_ask_earns_more_than_the_true_cost(cost, busy):
    """Even for a solver that declines what does not pay, and knows that the ``busy`` cheapest others do not qualify."""
    others = [Ask(15 + 8 * number, bytes([number]) * 32, 10) for number in range(10)]
    me, away, trials = b"m" * 32, {ask.account for ask in others[:busy]}, 1_000

    def profit(price):
        drawn = (auction([*others, Ask(price, me, 10)], one, lambda who: who not in away) for one in range(trials))
        gains = [max(choice.price - cost, 0) * (choice.account == me) for choice in drawn]
        mean = sum(gains) / trials
        return mean, sum((gain - mean) ** 2 for gain in gains) / trials**2

    honest, variance = profit(cost)
    for price in (1, 40, 60, 100):
        other, more = profit(price)
        assert other <= honest + 3 * (variance + more) ** 0.5


# --- a full market


def test_a_market_that_is_behind_refuses_tasks_and_holds_back_solvers_until_it_has_caught_up():
    chain = network(preset="testnet")
    waiting, calls = order(chain)
    send(chain, calls)
    until(chain, "Placed")
    state, stale = chain.state, proofs.Appointment(bytes(32), 0, 0, "window")
    limits = system.parameters(state)
    system.PARAMETERS.put(state, replace(limits, market=replace(limits.market, deadlines_per_block=1)))
    for _ in range(2 * MAXIMUM_LAG):
        proofs.APPOINTMENTS.schedule(state, chain.clock + 1, stale)
    DRAWABLE.put(state, waiting, ())
    tasks.put_task(state, replace(chain.task(waiting), since=chain.number + MAXIMUM_LAG), 10**6, chain.number)
    chain.commit(state)
    for _ in range(2 * MAXIMUM_LAG - 10):
        chain.step()
    later = order(chain, salt=1)[1]
    refused = chain.step(later)[0]
    assert refused.code == "MarketFull"
    assert "blocks behind" in refused.error.message
    assert chain.task(waiting).status == "pooled"
    assert until(chain, "Assigned").task == waiting
    send(chain, later)


def test_a_proof_that_finds_no_verifier_is_retried_outside_the_queue_that_closes_the_market():
    chain = network(preset="testnet")
    task, calls = order(chain)
    send(chain, calls)
    until(chain, "ProofRegistered")
    send(chain, [(name, workers.SetAsk("verifier", PRICE, 0)) for name in VERIFIERS])
    for _ in range(3 * OUTPUTS):
        chain.step()
    chain.rules.check(chain.state)
    assert proofs.APPOINTMENTS.pending(chain.state) == []
    assert [item.task for _, item in proofs.storage.SEARCHES.pending(chain.state)] == [task]
    send(chain, [(VERIFIERS[0], workers.SetAsk("verifier", PRICE, 8))])
    assert until(chain, "VerifierDrawn").verifier == account(VERIFIERS[0])
