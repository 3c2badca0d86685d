"""What leaves the account, read from the chain, never exceeds the printed maximum or the budget."""

import json
import re
from decimal import Decimal

import pytest
import torch
from click.testing import CliRunner

import solvent
from solvent.amounts import format_amount
from solvent.cli.task.main import command
from solvent.keys import ProxySeed, account_of, seed_of
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.task_files import capture
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import balances, caps, proxy
from solvent.runtime.parameters import TOKEN

pytestmark = pytest.mark.extended
TASK_FILE = """
import torch
DATA = torch.arange(120.0).reshape(40, 3) / 120, torch.arange(40.0).reshape(40, 1) / 40
STEPS, BATCH_SIZE = 8, 4
def build():
    model = torch.nn.Linear(3, 1)
    return model, torch.nn.MSELoss(), torch.optim.SGD(model.parameters(), lr=0.1)
"""


def read_free(me):
    return me.client.read(balances.ACCOUNTS, account_of(me.seed)).free


def find_maximum(text):
    return Decimal(re.search(r"(?:samples cost|In all it costs) at most ([\d.]+) SOLV", text)[1])


def train(steps, **options):
    names = {}
    exec(TASK_FILE, names)
    torch.manual_seed(0)
    return solvent.train(*names["build"](), names["DATA"], steps=steps, batch_size=4, **options)


def read_journal(name):
    return next(journal for journal in list_runs().values() if journal.name == name)


@pytest.fixture(autouse=True)
def _node(url, monkeypatch):
    monkeypatch.setenv("SOLVENT_URL", url)


def test_a_call_stays_within_its_quote_which_suffices_as_its_budget(me, capsys):
    before = read_free(me)
    with pytest.raises(BudgetExceeded, match=r"with transaction fees, more than `budget` 0\.001 SOLV") as refusal:
        train(6, budget=0.001, name="quoted")
    quoted = re.search(r"may cost ([\d.]+) SOLV", str(refusal.value))[1]
    assert read_free(me) == before

    train(6, budget=quoted, name="quoted")
    assert find_maximum(capsys.readouterr().out) == Decimal(quoted)
    journal = read_journal("quoted")
    assert journal.fees > 0
    assert before - read_free(me) == journal.paid + journal.fees
    assert journal.entries[0].escrow + journal.fees <= Decimal(quoted) * TOKEN, "also while the escrow is held"


@pytest.mark.thorough
def test_without_a_budget_the_confirmed_one_caps_the_run(me, capsys, monkeypatch):
    monkeypatch.setattr("builtins.input", lambda question: "y")
    before = read_free(me)
    train(7, name="confirmed")
    journal = read_journal("confirmed")
    output = capsys.readouterr().out
    assert before - read_free(me) < find_maximum(output) * TOKEN < journal.limit
    assert f"never beyond the budget of {format_amount(journal.limit)}" in output


@pytest.mark.thorough
def test_the_commands_quote_transaction_fees_and_take_a_budget(me, url, tmp_path):
    def invoke(*arguments):
        return CliRunner().invoke(command, [*map(str, arguments), "--url", url])

    (tmp_path / "line.py").write_text(TASK_FILE)
    compiled = tmp_path / "line"
    assert CliRunner().invoke(command, ["compile", str(tmp_path / "line.py"), "--out", str(compiled)]).exit_code == 0
    estimate = json.loads(invoke("estimate", compiled, "--json").stdout)
    assert int(estimate["maximum"]) > int(estimate["escrow"])

    before = read_free(me)
    paying = (compiled, "--from", "//Submitter", "--yes")
    escrow = f"{Decimal(estimate['escrow']) / TOKEN:f}"
    assert "with transaction fees, more than --budget" in invoke("submit", *paying, "--budget", escrow).output
    assert read_free(me) == before

    trained = invoke("train", *paying, "--part", 4, "--budget", 5, "--out", tmp_path / "model.safetensors")
    assert trained.exit_code == 0, trained.output
    assert "never beyond the budget of 5 SOLV" in trained.output
    assert 0 < before - read_free(me) <= find_maximum(trained.output) * TOKEN


@pytest.fixture
def bundle(me, tmp_path):
    (tmp_path / "line.py").write_text(TASK_FILE)
    return capture(tmp_path / "line.py", tmp_path / "line")


def test_the_quote_of_a_proxy_key_suffices_as_its_budget(me, bundle):
    key = ProxySeed(seed_of("//Submitter//proxy"), account_of(me.seed))
    adding = proxy.AddProxy(public_key(key), caps.SUBMITTER, 10 * TOKEN)
    assert me.client.submit_and_wait(me.seed, "proxy", adding).ok
    run = Run.create(key, me.client, bundle)
    assert run.quote.fees > Run.create(me.seed, me.client, bundle).quote.fees
    run.start(run.quote.total)
    run.result()


@pytest.mark.thorough
def test_a_refusal_says_if_the_price_is_mostly_for_storing_the_model(me):
    model = torch.nn.Linear(2048, 2048)
    data = torch.ones(2, 2048), torch.ones(2, 2048)
    objects = model, torch.nn.MSELoss(), torch.optim.Adam(model.parameters()), data
    with pytest.raises(BudgetExceeded, match="for storing the trained weights") as refusal:
        solvent.train(*objects, steps=1, batch_size=1, budget=0.001)
    gibibytes = 3 * 4 * 2048 * 2049 / 2**30
    assert 10 < float(re.search(r"Up to ([\d.]+) SOLV", str(refusal.value))[1]) / gibibytes < 12
