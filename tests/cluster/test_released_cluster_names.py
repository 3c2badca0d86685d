"""The released names that need Dask still import. tests/test_moved.py checks the others."""

import pytest

from tests.compat.released_names import NEED_DASK, find_ineffective_rows, list_lost_names


@pytest.mark.extended
def test_released_modules_that_need_dask_import_with_their_public_names() -> None:
    assert not list_lost_names(only=NEED_DASK)


@pytest.mark.extended
def test_every_row_that_needs_dask_takes_effect() -> None:
    assert not list(find_ineffective_rows(only=NEED_DASK))
