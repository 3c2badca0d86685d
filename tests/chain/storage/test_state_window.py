"""A database keeps its past states when it is opened without a chosen window."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.chain.storage.state_window import remember_window, restore_window
from solvent.chain.storage.store import Store
from tests.support.ledger import DevChain

DEFAULT = 4


def reopen(store: Store) -> Store:
    reopened = Store(store.database, DEFAULT)
    restore_window(reopened)
    return reopened


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(("earlier", "expected"), [(None, None), (6, 6), (DEFAULT, DEFAULT), (2, DEFAULT)])
def test_the_default_window_never_narrows_an_earlier_one(
    tmp_path: Path, is_recorded: bool, earlier: int | None, expected: int | None
) -> None:
    with DevChain(tmp_path) as chain:
        store = chain.ledger.store
        store.window = earlier
        if is_recorded:
            remember_window(store)
        for _ in range(9):
            chain.seal()
        assert reopen(store).window == expected


def test_a_chosen_window_ends_an_archive(tmp_path: Path) -> None:
    with DevChain(tmp_path) as chain:
        store = chain.ledger.store
        store.window = None
        remember_window(store)
        for _ in range(9):
            chain.seal()
        remember_window(Store(store.database, DEFAULT))
        assert reopen(store).window == DEFAULT
