"""Folders of trainings with several step programs, and publishers that forge a program or the order."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any

import pytest

from solvent.bench.market.harness.tasks import BATCH, START, TRAINING, cut_training
from solvent.certificates import InvalidCertificate
from solvent.certificates.evidence import LocalEvidence
from solvent.certificates.findings import _check_omitted
from solvent.certificates.plans import (
    PROGRAM_ROOM,
    LineageTooLarge,
    decode_plan,
    find_other_step,
    hash_entry,
    require_room,
    split_programs,
)
from solvent.certificates.records import Certified, verify_evidence
from solvent.certificates.statement import (
    CERTIFICATE_FILE,
    EVIDENCE_ROOM,
    LOCAL_PLAN_PREDICATE_TYPE,
    MODEL_FILE,
    encode_statement,
    parse_statement,
)
from solvent.certificates.validation import ProgramBudget, verify_tasks
from solvent.formats.step_programs import cut_steps, describe_steps, hash_steps, pack_steps
from solvent.ml.certificates.diff.folders import compare_folders
from solvent.ml.certificates.parts import list_parts
from solvent.ml.certificates.program_costs import is_comparable, measure_memory
from solvent.ml.certificates.segments import STATE_COPIES, TaskReplay, measure_work
from solvent.ml.training.proof import build_copy_program
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.vm.check import check_program, hash_program
from solvent.runtime.vm.plan import MAX_ORDER, MAX_PROGRAMS, StepPlan
from solvent.runtime.vm.program import MAX_EXACT_NODES, MAX_EXACT_PROGRAM_BYTES, Named, Node, Program
from tests.solvent.certificates.local_folders import LocalRun, forge_local, read_verdict, run_local
from tests.solvent.certificates.verifying import list_standings


def extend(*nodes: Node) -> Program:
    """Return `TRAINING` with further nodes, of which the last gives the weights. Value 6 is its own result."""
    return replace(TRAINING, nodes=(*TRAINING.nodes, *nodes), state=(Named("w", 6 + len(nodes)),))


DOUBLE = extend(Node("sub", (), (6, 5)))
"""Subtracts the update twice."""
SWAPPED = extend(Node("add", (), (6, 5)))
FREEZING = replace(TRAINING, state=(Named("w", 0),))
LARGE = replace(TRAINING, nodes=(*TRAINING.nodes, Node("fill", (0, 2**14, 2**14), ()), Node("mul", (), (7, 7))))
COPY_OF_START = replace(START, metrics=(Named("m", 1),))
ORDER = bytes([0, 0, 1])


def pack(programs: Sequence[Program] = (TRAINING, DOUBLE), order: bytes = ORDER) -> bytes:
    return pack_steps([encode(program) for program in programs], order)


@pytest.fixture(scope="module")
def honest(tmp_path_factory: pytest.TempPathFactory) -> LocalRun:
    return run_local(tmp_path_factory.mktemp("honest"), train=pack())


@pytest.fixture
def folder(honest: LocalRun, tmp_path: Path) -> Path:
    return honest.certify(tmp_path / "model")


def certify(place: Path, train: bytes) -> Path:
    """Write the folder of a publisher that has really run these programs."""
    (place / "compiled").mkdir(parents=True)
    return run_local(place / "compiled", train=train).certify(place / "model")


def claim(run: LocalRun, entries: Sequence[bytes], root: bytes) -> LocalEvidence:
    """Return evidence which says that the programs with this root gave a run's checkpoints."""
    task = replace(run.task, spec=replace(run.task.spec, program=root))
    return LocalEvidence((task,), (*entries, encode(START)))


def claim_stored(run: LocalRun, train: bytes) -> LocalEvidence:
    return claim(run, split_programs([train]), hash_steps(train))


