"""A certificate's programs are checked as the chain checks them, each once, and within a budget unless they run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from solvent.bench.market.harness.tasks import START
from solvent.certificates import InvalidCertificate
from solvent.certificates.records import Certified, verify_evidence
from solvent.ml.certificates.segments import TaskReplay, Work, measure_work
from solvent.runtime.codec import replace
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import programs
from solvent.runtime.vm.check import CheckedProgram, check_encoded
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.solvent.certificates.chains import read_evidence
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.extremes import add_ancestors, build_costly_init
from tests.solvent.certificates.own_chain import OwnChain
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended


@pytest.fixture
def chain(dev: Settled, tmp_path: Path) -> OwnChain:
    return OwnChain(dev.copy(tmp_path / "model"))


@pytest.fixture
def checks(chain: OwnChain, monkeypatch: pytest.MonkeyPatch) -> Counter[bytes]:
    """How often each program is checked, if none fits into the runtime's cache."""
    counted = Counter[bytes]()

    def check(data: bytes, most_distinct: int) -> CheckedProgram:
        counted[data] += 1
        return check_encoded(data, most_distinct)

    monkeypatch.setattr(programs.CACHE, "check", check)
    return counted


def plan_all(certified: Certified) -> Work:
    return measure_work(
        [TaskReplay(certified, task, task.segments, pytest.fail) for task in certified.lineage.values()]
    )


def test_tasks_that_take_turns_with_their_programs_add_no_checks(chain: OwnChain, checks: Counter[bytes]) -> None:
    inits = [replace(START, nodes=(*START.nodes, Node("fill", (0, size), ()))) for size in (1, 2, 3)]
    add_ancestors(chain, inits * 10)
    certified = verify_accepting(chain.folder, chain.publish()).certified
    assert list(checks.values()) == [1] * 5
    checks.clear()
    assert plan_all(certified).segments == 31 * 5
    assert list(checks.values()) == [2] * 5  # to validate it, and to measure its memory


@pytest.mark.thorough
def test_a_program_beyond_the_budget_is_checked_only_before_a_replay(chain: OwnChain, checks: Counter[bytes]) -> None:
    costly = build_costly_init()
    invalid = replace(costly, nodes=(*costly.nodes[:-1], Node("fill", (0, 0), ())))
    add_ancestors(chain, [costly, invalid])
    certified = verify_accepting(chain.folder, chain.publish()).certified
    assert len(checks) == len(certified.programs) - 1
    with pytest.raises(InvalidCertificate, match="dimension 0 is outside"):
        plan_all(certified)


@pytest.mark.thorough
def test_a_program_beyond_the_budget_that_cannot_be_decoded_fails_the_folder(chain: OwnChain) -> None:
    costly = build_costly_init()
    add_ancestors(chain, [costly, replace(costly, metrics=None), START])
    with pytest.raises(InvalidCertificate, match="not a program"):
        verify_accepting(chain.folder, chain.publish())


def use_init(init: Program) -> Callable[[OwnChain], None]:
    return lambda chain: add_ancestors(chain, [init])


def change_ancestors_batch(chain: OwnChain) -> None:
    add_ancestors(chain, [START])
    chain.change_spec(1, data=replace(chain.records["tasks 1"].spec.data, batch_size=1))


MISFITS = {
    "leaves another state": use_init(replace(START, state=(Named("other", START.state[0].value),))),
    "may read key only": use_init(Program(1, (Input("state", "w", "f32", (32, 32)),), (), (Named("w", 0),), ())),
    "expected a batch of type": change_ancestors_batch,
}


@pytest.mark.parametrize("cause", MISFITS)
def test_an_ancestor_that_does_not_fit_its_programs_is_refused_as_on_chain(cause: str, chain: OwnChain) -> None:
    MISFITS[cause](chain)
    with pytest.raises(InvalidCertificate, match=cause):
        verify_accepting(chain.folder, chain.publish())
    certified = verify_evidence(read_evidence(chain.folder))
    _, ancestor = certified.lineage.values()
    train, init = (check_encoded(certified.programs[root]) for root in certified.list_programs(ancestor.spec))
    with pytest.raises(SolventError, match=cause):
        tasks.validate_programs(ancestor.spec, train, init)
