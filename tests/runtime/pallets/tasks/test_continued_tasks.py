"""Tasks that start from the final state of a settled one: who may continue what, and what nobody has to prove again."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets import disputes, proofs, system, tasks, workers
from solvent.runtime.vm.program import Named
from tests.runtime.market.market import (
    SOLVERS,
    SPEC,
    SUBMITTER,
    VERIFIERS,
    WHISTLEBLOWERS,
    Market,
    checked,
    init_program,
    job_gas,
    training_program,
)
from tests.runtime.pallets.tasks.continued import END, FINAL, ContinuedMarket, continued_from, identity_init, renamed
from tests.support.chain import account

OTHER = bytes([3]) * 32


@pytest.fixture(scope="module")
def settled() -> ContinuedMarket:
    """The first task has settled; nothing here changes the state."""
    market = ContinuedMarket().to_window()
    market.until("settled")
    assert isinstance(market, ContinuedMarket)
    return market


WIDE = replace(SPEC.data, fields=(replace(SPEC.data.fields[0], shape=(5,)),))
HOSTILE = {
    "an unknown base": ({"base": OTHER}, "no task 0303"),
    "a start that is another state": ({"start": OTHER}, "not in 0303"),
    "tensors of another state": ({"tensors": (OTHER,)}, "names, dtypes, shapes and content"),
    "no tensors": ({"tensors": ()}, "0 tensors to start from; the program reads 1 of 16 bytes"),
    "a tensor too many": ({"tensors": (*FINAL, OTHER)}, "2 tensors to start from"),
    "a tensor of another shape": ({"program": training_program(5), "data": WIDE}, "the 1 tensors of 20 bytes"),
    "a tensor of another name": ({"program": renamed(training_program())}, "names, dtypes, shapes and content"),
}


@pytest.mark.parametrize(("changes", "reason"), HOSTILE.values(), ids=HOSTILE.keys())
def test_a_base_that_does_not_fit_is_refused_with_the_values(
    settled: ContinuedMarket, changes: dict[str, object], reason: str
) -> None:
    receipt = settled.reject(SUBMITTER, settled.successor(**changes), "WrongBase")
    assert reason in receipt.error.message


BAD_SPECS = {
    "neither a base nor an init program": {"base": b"", "start": EMPTY_STATE_ROOT},
    "half a name": {"base": OTHER[:16]},
    "no rows left in the schedule": {"first_step": 1},
    "a step past every counter": {"first_step": 2**32, "scalar_rows": 2**33},
}


@pytest.mark.parametrize("changes", BAD_SPECS.values(), ids=BAD_SPECS.keys())
def test_an_invalid_spec_of_a_continued_task_is_refused(settled: ContinuedMarket, changes: dict[str, object]) -> None:
    settled.reject(SUBMITTER, settled.successor(**changes), "InvalidSpec")


def test_a_task_with_conflicting_start_states_is_refused(settled: ContinuedMarket) -> None:
    settled.reject(SUBMITTER, settled.successor(init=encode(init_program())), "InvalidProgram")
    fresh = tasks.Submit(encode(replace(SPEC, salt=OTHER)), encode(training_program()), encode(init_program()), FINAL)
    settled.reject(SUBMITTER, fresh, "WrongBase")
    late = replace(SPEC, salt=OTHER, first_step=1, scalar_rows=1001)
    settled.reject(SUBMITTER, replace(fresh, spec=encode(late), start=()), "InvalidSpec")
    elsewhere = replace(SPEC, salt=OTHER, start=END)
    settled.reject(SUBMITTER, replace(fresh, spec=encode(elsewhere), start=()), "WrongBase")


def test_an_init_program_may_derive_the_first_state_from_the_bases() -> None:
    first = ContinuedMarket().to_settled()
    assert isinstance(first, ContinuedMarket)
    takes, greedy = identity_init(training_program()), identity_init(training_program(5))
    named = {"init": encode(takes), "init_program": checked(takes).root}
    wide = replace(greedy, state=(Named("w", 0),))
    first.reject(SUBMITTER, first.successor(init=encode(wide), init_program=checked(wide).root), "InvalidSpec")
    alone = replace(SPEC, salt=OTHER, init_program=checked(takes).root)
    without = tasks.Submit(encode(alone), encode(training_program()), encode(takes), ())
    assert "may read key only" in first.reject(SUBMITTER, without, "InvalidSpec").error.message
    first.reject(SUBMITTER, first.successor(tensors=(OTHER,), **named), "WrongBase")

    first.submit(SUBMITTER, first.successor(**named))
    second = first.continue_(init_program=checked(takes).root).to_opened()
    claim = tasks.claim_of(second.spec, second.checkpoints(), 0)
    assert (claim.job.program, claim.job.start) == (checked(takes).root, END)
    assert all(second.segments(verifier)[0] == 0 for verifier in second.auditors()), "what it makes must be audited"


class UploadedStartMarket(Market):
    """A market whose task starts from a tensor of its submitter's own."""

    __test__ = False

    def __init__(self, **changes: object) -> None:
        self.takes = identity_init(training_program())
        super().__init__(spec=replace(SPEC, init_program=checked(self.takes).root, start=END, **changes))

    def submission(self) -> tasks.Submit:
        return tasks.Submit(encode(self.spec), encode(training_program()), encode(self.takes), FINAL)


