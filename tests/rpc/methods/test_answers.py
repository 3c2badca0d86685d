"""Every method's answer has the shape that ``rpc.discover`` declares, on a chain with a task and a dispute.

The shapes are checked wherever a test of this folder asks a view (`tests.rpc.view.ask`); here every method is asked.
"""

from __future__ import annotations

import json
from typing import Any

import jsonschema
import pytest

from solvent.rpc.methods.registry import TABLE
from solvent.runtime.block import IMMORTAL, sign_extrinsic
from solvent.runtime.codec import encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, system, tasks
from tests.rpc.market_chains import DisputedTaskChain
from tests.rpc.schemas import document, require_answer
from tests.rpc.view import ask
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE
from tests.scenarios.market import SUBMITTER
from tests.support.chain import account, build_call, secret_key_of

UNANSWERED = {"grandpa_roundState": "no finality votes", "faucet_request": "no faucet"}
"""Methods that this chain has no answer to, and what they say; another test gives them one."""


def transfer(disputed_chain: DisputedTaskChain, suri: str) -> str:
    """An extrinsic that could be in the next block."""
    call, nonce = (
        build_call(balances.Transfer(account("//Verifier1"), 5)),
        system.nonce(disputed_chain.chain.state, account(suri)),
    )
    genesis = disputed_chain.chain.ledger.genesis_hash
    return (
        "0x"
        + encode(
            sign_extrinsic(secret_key_of(suri), call, nonce, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION)
        ).hex()
    )


def parameters(disputed_chain: DisputedTaskChain) -> dict[str, list[list[Any]]]:
    """Method -> parameters to ask it with; methods that are not named take none."""
    ledger, state, spec = disputed_chain.chain.ledger, disputed_chain.chain.state, disputed_chain.record.spec
    key, head = "0x" + balances.ACCOUNTS.key(account(SUBMITTER)).hex(), "0x" + ledger.head.hex()
    programs = ["0x" + tasks.PROGRAMS.get(state, name).hex() for name in (spec.program, spec.init_program)]
    listed = disputed_chain.result("explorer_extrinsics", 1)["items"][0]["hash"]
    people = [to_ss58(account(suri)) for suri in ("//Mallory", "//Verifier1", SUBMITTER, "//Nobody")]
    raw, nothing = transfer(disputed_chain, SUBMITTER), "0x" + "00" * 32
    return {
        "author_hasKey": [[nothing]],
        "author_hasSessionKeys": [[nothing]],
        "author_removeExtrinsic": [[[nothing]]],
        "author_rotateKeysWithOwner": [[people[0]]],
        "author_submitAndWatchExtrinsic": [[transfer(disputed_chain, "//Solver1")]],
        "author_submitExtrinsic": [[raw]],
        "blobs_holder": [[people[1]]],
        "blobs_placement": [[disputed_chain.task]],
        "blobs_quota": [[people[1]], [people[1], [nothing]]],
        "blobs_receipts": [[people[1]]],
        "blobs_wanted": [[[nothing]]],
        "chain_getBlock": [[], [head], [nothing]],
        "chain_getBlockHash": [[], [1], [[0, 1, 10**9]]],
        "chain_getHeader": [[], [nothing]],
        "disputes_demands": [[], [disputed_chain.task]],
        "disputes_get": [[0], [1]],
        "disputes_list": [[], ["challenger_won", disputed_chain.task]],
        "disputes_subscribe": [[0], [1]],
        "explorer_account": [[one] for one in people],
        "explorer_accountHistory": [[one, 100] for one in people],
        "explorer_block": [[number] for number in range(ledger.head_number + 2)],
        "explorer_blocks": [[], [100]],
        "explorer_storedBlocks": [[], [100]],
        "explorer_events": [[None, 100], ["disputes"]],
        "explorer_extrinsic": [[listed], [nothing]],
        "explorer_storedExtrinsic": [[listed], [nothing]],
        "explorer_search": [["0"], [disputed_chain.task[:12]], [people[0]], ["nothing"]],
        "faucet_request": [[people[0]]],
        "governance_preview": [["0x" + encode(LOWER_FEE).hex()]],
        "governance_referendum": [[0]],
        "governance_voter": [[people[0]]],
        "grandpa_proveAuthorities": [[0]],
        "grandpa_proveFinality": [[1]],
        "payment_queryInfo": [[raw]],
        "proofs_get": [[disputed_chain.task], [nothing]],
        "proofs_reports": [[disputed_chain.task]],
        "proxy_list": [[people[0]]],
        "state_call": [["Core_version", "0x"]],
        "state_getKeysPaged": [["0x", 5]],
        "state_getReadProof": [[[key]]],
        "state_getStorage": [[key], ["0x00"]],
        "state_queryStorageAt": [[[key, "0x00"]]],
        "state_subscribeChanges": [[[key]]],
        "state_subscribeStorage": [[[key, "0x00"]]],
        "system_accountNextIndex": [[people[0]]],
        "system_dryRun": [[raw]],
        "author_tryExtrinsic": [[raw]],
        "tasks_estimate": [["0x" + encode(spec).hex(), *programs]],
        "tasks_get": [[disputed_chain.task], [nothing]],
        "tasks_list": [[], ["settled", people[2]]],
        "tasks_origins": [[disputed_chain.task], [nothing]],
        "tasks_program": [["0x" + spec.program.hex()], ["0x" + spec.init_program.hex()], [nothing]],
        "tasks_progress": [[disputed_chain.task]],
        "tasks_silences": [[disputed_chain.task], [nothing]],
        "tasks_subscribeTimeline": [[disputed_chain.task], [nothing]],
        "tasks_score": [[disputed_chain.task], [nothing]],
        "tasks_timeline": [[disputed_chain.task, 100]],
        "workers_earnings": [[one, 100] for one in people],
        "workers_get": [[one] for one in people],
        "workers_list": [[], ["solver"]],
        "workers_standing": [[one] for one in people],
    }


