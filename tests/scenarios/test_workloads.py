"""Trainings in shards on a market where a solver vanishes, cheats in a shard, or cheats in a merge: the rounds end, the
model rests on true proofs alone, and who cheated pays."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from solvent.bench.market.shards import (
    HONEST,
    MALLORY,
    REQUEST,
    ROUNDS,
    SOURCE,
    TALES,
    VERIFIERS,
    Play,
    make_workload,
)
from solvent.client import Client
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.submitter import results
from solvent.ml.submitter.errors import NoResult, TooDear
from solvent.ml.submitter.files import capture
from solvent.ml.submitter.parts import Rule, most_of
from solvent.ml.submitter.training import paid_for
from solvent.ml.training.bundle import Bundle
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.solver import Solver
from solvent.ml.workloads import sweep as sweeps
from solvent.ml.workloads import workload as workloads
from solvent.ml.workloads.outlook import look_ahead
from solvent.ml.workloads.plan import plan_course
from solvent.ml.workloads.sweep import Sweep
from solvent.ml.workloads.workload import Patience, Workload
from solvent.rpc.views.origins import origins_of
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.pallets import balances, proofs, tasks, workers
from solvent.runtime.state import State
from tests.scenarios.market import BALANCE, BOND, HOLDERS, SUBMITTER, DirectChain, Market
from tests.scenarios.test_withholding import BLOBS
from tests.support.chain import account, seed


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("whole")
    (folder / "model.py").write_text(SOURCE)
    return capture(folder / "model.py", folder / "out", shards=4)


class DirectStage:
    """The market in one process. Mutable."""

    def __init__(self, folder: Path, market: Market | None = None) -> None:
        self.market = market or Market(folder)
        for name in VERIFIERS:
            self.market.verifier(f"//{name}")

    @property
    def state(self) -> State:
        return self.market.chain.chain.state

    def enter(self, name: str, strategy: SolverStrategy, capacity: int) -> None:
        session = self.market.session(f"//{name}", "solver")
        self.market._join(f"//{name}", Solver(session, Offer(10, BOND, capacity), strategy))

    def leave(self, name: str, is_dead: bool = False) -> None:
        if is_dead:
            del self.market.workers[f"//{name}"]
        else:
            self.market.leave(f"//{name}")

    def turn(self) -> None:
        busy = [worker.turn() for worker in list(self.market.workers.values())]
        if not any(busy):
            self.market.chain.chain.skip(1)


def tell(title: str, whole: Bundle, folder: Path) -> Play:
    """Play a tale to its end. The rounds are done, and the model rests on proofs that have settled."""
    stage = DirectStage(folder / "people")
    workload = make_workload(stage.market.chain, seed(SUBMITTER), whole, folder / "rounds", TALES[title])
    play = Play(stage, workload, TALES[title])
    assert play.is_proven(play.run())
    assert play.rounds[-1].number == ROUNDS - 1
    return play


@pytest.mark.extended
def test_what_to_expect_follows_from_the_solvers_that_ask_for_work(tmp_path: Path, whole: Bundle) -> None:
    stage = DirectStage(tmp_path / "people")
    client = cast(Client, stage.market.chain)
    workload = make_workload(client, seed(SUBMITTER), whole, tmp_path / "rounds", TALES["a solver vanishes"])
    prices, offers = workload.price(), workload.offers()
    assert look_ahead(client, workload.course, offers) == (0, None, None, None)
    stage.enter("Solver1", SolverStrategy(), 4)
    assert look_ahead(client, workload.course, offers).solvers == 0, "it has not said yet that it knows of merges"
    stage.turn()
    alone = look_ahead(client, workload.course, offers)
    stage.enter("Solver2", SolverStrategy(), 4)
    stage.turn()
    both = look_ahead(client, workload.course, offers)
    assert (alone.solvers, both.solvers) == (1, 2)
    assert alone.fee is not None
    assert 0 < alone.fee <= sum(4 * most_of(price) for price in prices[:-1]) + most_of(prices[-1])
    assert alone.seconds is not None
    assert alone.alone is not None
    assert alone.seconds > alone.alone > 0, "rounds of two steps are not worth their waits"


@pytest.mark.extended
@pytest.mark.parametrize("lack", ["memory", "reserve"])
def test_a_solver_that_cannot_be_drawn_is_not_counted_on(lack: str, tmp_path: Path, whole: Bundle) -> None:
    market = Market(tmp_path, DirectChain({"blobs": BLOBS}))
    client = cast(Client, market.chain)
    workload = make_workload(client, seed(SUBMITTER), whole, tmp_path / "rounds", TALES["a solver vanishes"])
    offers = workload.offers()
    market.solver("//Solver1", price=1).turn()
    market.solver("//Solver2", price=1).turn()
    assert look_ahead(client, workload.course, offers).solvers == 2
    if lack == "memory":
        market.chain.chain.submit("//Solver2", workers.SetLimits(workers.SOLVER, 2**20, 2**40))
    else:  # its bond has just the stake
        offers = [one._replace(estimate=replace(one.estimate, solver_lock=BOND)) for one in offers]
    assert look_ahead(client, workload.course, offers).solvers == (1 if lack == "memory" else 0)


@pytest.mark.extended
def test_one_trainer_begins_and_merges_have_momentum_also_after_an_interruption(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, stage = tmp_path / "model.py", DirectStage(tmp_path / "people")
    file.write_text(SOURCE)
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    me = cast(Any, SimpleNamespace(client=stage.market.chain, seed=seed(SUBMITTER)))

    def begin() -> Workload:
        course = plan_course(
            lambda folder, shards: capture(file, folder, shards=shards), tmp_path / "rounds", 4, 2, "momentum"
        )
        workload = Workload(me, "play", course, REQUEST, Patience(4))
        workload.rest = stage.turn
        return workload

    workload = begin()
    prices = workload.price()
    assert len(prices) == 4, "the start, two rounds, and the last merge"
    rounds = workload.run(Rule())
    assert [len(next(rounds).tasks) for _ in range(2)] == [1, 4]
    while not workload._has_settled():
        stage.turn()
    (start,), kept = workload.known(0).values(), {*workload.known(0).values(), *workload.known(1).values()}
    fetch, read = results.fetch_end, stage.market.chain.read

    def fetch_new(client: Client, task: bytes, *where: Any) -> Any:
        assert task not in kept, "what was merged lies on the submitter's machine"
        return fetch(client, task, *where)

    def read_late(descriptor: Any, *key: Any, **at: Any) -> Any:
        """The chain forgets tasks some time after they are over."""
        return None if key == (start,) and descriptor is tasks.TASKS else read(descriptor, *key, **at)

    monkeypatch.setattr(workloads, "fetch_end", fetch_new)
    monkeypatch.setattr(stage.market.chain, "read", read_late)
    workload = begin()
    again = list(workload.run(Rule()))
    assert [one.number for one in again] == [1, 2], "what has been trained is only merged again"
    merged = workload.finish()
    assert workload.holds(merged)
    assert workload.paid() <= most_of(prices[0]) + sum(4 * most_of(one) for one in prices[1:3]) + most_of(prices[3])
    assert workload.paid() == sum(paid_for(task) for _, task in tasks.TASKS.items(stage.state))
    starts = (tmp_path / "rounds").glob("shard-*/round-*/start.safetensors")
    assert {path.parent.name for path in starts} == {"round-0"}, "merged models fill no disk"
    columns = [one["distance"] for one in origins_of(stage.state, merged)]
    assert sorted(columns) == [0, *[1] * 4, *[2] * 4, 3]
    last = proofs.ORIGINS.get(stage.state, again[-1].tasks[0])
    assert last is not None
    assert [one.base for one in last] == [*again[0].tasks.values(), *workload.known(0).values()]


class Killed(BaseException):
    """Ends the submitter's program where it stands."""


