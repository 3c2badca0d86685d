"""On a network, a referendum and a council need a twentieth of all tokens behind them."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.rpc.views.votes import render_referendum
from solvent.runtime.pallets import balances, council, democracy, system
from solvent.runtime.pallets.governance import Change
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, shorten_periods
from tests.runtime.pallets.staking.network import Network
from tests.support.chain import TestChain, account


@pytest.fixture
def network() -> Network:
    chain = Network()
    shorten_periods(chain, voting_blocks=8)
    return chain


def run_until(network, condition):
    for _ in range(40):
        if condition():
            return
        network.author()
    raise AssertionError("nothing happened")


def open_referendum(network):
    number = democracy.REFERENDUM_COUNT.get(network.state)
    network.submit("//Dave", democracy.Propose(LOWER_FEE, 10 * TOKEN))
    run_until(network, lambda: number in democracy.RUNNING.get(network.state))
    return number


def is_carried(network, number):
    """Let the vote end. The node's forecast must have been its result."""
    forecast = render_referendum(network.state, number, democracy.REFERENDA.get(network.state, number))["carried"]
    run_until(network, lambda: number not in democracy.RUNNING.get(network.state))
    result = democracy.REFERENDA.get(network.state, number).status in democracy.CARRIED
    assert forecast == result
    return result


def twentieth(network):
    return balances.ISSUANCE.get(network.state) // 20


@pytest.mark.parametrize(("margin", "conviction", "passes"), [(-TOKEN, 6, False), (TOKEN, 0, True)])
def test_a_referendum_needs_its_quorum_in_tokens_whatever_their_conviction(network, margin, conviction, passes):
    number = open_referendum(network)
    network.submit("//Eve", democracy.Vote(number, True, conviction, twentieth(network) + margin))
    assert is_carried(network, number) == passes


def test_no_votes_do_not_count_towards_the_quorum(network):
    number = open_referendum(network)
    network.submit("//Eve", democracy.Vote(number, True, 6, twentieth(network) - TOKEN))
    network.submit("//Dave", democracy.Vote(number, False, 0, 1_000 * TOKEN))
    assert not is_carried(network, number)


def test_a_unanimous_councils_referendum_needs_the_quorum_too(network):
    members = ("//Bob", "//Dave", "//Eve")
    network.author(*((suri, council.Stand()) for suri in members))
    network.submit("//Ferdie", council.Elect(tuple(map(account, members)), 900_000 * TOKEN))
    run_until(network, lambda: len(council.MEMBERS.get(network.state)) == 3)
    network.submit("//Bob", council.Move(council.PutToVote(LOWER_FEE, False)))
    network.author(*((suri, council.Speak(0, True)) for suri in members[1:]))
    assert democracy.REFERENDA.get(network.state, 0).threshold == democracy.OBJECT
    assert not is_carried(network, 0)


@pytest.mark.extended
def test_a_referendum_that_is_open_at_the_upgrade_keeps_its_rule():
    with PalletMarket(Rules.of(7), "testnet", {"//Stranger": 100 * TOKEN, "//Bank": 10_000 * TOKEN}) as market:

        def vote_alone(number, fee):
            decision = democracy.SetParameters("fees", (Change("base", fee),))
            assert market.step([("//Stranger", democracy.Propose(decision, 10 * TOKEN))])[0].ok
            market.run(lambda: number in democracy.RUNNING.get(market.state))
            assert market.step([("//Stranger", democracy.Vote(number, True, 0, TOKEN))])[0].ok

        def await_result(number):
            market.run(lambda: number not in democracy.RUNNING.get(market.state))
            return democracy.REFERENDA.get(market.state, number).status

        vote_alone(0, 50_000)
        market.upgrade(Rules.of(system.RULES_VERSION))
        assert await_result(0) in democracy.CARRIED
        vote_alone(1, 60_000)
        assert await_result(1) == democracy.ReferendumStatus.REJECTED


def test_a_majority_of_the_seats_needs_the_quorum_together(network):
    least = council.least_support(network.state)
    assert 2 * least == pytest.approx(twentieth(network), abs=2)
    for suri, support in (("//Dave", least - TOKEN), ("//Eve", least + TOKEN)):
        network.author((suri, council.Stand()))
        network.submit(suri, council.Elect((account(suri),), support))
    run_until(network, lambda: council.MEMBERS.get(network.state))
    assert council.MEMBERS.get(network.state) == (account("//Eve"),)
    assert council.RUNNERS_UP.get(network.state) == ()


def test_a_development_chain_has_no_quorum():
    state = TestChain().state
    assert democracy.quorum_of(state, 0, balances.ISSUANCE.get(state)) == council.least_support(state) == 0
