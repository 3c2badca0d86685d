"""Certificates of deep programs: their type, their pools, and the bounds on checking them."""

from __future__ import annotations

import gc
import json
from pathlib import Path

import pytest

from solvent.bench.market.harness.tasks import START, TOLERANCE, TRAINING, TaskTerms
from solvent.certificates import InvalidCertificate, NotChecked
from solvent.certificates.evidence import show_hash
from solvent.certificates.statement import CERTIFICATE_FILE, DEEP_PREDICATE_TYPE, POOL_PREDICATE_TYPE, encode_statement
from solvent.certificates.validation import DEEP_DISTINCT, ProgramBudget
from solvent.formats.model_format import decode_interface
from solvent.formats.state_files import MAX_LISTING_BYTES, Elsewhere, Listing
from solvent.runtime.codec import encode, replace
from solvent.runtime.errors import ProgramError
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.vm.check import MAX_INPUTS, MAX_NAME
from solvent.runtime.vm.operator_base import MAX_RANK
from solvent.runtime.vm.program import MAX_EXACT_INPUTS, MAX_EXACT_PROGRAM_BYTES, MAX_NODES, Input, Named, Node, Program
from tests.rpc.view import View, ask
from tests.solvent.certificates.chains import (
    PLAN,
    certify_with_inputs,
    forge_certificate,
    read_evidence,
    start_development,
)
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.extremes import add_ancestors, change_training, end_with_fault
from tests.solvent.certificates.own_chain import OwnChain
from tests.solvent.certificates.verifying import verify
from tests.support.verdicts import verify_accepting

FILL = Node("fill", (0, 1), ())
UPPER_BOUND = "the pool of verifiers is an upper bound"

pytestmark = pytest.mark.extended


@pytest.fixture
def chain(dev: Settled, tmp_path: Path) -> OwnChain:
    return OwnChain(dev.copy(tmp_path / "model"))


def lengthen_init(nodes: int, distinct: int = 1) -> Program:
    return replace(START, nodes=START.nodes + tuple(Node("fill", (0, 1 + at % distinct), ()) for at in range(nodes)))


@pytest.mark.parametrize(
    ("nodes", "recompute", "kind", "is_upper_bound"),
    [
        (MAX_NODES, True, POOL_PREDICATE_TYPE, False),
        (MAX_NODES + 1, False, DEEP_PREDICATE_TYPE, False),
        (MAX_NODES + 1, True, DEEP_PREDICATE_TYPE, True),
    ],
)
def test_a_pool_is_an_upper_bound_if_the_chain_had_no_schedule(
    nodes: int, recompute: bool, kind: str, is_upper_bound: bool, chain: OwnChain
) -> None:
    change_training(chain, *[FILL] * (nodes - len(TRAINING.nodes)))
    chain.records["options 0"] = tasks.Options(recompute=recompute)
    verified = verify_accepting(chain.folder, chain.publish())
    findings = verified.findings
    assert any(UPPER_BOUND in warning for warning in findings.warnings) == is_upper_bound
    assert any(sentence.startswith("At most 1 of 1 verifier") for sentence in findings.established) == is_upper_bound

    digests = {"model.safetensors": ""}
    statement = json.loads(encode_statement(digests, verified.certified, read_evidence(chain.folder)))
    assert statement["predicateType"] == kind
    assert statement["predicate"]["tasks"][0]["pool"].get("upper_bound", False) == is_upper_bound


def test_a_publisher_cannot_hide_that_a_pool_is_an_upper_bound(chain: OwnChain) -> None:
    change_training(chain, *[FILL] * MAX_NODES)
    chain.records["options 0"] = tasks.Options(recompute=True)
    genesis = chain.publish()
    file = chain.folder / CERTIFICATE_FILE
    statement = json.loads(file.read_bytes())
    del statement["predicate"]["tasks"][0]["pool"]["upper_bound"]
    file.write_text(json.dumps(statement))
    with pytest.raises(InvalidCertificate, match="pool differs from what the chain recorded"):
        verify_accepting(chain.folder, genesis)


def test_without_its_program_a_pool_may_be_an_upper_bound(chain: OwnChain) -> None:
    chain.records["options 0"] = tasks.Options(recompute=True)
    genesis = chain.publish()
    forge_certificate(chain.folder, replace(read_evidence(chain.folder), programs=(encode(START),)))
    warnings = verify_accepting(chain.folder, genesis).findings.warnings
    assert any("may be only an upper bound" in warning for warning in warnings)


