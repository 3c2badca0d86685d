"""The stated bounds on the deadlines of disputes and demands, computed without the runtime's queues.

For the party whose turn it is in a dispute, ``deadline <= clock + B + 7 * D * R``:

- B: a week for a worker; for a third party, an hour plus the time for which the dispute has been open;
- D: the disputes about this task that the party has been in, and the reports that have accused it;
- R: the blocks of the longest single replay of any of these disputes.

A demand waits for at most a week, and the open deliveries of its own task. Before `WEEK_SINCE` it waited for one
largest placement of other tasks, and for its own task's deliveries once for each job of the solver.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.profit.findings import LATE, Fault
from solvent.bench.market.profit.world import WEEK_SINCE
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.dispute.bounds import replay_overhead, replay_time
from solvent.runtime.dispute.game import open_game
from solvent.runtime.dispute.moves import Party, Phase
from solvent.runtime.dispute.records import Game
from solvent.runtime.encrypted_tensors import sealed_tensor_bytes
from solvent.runtime.pallets import blobs, disputes, groups, proofs, reports, tasks, workers
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.storage import PROGRAMS, RECOMPUTATION
from solvent.runtime.state import State
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.gas import gas_units

REPLAYS_PER_DISPUTE = 7
OVERHEAD_MARGIN = 2
DRAW_BLOCKS = 64
"""What each delivery gets for the draw of its committee. The judge has its own constants, so that the runtime does not
set its own limit."""


@dataclass
class Involvement:
    """A party's part in the disputes about one task. Mutable."""

    disputes: int = 0
    longest_replay: int = 0
    """The duration of the longest replay, in blocks."""

    @property
    def allowance(self) -> int:
        """The most blocks that it may get for replays."""
        return REPLAYS_PER_DISPUTE * self.disputes * self.longest_replay


class DeadlineBounds:
    """Follows the disputes and demands of one game. Mutable."""

    def __init__(self, market: PalletMarket) -> None:
        self.market = market
        self._parties: dict[tuple[bytes, bytes], Involvement] = {}
        """By task and account."""
        self._third_parties: dict[int, int] = {}
        """Dispute -> the clock height at which a challenger without a job opened it."""
        self._open_demands = defaultdict[bytes, set[int]](set)
        """Task -> the segments whose starts are demanded."""

    def list_faults(self, events: Sequence[Any]) -> list[Fault]:
        """Note the events of a block, and return the deadlines that exceed their bounds after it."""
        state = self.market.state
        ended_jobs = [(event.job, event.account) for event in events if type(event).__name__ == "BondUnlocked"]
        faults: list[Fault] = []
        for event in events:
            kind = type(event).__name__
            if kind == "DisputeOpened":
                self._note_dispute(state, event)
            elif kind == "SegmentReported" and not event.passed:
                self._note_accusation(state, event)
            elif kind == "StateDemanded":
                self._open_demands[event.task].add(event.segment)
                faults += self._judge_demand(state, event, ended_jobs)
            elif kind in ("StateDelivered", "StateWithheld", "VerifierWithheld"):
                self._open_demands[event.task].discard(event.segment)
        return [*faults, *self._judge_disputes(state)]

    def _note_dispute(self, state: State, event: Any) -> None:
        game = disputes.GAMES.get(state, event.dispute)
        replay = compute_longest_replay(state, event.task, game) if game else 0
        has_job = workers.LOCKS.contains(state, (event.challenger, event.task))
        if not has_job and event.challenger != self.market.task(event.task).solver:
            self._third_parties[event.dispute] = self.market.clock
        for who in (event.challenger, event.defender):
            party = self._parties.setdefault((event.task, who), Involvement())
            party.disputes += 1
            party.longest_replay = max(party.longest_replay, replay)

    def _note_accusation(self, state: State, event: Any) -> None:
        task, proof, board = proofs.require_board(state, event.task)
        audit = next(audit for audit in board.audits if audit.verifier == event.verifier)
        key = reports.ReportKey(event.task, task.attempt, event.verifier, event.segment)
        programs = tasks.AUDIT_PROGRAMS.get(state, event.task)
        report = reports.REPORTS.get(state, key)
        assert programs is not None
        assert report is not None
        party = self._parties.setdefault((event.task, task.solver), Involvement())
        comparison = reports.claims_of(task.spec, programs, proof.checkpoints, audit.beacon, key, report)[-1]
        replay = compute_longest_replay(state, event.task, open_game(comparison))
        party.disputes += 1
        party.longest_replay = max(party.longest_replay, replay)

    def _judge_disputes(self, state: State) -> Iterator[Fault]:
        for number in disputes.GAMES.keys(state):
            dispute = self.market.dispute(number)
            who = dispute.defender if dispute.waits_for == Party.DEFENDER else dispute.challenger
            limits = disputes.parameters(state)
            budget = limits.clock_blocks
            if who == dispute.challenger and number in self._third_parties:
                budget = min(limits.reveal_blocks, budget) + self.market.clock - self._third_parties[number]
            allowed = budget + self._parties[dispute.task, who].allowance
            left = dispute.deadline - self.market.clock
            if left > allowed:
                yield Fault(LATE, dispute.waits_for, detail=f"{left:,} blocks for a move; at most {allowed:,}")

    def _judge_demand(self, state: State, event: Any, ended_jobs: Sequence[tuple[bytes, bytes]]) -> Iterator[Fault]:
        limits = blobs.parameters(state)
        task = self.market.task(event.task)
        largest_placement = DRAW_BLOCKS + limits.maximum_bytes // limits.bytes_per_block
        delivery = DRAW_BLOCKS + _count_state_bytes(state, event.task, task) // limits.bytes_per_block
        own_deliveries = len(self._open_demands[event.task]) * delivery
        if self.market.rules.version >= WEEK_SINCE:
            allowed = max(disputes.parameters(state).clock_blocks, limits.answer_blocks) + own_deliveries
        else:
            jobs = _count_jobs(state, task.solver, ended_jobs)
            allowed = limits.answer_blocks + largest_placement + jobs * own_deliveries
        left = event.deadline - self.market.clock
        if left > allowed:
            yield Fault(LATE, "solver", detail=f"{left:,} blocks for a demanded state; at most {allowed:,}")


