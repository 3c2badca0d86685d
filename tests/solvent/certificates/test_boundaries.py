"""A publisher's own chain may sign any number. `solvent verify` ends, or announces its work, within 5 s and 500 MB."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

import solvent
from solvent import Run
from solvent.certificates import InvalidCertificate, NotChecked
from solvent.certificates.validation import ProgramBudget
from solvent.certificates.verifying import verify_unanchored
from solvent.ml.certificates import shown_rows
from solvent.ml.submitter.tasks import task_files
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs.settlements import Replay
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Node
from tests.solvent.certificates.boundaries import VerifyRun
from tests.solvent.certificates.chains import PLAN, certify_with_inputs, forge_block
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.extremes import EXTREMES, ONE, change_training, lengthen
from tests.solvent.certificates.local_folders import run_local
from tests.solvent.certificates.own_chain import OwnChain
from tests.solvent.certificates.verifying import capture_here, verify
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
on_linux = pytest.mark.skipif(not Path("/proc/self/clear_refs").exists(), reason="needs Linux")
TASK = """
import torch

DATA = (torch.linspace(-1, 1, 32).reshape(16, 2), torch.arange(16) % 3)
STEPS = 4
BATCH_SIZE = 4
COMPARE = False

def build():
    model = torch.nn.Linear(2, 3)
    return model, torch.nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""


