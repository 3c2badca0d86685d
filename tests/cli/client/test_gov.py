"""``solvent gov`` on a running development chain: readable output, and one-line errors."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from solvent.cli.client.gov_output import Clock, print_motion, print_voter
from solvent.client import Client
from solvent.runtime.crypto import to_ss58
from solvent.runtime.governance_parameters import DEV_GOVERNANCE
from solvent.runtime.pallets import democracy
from solvent.runtime.releases.versions import draft_version
from tests.cli.sent import count_sent
from tests.runtime.pallets.governance.referendum_history import ReferendumHistory
from tests.support.chain import account
from tests.support.node import dev_process, poll_head, solvent

ALICE = ("--from", "//Alice")


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with dev_process("--tmp", "--quiet", "--block-time", "0.3") as (_, address):
        with Client(address) as client:
            poll_head(client, 1)  # governance starts with the first block
        yield address


def gov(url: str, *arguments: str) -> str:
    done = solvent("gov", *arguments, "--url", url)
    assert done.returncode == 0, done.stderr
    return done.stdout


def read(url: str, *arguments: str) -> Any:
    return json.loads(gov(url, *arguments, "--json"))


def until(url: str, status: str) -> None:
    """Wait until the first referendum has that status."""
    with Client(url) as client, client.subscribe("chain_subscribeNewHeads") as heads:
        for _ in heads:
            found = client.read(democracy.REFERENDA, 0)
            if found is not None and found.status == status:
                return


@pytest.mark.slow
def test_a_newcomer_lowers_a_fee_and_gets_the_tokens_back(url: str) -> None:
    output = gov(url, "propose", "set", "fees.base=0.00005", *ALICE)
    assert "fees.base (what every extrinsic costs): 0.0001 SOLV -> 0.00005 SOLV" in output
    until(url, "voting")
    assert "100 SOLV for referendum 0: unlocks in" in gov(url, "vote", "0", "yes", "100", "--from", "//Bob")
    assert "would pass" in gov(url, "show", "0")
    until(url, "enacted")
    assert re.search(r"fees\.base +0\.00005 SOLV", gov(url, "parameters"))
    assert "enacted" in gov(url, "show", "0")


@pytest.mark.extended
def test_the_council_and_the_treasury_are_shown(url: str) -> None:
    assert "10 SOLV for the council candidacy" in gov(url, "submit-candidacy", *ALICE)
    gov(url, "vote-council", "--amount", "5", "//Alice", *ALICE)
    assert "5 SOLV" in gov(url, "council")
    output = gov(url, "propose", "pay", "50", "--to", "//Bob", "--for", "[/work]", *ALICE)
    assert "The treasury has only" in output
    assert re.search(r"solvent gov second \d", output)
    assert "for: [/work]" in gov(url, "status")
    asked = gov(url, "request-payment", "50", "--for", "a [/faster]\x1b\nkernel", "--installments", "3", *ALICE)
    assert "solvent gov approve 0" in asked
    assert "bond of 2.5 SOLV" in asked
    assert "For a referendum instead: solvent gov withdraw 0" in asked
    assert r"a [/faster]\u001b\nkernel" in gov(url, "treasury"), "what people write stays one line of text"
    parts = read(url, "treasury")["payments"][0]["pay"]["parts"]
    assert sum(int(part["amount"]) for part in parts) == 50 * 10**9


@pytest.mark.extended
def test_motions_and_locks_are_described_in_words(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    client = Mock(call=ReferendumHistory(tmp_path).result, read=lambda _: DEV_GOVERNANCE)
    (motion, *_) = client.call("governance_council")["motions"]
    (payment, *_) = client.call("governance_treasury")["payments"]
    print_motion(client, {**motion, "decision": None, "action": "RejectPayment", "request": payment["number"]})
    print_voter(client, client.call("governance_voter", to_ss58(account("//Solver"))))
    output = capsys.readouterr().out
    assert re.search(
        rf"to reject payment {payment['number']}, \d+ SOLV to \w+ for: {payment['pay']['purpose']}", output
    )
    assert re.search(r"unlocks \d+ \w+ after solvent gov undelegate", output)


@pytest.mark.parametrize(("height", "words"), [(0, "has no block yet"), (1, "runtime version 1")])
def test_a_chain_without_governance_says_why(height: int, words: str, capsys: pytest.CaptureFixture[str]) -> None:
    client = Mock()
    client.call.return_value = {"isPossible": False}
    client.head.return_value.number = height
    with pytest.raises(SystemExit):
        Clock(client)
    assert words in " ".join(capsys.readouterr().err.split())


@pytest.mark.extended
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("propose", "set", "fees.base=50", *ALICE), "0.000001 to 0.1"),
        (("propose", "set", "block.weight_limit=0", *ALICE), "cannot change 'block.weight_limit'"),
        (("propose", "set", "governance.seats=many", *ALICE), "integer, not 'many'"),
        (("propose", "set", "governance.seats=5", "fees.base=0.00002", *ALICE), "not fees and governance"),
        (("propose", "upgrade", "9", *ALICE), f"next version is {draft_version() + 1}"),
        (("propose", "cancel", "99", *ALICE), "referendum 99 is unknown"),
        (("vote-council", "//Bob", *ALICE), "solvent gov vote-council --amount 100"),
        (("show", "99"), "there is no referendum 99"),
    ],
)
def test_an_impossible_request_is_reported_before_anything_is_sent(
    url: str, arguments: tuple[str, ...], message: str
) -> None:
    sent = count_sent(url, "//Alice")
    done = solvent("gov", *arguments, "--url", url)
    assert count_sent(url, "//Alice") == sent
    assert done.returncode == 1
    assert message in done.stderr
    assert done.stderr.count("\n") == 1
