"""The reserved share of every block: a call whose deadline puts a stake at risk fits, whatever others tip."""

from __future__ import annotations

from solvent.runtime.codec import Record
from solvent.runtime.pallets import profiles, proofs, tasks
from tests.runtime.market.market import SALT, SUBMITTER, WHISTLEBLOWERS, Market
from tests.runtime.market.tolerant import Tolerant
from tests.support.chain import account, pallet_of

ANNA = WHISTLEBLOWERS[0]


def has_reserved_space(market: Market, suri: str, args: Record) -> bool:
    """Whether a call may use the reserved share; nobody else's may, with the same words."""
    definition = pallet_of(args).call_of(args)
    assert not definition.is_operational(market.state, account(SUBMITTER), args)
    return definition.is_operational(market.state, account(suri), args)


def test_a_solver_finds_block_space_to_accept_its_task_and_to_register_its_proof_while_that_is_due() -> None:
    market = Market().to_assigned()
    accept, register = tasks.Accept(market.task), market.registration()
    assert (has_reserved_space(market, market.solver, accept), has_reserved_space(market, market.solver, register)) == (
        True,
        False,
    )
    market.submit(market.solver, accept)
    assert (has_reserved_space(market, market.solver, accept), has_reserved_space(market, market.solver, register)) == (
        False,
        True,
    )


def test_a_drawn_verifier_finds_block_space_to_accept_its_audit() -> None:
    market = Market().to_auditing()
    verifier = market.auditors("drawn")[0]
    accept = proofs.AcceptAudit(market.task, SALT, SALT)
    assert has_reserved_space(market, verifier, accept)
    market.accept_audit(verifier)
    assert not has_reserved_space(market, verifier, accept)


def test_accepting_and_challenging_a_profile_are_operational_calls_when_due() -> None:
    market = Tolerant().to_sought()
    while not list(profiles.PROFILES.items(market.state)):
        market.skip(1)
    assert has_reserved_space(market, market.profiler, profiles.Accept(market.task))
    market = Tolerant().to_profiling()
    doubt = profiles.Commit(market.task, SALT)
    definition = profiles.PALLET.calls["commit"]
    assert not definition.is_operational(market.state, account(ANNA), doubt)
    market.submit(market.profiler, market.profile())
    assert definition.is_operational(market.state, account(ANNA), doubt)