@pytest.fixture(scope="module")
def single(dev: Settled, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return certify_with_inputs(dev.site, dev.task, dev.task, tmp_path_factory.mktemp("single") / "model")


@pytest.fixture(scope="module")
def lineage(dev: Settled, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A task with uploaded weights, one that continues it, and one that has that as its origin."""
    first = dev.site.settle(PLAN._replace(salt=7100), {"w": np.eye(32, dtype="f4")})
    second = dev.site.settle(PLAN._replace(salt=7101, base=first))
    third = dev.site.settle(PLAN._replace(salt=7102), origin=second)
    return certify_with_inputs(dev.site, third, first, tmp_path_factory.mktemp("lineage") / "model")


@pytest.fixture(scope="module")
def local(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Two tasks without a chain, the first with uploaded weights."""
    folder = tmp_path_factory.mktemp("local")
    first = run_local(folder / "first", {"w": np.eye(32, dtype="f4")})
    return run_local(folder / "second", after=first).certify(folder / "model")


@pytest.fixture(scope="module")
def voted(network: Settled) -> Path:
    return network.original


@pytest.fixture(scope="module")
def notebook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(tmp_path_factory.mktemp("n"), patches)) as opened:
        patches.setattr(task_files, "run_capture", capture_here)
        yield opened


@pytest.fixture(scope="module")
def compiled(notebook: Notebook) -> Path:
    """The folder of `TASK`, which is ``task.py`` beside it."""
    file = notebook.folder / "task.py"
    file.write_text(TASK)
    run = Run.create(notebook.me.seed, notebook.client, file, request=notebook.terms["request"])
    run.start(50 * 10**9)
    run.result()
    run.certify(notebook.folder / "model", include_data=True)
    return notebook.folder / "model"


@pytest.fixture(scope="module")
def scored(notebook: Notebook) -> Path:
    folder = notebook.folder / "scored"
    rows = torch.eye(4), torch.tensor([0, 1, 0, 1])
    solvent.evaluate(torch.nn.Linear(4, 2), rows, certify=folder, include_data=True, **terms_of(notebook))
    return folder


def sweep(folder: Path, selection: str, *options: str) -> dict[str, VerifyRun]:
    """Return the outcome of each case, which must be orderly."""
    command = [sys.executable, "-m", "tests.solvent.certificates.boundaries", str(folder), selection, *options]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    outcomes = {name: VerifyRun(*fields) for name, fields in map(json.loads, done.stdout.splitlines())}
    assert {name: outcome for name, outcome in outcomes.items() if not outcome.is_orderly} == {}
    return outcomes


@on_linux
@pytest.mark.thorough(except_cases=["single-20-all"])
@pytest.mark.parametrize(
    ("name", "selection", "replay"),
    [
        ("single", "20", "all"),
        ("single", "1000", "all"),
        ("lineage", "500", "all"),
        ("lineage", "200", "2"),
        ("local", "1000", "all"),
        ("voted", "300", "all"),
        ("scored", "500", "all"),
    ],
)
def test_boundary_values_end_in_a_verdict(
    name: str, selection: str, replay: str, request: pytest.FixtureRequest
) -> None:
    outcomes = sweep(request.getfixturevalue(name), selection, "--verbose", "--replay", replay)
    # A forger that got its hashes wrong would reach nothing but the first check.
    assert len({outcome.ending for outcome in outcomes.values()}) > 1


@on_linux
@pytest.mark.thorough
def test_consistent_extremes_are_refused_or_announced(single: Path) -> None:
    outcomes = sweep(single, "extremes", "--replay", "all")
    for name, (_, pattern) in EXTREMES.items():
        assert re.search(pattern, " ".join(outcomes[name].output.split())), name


def edit(name: str, **changes: Any) -> Callable[[OwnChain], None]:
    return lambda chain: chain.records.update({name: replace(chain.records[name], **changes)})


def add_origin(tensors: int, last: int) -> Callable[[OwnChain], None]:
    return lambda chain: chain.records.update(
        {"origins 0": (proofs.Origin(chain.ids[0], chain.records["tasks 0"].final_root, tensors, last),)}
    )


def change_batch_size(chain: OwnChain) -> None:
    chain.change_spec(data=replace(chain.records["tasks 0"].spec.data, batch_size=2**40))


REFUSALS: dict[str, Callable[[OwnChain], object]] = {
    "a checkpoint every 0 steps": lambda chain: chain.change_spec(checkpoint_interval=0),
    "2147483648 steps: 1 to 2147483647": lambda chain: chain.change_spec(steps=2**31),
    "1 rows of scalars for 8 steps": lambda chain: chain.change_spec(scalar_rows=1),
    "at most 262144": lambda chain: lengthen(chain, 2**31, 1),
    r"expected a batch of type f32\[1099511627776, 32\]": change_batch_size,
    "dimension 0 is outside": lambda chain: change_training(chain, Node("fill", (0, 0), ())),
    "0 checkpoint roots: it needs 5": edit("proofs 0", checkpoints=()),
    "a solver of 0 bytes": edit("tasks 0", solver=b""),
    "an audit of other segments": edit("settlements 0", replays=(Replay(bytes(32), (5,), 1),)),
    "gives 4,294,967,295 tensors": add_origin(2**32 - 1, 0),
    "starts from its own result": add_origin(1, 0),
    "a record or a header in the certificate is malformed": edit("tasks 0", escrow=-1),
}


@pytest.mark.parametrize("cause", REFUSALS)
def test_a_task_that_the_chain_refuses_fails_without_a_replay(cause: str, dev: Settled, tmp_path: Path) -> None:
    chain = OwnChain(dev.copy(tmp_path / "model"))
    REFUSALS[cause](chain)
    with pytest.raises(InvalidCertificate, match=cause) as caught:
        verify_accepting(chain.folder, chain.publish())
    assert not isinstance(caught.value, NotChecked)


def test_a_spec_must_hash_to_its_id(dev: Settled, tmp_path: Path) -> None:
    folder = dev.copy(tmp_path / "model")
    task = OwnChain(folder).records["tasks 0"]
    forge_block(folder, {tasks.TASKS.key(dev.task): encode(replace(task, spec=replace(task.spec, seed=9)))})
    with pytest.raises(InvalidCertificate, match="its id is not the hash of its spec"):
        verify_accepting(folder, dev.site.genesis)


def test_a_genesis_may_raise_the_limits_and_an_unknown_operator_accuses_nobody(dev: Settled, tmp_path: Path) -> None:
    chain = OwnChain(dev.copy(tmp_path / "long"))
    lengthen(chain, 2**31, 2**20)
    assert len(verify_accepting(chain.folder, chain.publish()).certified.last.segments) == 2_049

    chain = OwnChain(dev.copy(tmp_path / "later"))
    change_training(chain, Node("later_operator", (), (0,)))
    with pytest.raises(NotChecked, match="a later release"):
        verify_accepting(chain.folder, chain.publish())


def test_a_tokenizer_with_too_many_values_is_not_parsed(monkeypatch: pytest.MonkeyPatch) -> None:
    text = b'{"model": {"vocab": {"a": 0, "b": 1}}}'
    assert shown_rows.Vocabulary.parse(text) is not None
    monkeypatch.setattr(shown_rows, "MAX_TOKENIZER_VALUES", 3)
    assert shown_rows.Vocabulary.parse(text) is None


@pytest.mark.thorough
def test_the_task_of_a_score_is_validated_too(scored: Path, notebook: Notebook, tmp_path: Path) -> None:
    folder = Path(shutil.copytree(scored, tmp_path / "model"))
    (statement,) = folder.glob("evaluations/*.json")
    chain = OwnChain(folder, f"evaluations/{statement.name}")
    chain.change_spec(checkpoint_interval=0)
    with pytest.raises(InvalidCertificate, match=r"evaluations/.* a checkpoint every 0 steps"):
        verify_accepting(folder, chain.publish())


@pytest.mark.thorough
def test_scores_share_the_certificates_budget_for_programs(scored: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    budgets: list[ProgramBudget] = []
    monkeypatch.setattr(ProgramBudget, "check", lambda budget, _: budgets.append(budget))
    verified = verify_unanchored(scored)
    assert len(budgets) == len(verified.certified.programs) + len(verified.scores[0].certified.programs)
    assert len(set(budgets)) == 1


def add_endless_matmul(chain: OwnChain, field: str) -> None:
    name = chain.name_program(getattr(chain.records["tasks 0"].spec, field))
    program = chain.records[name]
    ones = len(check_program(program).values)
    matmul = Node("batch_matmul", (1, 1, 2**10, 2**10, 2**32, *[0] * 11), (ones, ones))
    chain.records[name] = replace(program, nodes=(*program.nodes, Node("fill", (ONE, 1), ()), matmul))


def lengthen_schedule(chain: OwnChain) -> None:
    chain.change_spec(scalar_rows=2**31 - 1)
    for table in chain.folder.rglob("scalars*.bin"):
        table.unlink()


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("change", "doubt"),
    [
        (lambda chain: add_endless_matmul(chain, "program"), "compiles to another one"),
        (lambda chain: add_endless_matmul(chain, "init_program"), "compiles to another init program"),
        (lengthen_schedule, "has 2,147,483,647 steps and the task file 4"),
    ],
)
def test_a_task_file_is_compared_without_the_work_that_a_folder_asks_for(
    change: Callable[[OwnChain], None], doubt: str, compiled: Path, notebook: Notebook, tmp_path: Path
) -> None:
    chain = OwnChain(Path(shutil.copytree(compiled, tmp_path / "model")))
    change(chain)
    chain.publish()
    document = verify(notebook.site, chain.folder, "--task", compiled.with_name("task.py"))
    assert document["verdict"] == "unconfirmed"
    assert doubt in " ".join(document["unconfirmed"])
