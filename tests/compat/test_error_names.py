"""The exceptions that were renamed keep their released names."""

from __future__ import annotations

import pytest

from solvent import errors as client_errors
from solvent.ml.submitter import errors
from solvent.ml.workers.telemetry.event_log import format_error


@pytest.mark.filterwarnings("error")
def test_a_released_name_is_the_same_class_and_gives_no_warning() -> None:
    assert errors.WrongRequest is errors.InvalidRequest
    assert errors.TooDear is errors.BudgetExceeded
    assert errors.DoesNotFit is errors.IncompatibleStart
    assert errors.TooLarge is errors.TaskTooLarge
    assert client_errors.TooPoor is client_errors.InsufficientBalance


def test_a_worker_logs_an_insufficient_balance_under_its_released_name() -> None:
    assert format_error(client_errors.InsufficientBalance("1 SOLV is missing")) == "TooPoor: 1 SOLV is missing"
    assert format_error(OSError("disk full")) == "OSError: disk full"