@pytest.mark.extended
def test_every_method_answers_in_the_shape_that_it_declares(disputed_chain: DisputedTaskChain) -> None:
    asked = parameters(disputed_chain)
    for name, method in TABLE.methods.items():
        if method.ends or method.notification:
            continue
        for params in asked.get(name, [[]]):
            answer = ask(disputed_chain.view, name, *params)
            assert "result" in answer or UNANSWERED.get(name, "?") in answer["error"]["message"], (name, answer)


def test_every_subscription_notifies_in_the_shape_that_it_declares(disputed_chain: DisputedTaskChain) -> None:
    asked = parameters(disputed_chain)
    for name, method in TABLE.methods.items():
        if not method.notification:
            continue
        for params in asked.get(name, [[]]):
            arguments = [kind.parse(value) for kind, value in zip(method.parameters.values(), params, strict=True)]
            results = method.handler(disputed_chain.view, *arguments).poll(disputed_chain.view)
            assert results, name
            for result in results:
                require_answer(name, json.loads(json.dumps(result)), notified=True)


def test_response_schemas_reject_wrong_and_extra_fields(disputed_chain: DisputedTaskChain) -> None:
    assert all(each["result"]["schema"] for each in document()["methods"])
    shown = disputed_chain.result("disputes_get", 0)
    for name in ("claim", "moves", "levels", "leaf", "verdict", "payments"):
        with pytest.raises(jsonschema.ValidationError):
            require_answer("disputes_get", {**shown, name: "?"})
    with pytest.raises(jsonschema.ValidationError):
        require_answer("disputes_get", {**shown, "more": 1})


def test_the_document_has_no_dangling_references() -> None:
    held = set(document()["components"]["schemas"])
    text = json.dumps(document())
    named = {part.split('"')[0] for part in text.split("#/components/schemas/")[1:]}
    assert named <= held
    assert held <= named
    for schema in document()["components"]["schemas"].values():
        jsonschema.Draft7Validator.check_schema(schema)
