"""The table of runs in ``solvent task list``."""

from __future__ import annotations

import pytest

from solvent.cli.task.list import _print_runs, _run_document
from solvent.ml.submitter.accounting.journal import Journal, StoredPlan
from solvent.runtime.parameters import TOKEN


@pytest.mark.parametrize("has_storage", [False, True])
def test_fees_that_include_refundable_storage_are_shown_as_a_bound(
    capsys: pytest.CaptureFixture[str], has_storage: bool
) -> None:
    journal = Journal("mnist", b"", b"", "", StoredPlan("single", {}), {}, 0, fees=TOKEN, has_storage=has_storage)
    _print_runs([journal], [_run_document(journal, {}, {})])
    assert ("up to 1 SOLV" in capsys.readouterr().out) == has_storage
