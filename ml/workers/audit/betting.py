"""A whistleblower's bets on witnesses: commit in the challenge window, and reveal after it."""

from __future__ import annotations

from collections.abc import Sequence

from solvent.ml.workers.audit.auditing import Auditor
from solvent.ml.workers.audit.challenging import require_bond
from solvent.ml.workers.audit.witnessing import secret_of
from solvent.ml.workers.common.session import Session, read_options
from solvent.runtime.pallets import jackpot, proofs, system
from solvent.runtime.pallets.jackpot import ROUNDS, Round, RoundKey
from solvent.runtime.pallets.jackpot.calls import compute_fee
from solvent.runtime.pallets.proofs import Audit, Board, Proof
from solvent.runtime.pallets.proofs.storage import PASSED, REVEALING, WINDOW
from solvent.runtime.pallets.tasks import Task

CHEAP_BETS = 4
"""The first bets on an audit cost about as much as a transaction, and are made however small the task is."""


class Bettor:
    """A bettor on witnesses. It is stateless: salts derive from the key, and replays are cached."""

    def __init__(self, session: Session, auditor: Auditor) -> None:
        self.session = session
        self.auditor = auditor

    def act(self, name: bytes, task: Task, board: Board, proof: Proof) -> bool:
        """Do what is due about one of the proof's witnesses, and return whether anything was done."""
        for place, audit in enumerate(board.audits):
            if audit.status != PASSED or audit.proven:
                continue
            found: Round | None = self.session.chain.read(ROUNDS, RoundKey(name, board.attempt, place))
            mine = found is not None and any(one.account == self.session.account for one in found.sealed)
            if board.phase == WINDOW and not mine and self._commit(name, task, board, proof, audit, found):
                return True
            if board.phase == REVEALING and mine and found is not None and found.exposed:
                self._reveal(name, task, proof, audit, found)
                return True
        return False

    def _roots(self, name: bytes, task: Task, proof: Proof, audit: Audit) -> tuple[bytes, ...]:
        checked = proofs.checked_segments(task.spec, read_options(self.session, name), audit)
        return self.auditor.roots(name, task.spec, proof, checked)

    def _commit(self, name: bytes, task: Task, board: Board, proof: Proof, audit: Audit, found: Round | None) -> bool:
        """Bet on this worker's witness if it differs from the one that the verifier shows, or stands by after a forced
        error, unless the window is over."""
        witness = proofs.witness_root(audit.verifier, self._roots(name, task, proof, audit))
        is_shown = witness == (found.claim if found is not None and found.exposed else audit.witness)
        if is_shown or self.session.clock() >= board.window or not self._pays(task, audit, found):
            return False
        require_bond(self.session, name, audit.gas * task.spec.price_limit)
        salt = self._salt(name, proof.attempt, audit)
        hidden = jackpot.commitment_of(name, audit.verifier, witness, salt, self.session.account)
        self.session.call("jackpot", jackpot.Commit(name, audit.verifier, hidden))
        self.session.journal.event("witness_committed", task=name.hex(), verifier=audit.verifier.hex())
        return True

    def _pays(self, task: Task, audit: Audit, found: Round | None) -> bool:
        """Return whether a bet can win its fee back, from its share of the jackpot or of the verifier's stake."""
        taken, stake = len(found.sealed) if found is not None else 0, task.estimate.verifier_lock
        fee = compute_fee(self.session.chain.read(system.PARAMETERS).market.witness_fee, stake, taken)
        return taken < CHEAP_BETS or fee <= max(audit.jackpot, stake // 2) >> taken

    def _reveal(self, name: bytes, task: Task, proof: Proof, audit: Audit, found: Round) -> None:
        """Open the commitment; name the first leaf that differs, if there is one."""
        roots = self._roots(name, task, proof, audit)
        witness = proofs.witness_root(audit.verifier, roots)
        salt = self._salt(name, proof.attempt, audit)
        reveal = jackpot.Reveal(name, audit.verifier, witness, salt, first_difference(roots, found.roots))
        self.session.call("jackpot", reveal)
        agrees = witness == found.claim
        self.session.journal.event("witness_revealed", task=name.hex(), verifier=audit.verifier.hex(), agrees=agrees)

    def _salt(self, name: bytes, attempt: int, audit: Audit) -> bytes:
        return secret_of(self.session, name, attempt, b"bet" + audit.verifier)


def first_difference(own: Sequence[bytes], claimed: Sequence[bytes]) -> int:
    """Return the first index at which two lists of roots differ; 0 if they do not."""
    return next((place for place, (one, other) in enumerate(zip(own, claimed, strict=True)) if one != other), 0)