def test_many_inputs_make_a_program_deep(chain: OwnChain) -> None:
    inputs = tuple(Input("state", f"{number:04}", "f32", ()) for number in range(MAX_EXACT_INPUTS - 1))
    add_ancestors(chain, [replace(START, inputs=START.inputs + inputs, state=(Named("w", MAX_EXACT_INPUTS),))])
    chain.change_spec(1, start=chain.records["tasks 0"].final_root)
    chain.records["origins 0"] = (proofs.Origin(chain.ids[1], chain.records["tasks 0"].final_root, 1, MAX_INPUTS),)
    certified = verify_accepting(chain.folder, chain.publish()).certified
    assert [task.is_deep for task in certified.lineage.values()] == [False, True]


def test_a_fault_at_the_end_of_a_deep_program_fails_without_a_replay(chain: OwnChain) -> None:
    add_ancestors(chain, [end_with_fault(lengthen_init(MAX_NODES))])
    with pytest.raises(InvalidCertificate, match="value 1048576 does not exist") as caught:
        verify_accepting(chain.folder, chain.publish())
    assert not isinstance(caught.value, NotChecked)


def test_a_tolerant_task_has_no_deep_init_program(chain: OwnChain) -> None:
    add_ancestors(chain, [lengthen_init(MAX_NODES)])
    chain.change_spec(1, mode=tasks.TOLERANT, precision="bf16", tau_max=TOLERANCE)
    with pytest.raises(InvalidCertificate, match="needs exact mode"):
        verify_accepting(chain.folder, chain.publish())


@pytest.mark.thorough
@pytest.mark.parametrize(
    "plan",
    [
        PLAN._replace(program=replace(TRAINING, nodes=TRAINING.nodes + (FILL,) * MAX_NODES), recompute=True),
        PLAN._replace(tensors=MAX_EXACT_INPUTS - 2),
    ],
    ids=["nodes", "tensors"],
)
def test_a_deep_task_is_certified_and_replayed(plan: TaskTerms, tmp_path: Path) -> None:
    site = start_development(tmp_path)
    task = site.settle(plan._replace(segments=1, interval=1, audits=1))
    folder = certify_with_inputs(site, task, task, tmp_path / "model")
    assert json.loads((folder / CERTIFICATE_FILE).read_bytes())["predicateType"] == DEEP_PREDICATE_TYPE
    document = verify(site, folder, "--replay", "all")
    assert (document["verdict"], document["replayed"]) == ("verified", 2)
    assert document["pools"][show_hash(task)].get("upper_bound", False) == plan.recompute
    shown = ask(View(site.market.chain, tmp_path), "tasks_get", show_hash(task))["result"]
    assert ("That is an upper bound" in shown["assurance"]["text"]) == plan.recompute


def test_the_budget_suffices_for_the_longest_program() -> None:
    longest = tasks.check_weight(MAX_EXACT_PROGRAM_BYTES, DEEP_DISTINCT)
    assert longest <= ProgramBudget()._nanoseconds


@pytest.mark.thorough
def test_a_program_with_too_many_distinct_nodes_is_not_checked_and_accuses_nobody(chain: OwnChain) -> None:
    add_ancestors(chain, [lengthen_init(MAX_NODES, distinct=DEEP_DISTINCT)])
    with pytest.raises(NotChecked, match="more than 8,192 distinct nodes"):
        verify_accepting(chain.folder, chain.publish())


def test_decoding_an_interface_leaves_the_garbage_collector_on() -> None:
    assert decode_interface(encode(TRAINING)) == replace(TRAINING, nodes=())
    with pytest.raises(ProgramError, match="not a program"):
        decode_interface(encode(replace(TRAINING, nodes=(0,))))
    assert gc.isenabled()


def test_a_listing_has_room_for_the_most_tensors() -> None:
    largest = 2**63 - 1
    root = bytes(32)
    tensor = Elsewhere("x" * MAX_NAME, "f32", (largest,) * MAX_RANK, root, root, largest, largest, root)
    assert len(encode(Listing((tensor,) * MAX_EXACT_INPUTS))) <= MAX_LISTING_BYTES