def declare_current_version(market: Market) -> Market:
    """Every worker says that it knows today's rules."""
    market.author(*((who, workers.Declare("solver", system.RULES_VERSION)) for who in SOLVERS[:2]))
    market.author(*((who, workers.Declare("verifier", system.RULES_VERSION)) for who in VERIFIERS[:3]))
    return market


def test_a_task_may_start_from_uploaded_tensors() -> None:
    market = declare_current_version(UploadedStartMarket()).to_pooled()
    assert market.events(tasks.Continued) == []
    assert [item.root for item in tasks.STARTS.get(market.state, market.task) or ()] == list(FINAL)
    start = (tasks.Location(END, "https://example.org/start.safetensors"),)
    market.submit(SUBMITTER, tasks.Locate(market.task, start))
    market.to_window()
    claim = tasks.claim_of(market.spec, market.checkpoints(), 0)
    assert (claim.job.program, claim.job.start) == (market.spec.init_program, END)
    assert all(market.segments(verifier)[0] == 0 for verifier in market.auditors()), "what becomes of them is audited"
    market.until("settled")
    assert tasks.STARTS.get(market.state, market.task) is None


def test_uploaded_tensors_must_be_those_that_the_spec_names() -> None:
    market = UploadedStartMarket()
    given = market.submission()
    for start, reason in (((), "0 tensors to start from"), ((OTHER,), "names, dtypes, shapes and content")):
        assert reason in market.reject(SUBMITTER, replace(given, start=start), "WrongBase").error.message
    late = replace(market.spec, first_step=1, scalar_rows=1001)
    market.reject(SUBMITTER, replace(given, spec=encode(late)), "InvalidSpec")
    bare = replace(market.spec, init_program=b"")
    market.reject(SUBMITTER, replace(given, spec=encode(bare), init_program=b""), "InvalidSpec")


def test_uploaded_tensors_need_workers_and_a_runtime_that_support_them() -> None:
    market = UploadedStartMarket().to_pooled()
    assert tasks.required_version_of(market.state, market.task) == 2
    given = market.submission()
    figures = (given.spec, given.program, given.init_program, workers.parameters(market.state))
    with pytest.raises(tasks.InvalidSpec, match=r"uploaded weights needs runtime version 2, .* runs version 1"):
        tasks.validate_submission(*figures, 1)


