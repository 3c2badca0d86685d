"""Workers on runtime versions 1 and 2, for tests that need the states which such chains have stored."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.ml.workers import registration, verifier
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import system
from solvent.runtime.pallets.workers.consent import CONSENT_SINCE


def omit_later_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let workers leave out what those runtimes lack, until their chain has upgraded."""

    def omit_before(version: int, module: Any, name: str) -> None:
        function = getattr(module, name)

        def call(session: Session, *arguments: Any) -> Any:
            return function(session, *arguments) if session.chain.read(system.RUNTIME_VERSION) >= version else ()

        monkeypatch.setattr(module, name, call)

    omit_before(2, registration, "declare_rules")
    omit_before(2, registration, "_limits_to_state")
    omit_before(CONSENT_SINCE, registration, "_state_terms")
    # Terms that are never stated would look as if another copy kept removing them.
    monkeypatch.setattr("solvent.ml.workers.service.second_copy.CopyWatch.is_foreign", lambda *_: False)
    omit_before(CONSENT_SINCE, verifier, "are_demands_too_expensive")
