"""A script that is interrupted, and started again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from solvent.ml.submitter.train_call import model_origin
from solvent.ml.submitter.train_call.call import PaidCall
from solvent.ml.submitter.train_call.reuse import named_seeds


def restart_process() -> None:
    """Forget what `solvent.train` remembers only while a process lives."""
    model_origin._EVER_LOADED.clear()
    named_seeds._HELD.clear()


@contextmanager
def crashing_before_load(earlier_loads: int = 0) -> Iterator[None]:
    """End the block, and its process, when a task is paid and not yet loaded. So many other tasks are loaded first."""
    load = PaidCall.load
    allowed = iter(range(earlier_loads))

    def load_or_crash(*arguments: Any) -> None:
        if next(allowed, None) is None:
            raise KeyboardInterrupt
        load(*arguments)

    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(PaidCall, "load", load_or_crash)
        with pytest.raises((KeyboardInterrupt, SystemExit)):  # Lightning exits on an interrupt
            yield
    restart_process()
