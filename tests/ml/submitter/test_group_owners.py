"""Whoever takes a deleted group's name gets no task from a machine that knew its owner."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
import torch
from torch import nn, optim

import solvent
from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.ml.submitter import Request
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.tasks.private_tasks import resolve_allowlist
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups
from tests.solvent.certificates.chains import SOLVER, VERIFIER
from tests.support.chain import account
from tests.support.notebook import Notebook

pytestmark = pytest.mark.extended

OWNER = SOLVER
STRANGER = VERIFIER


@pytest.fixture
def notebook(tmp_path, monkeypatch):
    with closing(Notebook(tmp_path, monkeypatch)) as notebook:
        create_group(notebook, OWNER)
        yield notebook


def create_group(notebook, owner):
    session = notebook.site.market.session(owner, "solver")
    session.call("groups", groups.Create("ward"))
    for member in (SOLVER, VERIFIER):
        session.call("groups", groups.Admit("ward", account(member)))


def take_name(notebook, new_owner):
    notebook.site.market.session(OWNER, "solver").call("groups", groups.Disband("ward"))
    create_group(notebook, new_owner)


def set_chain_type(notebook, chain_type):
    call = notebook.client.call
    notebook.client.call = lambda method, *params: chain_type if method == "system_chainType" else call(method, *params)


def test_a_script_pays_no_task_for_a_new_owner_until_its_user_accepts_that(notebook):
    set_chain_type(notebook, "Live")
    torch.manual_seed(0)
    model = nn.Linear(4, 1)
    data = (torch.randn(8, 4), torch.randn(8, 1))
    terms = notebook.terms | {"advance": True, "request": Request(price_limit=10, readers=("ward",))}

    def train():
        solvent.train(model, nn.functional.mse_loss, optim.SGD(model.parameters(), lr=0.1), data, steps=2, **terms)

    train()
    take_name(notebook, STRANGER)
    with pytest.raises(InvalidRequest, match=f"now belongs to {to_ss58(account(STRANGER))}") as refusal:
        train()
    assert len(notebook.tasks) == 1

    Path(str(refusal.value).partition("delete ")[2]).unlink()
    train()
    assert len(notebook.tasks) == 2


@pytest.mark.parametrize(("new_owner", "chain_type"), [(OWNER, "Live"), (SUBMITTER, "Live"), (STRANGER, "Development")])
def test_a_group_that_is_created_again_is_accepted_where_nobody_is_deceived(notebook, new_owner, chain_type):
    set_chain_type(notebook, chain_type)
    before = resolve_allowlist(notebook.client, ["ward"], account(SUBMITTER))
    take_name(notebook, new_owner)
    assert resolve_allowlist(notebook.client, ["ward"], account(SUBMITTER)) == before
