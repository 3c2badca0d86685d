"""What each method answers, on a chain with a few blocks."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from solvent.rpc.methods.registry import TABLE
from solvent.runtime import merkle, registry
from solvent.runtime.block import Header, extrinsic_hash, header_hash
from solvent.runtime.codec import decode
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import balances, system
from solvent.runtime.releases import DIGESTS
from tests.rpc.view import View, ask
from tests.support.ledger import ALICE, BOB, DevChain

BOB_ACCOUNT = public_key(BOB)


class MethodCaller:
    """A view, its chain, and a shorthand for results."""

    def __init__(self, chain: DevChain, folder: Path) -> None:
        self.chain, self.view = chain, View(chain, folder)

    def result(self, method: str, *params: Any) -> Any:
        response = ask(self.view, method, *params)
        assert "result" in response, response
        return response["result"]

    def error(self, method: str, *params: Any) -> Any:
        return ask(self.view, method, *params)["error"]


@pytest.fixture
def caller(tmp_path: Path) -> Iterator[MethodCaller]:
    with DevChain(tmp_path / "db") as chain:
        chain.transfer(ALICE, BOB_ACCOUNT, 7)
        chain.transfer(BOB, public_key(ALICE), 10**17)
        chain.seal()
        chain.seal()
        yield MethodCaller(chain, tmp_path)


def test_headers_hash_to_their_blocks(caller: MethodCaller) -> None:
    for number in range(3):
        hash_ = caller.result("chain_getBlockHash", number)
        header = caller.result("chain_getHeader", hash_)
        assert header["number"] == hex(number)
        assert "0x" + header_hash(decode(bytes.fromhex(header["encoded"][2:]), Header)).hex() == hash_
    assert caller.result("chain_getBlockHash", [0, "0x1", 99])[1:] == [caller.result("chain_getBlockHash", 1), None]
    assert caller.result("chain_getBlockHash") == caller.result("chain_getFinalizedHead")


def test_a_block_shows_its_calls_receipts_and_events(caller: MethodCaller) -> None:
    hash_ = caller.result("chain_getBlockHash", 1)
    block = caller.result("chain_getBlock", hash_)["block"]
    names = [f"{call['pallet']}.{call['call']}" for call in block["calls"]]
    assert names == ["timestamp.set", "session.note_rules", "balances.transfer", "balances.transfer"]
    good = next(call for call in block["calls"] if call["signer"] == to_ss58(public_key(ALICE)))
    assert good["arguments"] == {"to": to_ss58(BOB_ACCOUNT), "amount": "7"}
    outcome = caller.result("chain_getBlockEvents", hash_)
    receipts = {receipt["hash"]: receipt for receipt in outcome["receipts"]}
    assert receipts[good["hash"]]["ok"]
    [failed] = [receipt for receipt in outcome["receipts"] if not receipt["ok"]]
    assert failed["error"]["code"] == "InsufficientBalance"
    first = receipts[good["hash"]]["firstEvent"]
    mine = outcome["events"][first : first + receipts[good["hash"]]["eventCount"]]
    moved = next(event for event in mine if event["name"] == "Transferred")
    assert moved["fields"]["to"] == to_ss58(BOB_ACCOUNT)
    assert moved["fields"]["amount"] == "7"


def test_storage_is_read_listed_and_proved_at_any_recent_block(caller: MethodCaller) -> None:
    key = balances.ACCOUNTS.key(BOB_ACCOUNT)
    for number in range(3):
        hash_ = caller.result("chain_getBlockHash", number)
        value = bytes.fromhex(caller.result("state_getStorage", "0x" + key.hex(), hash_)[2:])
        answer = caller.result("state_getReadProof", ["0x" + key.hex()], hash_)
        proof = decode(bytes.fromhex(answer["proof"][0][2:]), merkle.Proof)
        header = caller.chain.ledger.header(bytes.fromhex(hash_[2:]))
        assert header is not None
        assert merkle.verify_proof(header.state_root, key, value, proof)
        assert not merkle.verify_proof(header.state_root, key, value + b"\0", proof)


def test_pages_of_keys_cover_all_keys(caller: MethodCaller) -> None:
    prefix = "0x" + balances.ACCOUNTS.prefix.hex()
    pages: list[str] = []
    while page := caller.result("state_getKeysPaged", prefix, 4, pages[-1] if pages else None):
        assert len(page) <= 4
        pages += page
    assert len(pages) > 4
    assert pages == caller.result("state_getKeysPaged", prefix, 1000)
    [changes] = caller.result("state_queryStorageAt", pages)
    assert [key for key, _ in changes["changes"]] == pages
    assert all(value is not None for _, value in changes["changes"])


@pytest.mark.extended
def test_metadata_names_every_pallet_call_and_storage_item(caller: MethodCaller) -> None:
    described = {pallet["name"]: pallet for pallet in caller.result("state_getMetadata")["pallets"]}
    assert list(described) == [pallet.name for pallet in registry.PALLETS]
    for pallet in registry.PALLETS:
        assert {call["name"] for call in described[pallet.name]["calls"]} == set(pallet.calls)
        assert {item["name"] for item in described[pallet.name]["storage"]} == set(pallet.storage)
    constants = {one["name"]: one["value"] for one in described["system"]["constants"]}
    assert (constants["preset"], constants["block.slot_milliseconds"]) == ("dev", "1000")
    [transfer] = [call for call in described["balances"]["calls"] if call["name"] == "transfer"]
    assert [field["name"] for field in transfer["fields"]] == ["to", "amount"]


def test_submitting_answers_with_the_hash_and_then_with_substrates_codes(caller: MethodCaller) -> None:
    raw = caller.chain.extrinsic(ALICE, BOB_ACCOUNT, 1)
    hexed = "0x" + raw.hex()
    assert caller.result("author_submitExtrinsic", hexed) == "0x" + extrinsic_hash(raw).hex()
    assert caller.result("author_pendingExtrinsics") == [hexed]
    assert caller.error("author_submitExtrinsic", hexed)["code"] == 1013
    cheaper = caller.chain.extrinsic(ALICE, BOB_ACCOUNT, 2, nonce=1)
    assert caller.error("author_submitExtrinsic", "0x" + cheaper.hex())["code"] == 1014
    stale = "0x" + caller.chain.extrinsic(ALICE, BOB_ACCOUNT, 2, nonce=0).hex()
    refused = caller.error("author_submitExtrinsic", stale)
    assert (refused["code"], refused["data"]["code"]) == (1010, "stale_nonce")
    assert caller.error("author_submitExtrinsic", stale)["code"] == 1012
    assert caller.error("author_submitExtrinsic", "0x00")["data"]["code"] == "malformed"


def test_the_next_index_counts_pending_extrinsics(caller: MethodCaller) -> None:
    address = to_ss58(public_key(ALICE))
    assert caller.result("system_accountNextIndex", address) == 1
    caller.chain.transfer(ALICE, BOB_ACCOUNT, 1)
    assert caller.result("system_accountNextIndex", address) == 2
    assert caller.result("system_accountNextIndex", to_ss58(bytes(32))) == 0


def test_the_quoted_fee_is_the_fee_paid(caller: MethodCaller) -> None:
    raw = caller.chain.extrinsic(ALICE, BOB_ACCOUNT, 1, tip=5)
    fee = int(caller.result("payment_queryInfo", "0x" + raw.hex())["partialFee"])
    caller.chain.pool.submit(raw, 2, 0.0)
    layer = caller.chain.seal()
    assert layer.outcome.receipts[1].fee == fee


def test_the_list_of_methods_is_complete_and_documented(caller: MethodCaller) -> None:
    listed = caller.result("rpc_methods")
    assert listed["methods"] == sorted(TABLE.methods)
    assert all(method["docs"] for method in listed["described"])
    for name in ("system_chain", "system_name", "system_version", "system_properties", "system_health"):
        assert caller.result(name)
    assert caller.result("state_getRuntimeVersion")["specName"] == "solvent"


def test_the_active_and_scheduled_runtime_versions_are_reported(caller: MethodCaller) -> None:
    version = system.RUNTIME_VERSION.get(caller.chain.ledger.state())
    answer = {"version": version, "isReleased": version in DIGESTS, "newest": max(version, *DIGESTS), "upgrades": []}
    assert caller.result("system_rules") == answer
    unknown = answer["newest"] + 2
    caller.chain.ledger.upgrades[unknown] = 30
    to_come = {"version": unknown, "height": hex(30), "isKnown": False, "readyStake": "0", "totalStake": "0"}
    assert caller.result("system_rules") == {**answer, "upgrades": [to_come]}