def test_a_plan_is_certified_and_replayed_in_its_order(folder: Path, honest: LocalRun) -> None:
    document = json.loads((folder / CERTIFICATE_FILE).read_bytes())
    roots = ["0x" + hash_program(encode(program)).hex() for program in (TRAINING, DOUBLE)]
    assert document["predicateType"] == LOCAL_PLAN_PREDICATE_TYPE
    assert document["predicate"]["tasks"][0]["step_programs"] == roots
    assert "Step programs: 2" in (folder / "README.md").read_text()
    assert EarlierResult.read(folder).task_id == honest.task.id

    verdict = read_verdict(folder, "--replay", "all", "--task", honest.lineage[0].bundle.folder)
    assert (verdict["verdict"], list_standings(verdict)["computation"]) == ("verified", "checked")
    assert any("compiles to the certified program" in sentence for sentence in verdict["established"])


def test_a_continued_plan_lists_its_programs_once(honest: LocalRun, tmp_path: Path) -> None:
    (tmp_path / "later").mkdir()
    later = run_local(tmp_path / "later", after=honest, train=pack(order=bytes([1, 0])))
    folder = later.certify(tmp_path / "model")
    entries = parse_statement((folder / CERTIFICATE_FILE).read_bytes()).evidence.programs
    assert len(entries) == 5  # two plans, their two programs, and the init program
    assert read_verdict(folder, "--replay", "all")["verdict"] == "verified"


LAST_STEP = bytes([0, 0, 1, 0, 0, 1, 0, 2])
OTHER_TRAININGS = {
    "another order": (pack(order=bytes([0, 1, 0])), "in another order, first in run 2"),
    "another last step": (pack(order=bytes([0, 0, 1, 0, 0, 1, 0, 1])), "in another order, first in run 8"),
    "only the first program": (encode(TRAINING), "in another order, first in run 3"),
    "exchanged programs": (pack([DOUBLE, TRAINING]), "in another order, first in run 1"),
    "a swapped program": (pack([TRAINING, SWAPPED]), "compiles to another one"),
    "a program for one step": (pack([TRAINING, DOUBLE, SWAPPED], LAST_STEP), "compiles to another one"),
}


@pytest.mark.parametrize("name", OTHER_TRAININGS)
def test_a_replay_refutes_checkpoints_of_another_plan_than_the_stated_one(
    name: str, folder: Path, honest: LocalRun
) -> None:
    forge_local(folder, claim_stored(honest, OTHER_TRAININGS[name][0]))
    verdict = read_verdict(folder, "--replay", "all")
    assert verdict["verdict"] == "failed"
    assert "the replay differs after segment" in verdict["error"]


@pytest.mark.parametrize("name", OTHER_TRAININGS)
def test_a_task_does_not_confirm_a_true_training_with_another_plan(name: str, honest: LocalRun, tmp_path: Path) -> None:
    train, cause = OTHER_TRAININGS[name]
    folder = certify(tmp_path, train)
    assert read_verdict(folder, "--replay", "all")["verdict"] == "verified"
    verdict = read_verdict(folder, "--replay", "all", "--task", honest.lineage[0].bundle.folder)
    assert not verdict["ok"]
    assert cause in json.dumps(verdict)
    assert not any("compiles to the certified program" in sentence for sentence in verdict.get("established", ()))


def claim_plan(run: LocalRun, programs: Sequence[Program], order: bytes) -> LocalEvidence:
    entries = [encode(program) for program in programs]
    plan = encode(StepPlan(tuple(map(hash_program, entries)), order))
    return claim(run, [plan, *dict.fromkeys(entries)], hash_entry(plan))


def change_entries(run: LocalRun, change: Callable[[list[bytes]], list[bytes]]) -> LocalEvidence:
    """Change the honest evidence's plan and two programs, and keep the spec."""
    return claim(run, change(list(split_programs([pack()]))), hash_steps(pack()))


def claim_tolerant(run: LocalRun) -> LocalEvidence:
    evidence = claim_stored(run, pack())
    spec = replace(run.task.spec, mode=tasks.TOLERANT, precision="bf16", tau_max=1)
    return replace(evidence, tasks=(replace(run.task, spec=spec),))


