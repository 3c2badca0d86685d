"""Adversaries that stop responding at one stage of the protocol, or send invalid moves there."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from solvent.client import Outcome
from solvent.ml.adversaries.garbling import garble as garble_move
from solvent.ml.adversaries.strategies import GARBLING, become, falls_silent_at
from solvent.ml.workers.service.session import Session
from solvent.runtime.block import Header
from solvent.runtime.codec import Record
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import disputes

Garble = Callable[[disputes.Play], disputes.Play]


class KeptSilent(SolventError):
    """The adversary deliberately sends nothing at this stage."""


def stage_of(args: Record) -> str:
    """Return a call's name in `strategies.STAGES`. A dispute call is named after its move."""
    name = type(args.move if isinstance(args, disputes.Play) else args).__name__
    return re.sub("(?<!^)(?=[A-Z])", "-", name).lower()


@dataclass(frozen=True, kw_only=True)
class SilentSession(Session):
    """A session that sends no calls of one stage, or only garbled moves."""

    silent_at: str = ""
    garble: Garble | None = None

    def call_all(self, pallet: str, calls: Sequence[Record], anchor: Header | None = None) -> list[Outcome]:
        to_send = [rewritten for args in calls if (rewritten := self._rewrite(args)) is not None]
        if not to_send:
            raise KeptSilent(f"this adversary deliberately skips the stage {self.silent_at}")
        return super().call_all(pallet, to_send, anchor)

    def _rewrite(self, args: Record) -> Record | None:
        if stage_of(args) != self.silent_at:
            return args
        return self.garble(args) if self.garble and isinstance(args, disputes.Play) else None


def fall_silent(session: Session, stage: str, garble: Garble | None = None) -> None:
    """Make a session hold back its calls at one of `strategies.STAGES`, or ``garble`` its moves there."""
    become(session, SilentSession)
    vars(session).update(silent_at=stage, garble=garble)  # it is frozen


def with_silence(session: Session, role: str, strategy: str, stage: str = "") -> Session:
    """Return the session, made silent at ``stage``, or else at its strategy's default stage, if it has one."""
    if stage := falls_silent_at(role, strategy, stage):
        fall_silent(session, stage, garble_move if strategy == GARBLING else None)
    return session
