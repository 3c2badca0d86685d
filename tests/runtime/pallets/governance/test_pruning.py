"""Ended referenda and payments can be read for a year, and are then pruned."""

from __future__ import annotations

import pytest

from solvent.runtime.pallets import democracy, payments
from solvent.runtime.pallets.democracy import pruning
from solvent.runtime.pallets.payments import Part, Pay
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, GovernanceChain
from tests.support.chain import account

KEPT = 40


@pytest.fixture
def chain(monkeypatch: pytest.MonkeyPatch) -> GovernanceChain:
    for module in (pruning, payments):
        monkeypatch.setattr(module, "KEPT", KEPT)
    return GovernanceChain()


def test_a_referendum_is_pruned_when_nobody_needs_it_any_more(chain: GovernanceChain) -> None:
    number = chain.put_to_vote(LOWER_FEE)
    chain.vote("//Bob", 10, conviction=1, number=number)
    ended = chain.until(democracy.storage.ReferendumEnacted)
    assert ended.referendum == number
    over = pruning.kept_until(chain.referendum(number))
    chain.skip(over - chain.clock - 1)
    assert chain.referendum(number).status == "enacted"
    chain.skip(2)
    assert list(democracy.REFERENDA.keys(chain.state)) == []
    chain.submit("//Bob", democracy.Unlock())
    assert democracy.VOTERS.get(chain.state, account("//Bob")) is None


def test_a_payment_is_pruned_when_all_its_instalments_are_paid(chain: GovernanceChain) -> None:
    chain.submit("//Alice", payments.balances.Transfer(payments.treasury.ACCOUNT, 100 * TOKEN))
    number = chain.put_to_vote(Pay(account("//Bob"), (Part(TOKEN, 1), Part(TOKEN, 20)), "a bridge"))
    chain.vote("//Charlie", 10, number=number)
    chain.until(payments.PartPaid)
    chain.until(payments.PartPaid)
    chain.skip(KEPT - 2)
    assert len(list(payments.PAYMENTS.keys(chain.state))) == 1
    chain.skip(3)
    assert list(payments.PAYMENTS.keys(chain.state)) == []
