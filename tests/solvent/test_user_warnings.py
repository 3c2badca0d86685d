"""A warning names the line that called into Solvent."""

from typing import Any

import pytest

MODULE = """
from contextlib import contextmanager
from solvent.text.user_warnings import warn_user

@contextmanager
def decorator():
    yield

@decorator()
def descend(depth):
    return descend(depth - 1) if depth else warn_user("careful", RuntimeWarning)
"""


@pytest.mark.parametrize("depth", [0, 5])
@pytest.mark.parametrize(("module", "is_own"), [("solvent.ml.example", True), ("solvent_experiments", False)])
def test_only_the_frames_of_solvent_are_skipped(module: str, is_own: bool, depth: int) -> None:
    names: dict[str, Any] = {"__name__": module}
    exec(compile(MODULE, "example.py", "exec"), names)
    with pytest.warns(RuntimeWarning, match="careful") as caught:
        names["descend"](depth)
    assert [warning.filename for warning in caught] == [__file__ if is_own else "example.py"]
