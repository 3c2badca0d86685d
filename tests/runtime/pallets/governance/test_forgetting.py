"""What was decided and paid can be read for a year, and then the chain forgets it."""

from __future__ import annotations

import pytest

from solvent.runtime.pallets import democracy, payments
from solvent.runtime.pallets.democracy import forgetting
from solvent.runtime.pallets.payments import Part, Pay
from solvent.runtime.parameters import TOKEN
from tests.runtime.pallets.governance.town import LOWER_FEE, Town
from tests.support.chain import account

KEPT = 40


@pytest.fixture
def town(monkeypatch: pytest.MonkeyPatch) -> Town:
    for module in (forgetting, payments):
        monkeypatch.setattr(module, "KEPT", KEPT)
    return Town()


def test_a_referendum_is_forgotten_when_nobody_needs_it_any_more(town: Town) -> None:
    number = town.put_to_vote(LOWER_FEE)
    town.vote("//Bob", 10, conviction=1, number=number)
    ended = town.until(democracy.storage.ReferendumEnacted)
    assert ended.referendum == number
    over = forgetting.kept_until(town.referendum(number))
    town.skip(over - town.clock - 1)
    assert town.referendum(number).status == "enacted"
    town.skip(2)
    assert list(democracy.REFERENDA.keys(town.state)) == []
    town.submit("//Bob", democracy.Unlock())
    assert democracy.VOTERS.get(town.state, account("//Bob")) is None


def test_a_payment_is_forgotten_when_all_its_parts_are_paid(town: Town) -> None:
    town.submit("//Alice", payments.balances.Transfer(payments.treasury.ACCOUNT, 100 * TOKEN))
    number = town.put_to_vote(Pay(account("//Bob"), (Part(TOKEN, 1), Part(TOKEN, 20)), "a bridge"))
    town.vote("//Charlie", 10, number=number)
    town.until(payments.PartPaid)
    town.until(payments.PartPaid)
    town.skip(KEPT - 2)
    assert len(list(payments.PAYMENTS.keys(town.state))) == 1
    town.skip(3)
    assert list(payments.PAYMENTS.keys(town.state)) == []
