"""The explorer's pages about holders, withheld states and forced errors."""

from __future__ import annotations

import pytest

from solvent.runtime.crypto import to_ss58
from tests.explorer.browser import PHONE, Browser
from tests.explorer.page_checks import MIXED_COMPONENTS
from tests.rpc.market_chains import HolderAndJackpotChain
from tests.scenarios.market import HOLDERS
from tests.support.chain import account

NO_SOCKET = "WebSocket connection to"


def test_a_task_shows_its_verifiers_witness_from_the_commitment_to_the_jackpot(
    holder_chain: HolderAndJackpotChain, window: Browser
) -> None:
    window.open(f"task/0x{holder_chain.first.hex()}")
    window.wait_for("Witnesses", "Committed", "Witness revealed", "Jackpot", "was a forced error")
    assert [one.get_attribute("class") for one in window.all(".witness .stage")] == ["stage done"] * 5
    assert window.errors(NO_SOCKET) == []


def test_a_withheld_state_is_followed_from_its_demand_to_the_slash(
    holder_chain: HolderAndJackpotChain, window: Browser
) -> None:
    window.open(f"task/0x{holder_chain.second.hex()}")
    window.wait_for(
        "Checkpoint demands",
        "withheld",
        "auditing this segment",
        "withheld the checkpoint before segment 1",
        "the proof will be void",
        "Attempt 2",
    )
    window.open("disputes")
    window.wait_for("Checkpoint demands", "withheld")
    assert window.errors(NO_SOCKET) == []


def test_a_holder_links_to_its_receipts_and_those_to_the_whole_committee(
    holder_chain: HolderAndJackpotChain, window: Browser
) -> None:
    window.open("holders")
    window.wait_for("Holders", "3 of 5", "Placements", "available", "released")
    window.open(f"worker/{to_ss58(account(HOLDERS[1]))}")
    window.wait_for("holder", "Receipts", "data", "model", "Earnings")
    window.one(f"td a[href='#/placement/0x{holder_chain.second.hex()}']").click()
    window.wait_for("Task data", "5 nodes store the", "Committee", "Enough receipts are signed")
    assert len(window.all(".track .stage")) == 4
    assert window.errors(NO_SOCKET) == []


def test_the_jackpot_page_shows_open_bets_and_found_errors(
    holder_chain: HolderAndJackpotChain, window: Browser
) -> None:
    window.open("jackpots")
    window.wait_for("Challenge fee", "open to challenges", "Results", "found the forced error")
    assert len(window.all("table tbody tr")) == 1
    window.open(f"account/{to_ss58(account('//Whistle'))}")
    window.wait_for("bond of a witness challenge")
    assert window.errors(NO_SOCKET) == []


@pytest.mark.thorough
def test_holder_and_jackpot_pages_fit_a_phone(holder_chain: HolderAndJackpotChain, window: Browser) -> None:
    window.resize(PHONE)
    for path in (
        "holders",
        "jackpots",
        f"placement/0x{holder_chain.first.hex()}",
        f"task/0x{holder_chain.first.hex()}",
    ):
        window.open(path)
        assert window.overflow() <= 0, path
        assert window.script(MIXED_COMPONENTS) == [], path
