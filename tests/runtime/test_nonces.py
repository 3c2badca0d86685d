"""Nonces of closed accounts are pruned, and no extrinsic can be replayed after that."""

from __future__ import annotations

import pytest

from solvent.runtime.pallets import balances, nonces, system
from solvent.runtime.parameters import TOKEN
from tests.support.chain import TestChain, account

ANNA, ALICE = "//Anna", "//Alice"


@pytest.fixture
def chain(monkeypatch: pytest.MonkeyPatch) -> TestChain:
    monkeypatch.setattr(nonces, "REMEMBERED", 5)
    return TestChain(balances={ALICE: 1000 * TOKEN})


def close(chain: TestChain) -> None:
    """Somebody gets money, sends two extrinsics, and gives everything back."""
    chain.submit(ALICE, balances.Transfer(account(ANNA), TOKEN))
    chain.submit(ANNA, system.Remark(b"hello"))
    chain.submit(ANNA, balances.TransferAll(account(ALICE), keep_alive=False))


def test_a_closed_account_leaves_nothing_and_its_nonce_continues_when_it_is_reopened(chain: TestChain) -> None:
    before = system.nonce(chain.state, account(ANNA))
    first = chain.sign(ANNA, system.Remark(b"for ever"), nonce=before)
    close(chain)
    assert system.nonce(chain.state, account(ANNA)) == before + 2, "who comes back soon goes on counting"
    for _ in range(6):
        chain.author()
    assert not system.NONCES.contains(chain.state, account(ANNA))
    for suri in (ANNA, "//Somebody new"):
        chain.submit(ALICE, balances.Transfer(account(suri), TOKEN))
        assert system.nonce(chain.state, account(suri)) == before + 2
    chain.refuse(first, "stale_nonce")
    chain.submit(ANNA, system.Remark(b"again"))


def test_an_account_that_is_opened_again_in_time_keeps_its_nonce(chain: TestChain) -> None:
    close(chain)
    chain.submit(ALICE, balances.Transfer(account(ANNA), TOKEN))
    for _ in range(8):
        chain.author()
    assert system.nonce(chain.state, account(ANNA)) == 2
    assert nonces.FIRST.get(chain.state) == 0


def test_nonces_kept_by_runtime_version_1_are_pruned_too(chain: TestChain) -> None:
    state = chain.state
    system.NONCES.put(state, account("//Gone long ago"), 7)
    nonces.OLD.begin(state)
    chain.backend.apply(state.changes())
    for _ in range(8):
        chain.author()
    assert not system.NONCES.contains(chain.state, account("//Gone long ago"))
    assert system.NONCES.contains(chain.state, account(ALICE)) == (system.nonce(chain.state, account(ALICE)) > 0)
    assert nonces.FIRST.get(chain.state) == 7
