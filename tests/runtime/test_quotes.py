"""Quotes on chains that run a sealed runtime. The prices are fixed for ever, as the archives are."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.rules import Rules
from solvent.runtime.codec import replace
from solvent.runtime.pallets import system, tasks
from solvent.runtime.releases.quotes import NoOptions, pool_as_of, price_as_of
from tests.runtime.market.market import BOND, SPEC, TOKEN, Market, submission

pytestmark = pytest.mark.extended

MAINNET_SPEC = replace(SPEC, training_blocks=100)
FULL_AUDIT = tasks.Options(value=5 * TOKEN, full_audit=True)


def encode_submission(spec: tasks.TaskSpec) -> tuple[bytes, bytes, bytes]:
    call = submission(spec)
    return call.spec, call.program, call.init_program


def quote_on_mainnet(version: int, spec: tasks.TaskSpec, options: tasks.Options = tasks.NO_OPTIONS) -> tasks.Estimate:
    network = system.parameters(Rules.of(version).genesis("mainnet", {}))
    quoted_spec, price = price_as_of(version, encode_submission(spec), network, options)
    assert quoted_spec == spec
    assert type(price) is tasks.Estimate
    return price


def estimate_pool(version: int) -> tasks.PoolEstimate | None:
    state = Market(verifiers=3).state
    system.RUNTIME_VERSION.put(state, version)
    return pool_as_of(state, encode_submission(SPEC))


@pytest.mark.parametrize("version", [2, 4, 5, 6])
def test_a_task_has_its_sealed_price(version: int) -> None:
    price = quote_on_mainnet(version, MAINNET_SPEC)
    assert price.solver_fee == 17_000_000
    assert price.verifier_fee == 11_000_000
    assert price.jackpot_fee == 55_000_000
    assert price.escrow == 1_094_780_000
    assert price.solver_lock == 78_000_000
    assert price.verifier_lock == 110_000_000


@pytest.mark.parametrize("version", [4, 5, 6])
def test_options_have_their_sealed_price(version: int) -> None:
    price = quote_on_mainnet(version, MAINNET_SPEC, FULL_AUDIT)
    assert price.escrow == 1_089_780_000
    assert price.solver_lock == 12_578_000_000


@pytest.mark.parametrize("version", [2, 4, 5, 6])
def test_a_refusal_is_raised_as_the_error_class_of_the_draft(version: int) -> None:
    with pytest.raises(tasks.InvalidSpec, match="5 training blocks: 10 to 200000"):
        quote_on_mainnet(version, SPEC)


@pytest.mark.parametrize(("version", "wait_blocks"), [(4, 0), (5, 12), (6, 12)])
def test_the_pool_counts_the_verifiers_that_could_be_drawn(version: int, wait_blocks: int) -> None:
    estimate = estimate_pool(version)
    assert estimate is not None
    assert estimate.bonds == (BOND, BOND, BOND)
    assert estimate.wait_blocks == wait_blocks


def test_version_2_has_neither_options_nor_pools() -> None:
    with pytest.raises(NoOptions, match="`value` needs runtime version 4"):
        quote_on_mainnet(2, MAINNET_SPEC, FULL_AUDIT)
    assert estimate_pool(2) is None