OTHER_PLAN = encode(describe_steps(pack(order=bytes([0, 1]))))
MALFORMED: dict[str, tuple[Callable[[LocalRun], LocalEvidence], str]] = {
    "hidden program": (lambda run: change_entries(run, lambda own: own[:2]), "lacks a program"),
    "hidden plan": (lambda run: change_entries(run, lambda own: own[1:]), "more programs than"),
    "swapped program": (lambda run: change_entries(run, lambda own: [*own[:2], encode(SWAPPED)]), "not one that"),
    "swapped order": (lambda run: change_entries(run, lambda own: [OTHER_PLAN, *own[1:]]), "plan .* is not one that"),
    "plan twice": (lambda run: change_entries(run, lambda own: [own[0], *own]), "plan twice"),
    "stored form": (lambda run: change_entries(run, lambda _: [pack()]), "not one that"),
    "truncated plan": (lambda run: change_entries(run, lambda own: [own[0][:-1], *own[1:]]), "plan .* malformed"),
    "unused program": (lambda run: claim_plan(run, [TRAINING, DOUBLE], b"\0"), "must use each"),
    "unknown program": (lambda run: claim_plan(run, [TRAINING, DOUBLE], b"\0\1\2"), "must use each"),
    "one program": (lambda run: claim_plan(run, [TRAINING], b"\0"), "2 to 8 programs"),
    "invalid program": (lambda run: claim_plan(run, [TRAINING, extend(Node("sub", (), (6, 9)))], ORDER), "is invalid"),
    "other unchanged tensors": (lambda run: claim_plan(run, [FREEZING, TRAINING], ORDER), "step programs differ"),
    "init program as a step": (
        lambda run: claim_plan(run, [TRAINING, COPY_OF_START], ORDER),
        "is invalid",
    ),
    "tolerant": (claim_tolerant, "need exact mode"),
}


@pytest.mark.parametrize("name", MALFORMED)
def test_a_plan_that_no_chain_accepts_fails_without_a_replay(name: str, folder: Path, honest: LocalRun) -> None:
    forge, cause = MALFORMED[name]
    with pytest.raises(InvalidCertificate, match=cause):
        verify_tasks(forge(honest))
    forge_local(folder, forge(honest))
    assert read_verdict(folder)["verdict"] == "failed"


def test_a_damaged_plan_gives_a_typed_error_or_another_root() -> None:
    entry = encode(describe_steps(pack()))
    random = Random(0)
    for _ in range(2000):
        place = random.randrange(len(entry))
        damaged = entry[:place] + random.randbytes(random.randrange(3)) + entry[place + random.randrange(3) :]
        try:
            assert encode(decode_plan(damaged)) == damaged
        except InvalidCertificate:
            assert damaged != entry


def test_every_program_counts_for_the_tensors_that_a_folder_leaves_out(honest: LocalRun) -> None:
    certified = verify_evidence(claim_plan(honest, [FREEZING, TRAINING], ORDER))  # as if beyond the budget
    assert "Training changed tensors" in next(_check_omitted(certified, {"w"}))
    shown = {root: data for root, data in certified.programs.items() if data != encode(TRAINING)}
    reduced = dataclasses.replace(certified, programs=shown)
    assert "lacks a training program" in next(_check_omitted(reduced, {"w"}))
    assert reduced.pack_steps(honest.task.spec) is None


def test_the_budget_covers_each_program_of_one_plan(honest: LocalRun, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "check_weight", lambda length, distinct: int(length > len(encode(START))))
    programs = [extend(Node("fill", (0, size), ()), Node("sub", (), (6, 5))) for size in range(1, MAX_PROGRAMS)]
    evidence = claim_plan(honest, [*programs, extend(Node("sub", (), (6, 9)))], bytes(range(MAX_PROGRAMS)))
    with pytest.raises(InvalidCertificate, match="is invalid"):
        verify_tasks(evidence)
    budget = ProgramBudget()
    for _ in range(3):
        budget.admit_plan(2)
    assert [budget.check(encode(program)) is not None for program in programs[:3]] == [True, True, False]


