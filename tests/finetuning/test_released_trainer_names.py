"""The released names that need Transformers still import. tests/test_moved.py checks the others."""

import pytest

from tests.compat.released_names import NEED_TRANSFORMERS, find_ineffective_rows, list_lost_names


@pytest.mark.extended
def test_released_modules_that_need_transformers_import_with_their_public_names() -> None:
    assert not list_lost_names(only=NEED_TRANSFORMERS)


@pytest.mark.extended
def test_every_row_that_needs_transformers_takes_effect() -> None:
    assert not list(find_ineffective_rows(only=NEED_TRANSFORMERS))
