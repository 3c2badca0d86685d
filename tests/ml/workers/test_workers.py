"""What a worker does when its surroundings misbehave: no node, wrong blobs, damaged files, greedy tasks."""

from __future__ import annotations

import io
import json
import os
import re
from pathlib import Path

import pytest

from solvent.client import NodeUnreachable, SubmissionRefused
from solvent.errors import InsufficientBalance
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.inputs.task_inputs import fetch_inputs
from solvent.ml.workers.registration import BondNotPossible, Offer, OfferNotPossible, ensure_registered
from solvent.ml.workers.service.session import CallFailed, FolderInUse, Session, claim_folder, run
from solvent.ml.workers.solver import Solver
from solvent.ml.workers.solving import training
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.runtime.codec import Record, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import ProgramError
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import balances, system, tasks
from tests.scenarios.market import BALANCE, BOND, DirectChain, InlineJobs, Market
from tests.scenarios.tiny import STEPS, tiny_task
from tests.support.chain import secret_key_of


class Script:
    """A worker whose turns are scripted: an exception is raised, anything else is "nothing to do"."""

    def __init__(self, *turns: Exception | None) -> None:
        self.turns = list(turns)
        self.log = EventLog("script", as_json=True, stream=io.StringIO())
        self.session = Session(
            DirectChain(), secret_key_of("//Solver1"), Path(), self.log, InlineJobs(), stopped=lambda: not self.turns
        )

    def turn(self) -> bool:
        error = self.turns.pop(0)
        if error is not None:
            raise error
        return False

    def leave(self) -> None:
        """Nothing to do."""


def test_a_worker_outlives_a_node_that_comes_back() -> None:
    worker = Script(NodeUnreachable("gone"), NodeUnreachable("gone"), None)
    run(worker)
    assert worker.log.names() == ["node_away", "node_back"]


def test_a_worker_gives_up_on_a_node_that_is_down_for_longer_than_its_timeout() -> None:
    with pytest.raises(NodeUnreachable):
        run(Script(*[NodeUnreachable("gone")] * 3), patience=-1.0)


def test_without_a_timeout_a_worker_backs_off_and_logs_it_once() -> None:
    worker = Script(*[NodeUnreachable("gone")] * 40, None)
    rests: list[float] = []
    object.__setattr__(worker.session, "jobs", Resting(rests))
    run(worker)
    assert worker.log.names() == ["node_away", "node_back"]
    assert rests[:4] == [1.0, 1.0, 1.0, 1.0], "pauses of 1, 2 and more seconds, taken a second at a time"
    assert 30 * 35 < sum(rests) < 30 * 40


class Resting(InlineJobs):
    """Notes how long the worker rests, and returns at once."""

    def __init__(self, rests: list[float]) -> None:
        self.rests = rests

    def rest(self, seconds: float) -> None:
        self.rests.append(seconds)


def test_a_second_worker_with_the_same_key_is_locked_out_until_the_first_ends(tmp_path: Path) -> None:
    half_written = tmp_path / "task" / ".step-5.safetensors.4711"
    with claim_folder(tmp_path):
        half_written.parent.mkdir()
        half_written.touch()
        with pytest.raises(FolderInUse, match=f"process {os.getpid()},"), claim_folder(tmp_path):
            pass
        assert half_written.exists(), "the first worker may still be writing it"
    with claim_folder(tmp_path):
        assert not half_written.exists()


def test_a_refused_call_is_logged_once_and_the_worker_continues() -> None:
    worker = Script(CallFailed("no"), CallFailed("no"), CallFailed("other"), ProgramError("odd"), None)
    run(worker)
    errors = [fields["error"] for _, fields in worker.log.recent]
    assert errors == ["CallFailed: no", "CallFailed: other", "ProgramError: odd"]


def test_a_worker_without_funds_logs_its_address_once() -> None:
    poor = [SubmissionRefused(1010, f"the fee is {fee} units", {"code": "unaffordable"}) for fee in (9, 8, 7)]
    worker = Script(*poor, None)
    run(worker)
    ((_, fields),) = worker.log.recent
    assert fields["advice"] == f"send tokens to {worker.session.address}"