@pytest.mark.extended
@pytest.mark.parametrize("kinds", [(tasks.Submit, tasks.SubmitCounted), (proofs.TraceStart,)])
@pytest.mark.parametrize("is_sent", [False, True])
def test_who_is_killed_over_a_submission_pays_for_no_task_twice(
    kinds: tuple[type[Record], ...], is_sent: bool, tmp_path: Path, whole: Bundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every call of these kinds kills the program once, before it is sent or as soon as it is in a block."""
    stage, deaths = DirectStage(tmp_path / "people"), set[bytes]()
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    submit = stage.market.chain.submit

    def submit_and_die(seed32: bytes, pallet: str, args: Record, **options: Any) -> Any:
        is_first = isinstance(args, kinds) and encode(args) not in deaths
        deaths.update([encode(args)] if is_first else [])
        if is_first and not is_sent:
            raise Killed
        outcome = submit(seed32, pallet, args, **options)
        if is_first:
            raise Killed
        return outcome

    monkeypatch.setattr(stage.market.chain, "submit", submit_and_die)
    merged, expected = None, 4 * ROUNDS + 1
    while merged is None:
        assert len(deaths) <= 4 * expected, "it does not get on"
        workload = make_workload(
            stage.market.chain, seed(SUBMITTER), whole, tmp_path / "rounds", TALES["a cheat in a merge"]
        )
        workload.rest = stage.turn
        with suppress(Killed):
            list(workload.run(Rule()))
            merged = workload.finish()
    assert workload.holds(merged)
    submitted = [name for name, _ in tasks.TASKS.items(stage.state)]
    assert len(submitted) == expected
    assert sorted(len(proofs.ORIGINS.get(stage.state, name) or ()) for name in submitted) == [0] * 4 + [4] * 5
    assert len(deaths) == (expected if tasks.Submit in kinds else 4 * 5)


@pytest.mark.extended
def test_a_cheated_merge_is_decided_at_one_operation(tmp_path: Path, whole: Bundle) -> None:
    play = tell("a cheat in a merge", whole, tmp_path)
    verdict, task = play.verdict(), tasks.require_task(play.stage.state, play.hers)
    assert verdict is not None
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "ADD_F32"), "of a sum of weighted models"
    assert play.lost() == task.estimate.solver_lock
    assert len(play.rounds) > ROUNDS, "a round is merged again"


@pytest.mark.extended
def test_a_cheat_in_a_shard_is_merged_out_again(tmp_path: Path, whole: Bundle) -> None:
    play = tell("a cheat in a shard", whole, tmp_path)
    verdict = play.verdict()
    assert verdict is not None
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "FMA_F32")
    assert play.lost() == tasks.require_task(play.stage.state, play.hers).estimate.solver_lock
    assert len(play.rounds) > ROUNDS


@pytest.mark.extended
def test_a_round_ends_without_the_shard_of_a_solver_that_vanished(tmp_path: Path, whole: Bundle) -> None:
    play = tell("a solver vanishes", whole, tmp_path)
    first, second = play.rounds
    late = next(shard for shard, name in first.tasks.items() if name == play.hers)
    assert late not in first.arrived
    assert len(first.arrived) == 3
    assert late in second.tasks, "its samples are somebody else's in the next round"
    assert tasks.require_task(play.stage.state, play.hers).solver == account(f"//{MALLORY}")


@pytest.mark.extended
@pytest.mark.parametrize("has_holders", [False, True])
def test_no_more_leaves_the_submitter_than_the_bound_whatever_it_is_paid_for(
    has_holders: bool, tmp_path: Path, whole: Bundle
) -> None:
    market = Market(
        tmp_path / "people", DirectChain({"blobs": BLOBS | {"placement_blocks": 200}} if has_holders else None)
    )
    for suri in HOLDERS if has_holders else ():
        market.holder(suri)
    stage = DirectStage(tmp_path, market)
    stage.enter("Solver1", SolverStrategy(), 4)

    def begin() -> Workload:
        found = make_workload(market.chain, seed(SUBMITTER), whole, tmp_path / "rounds", TALES["a cheat in a merge"])
        found.rest = stage.turn
        return found

    def count_gone() -> int:
        """Held money, too."""
        return BALANCE - balances.account(stage.state, account(SUBMITTER)).free

    workload = begin()
    rounds, calls = workload.highest_fees(workload.price())
    workload.purse.most = rounds[0]
    with pytest.raises(TooDear, match="the next task may cost"):
        list(workload.run(Rule()))
    assert 0 < len(workload.known(0)) < 4, "the escrows alone would have fitted"
    assert count_gone() <= rounds[0]
    workload.purse.most = count_gone()
    with pytest.raises(TooDear, match="the next call"):
        workload.purse.submit(seed(SUBMITTER), "tasks", tasks.Cancel(workload.known(0)[0]))

    workload = begin()
    workload.purse.most = sum(rounds) + calls
    list(workload.run(Rule()))
    assert workload.holds(workload.finish()), "what is said beforehand is enough"
    counted = workload.paid() + workload.purse.fees
    assert count_gone() <= counted <= workload.purse.most
    assert has_holders or counted == count_gone(), "what holders have not earned comes back"


def test_no_more_leaves_the_submitter_of_a_sweep_than_was_said(
    tmp_path: Path, whole: Bundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = DirectStage(tmp_path / "people")
    stage.enter("Solver1", SolverStrategy(), 4)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(sweeps, "POLL_SECONDS", 0)
    monkeypatch.setattr(sweeps, "require_different", lambda given: None)  # another figure takes seconds to compile
    monkeypatch.setattr(sweeps.Variant, "complete", lambda *_: None)  # this chain has no index
    me = cast(Any, SimpleNamespace(client=stage.market.chain, seed=seed(SUBMITTER)))
    trial = Sweep(me, {("one",): whole, ("other",): whole}, REQUEST)
    trial.purse.most = trial.variants[0].training.ahead[0][1]
    with pytest.raises(TooDear, match="the next task may cost"):
        next(trial.run())
    assert not stage.market.chain.items(tasks.TASKS)

    trial.purse.most = trial.most()
    assert [len(left) for left in trial.run(lambda _: stage.turn())] == [2, 1]
    gone = BALANCE - balances.account(stage.state, account(SUBMITTER)).free
    assert trial.purse.fees > 0
    assert gone == sum(one.training.paid for one in trial.variants) + trial.purse.fees <= trial.most()


@pytest.mark.extended
def test_a_shard_whose_end_cannot_be_fetched_has_not_arrived(
    tmp_path: Path, whole: Bundle, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = DirectStage(tmp_path / "people")
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    workload = make_workload(stage.market.chain, seed(SUBMITTER), whole, tmp_path / "r", TALES["a solver vanishes"])
    workload.rest = stage.turn

    def withhold(client: Client, task: bytes, *others: Any) -> Any:
        if task == workload.known(0)[2]:
            raise NoResult("the solver serves nothing")
        return results.fetch_end(client, task, *others)

    monkeypatch.setattr(workloads, "fetch_end", withhold)
    assert next(workload.run(Rule())).arrived == (0, 1, 3)
