"""The default price limit of a tiny task, at which a verifier that signs with a proxy key earns its fees.

The runtime's `least_limit` omits what a proxy adds to each call. Verifiers are paid the task's limit, so the client
allows for it. A solver is paid the price of its draw, which the runtime sets.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.client import Client
from solvent.extrinsics.balance_checks import LEFT_FOR_FEES
from solvent.keys import account_of
from solvent.runtime.crypto import public_key
from solvent.runtime.market_parameters import MarketParameters
from solvent.runtime.pallets import balances, caps, system, tasks
from solvent.runtime.pallets.proofs.witness import inner_steps
from solvent.runtime.pallets.tasks import Estimate, Options, TaskSpec
from solvent.runtime.pallets.tasks.minimum_prices import CALL_BYTES, VERIFYING
from solvent.runtime.pallets.tasks.pricing import count_audited, replayed_gas
from solvent.runtime.pallets.tasks.programs import weigh_reading
from solvent.runtime.pallets.tasks.tolerance import derive_programs
from solvent.runtime.pallets.transaction_payment import MULTIPLIER, fee_at
from solvent.runtime.parameters import PARTS
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.plan import StepPrograms
from solvent.runtime.weights import CALLS, compute_extrinsic_weight

HASH_BYTES = 32


class _Call(NamedTuple):
    """The most bytes of an extrinsic, and the weight of its call."""

    length: int
    weight: int


def find_limit_for_proxies(
    client: Client, steps: StepPrograms, spec: TaskSpec, estimate: Estimate, options: Options
) -> int:
    """Return the lowest price limit at which each audit that a task may get pays for its calls through a proxy."""
    network = client.read(system.PARAMETERS)
    multiplier = max(client.read(MULTIPLIER), PARTS)  # one below 1 may rise before the audit

    def price(call: _Call) -> int:
        weight = compute_extrinsic_weight(call.length, call.weight + CALLS["proxy.proxy"])
        return fee_at(network.fees, multiplier, call.length, weight)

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
    limits = []
    for segments in (fewest, most):
        gas = replayed_gas(spec, estimate, [*initialisation, *by_cost[:segments]], operations)
        limits.append(-(-(audit_fees + segments * report_fee) // gas))
    return max(limits)


def _list_audit_calls(spec: TaskSpec, options: Options) -> list[_Call]:
    """Return the calls of an audit that passes, without the reports of tolerant mode."""
    if not options.full_audit:
        return [_Call(CALL_BYTES, CALLS[name]) for name in VERIFYING]
    segments = tasks.segment_count(spec)
    checked = min(spec.audits + 1, segments)  # with the initialisation
    witness_hashes = len(inner_steps(spec.checkpoint_interval)) + segments.bit_length()  # its leaves and its path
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
    return _Call(CALL_BYTES + roots * HASH_BYTES, weight)


def read_spendable(client: Client, secret_key: bytes) -> int:
    """Return what a key can pay for tasks: its account's free balance, within the key's cap if it is a proxy."""
    account = account_of(secret_key)
    spendable: int = (client.read(balances.ACCOUNTS, account) or balances.EMPTY).free - LEFT_FOR_FEES
    if account == public_key(secret_key):
        return spendable
    for proxy in client.read(caps.PROXIES, account) or ():
        if proxy.key == public_key(secret_key):
            held = client.read(caps.HELD, (account, caps.budget_of(proxy))) or 0
            spendable = min(spendable, proxy.cap - proxy.lost - held)
    return spendable