def test_the_work_of_a_replay_follows_the_order_and_its_memory_the_largest_program(honest: LocalRun) -> None:
    wide = replace(TRAINING, nodes=(*TRAINING.nodes, Node("fill", (0, 512, 512), ()), Node("mul", (), (7, 7))))
    certified = verify_tasks(claim_stored(honest, pack([TRAINING, wide])))
    cheap, expensive = map(check_program, (TRAINING, wide))
    for segments, runs in [(range(1, 5), (6, 2)), (range(1, 2), (2, 0)), (range(2, 4), (2, 2))]:
        work = measure_work([TaskReplay(certified, certified.last, segments, pytest.fail)])
        assert (work.steps, work.operations) == (sum(runs), runs[0] * cheap.gas + runs[1] * expensive.gas)
        assert work.memory == measure_memory(expensive, STATE_COPIES)


def test_a_replay_does_not_count_the_rows_that_a_short_batch_leaves_unread(honest: LocalRun) -> None:
    certified = verify_tasks(claim_stored(honest, pack([TRAINING, cut_training(1)])))
    work = measure_work([TaskReplay(certified, certified.last, range(1, 5), pytest.fail)])
    assert work.samples == 6 * BATCH + 2


def test_the_programs_of_any_one_task_have_room() -> None:
    largest = [bytes([index]) * MAX_EXACT_PROGRAM_BYTES for index in range(MAX_PROGRAMS + 2)]
    train = pack_steps(largest[:MAX_PROGRAMS], bytes(range(MAX_PROGRAMS)) * (MAX_ORDER // MAX_PROGRAMS))
    require_room([train, largest[-2], train], "")
    with pytest.raises(LineageTooLarge, match="has room for"):
        require_room([train, *largest[-2:]], "")
    assert PROGRAM_ROOM < EVIDENCE_ROOM


@pytest.mark.extended
@pytest.mark.thorough
def test_a_task_of_the_most_and_largest_programs_is_certified_and_each_is_checked(honest: LocalRun) -> None:
    def build_large(index: int) -> Program:
        filler = Node("strided", (0, *[1] * 8, *[2**20 + index] * 8), (6,))
        fillers = [filler] * min(MAX_EXACT_NODES - 10, (MAX_EXACT_PROGRAM_BYTES - 1000) // len(encode(filler)))
        return extend(*fillers, Node("sub", (), (6, 5)))

    programs = [build_large(index) for index in range(MAX_PROGRAMS)]
    assert len(encode(programs[0])) > 0.99 * MAX_EXACT_PROGRAM_BYTES
    evidence = claim_plan(honest, programs, bytes(range(MAX_PROGRAMS)))
    text = encode_statement({MODEL_FILE: "0" * 64}, verify_tasks(evidence), evidence)
    assert parse_statement(text).evidence == evidence

    broken = replace(programs[-1], state=(Named("w", 10**6),))
    with pytest.raises(InvalidCertificate, match="is invalid"):
        verify_tasks(claim_plan(honest, [*programs[:-1], broken], bytes(range(MAX_PROGRAMS))))


def test_one_large_program_keeps_a_plan_from_running_unannounced() -> None:
    assert is_comparable(pack([TRAINING, SWAPPED]), pack())
    assert not is_comparable(pack([TRAINING, DOUBLE, LARGE], LAST_STEP), pack())


def test_the_first_other_step_is_that_of_a_comparison_step_by_step() -> None:
    random = Random(0)
    roots = [bytes([number]) * 32 for number in range(3)]
    found = set()
    for _ in range(2000):
        a, b = (
            StepPlan(tuple(random.sample(roots, 2)), bytes(random.choices([0, 0, 0, 1], k=random.randint(1, 6))))
            for _ in "ab"
        )
        first, other_first, length = (random.randrange(40) for _ in range(3))
        run_a, run_b = ([plan.programs[index] for index in plan.order] * 80 for plan in (a, b))
        differing = (first + step for step in range(length) if run_a[first + step] != run_b[other_first + step])
        step = find_other_step(a, range(first, first + length), b, other_first)
        assert step == next(differing, None)
        found.add(step is None)
    assert found == {True, False}


def cut_into(run: LocalRun, parts: Sequence[tuple[int, bytes]]) -> Certified:
    """Return a lineage of 2 steps of the honest plan, and parts with so many steps of these programs."""
    whole = verify_evidence(claim_stored(run, pack()))
    lineage = [dataclasses.replace(whole.last, task=run.task.stop_at(2, run.task.checkpoints[1]))]
    copy = encode(build_copy_program({"w": ("f32", (32, 32))}))
    for steps, train in parts:
        before = lineage[0]
        changes = {"program": hash_steps(train), "init_program": hash_program(copy), "start": before.task.final_root}
        task = replace(run.task, spec=replace(run.task.spec, steps=steps, **changes))
        origin = proofs.Origin(base=before.id, end=before.task.final_root, tensors=1, last=0)
        lineage.insert(0, dataclasses.replace(before, id=bytes([len(lineage)]) * 32, task=task, origins=(origin,)))
    plans = {hash_steps(train): describe_steps(train) for _, train in parts if len(split_programs([train])) > 1}
    return Certified(None, {task.id: task for task in lineage}, whole.programs, {**whole.plans, **plans})


def test_cut_parts_have_orders_of_their_own_and_may_have_fewer_programs(honest: LocalRun) -> None:
    ranges = [range(2, 3), range(3, 5), range(5, 8)]
    parts = [(len(steps), cut_steps(pack(), steps)) for steps in ranges]
    assert [len(describe_steps(train).programs) for _, train in parts] == [1, 1, 2]
    certified = cut_into(honest, parts)
    assert len(list_parts(certified)) == 4
    assert [resumed.steps for resumed in certified.resumptions.values()] == ranges


@pytest.mark.parametrize("train", [pack(), encode(TRAINING), pack([TRAINING, SWAPPED], bytes([1, 0, 0]))], ids=range(3))
def test_a_cut_part_that_runs_other_programs_than_the_next_is_no_part(train: bytes, honest: LocalRun) -> None:
    assert len(list_parts(cut_into(honest, [(3, cut_steps(pack(), range(2, 5)))]))) == 2
    assert len(list_parts(cut_into(honest, [(3, train)]))) == 1


DIFFERENCES: dict[str, list[tuple[str, dict[str, Any]]]] = {
    "another order": [("order of the step programs differs, first in step 2", {"step": 2})],
    "another last step": [("order of the step programs differs, first in step 8", {"step": 8})],
    "only the first program": [("2 step programs in A, 1 in B", {}), ("first in step 3", {"step": 3})],
    "exchanged programs": [("first in step 1", {"step": 1})],
    "a swapped program": [("A's step program 1 and B's 1 differ", {})],
    "a program for one step": [("2 step programs in A, 3 in B", {}), ("first in step 8", {"step": 8})],
}


@pytest.mark.parametrize("name", DIFFERENCES)
def test_a_diff_names_the_programs_or_the_order(name: str, folder: Path, tmp_path: Path) -> None:
    causes = compare_folders(folder, certify(tmp_path / "other", OTHER_TRAININGS[name][0])).causes
    assert [(cause.subject, cause.where) for cause in causes] == [("programs", where) for _, where in DIFFERENCES[name]]
    assert all(text in cause.text for cause, (text, _) in zip(causes, DIFFERENCES[name], strict=True))
