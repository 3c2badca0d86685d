"""``governance_*``: every response matches its schema, and describes what a vote does."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.rpc.views.votes import render_payment
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.governance_parameters import DEV_GOVERNANCE
from solvent.runtime.pallets import balances, council, democracy, payments, system, treasury, workers
from solvent.runtime.pallets.democracy import ScheduleRules, SetParameters
from solvent.runtime.pallets.governance import Change
from solvent.runtime.pallets.payments import Part, Pay, Payment
from solvent.runtime.parameters import PARTS, TOKEN
from solvent.runtime.state import State
from tests.rpc.market_chains import DisputedTaskChain, LedgerChain
from tests.rpc.view import View, ask
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, GovernanceChain
from tests.runtime.pallets.governance.referendum_history import GIFT, ReferendumHistory
from tests.support.chain import account


class GovernanceNode:
    """A `GovernanceChain` behind the methods of a node."""

    def __init__(self, folder: Path, chain: GovernanceChain) -> None:
        self.chain, self.view = chain, View(LedgerChain(), folder)

    def result(self, method: str, *params: Any) -> Any:
        state = self.chain.state
        self.view.ledger.state = lambda: State(state)  # type: ignore[method-assign, arg-type]
        answer = ask(self.view, f"governance_{method}", *params)
        assert "result" in answer, answer
        return answer["result"]

    def preview(self, decision: Record) -> Any:
        return self.result("preview", "0x" + encode(decision).hex())


@pytest.fixture
def node(tmp_path: Path) -> GovernanceNode:
    return GovernanceNode(tmp_path, GovernanceChain(voting_blocks=20))


def test_a_preview_shows_what_changes_from_what_to_what_and_for_whom(node: GovernanceNode) -> None:
    shown = node.preview(LOWER_FEE)
    assert shown["summary"] == (
        "fees.base (what every extrinsic costs): 0.0001 SOLV -> 0.00005 SOLV, for every extrinsic from the block on in "
        "which it takes effect"
    )
    assert (shown["changes"][0]["before"], shown["changes"][0]["after"], shown["problem"]) == ("100000", "50000", None)
    pay = Pay(account("//Bob"), (Part(TOKEN, 0), Part(2 * TOKEN, 600)), "a kernel")
    parts = "1 SOLV at once, 2 SOLV after 600 blocks (10 minutes)"
    assert node.preview(pay)["summary"] == f"the treasury pays {to_ss58(pay.to)} {parts} for: a kernel"


def test_a_preview_explains_why_a_proposal_is_impossible(node: GovernanceNode) -> None:
    assert "from 1000 to" in node.preview(SetParameters("fees", (Change("base", 0),)))["problem"]
    assert node.preview(SetParameters("nothing", (Change("base", 0),)))["problem"].startswith("governance.Unknown")
    assert node.preview(ScheduleRules(9, 5))["problem"].startswith("democracy.BadRules")
    assert node.preview(democracy.CancelReferendum(3))["problem"].startswith("democracy.UnknownReferendum")
    assert ask(node.view, "governance_preview", "0x00")["error"]["code"] == -32602


def test_a_referendum_shows_its_threshold_and_when_its_votes_unlock(node: GovernanceNode) -> None:
    chain = node.chain
    chain.submit("//Alice", democracy.Propose(LOWER_FEE, 10 * TOKEN))
    assert node.result("proposals")[0]["backers"] == [to_ss58(account("//Alice"))]
    chain.until(democracy.storage.ReferendumBegan)
    chain.vote("//Bob", 100, conviction=2)
    chain.vote("//Eve", 100, aye=False, conviction=0)
    chain.submit("//Dave", democracy.Delegate(account("//Bob"), 1, 50 * TOKEN))
    shown = node.result("referendum", 0)
    assert (shown["ayes"], shown["nays"], shown["turnout"]) == (str(250 * TOKEN), str(10 * TOKEN), str(250 * TOKEN))
    assert shown["share"] == PARTS * 25 // 26
    assert shown["carried"] == (shown["share"] > shown["needed"])
    assert node.result("referenda")["items"] == [shown]
    bob, eve, dave = (node.result("voter", to_ss58(account(suri))) for suri in ("//Bob", "//Eve", "//Dave"))
    end = int(shown["end"])
    won, lost = (bob, eve) if shown["carried"] else (eve, bob)
    assert int(lost["votes"][0]["free"]) == end
    assert int(won["votes"][0]["free"]) == end + (2 * chain.figures.enactment_blocks if won is bob else 0)
    assert (dave["delegate"], bob["trusted"], bob["held"]) == (bob["account"], str(50 * TOKEN), str(100 * TOKEN))
    assert node.result("status")["running"] == [0]


def test_the_council_its_motions_and_the_treasury_are_shown(node: GovernanceNode) -> None:
    chain = node.chain
    chain.seat("//Alice", "//Bob", "//Charlie")
    chain.submit("//Ferdie", balances.Transfer(treasury.ACCOUNT, 500 * TOKEN))
    chain.submit("//Eve", payments.Ask(Pay(account("//Eve"), (Part(20 * TOKEN, 0), Part(TOKEN, 99)), "a kernel")))
    chain.submit("//Alice", council.Move(council.ApprovePayment(0)))
    chain.submit("//Alice", council.Move(council.PutToVote(LOWER_FEE, True)))
    shown = node.result("council")
    assert [one["account"] for one in shown["accounts"]] == [
        to_ss58(account(suri)) for suri in ("//Alice", "//Bob", "//Charlie")
    ]
    assert [(motion["action"], motion["needed"]) for motion in shown["motions"]] == [
        ("ApprovePayment", 2),
        ("PutToVote", 2),
    ]
    assert node.result("treasury")["payments"][0]["status"] == "asked"
    chain.submit("//Bob", council.Speak(0, True))
    chain.until(payments.PartPaid)
    found = node.result("treasury")
    assert (found["owed"], found["payments"][0]["paid"]) == (str(TOKEN), str(20 * TOKEN))


@pytest.mark.parametrize("version", [2, 4, system.RULES_VERSION])
def test_ballots_bonds_and_the_budget_are_shown_by_the_chains_version(node: GovernanceNode, version: int) -> None:
    chain, eve = node.chain, account("//Eve")
    chain.author(
        ("//Eve", workers.Register("solver", 100 * TOKEN, 400_000, 1)),
        ("//Eve", balances.Transfer(treasury.ACCOUNT, 400 * TOKEN)),
        ("//Eve", council.Elect((eve, account("//Bob")), 60 * TOKEN)),
    )
    state = chain.state
    system.RUNTIME_VERSION.put(state, version)
    chain.backend.apply(state.changes())
    voter, budget = node.result("voter", to_ss58(eve)), node.result("treasury")["councilBudget"]
    bonded = int(voter["usable"]) - balances.spendable(state, eve)
    if version == 2:
        assert (voter["ballotAmount"], bonded, budget) == (str(60 * TOKEN), 0, None)
        return
    assert (voter["ballotAmount"], bonded, int(budget) // TOKEN) == (str(30 * TOKEN), 100 * TOKEN, 20)
    assert voter["ballotTotal"] == voter["held"] == voter["pledged"] == str(60 * TOKEN)
    assert voter["ballotFree"] is None
    system.RUNTIME_VERSION.put(state, system.RULES_VERSION)  # the town's blocks are made by the draft
    chain.backend.apply(state.changes())
    chain.skip(4)
    assert node.result("voter", to_ss58(eve))["ballotFree"] == node.result("council")["termEnd"]


def test_every_parameter_of_the_list_lies_within_its_bounds(node: GovernanceNode) -> None:
    listed = node.result("parameters")
    names = {(one["group"], one["name"]) for one in listed}
    assert ("fees", "base") in names
    assert len(names) == len(listed)
    shortened = (
        "launch_blocks",
        "voting_blocks",
        "urgent_blocks",
        "enactment_blocks",
        "term_blocks",
        "motion_blocks",
        "spend_blocks",
    )
    for one in listed:
        if one["name"] not in shortened:
            assert int(one["lowest"]) <= int(one["value"]) <= int(one["highest"]), one


@pytest.fixture(scope="module")
def governance_chain(tmp_path_factory: pytest.TempPathFactory) -> ReferendumHistory:
    """A chain on which people govern, to look at."""
    return ReferendumHistory(tmp_path_factory.mktemp("governance"))


@pytest.mark.extended
def test_the_treasurys_income_adds_up_to_what_it_has_in_spans_without_a_gap(
    governance_chain: ReferendumHistory,
) -> None:
    state = governance_chain.chain.state
    has = balances.spendable(state, treasury.ACCOUNT)
    for limit in (1, 2, 7, 100):
        spans = governance_chain.result("governance_income", limit)
        assert len(spans) <= limit + 1
        assert [int(one["first"], 16) for one in spans[1:]] == [int(one["last"], 16) + 1 for one in spans[:-1]]
        assert (spans[0]["first"], spans[-1]["last"]) == ("0x1", hex(governance_chain.chain.ledger.head_number))
        came = {name: sum(int(one[name]) for one in spans) for name in ("fees", "tasks", "others", "paid")}
        assert came["fees"] + came["tasks"] + came["others"] - came["paid"] == has
        assert (came["others"], came["paid"]) == (GIFT, 210 * TOKEN)


@pytest.mark.extended
def test_treasury_debts_are_listed_by_due_date(governance_chain: ReferendumHistory) -> None:
    found = governance_chain.result("governance_treasury")
    assert [(one["payment"], one["amount"]) for one in found["due"]] == [(1, str(90 * TOKEN)), (1, str(60 * TOKEN))]
    assert [int(one["height"]) % DEV_GOVERNANCE.spend_blocks for one in found["due"]] == [0, 0]
    assert sum(int(one["amount"]) for one in found["due"]) == int(found["owed"])


def test_treasury_income_from_tasks_is_listed_separately(disputed_chain: DisputedTaskChain) -> None:
    while disputed_chain.view.indexes.advance():
        pass
    spans = disputed_chain.result("governance_income")
    paid = sum(one.amount for one in disputed_chain.record.payments if one.account == treasury.ACCOUNT)
    assert sum(int(one["tasks"]) for one in spans) == paid > 0


def test_a_chain_on_runtime_version_1_reports_that_it_has_no_governance(tmp_path: Path) -> None:
    view = View(LedgerChain(), tmp_path)
    assert ask(view, "governance_status")["result"]["isPossible"] is False
    for method in ("parameters", "proposals", "referenda", "council", "treasury"):
        assert "result" in ask(view, f"governance_{method}")


@pytest.mark.extended
def test_a_node_without_an_index_knows_what_an_account_holds_for_its_votes(tmp_path: Path) -> None:
    governance_chain = ReferendumHistory(tmp_path)
    governance_chain.view.indexes.close()
    governance_chain.view.indexes = None  # type: ignore[assignment]
    holds = governance_chain.result("explorer_account", to_ss58(account("//Dave")))["holds"]
    assert [(one["reason"], one["amount"]) for one in holds] == [("governance", str(50_000 * TOKEN))]


@pytest.mark.parametrize(
    ("paid", "lapsed", "status"), [(1, 0, "owed"), (2, 0, "paid"), (1, 1, "lapsed"), (0, 2, "lapsed")]
)
def test_what_the_treasury_could_not_pay_is_not_shown_as_paid(paid: int, lapsed: int, status: str) -> None:
    pay = Pay(bytes(32), (Part(1, 0), Part(1, 5)), "work")
    assert render_payment(0, Payment(pay, 0, paid, lapsed))["status"] == status
