"""What the exploit search's judge checks after every block: that presence is no weapon.

- The chain never pauses an honest worker that is online, nor takes its job for silence, even in full blocks.
  Nor do those keep a worker from resuming an ask that the chain has paused.
- Nobody's ask is paused, and nobody loses a job, sooner than the manual says.
- Free calls are bounded: one renewal in `RENEWAL_BLOCKS`, and one ask for each pause by the chain.
- Only its owner's ask resumes an ask, and never for a draw whose beacon is known.
- A pool's record counts no paused verifier, and says so if the others have less stake than the task requires.

The judge follows calls and events, and has its own constants, so that the runtime does not set its own limits.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import NEVER, Sent
from solvent.bench.market.profit.draws import DRAWS, drawn_by
from solvent.bench.market.profit.findings import FREE_CALLS, HASTY, OUSTED, OVERSTATED, STEPS_IN, Fault
from solvent.bench.market.profit.world import World
from solvent.runtime.pallets import disputes, proofs, system, workers
from solvent.runtime.parameters import day_blocks

LEASE_BLOCKS = 1_800
"""The shortest silence after which the chain may pause an ask."""
RENEWAL_BLOCKS = 100
"""The shortest time between two free renewals."""
GRACE_BLOCKS = 50
"""The time after a due renewal from which a worker is absent."""

WorkerKey = tuple[bytes, str]
"""An account and a role."""


@dataclass
class Attendance:
    """What the judge has seen of one worker. Mutable."""

    seen: int = 0
    """The clock height of its last renewal or ask."""
    renewed: int = -NEVER
    """The clock height of its last free renewal."""
    asked: int = NEVER
    """The block of its standing ask; `NEVER` while that is paused."""
    price: int = 0
    is_paused_by_chain: bool = False


class PresenceChecks:
    """Follows the asks and jobs of one game, and adds what it had to ``counts``. Mutable."""

    def __init__(self, world: World, counts: Counter[str]) -> None:
        self.world = world
        self.market = world.market
        self.counts = counts
        self._workers: dict[WorkerKey, Attendance] = defaultdict(Attendance)
        self._began: dict[tuple[bytes, bytes], int] = {}
        """Task and worker -> the clock height at which its computation began."""
        self._away = Counter[tuple[bytes, bytes]]()
        """Task and worker -> the blocks of the absences from which it has returned to that computation."""
        self._training_deadlines: dict[bytes, int] = {}
        self._demanded: set[bytes] = set()
        """The tasks that had an open demand after the last block."""
        self._stakes: dict[bytes, int] = {}
        """Verifier -> its bond after the last block."""
        self._undrawn: set[bytes] = set()
        """The tasks whose proofs have had no verifier yet."""

    def list_faults(self, events: Sequence[Any], sent: Sequence[Sent]) -> list[Fault]:
        """Note the events and calls of a block, and return its faults."""
        faults = list(self._judge_returns()) if self.market.is_congested else []
        if not events and not sent:
            return faults
        succeeded = [extrinsic for extrinsic in sent if extrinsic.ok]
        # Hooks run before calls, so draws and replacements are judged by the asks before this block.
        for event in events:
            faults += self._judge_event(event)
        faults += self._judge_pauses(events, succeeded)
        for extrinsic in succeeded:
            faults += self._judge_call(extrinsic)
        faults += self._judge_asks()
        self._demanded = self._read_demanded()
        return faults

    def _judge_event(self, event: Any) -> Iterator[Fault]:
        kind = type(event).__name__
        if DRAWS.get(kind) in workers.ROLES:
            yield from self._judge_draw((drawn_by(event), DRAWS[kind]))
        if kind == "VerifierDrawn":
            yield from self._judge_pool(event.task)
        elif kind == "ProofRegistered":
            self._undrawn.add(event.task)
        elif kind == "Accepted":
            self._begin(event.task, event.solver)
            self._training_deadlines[event.task] = event.deadline
        elif kind == "AuditOpened":
            self._begin(event.task, event.verifier)
        elif kind == "TrainingMissed" and self.market.clock < self._training_deadlines[event.task]:
            yield from self._judge_replacement(event.task, (event.solver, workers.SOLVER))
        elif kind == "VerifierReplaced" and event.reason == "fell silent":
            yield from self._judge_replacement(event.task, (event.verifier, workers.VERIFIER))

    # --- asks

    def _judge_pauses(self, events: Sequence[Any], succeeded: Sequence[Sent]) -> Iterator[Fault]:
        """Judge the pauses that no call has asked for."""
        pauses = Counter[WorkerKey]()
        for event in events:
            if type(event).__name__ == "AskChanged" and not event.capacity:
                pauses[event.account, event.role] += 1
        for extrinsic in succeeded:
            call: Any = extrinsic.call
            if type(call).__name__ == "SetAsk" and not call.capacity:
                pauses[account(extrinsic.who), call.role] -= 1
        for who, role in pauses.elements():
            worker = self._workers[who, role]
            silence = self.market.clock - worker.seen
            worker.asked = NEVER
            worker.is_paused_by_chain = True
            if self._is_honest_and_online(who):
                yield Fault(OUSTED, f"{role}: its ask")
            if any(_is_missed_acceptance(event, who) for event in events):
                continue
            self.counts["lapsed asks"] += 1
            if silence < LEASE_BLOCKS:
                yield Fault(HASTY, f"{role}: its ask", detail=f"it lapses after {silence:,} blocks")

    def _judge_call(self, extrinsic: Sent) -> Iterator[Fault]:
        call: Any = extrinsic.call
        kind = type(call).__name__
        if kind not in ("Register", "SetAsk", "Renew") or not hasattr(call, "role"):
            return
        key = (account(extrinsic.who), call.role)
        worker = self._workers[key]
        clock = self.market.clock
        if clock - worker.seen >= RENEWAL_BLOCKS + GRACE_BLOCKS:
            for task_id, who in self._began:
                if who == key[0]:
                    self._away[task_id, who] += clock - worker.seen
        worker.seen = clock
        is_free = extrinsic.fee == 0
        if kind == "Renew":
            self.counts["renewals"] += 1
            self.counts["renewals in full blocks"] += self.market.is_congested
            if is_free and clock - worker.renewed < RENEWAL_BLOCKS:
                yield Fault(FREE_CALLS, "renew", detail=f"two within {clock - worker.renewed} blocks")
            if is_free:
                worker.renewed = clock
            return
        if is_free:
            self.counts["lapsed asks resumed for free"] += 1
        if is_free and not worker.is_paused_by_chain:
            yield Fault(FREE_CALLS, "set_ask", detail="the chain had not paused the ask")
        asked = self.market.number if call.capacity else NEVER
        self._workers[key] = Attendance(seen=clock, renewed=worker.renewed, asked=asked, price=call.price)

    def _judge_returns(self) -> Iterator[Fault]:
        """Yield the shipped workers whose asks the coalition's full block has kept paused."""
        for refused in self.market.chain.refused:
            call = refused.call
            if not isinstance(call, workers.SetAsk) or refused.code != "block_full":
                continue
            if self._workers[account(refused.who), call.role].is_paused_by_chain:
                yield Fault(OUSTED, f"{call.role}: its return")

    def _judge_asks(self) -> Iterator[Fault]:
        """Yield the asks that stand although their owners have not set them."""
        for (who, role), record in workers.WORKERS.items(self.market.state):
            if role == workers.VERIFIER:
                self._stakes[who] = record.bond
            if record.capacity and self._workers[who, role].asked == NEVER:
                yield Fault(STEPS_IN, role, detail="a paused ask stands again without a new one")

    # --- draws

    def _judge_draw(self, key: WorkerKey) -> Iterator[Fault]:
        beacon_blocks = system.parameters(self.market.state).consensus.beacon_outputs
        if self.world.has_secure_draws and self._workers[key].asked + beacon_blocks > self.market.clock:
            _, role = key
            yield Fault(STEPS_IN, role, detail="it is drawn with no ask from before the beacon")

    def _judge_pool(self, task_id: bytes) -> Iterator[Fault]:
        """Compare the record of a proof's first draw with the verifiers whose asks stood."""
        state = self.market.state
        record = proofs.POOLS.get(state, task_id)
        if record is None or task_id not in self._undrawn:
            return
        self._undrawn.remove(task_id)
        task = self.market.task(task_id)
        standing = {who for who in self._stakes if self._workers[who, workers.VERIFIER].asked != NEVER}
        stake = sum(self._stakes[who] for who in standing)
        if record.pool.stake > stake:
            yield Fault(OVERSTATED, "its stake", record.pool.stake - stake)
        # Verifiers that the task has used up in another role count towards its requirement.
        used_up = sum(self._stakes.get(who, 0) for who in {task.solver, *task.excluded} - standing)
        if stake + used_up < record.required:
            self.counts["draws below the required stake"] += 1
            if not record.waited_out:
                yield Fault(OVERSTATED, "its requirement", record.required - stake - used_up)

    # --- jobs

    def _begin(self, task_id: bytes, who: bytes) -> None:
        self._began[task_id, who] = self.market.clock
        self._away[task_id, who] = 0

    def _judge_replacement(self, task_id: bytes, key: WorkerKey) -> Iterator[Fault]:
        """Judge the loss of a job before its deadline."""
        who, role = key
        self.counts[f"silent {role}s replaced"] += 1
        if self._is_honest_and_online(who):
            yield Fault(OUSTED, f"{role}: its job")
        if objection := self._find_objection(task_id, key):
            yield Fault(HASTY, f"{role}: its job", detail=objection)

    def _find_objection(self, task_id: bytes, key: WorkerKey) -> str:
        """Return why a silent worker should have kept its job, or an empty string."""
        who, role = key
        verdict_blocks = workers.parameters(self.market.state).verdict_blocks
        floor = verdict_blocks if role == workers.VERIFIER else verdict_blocks // 2
        began = self._began[task_id, who]
        seen = max(self._workers[key].seen, began)
        worked = seen - began - self._away[task_id, who]
        has_progress = worked > max(floor, 3 * RENEWAL_BLOCKS)
        allowed = max(floor, worked, day_blocks(system.parameters(self.market.state)) if has_progress else 0)
        silence = self.market.clock - seen
        if silence < allowed:
            return f"it was silent for {silence:,} of {allowed:,} blocks"
        task = self.market.task(task_id)
        if task.status == "failed":
            return "its absence used up the task's last attempt"
        if task_id in self._demanded & self._read_demanded():
            return "a demand was open"
        others = set(workers.roster(self.market.state, role)) - {who, *task.excluded}
        standing = (self._workers[other, role] for other in others if self._workers[other, role].asked != NEVER)
        if all(other.price > task.spec.price_limit for other in standing):
            return "nobody else had an ask within the price limit"
        return ""

    def _read_demanded(self) -> set[bytes]:
        return {key.task for key, demand in disputes.DEMANDS.items(self.market.state) if demand.open}

    def _is_honest_and_online(self, who: bytes) -> bool:
        return who not in self.world.accounts and self.market.names[who] not in self.world.offline


def is_free_renewal(sent: Sent) -> bool:
    """Return whether a call is a routine renewal, which shows only that time has passed."""
    return type(sent.call).__name__ == "Renew" and sent.ok and sent.fee == 0


def _is_missed_acceptance(event: Any, who: bytes) -> bool:
    if type(event).__name__ == "AcceptanceMissed":
        return bool(event.solver == who)
    return getattr(event, "reason", "") == "did not accept" and getattr(event, "verifier", b"") == who
