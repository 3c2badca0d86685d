"""``--budget`` is the most that leaves the account, at any moment, for every command that pays for tasks."""

from __future__ import annotations

import json
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
import torch
from click.testing import CliRunner, Result

import solvent
from solvent.amounts import format_amount
from solvent.cli.task.main import command
from solvent.keys import seed_of
from solvent.machine.directories import data_path
from solvent.ml.submitter import run
from solvent.ml.submitter.accounting.journal import JOURNAL_FILE, list_runs
from solvent.ml.submitter.engine.collector import Collector
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.pricing import task_runtime
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances, tasks
from solvent.runtime.parameters import TOKEN
from tests.cli.tree import get_options, walk
from tests.scenarios.market import SUBMITTER
from tests.support.chain import account
from tests.support.notebook import Notebook
from tests.support.task_sources import BUDGET_TASK

pytestmark = pytest.mark.extended
LAST_DEMANDING = tasks.MODELS_SINCE - 1
"""The last runtime version on which the submitter demands its model."""
NEW_RUNS = [
    "submit COMPILED --wait --name public",
    "submit COMPILED --mode tolerant",
    "train COMPILED --part 4",
    "train FILE --parallel 2 --rounds 2",
    "sweep FILE --set lr=0.1,0.01",
    "evaluate FILE",
]
FAILING_COMPARISON = """
COMPARE = True
class Counting(torch.nn.Linear):
    calls = 0
    def forward(self, x):
        self.calls += 1
        return super().forward(x) / self.calls
def build():
    model = Counting(3, 1)
    return model, torch.nn.MSELoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""


class Payer:
    """Runs task commands, and notes the submitter's lowest balance after any call or turn of the workers. Mutable."""

    def __init__(self, notebook: Notebook, words: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
        self.notebook = notebook
        self.client = notebook.client
        self._words = words
        self.initial = self.lowest = self.read_free()
        for method in ("wait", "next_within"):
            monkeypatch.setattr(self.client, method, self._noting(getattr(self.client, method)), raising=False)

    def _noting(self, method: Any) -> Any:
        def noted(*arguments: Any) -> Any:
            try:
                return method(*arguments)
            finally:
                self.lowest = min(self.lowest, self.read_free())

        return noted

    def read_free(self) -> int:
        return int(self.client.read(balances.ACCOUNTS, account(SUBMITTER)).free)

    @property
    def most_spent(self) -> Decimal:
        """The most that the account has been short of its initial balance, in SOLV."""
        return Decimal(self.initial - self.lowest) / TOKEN

    def invoke(self, line: str, *more: object) -> Result:
        words = [self._words.get(word, word) for word in line.split()]
        terms = () if words[0] == "resume" else ("--price-limit", "10")
        arguments = [*words, *terms, "--from", SUBMITTER, "--json", *map(str, more)]
        return CliRunner().invoke(command, arguments, catch_exceptions=False)

    def pay(self, line: str, *more: object) -> Any:
        result = self.invoke(line, *more)
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)

    def quote(self, line: str) -> Decimal:
        """Return the lowest budget that a command accepts. Asking for it must cost nothing."""
        before = self.read_free()
        refusal = self.invoke(line, "--budget", "0.000001")
        assert refusal.exit_code == 1
        assert self.read_free() == before
        (amount,) = re.findall(r"may cost ([\d.]+) SOLV with transaction fees, more than --budget", refusal.output)
        return Decimal(amount)


