"""Everything that a job can cost a worker, locked at once when the job is given.

The *stake* answers for the worker's word (`stakes`). The *reserve* is for what its duties can cost besides: the bond of
a dispute that it has to begin, and the holders of states that verifiers demand of it. It pays these where the worker is
short of free money (`money.hold_of_bond`), so that nobody loses for want of cash, and nobody that has won or kept a
state goes unpaid. No silence and no lie takes it.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.runtime.codec import U63, Hash, Record
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import blobs, system, workers
from solvent.runtime.pallets.tasks.keeping import sealed_sizes
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT, Estimate, count_audited, replayed_gas
from solvent.runtime.pallets.tasks.spec import TOLERANT, TaskSpec, segment_count, task_id
from solvent.runtime.pallets.tasks.storage import PALLET, InvalidSpec, Task
from solvent.runtime.parameters import Parameters
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import CheckedProgram


class Reserves(Record):
    """What the duties of a task's ``solver`` and of each ``verifier`` can cost. ``demands`` is the part of the solver's
    that its verifiers can bring about though it does nothing wrong: the holders' pay for all states that they draw."""

    solver: U63
    verifier: U63
    demands: U63


class Reservation(NamedTuple):
    """What a job locks of a bond."""

    stake: int
    reserve: int

    @property
    def total(self) -> int:
        return self.stake + self.reserve


RESERVES: Map[bytes, Reserves] = PALLET.map("reserves", Hash, Reserves)
"""Task -> its reserves, fixed with the submission."""
NO_RESERVES = Reserves(0, 0, 0)
"""Of tasks that were submitted under version 1 of the rules."""


def dispute_bond(network: Parameters, replaying: int) -> int:
    """What a dispute takes whose longest replay is worth that much."""
    return network.disputes.bond + parts_of(replaying, network.disputes.replay_share)


def longest_replay(spec: TaskSpec, estimate: Estimate) -> int:
    """Gas of auditing the segment that takes most."""
    return max(replayed_gas(spec, estimate, (segment,)) for segment in (0, 1))


def compute_reserves(spec: TaskSpec, estimate: Estimate, program: CheckedProgram, network: Parameters) -> Reserves:
    """A verifier disputes a segment that it fails, which in a tolerant task can be the initialisation only. The solver
    of that disputes each verifier that accuses it; and any solver places each state once."""
    dispute = dispute_bond(network, spec.price_limit * longest_replay(spec, estimate))
    state = blobs.pot_for(network.blobs, sum(sealed_sizes(program))) if network.blobs.receipts else 0
    is_tolerant, states = spec.mode == TOLERANT, segment_count(spec)
    drawn = min(spec.verifiers * count_audited(spec, network.market) * (2 if is_tolerant else 1), states)
    first = dispute_bond(network, spec.price_limit * replayed_gas(spec, estimate, (0,))) if spec.init_program else 0
    solver, verifier = (spec.verifiers * dispute, first) if is_tolerant else (0, dispute)
    return Reserves(*(min(amount, MAXIMUM_AMOUNT) for amount in (solver + states * state, verifier, drawn * state)))


def require_paying(estimate: Estimate, reserves: Reserves) -> None:
    """Raises `InvalidSpec` where verifiers could make an honest solver pay more than the task can bring, and a listing
    fee, which lets the tiniest tasks pass."""
    if (least := reserves.demands - estimate.listing_fee) > estimate.solver_fee:
        raise InvalidSpec(
            f"the holders of the states that verifiers may demand would cost the solver {reserves.demands:,} units, "
            f"and the task pays it {estimate.solver_fee:,} at most: train for more steps, or raise the price limit to "
            f"{-(-least // estimate.gas):,}"
        )


def note_reserves(state: State, spec: TaskSpec, estimate: Estimate, program: CheckedProgram) -> None:
    """Keep the reserves of a new task. Raises what `require_paying` does."""
    reserves = compute_reserves(spec, estimate, program, system.parameters(state))
    require_paying(estimate, reserves)
    RESERVES.put(state, task_id(spec), reserves)


def reserves_of(state: State, task: Task) -> Reserves:
    return RESERVES.get(state, task_id(task.spec)) or NO_RESERVES


def compute_reservation(estimate: Estimate, reserves: Reserves, role: str) -> Reservation:
    """What it locks to train a task, or to audit it."""
    if role == workers.SOLVER:
        return Reservation(estimate.solver_lock, reserves.solver)
    return Reservation(estimate.verifier_lock, reserves.verifier)


def reservation_of(state: State, task: Task, role: str) -> Reservation:
    """The same of a task on the chain."""
    return compute_reservation(task.estimate, reserves_of(state, task), role)
