"""Reserves: what a job locks of a bond besides its stake.

The *stake* backs the worker's claims (`stakes`). The *reserve* covers the costs of its duties: the bond of a dispute
that it must open, and the holders' pay for demanded states. It pays these if the worker lacks free tokens
(`accounting.hold_from_bond`). It is never slashed.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.runtime.codec import U63, Hash, Record
from solvent.runtime.market_parameters import parts_of
from solvent.runtime.pallets import blobs, system, workers
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT, Estimate, count_audited, replayed_gas
from solvent.runtime.pallets.tasks.size_limits import sealed_sizes
from solvent.runtime.pallets.tasks.spec import NO_OPTIONS, TOLERANT, Options, TaskSpec, compute_task_id, segment_count
from solvent.runtime.pallets.tasks.storage import PALLET, InvalidSpec, Task, options_of
from solvent.runtime.parameters import Parameters
from solvent.runtime.state import Map, State
from solvent.runtime.vm.check import CheckedProgram


class Reserves(Record):
    """What the duties of a task's workers can cost, in units."""

    solver: U63
    """The solver's reserve."""
    verifier: U63
    """Each verifier's reserve."""
    demands: U63
    """The part of the solver's reserve that verifiers can make an honest solver spend: the holders' pay for all states
    that their audits need."""


class Reservation(NamedTuple):
    """What a job locks of a bond."""

    stake: int
    """The part that backs the worker's claims, and can be slashed."""
    reserve: int
    """The part that covers the costs of its duties."""

    @property
    def total(self) -> int:
        """The whole locked amount, in units."""
        return self.stake + self.reserve


RESERVES: Map[bytes, Reserves] = PALLET.map("reserves", Hash, Reserves)
"""Task -> its reserves, fixed with the submission."""
NO_RESERVES = Reserves(solver=0, verifier=0, demands=0)
"""The reserves of tasks that were submitted under runtime version 1."""


def dispute_bond(network: Parameters, replaying: int) -> int:
    """Return the bond of a dispute whose longest replay costs ``replaying`` units."""
    return network.disputes.bond + parts_of(replaying, network.disputes.replay_share)


def longest_replay(spec: TaskSpec, estimate: Estimate) -> int:
    """Return the gas of auditing a task's most expensive segment."""
    return max(replayed_gas(spec, estimate, (segment,)) for segment in (0, 1))


def compute_reserves(
    spec: TaskSpec, estimate: Estimate, program: CheckedProgram, network: Parameters, options: Options = NO_OPTIONS
) -> Reserves:
    """Return what the duties of a task's solver and verifiers can cost."""
    is_tolerant = spec.mode == TOLERANT
    largest_bond = dispute_bond(network, spec.price_limit * longest_replay(spec, estimate))
    init_bond = dispute_bond(network, spec.price_limit * replayed_gas(spec, estimate, (0,))) if spec.init_program else 0
    if is_tolerant:
        # The solver disputes each verifier that accuses it. A verifier only has to dispute a false initialisation.
        solver_bonds = spec.verifiers * largest_bond
        verifier_bond = init_bond
    else:
        # A verifier disputes a segment that it fails.
        solver_bonds = 0
        verifier_bond = largest_bond

    # A solver may have to place each state with holders once.
    placement_cost = blobs.pot_for(network.blobs, sum(sealed_sizes(program))) if network.blobs.receipts else 0
    states = segment_count(spec)
    states_per_verifier = count_audited(spec, network.market, options) * (2 if is_tolerant else 1)
    audited_states = min(spec.verifiers * states_per_verifier, states)
    return Reserves(
        solver=min(solver_bonds + states * placement_cost, MAXIMUM_AMOUNT),
        verifier=min(verifier_bond, MAXIMUM_AMOUNT),
        demands=min(audited_states * placement_cost, MAXIMUM_AMOUNT),
    )


def require_demands_covered(estimate: Estimate, reserves: Reserves) -> None:
    """Raise `InvalidSpec` if verifiers' demands could cost an honest solver more than its fee plus a listing fee.

    Otherwise a submitter's own verifiers and holders could profit from the solver.
    """
    if (least := reserves.demands - estimate.listing_fee) > estimate.solver_fee:
        raise InvalidSpec(
            f"demanded states could cost the solver {reserves.demands:,} units in holders' fees, "
            f"and the task pays it at most {estimate.solver_fee:,} units: train for more steps, or raise the price "
            f"limit to {-(-least // estimate.gas):,}"
        )


def store_reserves(state: State, spec: TaskSpec, estimate: Estimate, program: CheckedProgram) -> None:
    """Store the reserves of a new task. Raises `InvalidSpec` as `require_demands_covered` does."""
    reserves = compute_reserves(
        spec, estimate, program, system.parameters(state), options_of(state, compute_task_id(spec))
    )
    require_demands_covered(estimate, reserves)
    RESERVES.put(state, compute_task_id(spec), reserves)


def reserves_of(state: State, task: Task) -> Reserves:
    """Return the reserves that a task's workers lock for their duties."""
    return RESERVES.get(state, compute_task_id(task.spec)) or NO_RESERVES


def compute_reservation(estimate: Estimate, reserves: Reserves, role: str) -> Reservation:
    """Return what a job in ``role`` locks."""
    if role == workers.SOLVER:
        return Reservation(stake=estimate.solver_lock, reserve=reserves.solver)
    return Reservation(stake=estimate.verifier_lock, reserve=reserves.verifier)


def reservation_of(state: State, task: Task, role: str) -> Reservation:
    """Return what a job in ``role`` locks for a task on chain."""
    return compute_reservation(task.estimate, reserves_of(state, task), role)
