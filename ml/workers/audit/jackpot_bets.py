"""A whistleblower's bets on witnesses: commit in the challenge window, and reveal after it."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from solvent.ml.workers.audit.commit_reveal import require_bond
from solvent.ml.workers.audit.replaying import Replayer, find_difference
from solvent.ml.workers.audit.witnesses import secret_of
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.service.agenda import do_first
from solvent.ml.workers.service.jobs import Work
from solvent.ml.workers.service.session import Session
from solvent.runtime.pallets import jackpot, proofs, system
from solvent.runtime.pallets.jackpot import ROUNDS, Round, RoundKey
from solvent.runtime.pallets.jackpot.calls import compute_fee
from solvent.runtime.pallets.proofs import Audit, Board
from solvent.runtime.pallets.proofs.storage import PASSED, REVEALING, WINDOW
from solvent.runtime.pallets.tasks import Task

CHEAP_BETS = 4
"""The first bets on an audit cost about as much as a transaction, and are made however small the task is."""


class Bettor:
    """A bettor on witnesses. It is stateless: salts derive from the key, and replays are cached."""

    def __init__(self, session: Session, auditor: Replayer) -> None:
        self.session = session
        self.auditor = auditor

    def act(self, proved: ProvedTask, board: Board) -> bool:
        """Do what is due about one of the proof's witnesses, and return whether anything was done."""
        duties: list[Work] = []
        for audit, jackpot_round in self._list_rounds(proved.id, board):
            if jackpot_round is None or not self._has_bet(jackpot_round):
                if board.phase == WINDOW:
                    duties.append(partial(self._commit, proved, board, audit, jackpot_round))
            elif board.phase == REVEALING and jackpot_round.exposed:
                duties.append(partial(self._reveal, proved, audit, jackpot_round))
        return do_first(duties)

    def list_bets(self, task_id: bytes, board: Board) -> list[Audit]:
        """Return the audits on which this account has an unrevealed bet."""
        rounds = self._list_rounds(task_id, board)
        return [audit for audit, jackpot_round in rounds if jackpot_round and self._has_bet(jackpot_round)]

    def restore(self, proved: ProvedTask, board: Board) -> bool:
        """Repeat a lost replay behind a bet, and return whether there was one. Raises `StateMissing`."""
        for audit in self.list_bets(proved.id, board):
            if not self.auditor.has_witness(proved, audit):
                self._roots(proved, audit)
                return True
        return False

    def _list_rounds(self, task_id: bytes, board: Board) -> Iterator[tuple[Audit, Round | None]]:
        for audit_index, audit in enumerate(board.audits):
            if audit.status == PASSED and not audit.proven:
                yield audit, self.session.chain.read(ROUNDS, RoundKey(task_id, board.attempt, audit_index))

    def _has_bet(self, jackpot_round: Round) -> bool:
        return any(bet.account == self.session.account for bet in jackpot_round.sealed)

    def _roots(self, proved: ProvedTask, audit: Audit) -> tuple[bytes, ...]:
        return self.auditor.roots(proved, self.auditor.list_checked(proved, audit))

    def _commit(self, proved: ProvedTask, board: Board, audit: Audit, jackpot_round: Round | None) -> bool:
        """Bet on this worker's witness if it differs from the one that the verifier shows, or stands by after a forced
        error, unless the window is over."""
        witness = proofs.witness_root(audit.verifier, self._roots(proved, audit))
        claimed = audit.witness
        if jackpot_round is not None and jackpot_round.exposed:
            claimed = jackpot_round.claim
        if witness == claimed or self.session.clock() >= board.window:
            return False
        if not self._pays(proved.task, audit, jackpot_round):
            return False
        require_bond(self.session, proved.id, audit.gas * proved.spec.price_limit)
        salt = self._salt(proved, audit)
        commitment = jackpot.commitment_of(proved.id, audit.verifier, witness, salt, self.session.account)
        self.session.call("jackpot", jackpot.Commit(proved.id, audit.verifier, commitment))
        self.session.log.event("witness_committed", task=proved.id.hex(), verifier=audit.verifier.hex())
        return True

    def _pays(self, task: Task, audit: Audit, jackpot_round: Round | None) -> bool:
        """Return whether a bet can win its fee back, from its share of the jackpot or of the verifier's stake."""
        earlier_bets = len(jackpot_round.sealed) if jackpot_round is not None else 0
        stake = task.estimate.verifier_lock
        fee = compute_fee(self.session.chain.read(system.PARAMETERS).market.witness_fee, stake, earlier_bets)
        prize = max(audit.jackpot, stake // 2) >> earlier_bets  # halved for each earlier bet
        return earlier_bets < CHEAP_BETS or fee <= prize

    def _reveal(self, proved: ProvedTask, audit: Audit, jackpot_round: Round) -> bool:
        """Open the commitment; name the first leaf that differs, if there is one. It never computes, so it may run
        beside a dispute."""
        if not self.auditor.has_witness(proved, audit):
            return False
        roots = self._roots(proved, audit)
        witness = proofs.witness_root(audit.verifier, roots)
        salt = self._salt(proved, audit)
        leaf = find_difference(roots, jackpot_round.roots) or 0
        self.session.call("jackpot", jackpot.Reveal(proved.id, audit.verifier, witness, salt, leaf))
        agrees = witness == jackpot_round.claim
        self.session.log.event("witness_revealed", task=proved.id.hex(), verifier=audit.verifier.hex(), agrees=agrees)
        return True

    def _salt(self, proved: ProvedTask, audit: Audit) -> bytes:
        return secret_of(self.session, proved.id, proved.proof.attempt, b"bet" + audit.verifier)
