"""Verifying folders from the tests' chains, whose keys are public, whose clocks are simulated, and whose tasks may be
private. `tests/solvent/certificates/test_objections.py` has the verdicts without these acceptances."""

from __future__ import annotations

from functools import partial

from solvent.certificates import verify_folder

ACCEPTED = ("development", "old-block", "unaudited")
ACCEPTING = tuple(word for name in ACCEPTED for word in ("--accept", name))
verify_accepting = partial(verify_folder, accept=ACCEPTED)
