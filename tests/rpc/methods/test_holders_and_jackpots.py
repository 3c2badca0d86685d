"""RPC responses about holders, withheld states and forced errors."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from solvent.cli.worker.earnings import collect_earnings
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances
from tests.rpc.market_chains import HolderAndJackpotChain
from tests.scenarios.market import HOLDERS
from tests.support.chain import account

HOLDER = [to_ss58(account(suri)) for suri in HOLDERS]
VERIFIER, WHISTLE, MALLORY = (to_ss58(account(suri)) for suri in ("//Verifier1", "//Whistle", "//Mallory"))


def test_a_tasks_placement_is_shown_with_its_committee_even_after_the_task_ends(
    holder_chain: HolderAndJackpotChain,
) -> None:
    first, second = "0x" + holder_chain.first.hex(), "0x" + holder_chain.second.hex()
    over, kept = holder_chain.result("blobs_placement", first), holder_chain.result("blobs_placement", second)
    assert (over["status"], kept["status"]) == ("released", "placed")
    assert (over["task"], over["segment"], over["blobs"], over["contents"]) == (first, None, 2, [])
    assert {seat["holder"] for seat in over["seats"]} == set(HOLDER[1:5]), "one did not keep its word"
    assert all(seat["signed"] for seat in kept["seats"])
    assert sum(int(blob["size"]) for blob in kept["contents"]) == int(kept["size"])
    names = [event["name"] for event in over["events"]]
    assert (names[0], names[-1], names.count("ReceiptSigned")) == ("PlacementOpened", "PlacementReleased", 5)
    assert names.index("ChunkChallenged") < names.index("ChunkRefused")
    listed = holder_chain.result("blobs_placements")["items"]
    assert [one["placement"] for one in listed if one["segment"] is None] == [second, first]
    assert holder_chain.result("blobs_placement", "0x" + "00" * 32) is None


def test_a_holder_is_shown_with_its_receipts_pay_and_losses(holder_chain: HolderAndJackpotChain) -> None:
    receipts = holder_chain.result("blobs_receipts", HOLDER[1])["items"]
    assert [one["placement"]["task"] for one in receipts if one["placement"]["segment"] is None] == [
        "0x" + holder_chain.second.hex(),
        "0x" + holder_chain.first.hex(),
    ]
    for_model, for_data = holder_chain.result("workers_earnings", HOLDER[1])["items"]
    for paid in (for_model, for_data):
        assert (paid["role"], paid["kind"], paid["task"]) == ("holder", "paid", "0x" + holder_chain.first.hex())
    [slashed] = holder_chain.result("workers_earnings", HOLDER[0])["items"]
    assert (slashed["role"], slashed["kind"]) == ("holder", "slashed")
    listed = holder_chain.result("blobs_holders")["items"]
    assert {one["account"]: int(one["earned"]) for one in listed} == {
        one: int(for_model["amount"]) + int(for_data["amount"]) if one != HOLDER[0] else 0 for one in HOLDER[:5]
    }
    assert holder_chain.result("blobs_holder", HOLDER[1]) in listed
    assert holder_chain.result("blobs_holder", WHISTLE) is None
    assert holder_chain.result("blobs_terms")["holders"] == 5


def test_a_withheld_state_is_shown_with_its_demander(holder_chain: HolderAndJackpotChain) -> None:
    task = "0x" + holder_chain.second.hex()
    [demand] = holder_chain.result("disputes_demands", task)["items"]
    assert (demand["status"], demand["demander"], demand["byVerifier"]) == ("withheld", VERIFIER, True)
    assert holder_chain.result("disputes_demands")["items"] == [demand]
    disputed_chain = holder_chain.result("tasks_timeline", task, 100)["items"]
    [withheld] = [entry for entry in disputed_chain if entry["kind"] == "state_withheld"]
    assert (withheld["block"], withheld["fields"]["solver"]) == (demand["ended"]["block"], MALLORY)
    assert "receipt_signed" in [entry["kind"] for entry in disputed_chain], (
        "the placement of its data belongs to a task's story"
    )


def test_a_forced_error_that_was_found_is_an_earning_and_open_ones_are_listed(
    holder_chain: HolderAndJackpotChain,
) -> None:
    disputed_chain = holder_chain.result("tasks_timeline", "0x" + holder_chain.first.hex(), 100)["items"]
    [stood] = [entry for entry in disputed_chain if entry["kind"] == "witness_stood"]
    assert stood["fields"]["winners"] == [WHISTLE]
    listed = holder_chain.result("workers_earnings", WHISTLE)["items"]
    entries = [entry for entry in listed if entry["feeFor"] != "duties"]
    assert [entry["feeFor"] for entry in entries] == ["bets", None, "bets"]
    won = entries[1]
    assert (won["role"], won["amount"]) == ("whistleblower", stood["fields"]["share"])
    [witness] = holder_chain.result("jackpot_open")["items"]
    assert (witness["task"], witness["phase"], witness["commitments"]) == (
        "0x" + holder_chain.second.hex(),
        "window",
        1,
    )
    terms = holder_chain.result("jackpot_terms")
    assert (terms["rarity"], terms["multiple"]) == (1, 50)
    assert 0 < int(witness["jackpot"]) <= int(terms["pot"]) // 9


def test_every_hold_of_an_account_has_a_reason(holder_chain: HolderAndJackpotChain) -> None:
    for suri in (*HOLDERS, "//Whistle", "//Verifier1", "//Solver1", "//Submitter"):
        shown = holder_chain.result("explorer_account", to_ss58(account(suri)))
        assert "other" not in [one["reason"] for one in shown["holds"]]
        assert sum(int(one["amount"]) for one in shown["holds"]) == int(shown["held"])
        assert int(shown["held"]) == (holder_chain.chain.read(balances.ACCOUNTS, account(suri)) or balances.EMPTY).held
    [bet] = holder_chain.result("explorer_account", WHISTLE)["holds"]
    assert (bet["reason"], bet["task"]) == ("witness", "0x" + holder_chain.second.hex())


def test_the_command_line_counts_jackpots_and_holders_as_the_explorer_does(holder_chain: HolderAndJackpotChain) -> None:
    client: Any = SimpleNamespace(call=holder_chain.result)
    for suri in ("//Whistle", *HOLDERS[:2]):
        listed = holder_chain.result("workers_earnings", to_ss58(account(suri)))["items"]
        report = collect_earnings(client, account(suri))
        assert (
            report.roles.total() + report.penalties + report.fees["bets"] + report.fees["duties"]
            == sum(int(one["amount"]) for one in listed)
            > 0
        )
