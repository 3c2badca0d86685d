"""Honest workers keep their stakes through restarts, lost folders, busy jobs and other tasks' errors."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VALIDATORS, Rules
from solvent.bench.market.harness.tasks import TaskTerms, key_of
from solvent.ml.privacy.keys import public_keys, seal_keys, tag_key
from solvent.ml.submitter.outputs.segment_replays import SegmentReplays
from solvent.ml.training.replay import StepRunner
from solvent.ml.workers.audit.lost_states import ProofStore, StateLost
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.migrations import migrate_folder
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.resources.limits import Limits
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.verifier import Verifier
from solvent.runtime.codec import replace
from solvent.runtime.pallets import disputes, groups, jackpot, proofs, system, tasks
from solvent.runtime.parameters import TOKEN

pytestmark = pytest.mark.extended

SUBMITTER, SOLVER, VERIFIER, WHISTLE = "//Submitter", "//Solver", "//Verifier", "//Whistle"
EXACT = TaskTerms(segments=3, interval=4, audits=3, fee=100 * TOKEN, training_blocks=500)
TOLERANT = EXACT._replace(mode=tasks.TOLERANT)
PRIVATE = EXACT._replace(readers=(SOLVER, VERIFIER, WHISTLE))


class Market(PalletMarket):
    """A development chain, on which workers can lose their machines. Mutable."""

    patience = 5_000

    def __init__(self) -> None:
        balances = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER, WHISTLE), 100_000 * TOKEN)
        parameters = {"market": {"challenge_blocks": 40}}
        super().__init__(Rules.of(system.RULES_VERSION), "dev", balances, parameters=parameters)
        self.price = EXACT.limit

    def begin(self, terms: TaskTerms = EXACT, solver: str = "honest", verifier: str = "honest") -> bytes:
        """Enrol a solver and a verifier, and submit a task."""
        self.solver(SOLVER, solver, bond=50_000 * TOKEN)
        self.verifier(VERIFIER, verifier, bond=50_000 * TOKEN)
        self.play(lambda: False, 5)
        task_id = self.submit(SUBMITTER, terms)
        self.step()
        return task_id

    def await_window(self, task_id: bytes) -> bytes:
        self.run(lambda: self.phase_of(task_id) == "window")
        return task_id

    def phase_of(self, task_id: bytes) -> str:
        board = proofs.AUDITS.get(self.state, task_id)
        return board.phase if board else ""

    def replace_machine(self, name: str) -> None:
        self.restart(name, loses_folder=True)

    def replace_at_every_stage(self, name: str, task_id: bytes, until: Callable[[], bool], is_served: bool) -> None:
        """Play, and replace a worker's machine at each new status or phase, and at every eighth move."""

        def read_stage() -> object:
            board = proofs.AUDITS.get(self.state, task_id)
            audits = board and (board.phase, board.commitments, [audit.status for audit in board.audits])
            moves = [dispute.moves // 8 for _, dispute in disputes.DISPUTES.items(self.state)]
            return self.task(task_id).status, audits, moves, list(jackpot.ROUNDS.items(self.state))

        while not until():
            stage = read_stage()
            if not is_served and self.phase_of(task_id) in ("hearing", "revealing"):
                self.stop_serving(task_id)
            self.replace_machine(name)
            self.run(lambda stage=stage: read_stage() != stage or until())
        self.check()

    def list_checkpoints(self, task_id: bytes) -> list[Path]:
        return sorted((self.workers[SOLVER].session.folder / task_id.hex()).glob("step-*"))

    def stop_serving(self, task_id: bytes) -> None:
        """Lose the proof's manifest, without which nobody finds its files."""
        self.hosts.blobs.pop(proofs.PROOFS.get(self.state, task_id).manifest, None)

    def hold_jobs(self, name: str, is_held: Callable[[bytes, bool], bool]) -> None:
        """Keep some of a worker's jobs from starting, by their name and whether they are heavy."""
        player = self.players[name]
        run = player.run
        player.run = lambda job, work, heavy=False: not is_held(job, heavy) and run(job, work, heavy)

    def demand(self, task_id: bytes, segment: int) -> None:
        """Demand a state, and check that it is delivered."""
        assert self.step([(SUBMITTER, disputes.DemandState(task_id, segment, b""))])[0].ok
        read_demand = partial(disputes.DEMANDS.get, key=disputes.DemandKey(task_id, segment))
        self.run(lambda: not read_demand(self.state).open)
        assert read_demand(self.state).answered
        assert not self.slashes(task_id)

    def logged(self, name: str, event: str) -> list[dict[str, Any]]:
        return [fields for kind, fields in self.workers[name].session.log.recent if kind == event]

    def has_ended(self, task_id: bytes) -> bool:
        return bool(self.slashes(task_id)) or self.task(task_id).status in tasks.OVER


@pytest.fixture
def market() -> Iterator[Market]:
    with Market() as market:
        yield market


# --- an empty folder

GAMES = {
    # replaced worker, task, strategies of solver, verifier and whistleblower, are states served, who is slashed
    "challenged solver": (SOLVER, EXACT, "honest", "honest", "accuse", False, ()),
    "challenged private solver": (SOLVER, PRIVATE, "honest", "honest", "accuse", False, ()),
    "accused solver": (SOLVER, EXACT, "honest", "accuse", "", True, (VERIFIER,)),
    "tolerant solver": (SOLVER, TOLERANT, "honest", "honest", "accuse", True, ()),
    "challenged verifier": (VERIFIER, EXACT, "honest", "honest", "accuse", False, ()),
    "challenged private verifier": (VERIFIER, PRIVATE, "honest", "honest", "accuse", False, ()),
    "full verifier": (VERIFIER, EXACT._replace(full_audit=True, audits=1), "honest", "honest", "", False, ()),
    "tolerant verifier": (VERIFIER, TOLERANT, "honest", "honest", "accuse", True, ()),
    "accusing verifier": (VERIFIER, EXACT, "wrong-rate", "honest", "", True, (SOLVER,)),
    "challenger": (WHISTLE, EXACT, "wrong-rate", "acquit", "honest", False, (SOLVER, VERIFIER)),
    "bettor": (WHISTLE, EXACT, "honest", "false-witness", "honest", False, (VERIFIER,)),
    "profile challenger": (WHISTLE, TOLERANT, "honest", "false-unfit", "honest", True, (VERIFIER,)),
}


@pytest.mark.thorough(except_cases=["challenged solver", "challenged verifier", "bettor"])
@pytest.mark.parametrize("game", GAMES)
def test_a_worker_that_loses_its_folder_at_every_stage_wins_its_disputes(market: Market, game: str) -> None:
    replaced, terms, solver, verifier, whistleblower, is_served, culprits = GAMES[game]
    if whistleblower:
        market.join(WHISTLE, "whistleblower", whistleblower)
    task_id = market.begin(terms, solver, verifier)
    market.replace_at_every_stage(replaced, task_id, partial(market.has_ended, task_id), is_served)
    false_accusers = {account(WHISTLE)} if whistleblower == "accuse" else set()
    assert set(market.slashes(task_id)) - false_accusers == set(map(account, culprits))
    own = account(replaced)
    played = [one for _, one in disputes.DISPUTES.items(market.state) if own in (one.defender, one.challenger)]
    assert all(one.status == ("defender_won" if one.defender == own else "challenger_won") for one in played)
    assert played or game in ("full verifier", "tolerant solver")


@pytest.mark.thorough(except_cases=["continued"])
@pytest.mark.parametrize("kind", ["plain", "private", "continued"])
def test_a_solver_recomputes_the_very_files_that_its_manifest_names(market: Market, kind: str) -> None:
    terms = PRIVATE if kind == "private" else EXACT
    task_id = market.begin(terms)
    if kind == "continued":
        market.run_to_status(task_id, "settled")
        task_id = market.submit(SUBMITTER, terms._replace(base=task_id))
    market.await_window(task_id)
    files = {path: path.read_bytes() for path in market.list_checkpoints(task_id)}
    market.stop_serving(task_id)
    market.replace_machine(SOLVER)
    market.demand(task_id, segment=3)
    market.run(lambda: len(market.list_checkpoints(task_id)) == len(files))
    assert {path: path.read_bytes() for path in market.list_checkpoints(task_id)} == files
    recomputed = {event["segment"] for event in market.logged(SOLVER, "state_recomputed")}
    assert recomputed - {1} == {2, 3}, "the model is fetched from those who keep it"


def test_a_replaced_solver_uploads_requested_states_without_a_demand(market: Market) -> None:
    task_id = market.begin()
    market.workers[SOLVER].uploader.at_once = 0
    market.run(lambda: proofs.PROOFS.contains(market.state, task_id))
    market.replace_machine(SOLVER)
    market.workers[VERIFIER].demander.request_state = lambda *_: True  # it only asks its node again
    market.await_window(task_id)
    assert market.logged(SOLVER, "state_recomputed")
    assert market.logged(SOLVER, "state_brought")


@pytest.mark.parametrize("terms", [EXACT, PRIVATE], ids=["public", "rotated"])
def test_an_answered_state_is_uploaded_again_if_its_node_is_lost(market: Market, terms: TaskTerms) -> None:
    task_id = market.await_window(market.begin(terms))
    market.set_conduct(VALIDATORS[0], offline=True)
    assert market.step([(SUBMITTER, disputes.DemandState(task_id, 2, b""))])[0].ok
    market.run(lambda: bool(market.logged(SOLVER, "state_placed")))
    if terms.readers:
        keys = (key_of(SUBMITTER), tag_key(bytes(32), account(SUBMITTER)))
        readers = [box.account for box in groups.READERS.get(market.state, task_id).keys]
        rotation = groups.ChangeKeys(task_id, seal_keys(keys, readers), public_keys(keys)[-1])
        assert market.step([(SUBMITTER, rotation)])[0].ok
    market.restart(SOLVER, loses_folder=True, loses_blobs=True)
    market.set_conduct(VALIDATORS[0], offline=False)
    market.run(partial(market.has_ended, task_id))
    assert (market.task(task_id).status, market.slashes(task_id)) == ("settled", {})


def test_a_damaged_checkpoint_is_recomputed_from_the_one_before_it(market: Market) -> None:
    task_id = market.await_window(market.begin())
    market.stop_serving(task_id)
    market.list_checkpoints(task_id)[2].write_bytes(b"damaged")
    market.demand(task_id, segment=3)
    assert [event["segment"] for event in market.logged(SOLVER, "state_recomputed")] == [3]


def test_a_state_that_no_replay_gives_is_tried_once_and_reported(market: Market) -> None:
    task_id = market.begin(solver="wrong-rate")
    market.run(lambda: proofs.PROOFS.contains(market.state, task_id))
    market.stop_serving(task_id)
    market.list_checkpoints(task_id)[1].unlink()
    solver = market.workers[SOLVER]
    task_inputs = solver.inputs_of(task_id, market.task(task_id))
    store = ProofStore(solver.session, task_inputs, proofs.PROOFS.get(market.state, task_id))
    assert store.restore_next(lambda: task_inputs)
    for _ in range(2):
        with pytest.raises(StateLost, match="before segment 2"):
            store.restore_next(pytest.fail)


# --- nothing waits for what it does not need


def test_restoring_gives_way_to_a_state_that_is_asked_for(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    task_id = market.await_window(market.begin())
    market.stop_serving(task_id)
    model = proofs.PROOFS.get(market.state, task_id).checkpoints[-1]
    assert market.step([(SUBMITTER, disputes.ReleaseModel(task_id, model))])[0].ok
    for path in market.list_checkpoints(task_id)[1::2]:
        path.unlink()
    solver = market.workers[SOLVER]
    task_inputs = solver.inputs_of(task_id, market.task(task_id))
    store = ProofStore(solver.session, task_inputs, proofs.PROOFS.get(market.state, task_id))
    advance = StepRunner.advance

    def ask_for_last(runner: StepRunner, step: int) -> object:
        with pytest.raises(StateMissing):
            store.load(*max(store.roots().items()))
        return advance(runner, step)

    monkeypatch.setattr(StepRunner, "advance", ask_for_last)
    for missing in ([2, 4], [2]):
        assert store.restore_next(lambda: task_inputs)
        assert store.list_missing() == missing


def test_a_delivery_needs_neither_the_job_that_replays_nor_the_samples(market: Market) -> None:
    task_id = market.await_window(market.begin())
    del market.hosts.blobs[market.task(task_id).spec.data_blob]
    market.replace_machine(SOLVER)
    market.hold_jobs(SOLVER, lambda job, _: job in (task_id, task_id + b"restore"))
    market.demand(task_id, segment=2)


@pytest.mark.thorough
def test_a_dispute_about_a_profile_needs_no_job_slot(market: Market) -> None:
    market.join(WHISTLE, "whistleblower")
    task_id = market.begin(TOLERANT, verifier="false-unfit")
    market.run(lambda: bool(market.logged(WHISTLE, "challenge_committed")))
    market.hold_jobs(WHISTLE, lambda _, heavy: heavy)
    market.run(partial(market.has_ended, task_id))
    assert set(market.slashes(task_id)) == {account(VERIFIER)}


@pytest.mark.parametrize("name", [SOLVER, VERIFIER])
def test_a_task_whose_folder_is_unusable_stops_no_other(market: Market, name: str) -> None:
    broken = market.await_window(market.begin())
    market.replace_machine(name)
    folder = market.workers[name].session.folder
    folder.mkdir(exist_ok=True)
    (folder / broken.hex()).write_bytes(b"")
    other = market.submit(SUBMITTER, EXACT._replace(salt=1))
    market.await_window(other)
    assert market.task(broken).status not in tasks.OVER
    assert {event["task"][:64] for event in market.logged(name, "refused")} == {broken.hex()}


# --- restarts


@pytest.mark.parametrize(("name", "role"), [(SOLVER, Solver), (VERIFIER, Verifier)])
def test_a_restarted_worker_reserves_what_it_owes_before_any_job(market: Market, name: str, role: Any) -> None:
    task_id = market.await_window(market.begin())
    before = market.workers[name].session.reservations._needs[task_id]
    build = partial(role, offer=Offer(market.price, 50_000 * TOKEN, tolerant=True))
    worker = market.enrol(name, role.__name__.lower(), build, limits=Limits(memory=2**20, disk=2**20))
    market.hold_jobs(name, lambda job, _: job.startswith(task_id))
    market.step()
    assert before.memory > 2**20
    assert worker.session.reservations._needs == {task_id: before}


@pytest.mark.parametrize("is_from_0_6_0", [False, True])
def test_a_cached_replay_serves_only_its_own_start_state(market: Market, is_from_0_6_0: bool) -> None:
    task_id = market.await_window(market.begin(EXACT))
    proof = proofs.PROOFS.get(market.state, task_id)
    proved = ProvedTask(task_id, market.task(task_id), proof)
    auditor = Auditor(market.workers[VERIFIER].session)
    if is_from_0_6_0:
        (note,) = (auditor.session.folder / task_id.hex()).glob("roots-1-2-*")
        note.rename(note.with_name("roots-1-2.note"))
        migrate_folder(auditor.session)
    assert auditor.has_replayed(proved, 2)

    first, _, *later = proof.checkpoints
    other = ProvedTask(task_id, proved.task, replace(proof, checkpoints=(first, first, *later)))
    auditor.keep_state(other, 2, auditor.state_before(proved, 1))
    assert not auditor.holds(other, 2)
    assert auditor.holds(proved, 2)


@pytest.mark.parametrize("doubt", ["another start state", "it accuses"])
def test_a_doubtful_replay_of_release_0_6_0_is_done_again(market: Market, doubt: str) -> None:
    task_id = market.await_window(market.begin(EXACT))
    proved = ProvedTask(task_id, market.task(task_id), proofs.PROOFS.get(market.state, task_id))
    auditor = Auditor(market.workers[VERIFIER].session)
    (note,) = (auditor.session.folder / task_id.hex()).glob("roots-1-2-*")
    note = note.rename(note.with_name("roots-1-2.note"))
    if doubt == "it accuses":
        note.write_bytes(note.read_bytes()[:-32] + bytes(32))
    else:
        start = auditor._state_path(proved, 2)
        start.with_name(start.name.replace(proved.proof.checkpoints[1].hex(), bytes(32).hex())).touch()
    migrate_folder(auditor.session)
    assert not auditor.has_replayed(proved, 2)
    assert auditor.holds(proved, 2)


def test_a_submitters_findings_serve_only_the_roots_that_it_replayed(market: Market) -> None:
    task_id = market.await_window(market.begin())
    spec = market.task(task_id).spec
    proof = proofs.PROOFS.get(market.state, task_id)
    auditor = Auditor(market.workers[VERIFIER].session)
    replays = SegmentReplays(task_id, auditor, auditor.result_cache)
    for segment in range(3):
        replays.replay(ProvedTask(task_id, market.task(task_id), proof), segment, is_chained=True)
    first, _, *later = proof.checkpoints
    replays.load_findings(spec, proof.attempt, replace(proof, checkpoints=(first, first, *later)))
    assert replays.findings == {0: True}
    replays.load_findings(spec, proof.attempt, proof)
    assert replays.findings == {0: True, 1: True, 2: True}