def compute_longest_replay(state: State, task: bytes, game: Game) -> int:
    """Return the blocks of the longest replay that any move of a dispute can need."""
    job = game.claim.job
    program = _read_program(state, job.program)
    at_last_step = replace(game, step=job.steps)
    turns = [replace(at_last_step, phase=phase) for phase in (Phase.SEGMENT_ROOT, Phase.STEP_ROOT)]
    turns += [replace(at_last_step, phase=Phase.TRACE_ROOT, value=value) for value in range(len(program.values))]
    recomputation = RECOMPUTATION.get(state, job.program)
    gas = gas_units(max(replay_time(program, turn, recomputation) for turn in turns))
    overhead = gas_units(OVERHEAD_MARGIN * max(replay_overhead(program, turn, recomputation) for turn in turns))
    network_speed = disputes.parameters(state).gas_per_block
    task_speed = max(network_speed, tasks.options_of(state, task).minimum_speed)
    blocks = math.ceil(Fraction(gas, task_speed) + Fraction(overhead, network_speed))
    audit_programs = tasks.AUDIT_PROGRAMS.get(state, task)
    if audit_programs is not None and job.program == audit_programs.distance:
        blocks += tasks.require_task(state, task).estimate.profile_blocks - workers.parameters(state).profile_blocks
    return blocks


def _read_program(state: State, root: bytes) -> CheckedProgram:
    return check_bytes(PROGRAMS.get(state, root) or b"")


def _count_state_bytes(state: State, task_id: bytes, task: tasks.Task) -> int:
    sizes = [tensor_bytes(kind.dtype, kind.shape) for _, _, kind in _read_program(state, task.spec.program).state]
    return sum(map(sealed_tensor_bytes, sizes) if groups.is_private(state, task_id) else sizes)


def _count_jobs(state: State, who: bytes, ended_jobs: Sequence[tuple[bytes, bytes]]) -> int:
    """Return the jobs that an account has held during the last block, in both roles."""
    records = (workers.WORKERS.get(state, (who, role)) for role in workers.ROLES)
    running = sum(len(record.jobs) for record in records if record)
    return running + sum(owner == who for _, owner in ended_jobs)