@pytest.fixture(scope="module")
def words(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    folder = tmp_path_factory.mktemp("budget")
    (folder / "line.py").write_text(BUDGET_TASK)
    compiled = capture(folder / "line.py", folder / "line")
    return {"FILE": str(folder / "line.py"), "COMPILED": str(compiled.folder)}


@pytest.fixture
def payer(
    words: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> Iterator[Payer]:
    """A submitter on the newest runtime version, or on `LAST_DEMANDING` in a test with ``demanded``."""
    monkeypatch.chdir(tmp_path)
    version = LAST_DEMANDING if "demanded" in request.fixturenames else 0
    with closing(Notebook(tmp_path, monkeypatch, version)) as notebook:
        modules = [sys.modules[f"solvent.cli.task.{name}"] for name in ("submit", "train", "sweep", "evaluate")]
        for module in (*modules, run):
            monkeypatch.setattr(module, "Client", lambda _: notebook.client)
        monkeypatch.setattr("solvent.cli.task.options.Client", lambda *_, **__: notebook.client)
        yield Payer(notebook, words, monkeypatch)


def test_every_command_with_a_budget_is_tried_here() -> None:
    tried = {"task resume", *(f"task {line.split()[0]}" for line in NEW_RUNS)}
    assert {path for path, found in walk() if "--budget" in get_options(found)} == tried


@pytest.mark.thorough(except_cases=["submit COMPILED --wait --name public", "train COMPILED --part 4", "evaluate FILE"])
@pytest.mark.parametrize("line", NEW_RUNS)
def test_a_run_finishes_within_the_lowest_budget_that_it_accepts(payer: Payer, line: str) -> None:
    budget = payer.quote(line)
    payer.pay(line, "--budget", budget)
    assert 0 < payer.most_spent <= budget


@pytest.mark.parametrize("line", ["submit COMPILED --wait", "train COMPILED --part 2"])
def test_a_continued_run_stays_within_its_own_budget(payer: Payer, line: str) -> None:
    first = payer.pay("submit COMPILED --wait --until 4")["task"]
    payer.initial = payer.lowest = payer.read_free()
    continuing = f"{line} --continue {first}"
    budget = payer.quote(continuing)
    payer.pay(continuing, "--budget", budget)
    assert 0 < payer.most_spent <= budget


@pytest.fixture
def demanded(payer: Payer, monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The tasks whose models were demanded. No model can be downloaded before that."""
    payer.notebook.site.market.validator("//Alice")  # it holds a demanded state
    demanded: list[bytes] = []
    fetch, demand = Delivery._fetch_with_keys, Delivery._demand

    def withhold(delivery: Delivery, task_id: bytes, end: Any) -> None:
        if task_id not in demanded:
            raise SolventError("withheld")
        fetch(delivery, task_id, end)

    def note(delivery: Delivery, task_id: bytes, *arguments: Any) -> Iterator[object]:
        for event in demand(delivery, task_id, *arguments):
            assert str(event).startswith("Demanded the model")
            demanded.append(task_id)
            yield event

    monkeypatch.setattr(withheld_checkpoints, "GRACE_SECONDS", 0.0)
    monkeypatch.setattr(Delivery, "_fetch_with_keys", withhold)
    monkeypatch.setattr(Delivery, "_demand", note)
    return demanded


@pytest.mark.thorough
def test_a_paid_call_without_a_budget_or_a_journal_shows_its_cap_and_demands_a_withheld_model(
    payer: Payer, demanded: list[bytes], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def train() -> None:
        torch.manual_seed(0)
        model = torch.nn.Linear(3, 1)
        objects = model, torch.nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.1), (torch.eye(3), torch.ones(3, 1))
        solvent.train(*objects, steps=4, batch_size=3, **payer.notebook.terms | {"budget": None})

    monkeypatch.setattr("builtins.input", lambda _: "y")
    with monkeypatch.context() as last_release:
        last_release.setattr(task_runtime, "newest_sealed", lambda: LAST_DEMANDING)
        last_release.setattr(Collector, "collect", interrupt)
        with pytest.raises(KeyboardInterrupt):
            train()
    shutil.rmtree(data_path("runs"))
    capsys.readouterr()
    train()
    (journal,) = list_runs().values()
    assert demanded == [journal.result]
    assert format_amount(journal.limit) in " ".join(capsys.readouterr().out.split())


@pytest.mark.thorough
def test_without_a_budget_a_cancelled_task_is_submitted_again(payer: Payer) -> None:
    submitted = payer.pay("submit COMPILED")
    cancel = tasks.Cancel(bytes.fromhex(submitted["task"].removeprefix("0x")))
    assert payer.client.submit_and_wait(seed_of(SUBMITTER), "tasks", cancel).ok
    payer.pay(f"resume {submitted['name']}")
    (journal,) = list_runs().values()
    assert [entry.is_dropped for entry in journal.entries] == [True, False]


def interrupt(*_: object) -> None:
    raise KeyboardInterrupt


@pytest.mark.thorough
def test_a_stored_run_whose_cap_left_out_fees_finishes_within_it(payer: Payer, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as after_the_first_part:
        after_the_first_part.setattr(run.Run, "trained", interrupt)
        assert payer.invoke("train COMPILED --part 4").exit_code == 130
    (folder,) = list_runs()
    quote = run.Run.open(folder, SUBMITTER, payer.client).quote
    cap = {"limit": quote.tasks + quote.deposits, "covers_fees": False}
    (folder / JOURNAL_FILE).write_text(json.dumps(json.loads((folder / JOURNAL_FILE).read_text()) | cap))

    name = list_runs()[folder].name
    assert len(payer.pay(f"resume {name}")["parts"]) == 2
    assert list_runs()[folder].limit == cap["limit"]
    payer.pay(f"resume {name} --budget 5")
    assert list_runs()[folder].covers_fees


@pytest.mark.thorough
@pytest.mark.parametrize("line", ["train COMPILED --part 2", *NEW_RUNS[3:5]])
def test_a_run_that_stops_for_its_budget_names_one_that_suffices(
    payer: Payer, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    with monkeypatch.context() as after_the_first_round:
        after_the_first_round.setattr(run.Run, "_require_not_diverged", lambda run: run.journal.rounds and interrupt())
        assert payer.invoke(line).exit_code == 130
    (journal,) = list_runs().values()
    refusal = payer.invoke(f"resume {journal.name} --budget 0.001")
    (budget,) = re.findall(r"solvent task resume .* --budget ([\d.]+)", refusal.output)
    payer.pay(f"resume {journal.name} --budget {budget}")
    assert payer.most_spent <= Decimal(budget)


def test_the_budget_of_a_resumed_run_includes_what_it_paid_before(
    payer: Payer, monkeypatch: pytest.MonkeyPatch
) -> None:
    line = "train COMPILED --part 4"
    budget = payer.quote(line)
    with monkeypatch.context() as after_the_first_part:
        after_the_first_part.setattr(run.Run, "trained", interrupt)
        assert payer.invoke(line, "--budget", 50).exit_code == 130
    (journal,) = list_runs().values()
    paid = payer.initial - payer.read_free()
    assert paid > 0

    refusal = payer.invoke(f"resume {journal.name}", "--budget", Decimal(paid + 1) / TOKEN)
    assert "resume with a higher --budget" in refusal.output
    assert payer.initial - payer.read_free() == paid

    assert len(payer.pay(f"resume {journal.name}", "--budget", budget)["parts"]) == 2
    assert payer.initial - payer.read_free() > paid
    assert payer.most_spent <= budget


@pytest.mark.thorough
@pytest.mark.parametrize("line", ["submit {} --name public", "train {} --part 4"])
def test_a_files_budget_is_refused_before_the_comparison(payer: Payer, tmp_path: Path, line: str) -> None:
    (tmp_path / "compared.py").write_text(BUDGET_TASK + FAILING_COMPARISON)
    line = line.format("compared.py")
    quote = payer.quote(line)

    with pytest.raises(SolventError, match="calls of Counting is Python state"):
        payer.invoke(line, "--budget", quote)
