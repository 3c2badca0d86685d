"""Invariants are checked again whenever anything has changed that they read."""

from __future__ import annotations

import pytest

from solvent.runtime.pallet import InvariantBroken
from solvent.runtime.pallets import balances, system
from tests.support.chain import TestChain, account


def write_account(state):
    balances.ACCOUNTS.put(state, account("//Nobody"), balances.Account(10**9, 0))


def delete_account(state):
    balances.ACCOUNTS.delete(state, account("//Bob"))


def write_first_hold(state):
    balances.HOLDS.put(state, (account("//Bob"), b"x"), 1)


def write_issuance(state):
    balances.ISSUANCE.put(state, 1)


@pytest.mark.parametrize("damage", [write_account, delete_account, write_first_hold, write_issuance])
def test_an_invariant_that_has_held_is_broken_until_its_storage_is_mended(damage) -> None:
    chain = TestChain()
    chain.skip(2)
    intact, state = dict(chain.backend.entries), chain.state
    damage(state)
    chain.backend.apply(state.changes())
    for _ in range(2):
        with pytest.raises(InvariantBroken):
            chain.check()
    chain.backend.entries = intact
    chain.check()


def test_an_invariant_is_not_checked_again_while_its_storage_is_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    seen = []
    monkeypatch.setattr(system.PALLET, "checks", [lambda state: seen.append(system.nonce(state, account("//Bob")))])
    chain = TestChain()
    chain.skip(2)
    chain.submit("//Bob", balances.Transfer(account("//Alice"), 5))
    assert seen == [0, 1]
