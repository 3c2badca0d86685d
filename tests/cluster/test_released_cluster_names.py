"""The released names that need Dask still import. tests/test_moved.py checks the others."""

import pytest

from tests.compat.released_names import NEED_DASK, list_lost_names


@pytest.mark.extended
def test_modules_of_0_4_0_that_need_dask_have_all_their_names() -> None:
    assert not list_lost_names("0.4.0", only=NEED_DASK)
