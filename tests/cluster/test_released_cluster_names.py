"""The released names that need Dask still import. tests/test_moved.py checks the others."""

import pytest

from tests.compat.released_names import NEED_DASK, list_lost_names
from tests.compat.released_signatures import find_breaks


@pytest.mark.extended
def test_modules_of_0_4_0_that_need_dask_have_all_their_names() -> None:
    assert not list_lost_names("0.4.0", only=NEED_DASK)


@pytest.mark.extended
def test_calls_of_0_4_0_that_need_dask_still_fit() -> None:
    assert not find_breaks("0.4.0", only=NEED_DASK)
