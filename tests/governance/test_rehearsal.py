"""A vote changes the rules: a version that changes nothing lets people rehearse that on development and test chains."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from solvent.chain.rules import UnknownRules, executive_of, rules_of_block
from solvent.chain.upgrades import upgrades_to_come
from solvent.node.config import development_genesis
from solvent.runtime.block import IMMORTAL, sign_extrinsic
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import democracy, session, system
from solvent.runtime.parameters import MAINNET, TOKEN
from solvent.runtime.state import State
from tests.rpc.story import LedgerChain
from tests.scenarios.market import SUBMITTER
from tests.support.chain import account, build_call, seed
from tests.support.validators import FIRST_SLOT, Authorities


def test_a_referendum_schedules_rules_that_then_take_force() -> None:
    chain = LedgerChain(rules=system.RULES_VERSION)
    chain.skip(1)
    decision = democracy.ScheduleRules(system.REHEARSAL, 0)
    assert chain.submit(SUBMITTER, democracy.Propose(decision, 10 * TOKEN)).ok
    while not democracy.RUNNING.get(chain.state):
        chain.skip(1)
    assert chain.submit(SUBMITTER, democracy.Vote(0, True, 1, TOKEN)).ok
    while not system.UPGRADE.get(chain.state).version:
        chain.skip(1)
    ((version, height, is_known),) = upgrades_to_come(chain.state, chain.ledger.head_number, {})
    assert (version, is_known) == (system.REHEARSAL, True)
    assert height >= chain.ledger.head_number + system.parameters(chain.state).consensus.epoch_slots
    while chain.ledger.head_number < height - 1:
        chain.skip(1)
    assert system.RUNTIME_VERSION.get(chain.state) == system.RULES_VERSION
    chain.skip(1)
    assert system.RUNTIME_VERSION.get(chain.state) == system.REHEARSAL
    assert session.read_note(chain.ledger.block(chain.ledger.head)) == system.REHEARSAL
    assert chain.submit(SUBMITTER, democracy.Unlock()).ok


def test_a_network_of_value_knows_no_rehearsal() -> None:
    state = build_genesis(development_genesis())
    system.RUNTIME_VERSION.put(state, system.RULES_VERSION)
    assert rules_of_block(state, 5, {system.REHEARSAL: 5}) is executive_of(system.RULES_VERSION)
    assert system.RUNTIME_VERSION.get(state) == system.REHEARSAL
    system.RUNTIME_VERSION.put(state, system.RULES_VERSION)
    system.PARAMETERS.put(state, replace(system.parameters(state), preset=MAINNET.preset))
    with pytest.raises(UnknownRules, match=f"install Solvent 0.{system.REHEARSAL}.0"):
        rules_of_block(state, 5, {system.REHEARSAL: 5})


@pytest.mark.extended
def test_validators_follow_a_vote_once_two_thirds_of_them_have_noted_its_rules(tmp_path: Path) -> None:
    with Authorities(tmp_path / "db") as network:
        ledger, slots = network.ledger, iter(range(FIRST_SLOT, FIRST_SLOT + 600))
        ledger.upgrades[system.RULES_VERSION] = 1

        def until(holds: Callable[[State], object]) -> None:
            while not holds(ledger.state()):
                before = ledger.head
                network.grow(1, next(slots))
                if ledger.head_number > 1:
                    network.finalize(before)

        def submit(args: Record) -> None:
            nonce = system.nonce(ledger.state(), account("//Alice"))
            genesis = ledger.genesis_hash
            signed = sign_extrinsic(seed("//Alice"), build_call(args), nonce, 0, IMMORTAL, genesis, genesis, 1)
            network.pool.submit(encode(signed), ledger.head_number, 0.0)

        until(system.NUMBER.get)
        submit(democracy.Propose(democracy.ScheduleRules(system.REHEARSAL, 0), 10 * TOKEN))
        until(democracy.RUNNING.get)
        submit(democracy.Vote(0, True, 1, TOKEN))
        until(lambda state: system.UPGRADE.get(state).version)
        height = system.UPGRADE.get(ledger.state()).height
        until(lambda state: system.RUNTIME_VERSION.get(state) == system.REHEARSAL)
        assert ledger.head_number == height
