"""Validators are paid half of the protocol's share of task fees, by the blocks that they have authored."""

from __future__ import annotations

import json
from collections import Counter
from functools import reduce
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from solvent.bench.market.economics import validator_pay
from solvent.cli.client import validator
from solvent.rpc.index import income
from solvent.runtime.block import slot_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import balances, session, staking, system, tasks, treasury, workers
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from tests.rpc.market_chains import LedgerChain
from tests.rpc.view import View, ask
from tests.runtime.market.market import BOND, PEOPLE, SHORT, SOLVERS, SPEC, VERIFIERS, Market
from tests.runtime.pallets.staking.network import STAKES, Network, key_of
from tests.support.chain import TestChain, account

EPOCH = 120


class ValidatorPayMarket(Market, Network):
    """Three validators, of which Charlie misses every other slot of its own. One task settles in the first session."""

    def __init__(self) -> None:
        self.stakes, self.skip_slots, self.lag, self.seen = STAKES, 0, 1, list[Any]()
        self.spec, self.task = SPEC, tasks.compute_task_id(SPEC)
        parameters = {"market": SHORT, "consensus": {"epoch_slots": EPOCH, "beacon_outputs": 1}}
        TestChain.__init__(self, dict.fromkeys(PEOPLE, 1_000 * TOKEN), parameters)
        self.author(
            *[(suri, workers.Register("solver", BOND, 400_000, 8)) for suri in SOLVERS[:2]],
            *[(suri, workers.Register("verifier", BOND, 400_000, 8)) for suri in VERIFIERS[:3]],
        )
        self.to_auditing()
        for verifier in self.auditors("drawn"):
            self.accept_audit(verifier)
        while self.auditors("accepted"):
            self.skip(1)
        self.author(*[(verifier, self.verdict(verifier)) for verifier in self.auditors("opened")])
        while self.auditors("sealed"):
            self.skip(1)
        self.author(*[(verifier, self.witness_to_open(verifier)) for verifier in self.auditors("called")])
        self.until("settled")
        assert self.session.index == 0

    def finish_block(self, ctx: Context, author: str = "//Alice") -> Any:
        receipts = super().finish_block(ctx, author)
        self.seen += self.events()
        self.skip_slots = int(self.slot % 6 == 2)
        return receipts

    def paid(self, *roles: str) -> int:
        return sum(one.amount for one in self.record.payments if one.role in roles)

    def end_session(self) -> None:
        self.skip_slots = EPOCH
        self.author()


def test_a_played_task_pays_validators_by_their_blocks_what_the_benchmark_computes() -> None:
    chain = ValidatorPayMarket()
    fee, share = chain.paid(*workers.ROLES), chain.paid(tasks.PaymentRole.TREASURY)
    blocks = Counter(slot_of(block.header.digest).author for block in chain.blocks)
    assert blocks[key_of("//Charlie")] < blocks[key_of("//Bob")]
    before = {suri: balances.free(chain.state, account(suri)) for suri in STAKES}
    kept = balances.spendable(chain.state, treasury.ACCOUNT)
    treasury_income = reduce(income.count, chain.seen, income.EMPTY)
    assert (treasury_income.tasks, treasury_income.fees + treasury_income.tasks) == (share - share // 2, kept)

    chain.end_session()
    earned = {suri: balances.free(chain.state, account(suri)) - before[suri] for suri in STAKES}
    assert earned == {suri: share // 2 * blocks[key_of(suri)] // blocks.total() for suri in STAKES}
    assert min(earned.values()) > 0
    assert balances.spendable(chain.state, treasury.ACCOUNT) == kept
    remainder = balances.held(chain.state, treasury.ACCOUNT, staking.REWARD_REASON)
    assert remainder < len(STAKES)
    for level in validator_pay.run(task_fee=fee).figures["levels"]:
        count = validator_pay.DAYS * level["tasks_per_day"]
        assert level["validators_units"] == count * (sum(earned.values()) + remainder)
        assert level["treasury_units"] == count * treasury_income.tasks

    for suri in STAKES:
        fees = (one for one in chain.seen if isinstance(one, treasury.FeesDistributed) and one.author == account(suri))
        recorded = staking.earnings_of(chain.state, account(suri))
        assert (recorded.task_fees, recorded.transaction_fees) == (earned[suri], sum(one.author_amount for one in fees))


def test_with_one_author_the_treasury_keeps_the_whole_share() -> None:
    market = Market()
    market.to_settled()
    assert balances.account(market.state, treasury.ACCOUNT).held == 0
    assert not list(staking.EARNINGS.keys(market.state))


def with_reward(tokens: int) -> Network:
    """A network on which Bob, Charlie and Alice have authored one block each, and a reward waits."""
    network = Network()
    network.submit("//Dave", balances.Transfer(treasury.ACCOUNT, 2 * tokens * TOKEN))
    network.skip(2)
    ctx = Context(network.state, network.number, 0, bytes(32), bytes(32))
    staking.reserve_reward(ctx, 2 * tokens * TOKEN)
    network.backend.apply(ctx.state.changes())
    return network


def test_a_session_pays_its_own_authors_once() -> None:
    network = with_reward(9)
    network.author()
    assert network.events(session.SessionStarted)
    network.next_session(2)
    assert [staking.earnings_of(network.state, account(suri)).task_fees for suri in STAKES] == [3 * TOKEN] * 3
    assert sum(staking.earnings_of(network.state, account(suri)).blocks for suri in STAKES) == system.NUMBER.get(
        network.state
    )


def test_a_validator_sees_its_earnings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    network, view, client = with_reward(9), View(LedgerChain(), tmp_path), MagicMock()
    monkeypatch.setattr(view.ledger, "state", lambda *_: State(network.backend))
    client().__enter__().call = lambda *call: ask(view, *call)["result"]
    monkeypatch.setattr(validator, "Client", client)

    def earnings(suri: str, *options: str) -> Any:
        return CliRunner().invoke(validator.command, ["earnings", to_ss58(account(suri)), *options])

    shown = {"blocks": 1, "taskFees": "0", "transactionFees": "0", "unpaidBlocks": 1, "pending": str(3 * TOKEN)}
    assert json.loads(earnings("//Charlie", "--json").output) == shown
    network.author()
    assert "Task fees         3 SOLV" in earnings("//Charlie").output
    assert "no earnings are recorded" in earnings("//Dave").output


def test_the_node_reference_has_the_benchmarks_table() -> None:
    page = (Path(__file__).parents[4] / "docs/reference/nodes.md").read_text()
    for row in validator_pay.run().tables[0].rows:
        assert f"| {' | '.join(row)} |" in page
