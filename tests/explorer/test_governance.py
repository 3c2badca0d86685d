"""The page about governance: votes with their bars, who decides next, the council, and the treasury."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from solvent.runtime.codec import replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, democracy
from solvent.runtime.pallets.governance.quorum import NETWORK_QUORUM, QUORUM, compute_quorum
from tests.explorer.browser import NO_SOCKET, PHONE, Browser
from tests.explorer.page_checks import HOSTILE, MIXED_COMPONENTS, U64_MAX
from tests.explorer.recorded import RecordedNode
from tests.explorer.staged import StagedNode
from tests.runtime.pallets.governance.referendum_history import ReferendumHistory
from tests.support.chain import account


@pytest.fixture(scope="module")
def one_governance_chain(one_browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> ReferendumHistory:
    return ReferendumHistory(tmp_path_factory.mktemp("governance"))


@pytest.fixture
def governance_chain(one_governance_chain: ReferendumHistory, window: Browser) -> Iterator[ReferendumHistory]:
    """A chain on which people govern, with the browser looking at it."""
    with StagedNode(one_governance_chain.view) as node:
        window.base = node.url
        yield one_governance_chain


def width(window: Browser, selector: str) -> float:
    """How wide an element is, in percent of the one around it."""
    code = """const one = document.querySelector(arguments[0]);
        return 100 * one.getBoundingClientRect().width / one.parentElement.getBoundingClientRect().width"""
    return float(window.script(code, selector))


def test_a_referendum_shows_its_tally_threshold_and_remaining_time(
    governance_chain: ReferendumHistory, window: Browser
) -> None:
    vote = governance_chain.result("governance_referendum", 3)
    window.open("governance")
    window.wait_for("Referendum #3", "The treasury's share of all fees", "not passing", "108 seconds left")
    first = "[key='vote-3']"
    assert abs(width(window, f"{first} .yes") - vote["share"] / 1e7) < 1
    assert window.one(f"{first} .mark-needed").get_attribute("style") == f"left: {vote['needed'] / 1e7:g}%;"
    label = window.one(f"{first} .ballot-bar").get_attribute("aria-label")
    assert label == "74.1\u202f% yes, 79.2\u202f% needed"
    assert window.errors(NO_SOCKET) == []


def test_a_majority_without_its_quorum_is_not_passing_and_a_seat_names_its_least_support(
    governance_chain: ReferendumHistory, window: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    window.open("governance")
    window.wait_for("Referendum #3")
    assert "quorum" not in window.text.lower()  # a chain with one author has none
    assert "a seat needs" not in window.text

    state = governance_chain.chain.state
    monkeypatch.setattr(governance_chain.view.ledger, "state", lambda *_: state)
    QUORUM.put(state, NETWORK_QUORUM)
    vote = democracy.REFERENDA.get(state, 4)
    assert vote is not None
    quorum = compute_quorum(state, balances.ISSUANCE.get(state))
    for support, words in (
        (quorum - 1, ("not passing", "Quorum not reached")),
        (quorum, ("passing", "Quorum reached")),
    ):
        democracy.REFERENDA.put(state, 4, replace(vote, ayes=(0, support, *vote.ayes[2:])))
        window.open("referendum/4")
        window.wait_for("100.0\u202f%", "5.0\u202f% of all tokens must vote yes", words[1])
        assert window.one(".page-head .badge").text == words[0]
    window.resize(PHONE)
    window.open("governance")
    window.wait_for("Quorum reached", "A seat needs a support of")
    least = int(window.one(".members + p data").get_attribute("value") or 0)
    assert least == int(governance_chain.result("governance_council")["leastSupport"]) > 0
    assert window.overflow() <= 0
    assert window.errors(NO_SOCKET) == []


def test_upcoming_decisions_are_listed_by_time(governance_chain: ReferendumHistory, window: Browser) -> None:
    window.open("governance")
    window.wait_for("Upcoming")
    assert [one.text for one in window.all("ol.agenda strong:first-child")] == [
        "Next referendum",
        "Referendum #3",
        "Referendum #4",
        "Council motion",
        "Treasury",
        "Council election",
    ]
    window.wait_for("Council election", "in 6 minutes", "pays 90\u202fSOLV to")


def test_the_council_its_runners_up_and_the_treasurys_money_are_drawn(
    governance_chain: ReferendumHistory, window: Browser
) -> None:
    window.open("governance")
    window.wait_for("Runners-up", "1 of 2", "Two talks about disputes", "received 10\u202f000", "paid 210", "owed 150")
    assert [one.text for one in window.all(".member.seated .name")] == ["//Alice", "//Bob", "//Charlie"]
    assert [one.text for one in window.all(".member:not(.seated) .name")] == ["//Dave", "//Eve"]
    assert window.one(".treasury-chart .to-pay").get_attribute("d")


def test_a_referendum_has_a_page_that_shows_its_progress_and_threshold(
    governance_chain: ReferendumHistory, window: Browser
) -> None:
    window.open("governance")
    window.one("td a[href='#/referendum/0']").click()
    window.wait_for("enacted", "Started by", "What every extrinsic costs", "the lower the turnout")
    assert [one.get_attribute("class") for one in window.all(".stage")] == ["stage done"] * 3
    assert window.one("#nav a[aria-current]").text == "Governance"
    window.open("referendum/9")
    window.wait_for("No such referendum")
    window.open("referendum/x")
    window.wait_for("No such referendum")


def test_a_search_finds_a_referendum_by_its_number(governance_chain: ReferendumHistory, window: Browser) -> None:
    window.open("search/%233")
    window.one("a[href='#/referendum/3']").click()
    window.wait_for("Progress")
    assert window.one("h1").text == "#3"


def test_accounts_and_events_link_to_votes_and_show_when_tokens_unlock(
    governance_chain: ReferendumHistory, window: Browser
) -> None:
    window.open(f"account/{to_ss58(account('//Dave'))}")
    window.wait_for("delegated to this account", "× 3", "in 108 seconds", "council candidacy", "when it ends")
    assert window.all("section[key='section-Votes'] a[href='#/referendum/3']")
    window.open(f"account/{to_ss58(account('//Solver'))}")
    window.wait_for("delegates to", "//Dave")
    window.open("events/democracy.Voted")
    window.wait_for("referendum #3")
    window.one(".event summary").click()
    window.one(".event[key] a[href='#/referendum/3']").click()
    window.wait_for("Approval threshold")


@pytest.mark.thorough
def test_no_page_about_votes_is_wider_than_a_phone(governance_chain: ReferendumHistory, window: Browser) -> None:
    window.resize(PHONE)
    for path in ("governance", "referendum/3", "referendum/2", f"account/{to_ss58(account('//Dave'))}"):
        window.open(path)
        assert window.overflow() <= 0, path
        assert window.script(MIXED_COMPONENTS) == [], path


def test_user_text_about_payments_is_not_rendered_as_markup(recorded: RecordedNode, window: Browser) -> None:
    treasury, motions = recorded.answers["governance_treasury"], recorded.answers["governance_council"]["motions"]
    for one in treasury["payments"]:
        one["pay"].update(purpose=HOSTILE * 3, amount=U64_MAX)
    for one in treasury["due"]:
        one.update(purpose=HOSTILE, amount=U64_MAX)
    vote = recorded.answers["governance_referendum"]
    pay = treasury["payments"][0]["pay"]
    vote["decision"].update(kind="Pay", changes=[], pay=pay, problem=HOSTILE)
    vote.update(ayes=U64_MAX, turnout=U64_MAX)
    recorded.answers["governance_referenda"]["items"].insert(0, {**vote, "number": 99})
    window.resize(PHONE)
    for path in ("governance", "referendum/3"):
        window.open(path)
        window.wait_for("<img src=x onerror")
        assert window.all("main img, main script") == []
        assert "\u202e" not in window.text
        assert window.overflow() <= 0
    assert motions
    assert window.errors(NO_SOCKET) == []


def test_a_long_word_in_a_purpose_hides_no_column(recorded: RecordedNode, window: Browser) -> None:
    for payment in recorded.answers["governance_treasury"]["payments"]:
        payment["pay"]["purpose"] = "W" * 200
    window.open("governance")
    window.wait_for("WWWW")
    hidden = "return [...document.querySelectorAll('.scroller')].map((table) => table.scrollWidth - table.clientWidth)"
    assert max(window.script(hidden)) <= 1


def test_missing_governance_or_a_missing_index_is_reported(recorded: RecordedNode, window: Browser) -> None:
    recorded.is_indexed = False
    window.open("governance")
    window.wait_for("This node has no index", "Open referenda", "Upcoming payments")
    recorded.answers["governance_status"]["isPossible"] = False
    window.open("governance")
    window.wait_for("Governance is not active", "Treasury")
    assert "Council election" not in window.text
    assert window.errors(NO_SOCKET) == []


def test_an_empty_seat_and_a_vote_that_nobody_took_part_in_are_drawn(recorded: RecordedNode, window: Browser) -> None:
    council = recorded.answers["governance_council"]
    council.update(accounts=[], motions=[])
    recorded.answers["governance_referenda"]["items"][0].update(threshold="approve", needed=1_000_000_000)
    recorded.answers["governance_income"] = []
    recorded.answers["governance_treasury"].update(payments=[], due=[])
    window.open("governance")
    window.wait_for("3 vacant seats", "no votes yet", "100.0\u202f% needed", "No payments are due")
    assert "NaN" not in str(window.script("return document.getElementById('main').innerHTML"))
    assert window.errors(NO_SOCKET) == []
