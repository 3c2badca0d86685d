"""The exploit search's check of what an estimate promised, and of the pool that the chain recorded.

An estimate says that a false segment is caught with some probability, and that its solver then loses its stake. A
cheat that is not caught in one game proves nothing, so the statements are tested apart: the loss in every game, the
probability over many (`draws`), and by arithmetic that the two deter the stated value.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from solvent.bench.market.profit.draws import Draw
from solvent.bench.market.profit.findings import ESCAPED, KEEPS_STAKE, NARROW, SLACK, UNDETERRED, UNRECORDED, Fault
from solvent.bench.market.profit.world import WEEK_SINCE, Promise, World
from solvent.runtime.pallets import proofs, tasks, workers

MIN_CHANCE = 1e-3
"""Stands for a stated chance of 0, whose first failure would otherwise be infinite evidence."""


class FalseProof(NamedTuple):
    """A member's proof of an honest task, with at least one false segment."""

    task: bytes
    solver: bytes


class PromiseCheck:
    """Follows the honest submitter's tasks through one game. Mutable."""

    def __init__(self, world: World, falsifies: bool) -> None:
        self.world = world
        self.market = world.market
        self.falsifies = falsifies
        """Whether the members' proofs are false."""
        self.faults: list[Fault] = []
        self.draws: list[Draw] = []
        self._unaudited: set[FalseProof] = set()
        self._caught: set[FalseProof] = set()
        self._drawn: set[bytes] = set()
        self._pools: dict[bytes, proofs.DrawnPool | None] = {}
        """Task -> the chain's record after its last draw. The chain deletes that of a void proof."""

    def observe(self, event: Any, is_honest: bool, colluding: int) -> None:
        """Note an event about a task, which ``is_honest`` or the coalition's. Members have bonded at most
        ``colluding`` units as verifiers."""
        kind = type(event).__name__
        if kind in ("ProofRegistered", "VerifierDrawn"):
            self._pools[event.task] = proofs.POOLS.get(self.market.state, event.task)
        if kind == "VerifierDrawn" and event.task not in self._drawn:
            self._drawn.add(event.task)
            self._note_first_verifier(event, is_honest, colluding)
        if not is_honest or not self.falsifies:
            return
        if kind == "ProofRegistered" and event.solver in self.world.accounts:
            self._unaudited.add(FalseProof(event.task, event.solver))
            self._note_odds(event.task)
        elif kind == "WindowOpened":
            self._note_audits(FalseProof(event.task, self.market.task(event.task).solver), True, colluding)
        elif kind in ("ClaimRefuted", "StateWithheld") and not self._is_undelivered_model(event):
            solver = getattr(event, "solver", None) or self.market.task(event.task).solver
            self._caught.add(FalseProof(event.task, solver))
        elif kind == "ProofVoided" and event.solver in self.world.accounts:
            self._note_audits(FalseProof(event.task, event.solver), False, colluding)
            self._note_loss(event)

    def _is_undelivered_model(self, event: Any) -> bool:
        """Return whether a proof fails only because its model never came. Nobody has audited it, so it costs a fine."""
        is_model = event.segment == tasks.segment_count(self.market.task(event.task).spec)
        return is_model and self._pools.get(event.task) is None and self.world.rules.version >= WEEK_SINCE

    def _note_odds(self, task: bytes) -> None:
        """Check that a single false segment loses on average by the estimate's own odds, if it is worth as much as the
        estimate says is deterred. The solver can win back half of its stake."""
        promise = self.get_promise(task)
        if not promise.stake or not promise.detection:  # the estimate warns that it guarantees nothing
            return
        record = self.market.task(task)
        pay = record.estimate.gas * record.price
        saved = pay // (tasks.segment_count(record.spec) - 1)
        risked = int(promise.detection * (pay + promise.stake // 2))
        gain = saved + promise.deterred - risked
        if gain > SLACK:
            self.faults.append(Fault(UNDETERRED, "solver", gain))

    def get_promise(self, task: bytes) -> Promise:
        """Return what the honest submitter's estimate said of a task."""
        return self.world.promises[task]

    def _note_first_verifier(self, event: Any, is_honest: bool, colluding: int) -> None:
        """Compare a task's first draw with the pool that its estimate showed, and with the one that is recorded."""
        is_member = event.verifier in self.world.accounts
        if is_honest and self._is_promised(event.task, colluding):
            least_stake = self.get_promise(event.task).least_stake
            self.draws.append(Draw(NARROW, "estimate", colluding / max(least_stake, 1), is_member))
        recorded = self._pools.get(event.task)
        if recorded is None:
            self.faults.append(Fault(UNRECORDED, "verifier"))
        elif self.world.has_secure_draws:
            self.draws.append(Draw(NARROW, "record", colluding / max(recorded.pool.stake, 1), is_member))

    def _note_audits(self, proof: FalseProof, has_passed: bool, colluding: int) -> None:
        """Note whether a false proof got past its verifiers. What a whistleblower finds later is no part of the
        promise, and must not hide that it was broken."""
        if proof not in self._unaudited:
            return
        self._unaudited.remove(proof)
        if self._is_promised(proof.task, colluding):
            promise = self.get_promise(proof.task)
            recorded = self._pools.get(proof.task)
            is_whole = recorded is not None and recorded.pool.stake >= promise.pool_stake
            detection = promise.detection if is_whole else promise.least_detection
            self.draws.append(Draw(ESCAPED, "solver", max(1 - detection, MIN_CHANCE), has_passed))

    def _note_loss(self, voided: Any) -> None:
        """Check that a solver whose false proof was caught lost the promised stake, and won back at most half."""
        if FalseProof(voided.task, voided.solver) not in self._caught:
            return
        stake = self.get_promise(voided.task).stake
        regained = voided.share * sum(challenger in self.world.accounts for challenger in voided.challengers)
        if stake - voided.slashed > SLACK:
            self.faults.append(Fault(KEEPS_STAKE, "solver", stake - voided.slashed, "not slashed"))
        elif regained - voided.slashed // 2 > SLACK:
            self.faults.append(Fault(KEEPS_STAKE, "solver", regained - voided.slashed // 2, "won back"))

    def _is_promised(self, task: bytes, colluding: int) -> bool:
        """Return whether the estimate's assumptions hold: at most a fifth of verifier stake colludes, and the task has
        not given up waiting for its pool."""
        world = self.world
        honest = sum(self.market.bond(name, workers.VERIFIER) for name in world.honest["verifier"])
        if not world.has_secure_draws or 5 * colluding > colluding + honest:
            return False
        recorded = self._pools.get(task)
        return recorded is None or not recorded.waited_out
