"""Lifetime totals count the same tokens again and again, so the issuance does not bound them. They stop at 2^63 - 1."""

from __future__ import annotations

from typing import Any

from solvent.runtime import crypto
from solvent.runtime.codec import replace
from solvent.runtime.pallets import staking, system, workers
from solvent.runtime.pallets.balances import MAX_ISSUANCE
from solvent.runtime.parameters import TOKEN
from tests.runtime.market.market import Market
from tests.runtime.pallets.staking.network import Network
from tests.support.chain import account


class Rich(Network):
    """A network with one validator, which owns nearly all tokens that can exist."""

    def configure(self, config: dict[str, Any]) -> None:
        super().configure(config)
        config["balances"][crypto.to_ss58(account("//Alice"))] = str(15 * 2**59)


def test_a_validator_that_tips_itself_is_paid_after_its_earnings_reach_the_limit() -> None:
    network = Rich({"//Alice": 4_000 * TOKEN})
    for _ in range(3):
        network.author(network.sign("//Alice", system.Remark(b""), tip=2**62))
    network.next_session()
    assert staking.earnings_of(network.state, account("//Alice")).transaction_fees == MAX_ISSUANCE


def test_a_worker_can_be_fined_after_its_slashes_reach_the_limit() -> None:
    market = Market().to_training()
    state, solver = market.state, market.solver
    workers.WORKERS.put(state, (account(solver), "solver"), replace(market.worker(solver), slashed=MAX_ISSUANCE))
    market.backend.apply(state.changes())
    market.until("pooled")
    assert (market.worker(solver).faults, market.worker(solver).slashed) == (1, MAX_ISSUANCE)


def test_a_validator_can_be_slashed_after_its_slashes_reach_the_limit() -> None:
    network, bob = Network(), account("//Bob")
    network.next_era()
    state = network.state
    before = replace(staking.LEDGERS.get(state, bob), slashed=MAX_ISSUANCE)
    staking.LEDGERS.put(state, bob, before)
    network.backend.apply(state.changes())
    network.submit("//Submitter", network.headers_report("//Bob"))
    assert staking.stake_of(network.state, bob) < before.stake
    assert staking.LEDGERS.get(network.state, bob).slashed == MAX_ISSUANCE
