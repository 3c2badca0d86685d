"""Submitting a task of several step programs: its calls, deposits and parts, and where it is refused."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from click.testing import CliRunner
from torch import nn
from torch.utils.data import DataLoader

import solvent
from solvent import Parts, Request, Run, Single
from solvent.cli.root import solvent as command
from solvent.ml.capture.compile_file import capture_names
from solvent.ml.local.run import LocalRun
from solvent.ml.submitter.engine.interim_parts import InterimStops
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.plan import Plan
from solvent.ml.submitter.pricing import program_limits
from solvent.ml.submitter.tasks.results import fetch_final_state
from solvent.ml.training.bundle import COMPARISON_FILE, Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.program_limit import ProgramLimit
from solvent.runtime.pallets import balances, system, tasks
from solvent.runtime.parameters import PRESETS
from tests.ml.submitter.honest_market import SHORT_BATCHES
from tests.scenarios.market import SUBMITTER
from tests.support.backends import Backend
from tests.support.chain import account
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended
REQUEST = Request(price_limit=10, seed=5)


def run_script() -> dict[str, Any]:
    names: dict[str, Any] = {}
    exec(SHORT_BATCHES, names)
    return names


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("compiled")
    capture_names(run_script(), folder, folder)
    compiled = Bundle.open(folder)
    assert [compiled.programs.index_at(step) for step in range(6)] == [0, 0, 1, 0, 0, 1]
    return compiled


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened


def create(notebook: Notebook, bundle: Bundle, plan: Plan | None = None, request: Request = REQUEST) -> Run:
    return Run.create(notebook.me.seed, notebook.client, bundle, plan or Single(), request)


def read_account(notebook: Notebook) -> Any:
    return notebook.client.read(balances.ACCOUNTS, account(SUBMITTER))


@pytest.mark.thorough(except_cases=["cut"])
@pytest.mark.parametrize("plan", [Single(), Parts(4), InterimStops((4, 6, 8, 12))], ids=["whole", "continued", "cut"])
def test_each_division_ends_in_the_bits_of_a_local_run_within_its_quote(
    plan: Plan, bundle: Bundle, notebook: Notebook
) -> None:
    before = read_account(notebook)
    run = create(notebook, bundle, plan)
    quote = run.quote
    run.start(quote.total)
    state = run.result().state
    assert compute_state_root(state) == LocalRun(bundle, 5, resumes=False).finish().result.task.final_root

    notebook.wait_for(lambda: all(task.status == "settled" for _, task in notebook.client.items(tasks.TASKS)))
    paid = [notebook.client.read(tasks.TASKS, entry.task).estimate.gas for entry in run.journal.entries]
    assert paid == [price.offer.estimate.gas for price in quote.prices]
    after = read_account(notebook)
    assert after.held == before.held, "the deposits are back"
    assert before.free - after.free <= quote.tasks + quote.fees

    notebook.move_to("another machine")
    fetched = fetch_final_state(notebook.client, run.journal.entries[-1].task)
    assert compute_state_root(fetched) == compute_state_root(state)


@pytest.mark.thorough
def test_the_state_within_a_task_is_computed_by_its_order(bundle: Bundle, notebook: Notebook) -> None:
    run = create(notebook, bundle)
    run.start(run.quote.total)
    run.result()
    checkpoints = run.builder.open_checkpoints(run.builder.read_end(run.journal.rounds[0].ranking[0]))
    local = LocalRun(bundle, 5, resumes=False)
    for step in (3, 7):
        assert compute_state_root(checkpoints.replay(step)) == compute_state_root(local.state_at(step))


def test_a_compiled_plan_is_refused_where_a_task_has_one_program(bundle: Bundle, notebook: Notebook) -> None:
    with pytest.raises(InvalidRequest, match=r"has 2 step programs, and tolerant mode.* Nothing was paid"):
        create(notebook, bundle, request=replace(REQUEST, mode="tolerant")).start(10**12)
    assert not notebook.client.read(system.NONCES, account(SUBMITTER))


def test_a_private_task_does_not_publish_the_lengths_of_its_rows(
    bundle: Bundle, notebook: Notebook, tmp_path: Path
) -> None:
    packed = Bundle.open(shutil.copytree(bundle.folder, tmp_path / "packed"))
    (packed.folder / COMPARISON_FILE).write_text(json.dumps({"shows_lengths": True}))
    request = replace(REQUEST, readers=Backend(notebook).list_readers())
    assert create(notebook, bundle, request=request).quote.total
    with pytest.raises(InvalidRequest, match="would show how long the sequences"):
        create(notebook, packed, request=request).start(10**12)
    assert not notebook.tasks


@pytest.mark.parametrize(("version", "limit"), [(6, ProgramLimit.OLD_RUNTIME), (99, ProgramLimit.NONE)])
def test_a_runtime_on_which_nothing_can_be_submitted_keeps_its_limit_so_that_paid_tasks_are_found(
    version: int, limit: ProgramLimit
) -> None:
    parameters = PRESETS["testnet"]
    stored = {system.RUNTIME_VERSION: version, system.NUMBER: 10, system.PARAMETERS: parameters}
    client: Any = SimpleNamespace(read=stored.get, call=lambda _: {"version": version, "upgrades": []})
    assert program_limits.choose_limit(client, REQUEST) is limit


class MeanToken(nn.Module):
    """Its output changes with padding, so each length of its rows gets a program if it can."""

    def __init__(self) -> None:
        super().__init__()
        self.embed = nn.Embedding(5, 2)

    def forward(self, input_ids: torch.Tensor) -> Any:
        return self.embed(input_ids).mean(1)


@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore::solvent.ml.errors.TrainingDiffers")
def test_a_repeated_call_does_not_pay_again_after_the_networks_upgrade(
    notebook: Notebook, monkeypatch: pytest.MonkeyPatch
) -> None:
    def train(**keywords: Any) -> torch.Tensor:
        torch.manual_seed(0)
        batches = [(torch.randint(1, 5, (4, length)), torch.randint(2, (4,))) for length in (3, 2, 3)]
        model = MeanToken()
        objects = model, nn.CrossEntropyLoss(), torch.optim.SGD(model.parameters(), 0.1), DataLoader(batches, None)
        solvent.train(*objects, epochs=1, accept="padding", **notebook.terms, **keywords)
        return model.embed.weight.detach()

    with monkeypatch.context() as before_upgrade:
        before_upgrade.setattr(program_limits, "require_task_runtime", lambda _: 7)
        paid = train()
    (task_id,) = notebook.tasks
    with pytest.raises(
        InvalidRequest, match=f"Nothing was paid. If that task is this training, name='0x{task_id.hex()}'"
    ):
        train()
    assert torch.equal(train(name=f"0x{task_id.hex()}"), paid)
    assert len(notebook.tasks) == 1


@pytest.mark.thorough
def test_the_command_line_describes_a_plan_and_compiles_for_one_program(tmp_path: Path) -> None:
    file = tmp_path / "task.py"
    file.write_text(SHORT_BATCHES)
    described = CliRunner().invoke(command, ["task", "compile", str(file), "--out", str(tmp_path / "task"), "--json"])
    outline = json.loads(described.stdout)
    assert (outline["step_programs"], outline["rules"], outline["too_large"]) == (2, tasks.PLANS_SINCE, "")
    assert outline["gas"] < outline["steps"] * outline["gas_of_step"]
    assert CliRunner().invoke(command, ["task", "run", str(tmp_path / "task")]).exit_code == 0
    refused = CliRunner().invoke(command, ["task", "compile", str(file), "--one-program"])
    assert ProgramLimit.REQUESTED.reason in str(refused.exception)
