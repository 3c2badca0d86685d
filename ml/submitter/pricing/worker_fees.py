"""The price limit at which a tiny task pays for its workers' transactions, also if proxy keys sign them.

Verifiers are paid the task's limit. A solver is paid the price of its draw, which the runtime raises up to that limit.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.client import Client
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.proofs.witness import inner_steps
from solvent.runtime.pallets.tasks import Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.minimum_prices import CALL_BYTES, compute_worker_fee, least_solver_price
from solvent.runtime.pallets.tasks.pricing import count_audited, replayed_gas
from solvent.runtime.pallets.tasks.programs import weigh_reading
from solvent.runtime.pallets.tasks.tolerance import derive_programs
from solvent.runtime.pallets.transaction_payment import MULTIPLIER
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.weights import CALLS

HASH_BYTES = 34
"""The length of an encoded hash."""
FIGURE_BYTES = 4
"""The length of a report's figure. It has at most one for each root, and a few more."""
SAMPLED_AUDIT_CALLS = ("proofs.accept_audit", "proofs.submit_verdict", "proofs.open_witness")


class _Call(NamedTuple):
    """The most bytes of an extrinsic, and the weight of its call."""

    length: int
    weight: int


def find_lowest_limit(
    client: Client, steps: StepPrograms, spec: TaskSpec, estimate: Estimate, options: Options, demands: int
) -> int:
    """Return the lowest price limit at which a task's solver, and each audit that it may get, earn their calls' fees.

    :param demands: what verifiers' demands can cost the solver, in nano-SOLV.
    """
    network = client.read(system.PARAMETERS)
    multiplier = client.read(MULTIPLIER)

    def price(call: _Call) -> int:
        return compute_worker_fee(network.fees, multiplier, call.length, call.weight)

    audit_fees = sum(map(price, _list_audit_calls(spec, options)))
    report_fee = price(_measure_report(steps.first, spec, network.market)) if spec.mode == tasks.TOLERANT else 0

    # A verifier is paid for what it replays. That is least with the last segment, which may be short, or with those
    # of the cheapest programs.
    end = tasks.segment_count(spec)
    most = count_audited(spec, network.market, options)
    fewest = max((end - 1) // spec.verifiers, 1) if options.full_audit else min(spec.audits, most)
    initialisation = [0] if spec.init_program else []
    operations = tasks.list_segment_operations(spec, steps) if steps.plan else None
    by_cost = list(range(end - 1, 0, -1))
    if operations:
        by_cost.sort(key=lambda segment: operations[segment - 1])
    limits = [least_solver_price(spec, estimate, network.fees, multiplier, demands)]
    for segments in (fewest, most):
        gas = replayed_gas(spec, estimate, [*initialisation, *by_cost[:segments]], operations)
        limits.append(-(-(audit_fees + segments * report_fee) // gas))
    return max(limits)


def _list_audit_calls(spec: TaskSpec, options: Options) -> list[_Call]:
    """Return the calls of an audit that passes, without the reports of tolerant mode."""
    if not options.full_audit:
        return [_Call(CALL_BYTES, CALLS[name]) for name in SAMPLED_AUDIT_CALLS]
    segments = tasks.segment_count(spec)
    checked = min(spec.audits + 1, segments)  # with the initialisation
    # A witness has its leaves and its path. Its framing is shorter than one more hash.
    witness_hashes = len(inner_steps(spec.checkpoint_interval)) + segments.bit_length() + 1
    opening_weight = CALLS["proofs.open_sample"] + checked * CALLS["proofs.open_sample.segment"]
    return [
        _Call(CALL_BYTES, CALLS["proofs.accept_audit"]),
        _Call(CALL_BYTES, CALLS["proofs.submit_verdict"] + segments * CALLS["proofs.submit_verdict.segment"]),
        _Call(CALL_BYTES + checked * witness_hashes * HASH_BYTES, opening_weight),
    ]


def _measure_report(program: CheckedProgram, spec: TaskSpec, market: MarketParameters) -> _Call:
    """Return the call that reports on one segment of a tolerant task. It pays for opening the task's programs."""
    roots = len(program.state) * (3 + market.noise_replays)  # of the start, both ends and each noisy replay
    derived = derive_programs(spec, program, market.noise_replays)
    weight = CALLS["reports.submit"] + roots * CALLS["reports.submit.root"]
    programs = (program, *(derived.checked if derived else ()))
    weight += sum(weigh_reading(checked.summary) for checked in programs)
    weight += CALLS["tasks.program.tensor"] * len(program.state)
    return _Call(CALL_BYTES + roots * (HASH_BYTES + FIGURE_BYTES), weight)