def test_only_a_settled_task_can_be_continued() -> None:
    market = ContinuedMarket().to_pooled()
    assert isinstance(market, ContinuedMarket)
    market.reject(SUBMITTER, market.successor(), "WrongBase")
    market.to_window()
    receipt = market.reject(SUBMITTER, market.successor(), "WrongBase")
    assert "is auditing; only a settled one" in receipt.error.message
    market.until("settled")
    market.submit(SUBMITTER, market.successor())
    market.reject(
        SUBMITTER, market.successor(base=tasks.compute_task_id(continued_from(market.task)), number=2), "WrongBase"
    )


def to_second(market: Market | None = None, **changes: object) -> ContinuedMarket:
    """A second task continues the first."""
    first = (market or ContinuedMarket()).to_settled()
    assert isinstance(first, ContinuedMarket)
    return first.continue_(**changes)


def test_a_continued_task_is_paid_for_its_steps_alone() -> None:
    market = to_second()
    base = market.spec.base
    market.to_pooled()
    assert market.events(tasks.Continued) == [tasks.Continued(base, market.task, account(SUBMITTER))]
    price, program = market.record.estimate, checked(training_program())
    assert price.gas == job_gas(program, 1000)
    assert price.audit_gas == 2 * job_gas(program, 300)
    assert price.init_gas.gas == tasks.replayed_gas(market.spec, price, [0]) == 0
    solver = market.to_window().solver
    market.until("settled")
    paid = {(one.account, one.role): one.amount for one in market.record.payments}
    assert paid[account(solver), "solver"] == price.gas * market.record.price
    assert tasks.STARTS.get(market.state, market.task) is None


def test_the_start_state_may_be_hosted_at_a_url() -> None:
    market = to_second().to_pooled()
    start = (tasks.Location(END, "https://example.org/state.safetensors"),)
    market.submit(SUBMITTER, tasks.Locate(market.task, start))
    assert tasks.LOCATIONS.get(market.state, market.task) == start
    market.reject(SUBMITTER, tasks.Locate(market.task, (tasks.Location(EMPTY_STATE_ROOT, "x"),)), "BadLocation")


def test_a_proof_that_starts_elsewhere_is_refused_and_the_right_one_is_not() -> None:
    market = to_second().to_training()
    roots = market.checkpoints()
    wrong = proofs.RegisterProof(market.task, (OTHER, *roots[1:]), (), OTHER)
    receipt = market.reject(market.solver, wrong, "WrongStart")
    assert OTHER.hex() in receipt.error.message
    market.submit(market.solver, replace(wrong, checkpoints=roots))


def test_nobody_audits_or_disputes_the_start_of_a_continued_task() -> None:
    market = to_second().to_opened()
    for verifier in market.auditors():
        drawn = market.segments(verifier)
        assert len(drawn) == 2
        assert 0 not in drawn
        market.reject(verifier, market.verdict(verifier, 0), "BadVerdict")
    market = to_second().to_window()
    sceptic, salt = WHISTLEBLOWERS[0], bytes(32)
    hidden = disputes.commitment_of(market.task, 0, salt, account(sceptic))
    market.submit(sceptic, disputes.Commit(market.task, hidden))
    while market.board.phase == "window":
        market.skip(1)
    market.reject(sceptic, disputes.Reveal(0, 0, salt), "UnknownSegment")


def test_a_later_part_of_a_schedule_reads_its_own_steps() -> None:
    part = continued_from(OTHER, first_step=1000, scalar_rows=2000)
    checkpoints = tuple(bytes([number]) * 32 for number in range(5))
    jobs = [tasks.segment_job(part, checkpoints, segment) for segment in range(1, tasks.segment_count(part))]
    assert [(job.first_step, job.steps) for job in jobs] == [(1000, 300), (1300, 300), (1600, 300), (1900, 100)]
    assert [job.start for job in jobs] == list(checkpoints[:-1])
    with pytest.raises(tasks.SpecError, match="segments 1 to 4"):
        tasks.segment_job(part, checkpoints, 0)