def test_no_fee_is_paid_for_a_bond_that_the_chain_would_refuse() -> None:
    session = Script().session
    before = session.chain.read(balances.ACCOUNTS, session.account)
    with pytest.raises(BondNotPossible, match="minimum of 10 SOLV"):
        ensure_registered(session, "solver", Offer(1, 5))
    with pytest.raises(InsufficientBalance, match=r"plus fees: send it 0\.05 SOLV or more"):
        ensure_registered(session, "solver", Offer(1, before.free))
    assert session.chain.read(balances.ACCOUNTS, session.account) == before
    assert ensure_registered(session, "solver", Offer(1, before.free // 2)).bond == before.free // 2


def test_a_solver_that_cannot_raise_its_bond_logs_it_once_and_does_its_task(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    name = market.submit(tiny_task())
    market.run_until(name, "training")
    again = market.workers["//Solver1"] = Solver(market.session("//Solver1", "solver"), Offer(10, 2 * BALANCE))
    market.run_until(name, "proved", "auditing")
    assert again.session.log.names().count("bond_not_raised") == 1


@pytest.mark.parametrize(
    ("offer", "advice"), [(Offer(1, BOND), "--bond above 10,000 SOLV"), (Offer(1, 2 * BOND, 9), "allows 8")]
)
def test_no_fee_is_paid_for_an_offer_that_the_chain_cannot_admit(tmp_path: Path, offer: Offer, advice: str) -> None:
    market = Market(tmp_path, DirectChain({"market": {"maximum_workers": 1, "maximum_capacity": 8}}))
    market.solver("//Solver1")
    session = market.session("//Solver2", "solver")
    with pytest.raises(OfferNotPossible, match=advice):
        ensure_registered(session, "solver", offer)
    assert market.wealth("//Solver2") == BALANCE
    assert ensure_registered(session, "solver", Offer(1, BOND + 1)).bond == BOND + 1


class DryRunChain(DirectChain):
    """A chain whose node says what would become of a call."""

    def foresee(self, secret_key: bytes, pallet: str, args: Record, anchor: object = None) -> Failure | None:  # type: ignore[override]
        return Failure("tasks", "UnknownTask", "there is none") if isinstance(args, tasks.Accept) else None


def test_a_call_that_cannot_succeed_costs_no_fee() -> None:
    session = Script().session
    object.__setattr__(session, "chain", DryRunChain())
    before = session.chain.read(balances.ACCOUNTS, session.account)
    for _ in range(2):
        with pytest.raises(CallFailed, match=r"UnknownTask: .*there is none"):
            session.call("tasks", tasks.Accept(bytes(32)))
    assert session.chain.read(balances.ACCOUNTS, session.account) == before


def test_every_fee_is_counted_also_of_calls_that_nobody_waits_for() -> None:
    worker = Script(None)
    before = worker.session.chain.read(balances.ACCOUNTS, worker.session.account).free
    worker.session.post("system", system.Remark(b"on the way"))
    worker.session.call("system", system.Remark(b"waited for"))
    run(worker)
    paid = before - worker.session.chain.read(balances.ACCOUNTS, worker.session.account).free
    assert worker.session.metrics.fees == paid > 0
    assert worker.session.metrics.calls == {("system.Remark", True): 2}


@pytest.mark.parametrize(("fee", "reports"), [(1, STEPS), (10**12, 2), (None, 2)])
def test_heartbeats_between_the_first_and_last_step_are_limited_by_their_fees(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fee: int | None, reports: int
) -> None:
    """Without a ``fee``, no heartbeat has been in a block yet. The tiny task pays less than one would cost."""
    monkeypatch.setattr(training, "HEARTBEAT_SECONDS", (0.0, 0.0))
    monkeypatch.setattr(training, "BURST_SECONDS", 0.0)
    market = Market(tmp_path)
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    if fee is not None:
        solver.session.metrics.last_fees["tasks.Heartbeat"] = fee
    market.run_until(market.submit(tiny_task()), "proved", "auditing")
    sent = [one.name for one in solver.session.metrics.pending_calls]
    assert sent.count("tasks.Heartbeat") == reports, "the first and the last step are always told"


def test_a_refused_call_raises_with_the_chains_reason() -> None:
    session = Script().session
    with pytest.raises(CallFailed, match="UnknownTask"):
        session.call("tasks", tasks.Accept(bytes(32)))


def test_events_are_json_lines_for_programs_and_short_lines_for_people() -> None:
    streams = io.StringIO(), io.StringIO()
    for stream, as_json in zip(streams, (True, False), strict=True):
        EventLog("solver", as_json, stream).event("checkpoint", step=3, loss=0.25, root="ab" * 32)
    event = json.loads(streams[0].getvalue())
    assert (event["event"], event["step"], event["loss"], event["root"]) == ("checkpoint", 3, 0.25, "ab" * 32)
    assert (event["level"], event["logger"], event["message"]) == ("info", "solvent.worker.solver", "checkpoint")
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", event["time"])
    assert "Saved the checkpoint abababababab… at step 3, with a loss of 0.25." in streams[1].getvalue()


def test_a_fine_is_logged_with_its_reason_and_in_tokens() -> None:
    stream = io.StringIO()
    EventLog("solver", stream=stream).event(
        "task_over", task="ab" * 32, status="pooled", earned=0, slashed=250_000, missed="accept"
    )
    assert stream.getvalue().endswith("Missed the deadline to accept task abababababab…; fined 0.00025 SOLV.\n")


def chain_with_blobs() -> DirectChain:
    chain = DirectChain()
    for blob in (tiny_task().data_blob, tiny_task().scalars_blob):
        chain.put_blob(blob, b"")
    return chain


def test_inputs_are_fetched_checked_and_cached(tmp_path: Path) -> None:
    chain, spec = chain_with_blobs(), tiny_task().spec
    first = fetch_inputs(chain, spec, tmp_path)
    chain.blobs.clear()
    second = fetch_inputs(chain, spec, tmp_path)
    assert first.fields["pixels"].tobytes() == second.fields["pixels"].tobytes()
    assert first.scalars.tobytes() == tiny_task().scalars_blob


def test_a_damaged_cache_is_fetched_again(tmp_path: Path) -> None:
    chain, spec = chain_with_blobs(), tiny_task().spec
    fetch_inputs(chain, spec, tmp_path)
    (tmp_path / spec.data_blob.hex()).write_bytes(b"torn")
    assert fetch_inputs(chain, spec, tmp_path).fields["label"].shape == (160,)


def test_data_that_differ_from_the_specs_root_are_refused(tmp_path: Path) -> None:
    chain, tiny = chain_with_blobs(), tiny_task()
    fields = dict(tiny.inputs.fields)
    fields["label"] = fields["label"] + 1
    blob = chain.put_blob(encode_tensors(fields), b"")
    with pytest.raises(ArtifactError, match="samples of root"):
        fetch_inputs(chain, replace(tiny.spec, data_blob=blob), tmp_path)


def test_a_pickle_in_place_of_data_is_refused(tmp_path: Path) -> None:
    chain = chain_with_blobs()
    blob = chain.put_blob(b"\x80\x04\x8c\x05posix\x8c\x06system\x93\x8c\x04true\x85R.", b"")
    with pytest.raises(ArtifactError, match="not a safetensors file"):
        fetch_inputs(chain, replace(tiny_task().spec, data_blob=blob), tmp_path)


def test_a_wrong_table_of_scalars_is_refused(tmp_path: Path) -> None:
    chain, tiny = chain_with_blobs(), tiny_task()
    table = bytes(len(tiny.scalars_blob))
    blob = chain.put_blob(table, b"")
    assert tensor_root(table) == blob
    with pytest.raises(ArtifactError, match="scalars"):
        fetch_inputs(chain, replace(tiny.spec, scalars_blob=blob), tmp_path)


def test_a_nan_loss_is_logged_as_valid_json() -> None:
    stream = io.StringIO()
    EventLog("solver", True, stream).warn("progress", loss=float("nan"))
    event = json.loads(stream.getvalue(), parse_constant=pytest.fail)
    assert (event["level"], event["loss"]) == ("warning", "nan")
