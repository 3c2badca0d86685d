"""Development and test chains can rehearse a runtime upgrade by referendum, with a version that changes nothing."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from solvent.chain.runtime_upgrades.schedule import upgrades_to_come
from solvent.node.upgrades import BLOCKS_BETWEEN_WARNINGS, UpgradeReminder
from solvent.runtime.block import IMMORTAL, sign_extrinsic
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.executive import upgrade
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import democracy, session, system
from solvent.runtime.pallets.democracy.effects import enact
from solvent.runtime.pallets.democracy.storage import BadRules
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import draft_version
from solvent.runtime.state import State
from tests.rpc.market_chains import LedgerChain
from tests.runtime.pallets.staking.network import Network
from tests.scenarios.market import SUBMITTER
from tests.support.chain import TestChain, account, build_call, secret_key_of
from tests.support.validators import FIRST_SLOT, Authorities

REHEARSE = democracy.ScheduleRules(system.REHEARSAL, 0)


@pytest.mark.parametrize("is_draft", [False, True])
def test_a_referendum_schedules_a_rehearsal_that_spends_no_future_number(is_draft: bool) -> None:
    before, after = (draft_version(), draft_version()) if is_draft else (2, system.REHEARSAL)
    chain = LedgerChain(rules=before)
    chain.skip(1)
    assert chain.submit(SUBMITTER, democracy.Propose(REHEARSE, 10 * TOKEN)).ok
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
    assert system.RUNTIME_VERSION.get(chain.state) == before
    assert upgrades_to_come(chain.state, height - 1, {})
    chain.skip(1)
    assert system.RUNTIME_VERSION.get(chain.state) == after
    assert session.KNOWN_RULES.get(chain.state, account("//Alice")) == after
    assert not upgrades_to_come(chain.state, height, {})
    assert chain.submit(SUBMITTER, democracy.Unlock()).ok


@pytest.mark.parametrize(("preset", "scheduled"), [("mainnet", 0), ("canary", 0), ("dev", system.RULES_VERSION + 1)])
def test_no_rehearsal_on_a_network_of_value_or_in_place_of_a_real_upgrade(preset: str, scheduled: int) -> None:
    state = TestChain().state
    ctx = Context(state, 1, 0, bytes(32), bytes(32))
    democracy.require_possible(ctx, REHEARSE)
    system.PARAMETERS.put(state, replace(system.parameters(state), preset=preset))
    system.UPGRADE.put(state, system.Upgrade(scheduled, 9))
    with pytest.raises(BadRules):
        democracy.require_possible(ctx, REHEARSE)


@pytest.mark.extended
@pytest.mark.thorough
def test_validators_follow_a_vote_once_two_thirds_of_them_have_noted_its_runtime_version(tmp_path: Path) -> None:
    with Authorities(tmp_path / "db") as network:
        ledger, slots = network.ledger, iter(range(FIRST_SLOT, FIRST_SLOT + 600))
        ledger.upgrades[2] = 1

        def until(holds: Callable[[State], object]) -> None:
            while not holds(ledger.state()):
                before = ledger.head
                network.grow(1, next(slots))
                if ledger.head_number > 1:
                    network.finalize(before)

        def submit(args: Record) -> None:
            nonce = system.nonce(ledger.state(), account("//Alice"))
            genesis = ledger.genesis_hash
            signed = sign_extrinsic(secret_key_of("//Alice"), build_call(args), nonce, 0, IMMORTAL, genesis, genesis, 1)
            network.pool.submit(encode(signed), ledger.head_number, 0.0)

        until(system.NUMBER.get)
        submit(democracy.Propose(REHEARSE, 10 * TOKEN))
        until(democracy.RUNNING.get)
        submit(democracy.Vote(0, True, 1, TOKEN))
        reminder = UpgradeReminder(ledger)
        assert not reminder.is_due(1)
        until(lambda state: system.UPGRADE.get(state).version)
        assert [reminder.is_due(number) for number in (2, 3, BLOCKS_BETWEEN_WARNINGS)] == [True, False, True]
        height = system.UPGRADE.get(ledger.state()).height
        until(lambda state: system.RUNTIME_VERSION.get(state) == system.REHEARSAL)
        assert ledger.head_number == height


@pytest.mark.parametrize("version", [system.REHEARSAL, system.RULES_VERSION + 1])
def test_a_rehearsal_leaves_the_real_next_version_open_to_a_vote(version: int) -> None:
    state = Network().state
    ctx = Context(state, 1, 0, bytes(32), bytes(32))
    enact(ctx, REHEARSE)
    upgrade(state)
    assert (system.RUNTIME_VERSION.get(state), system.UPGRADE.get(state).version) == (system.RULES_VERSION, 0)
    with pytest.raises(BadRules):
        enact(ctx, democracy.ScheduleRules(system.RULES_VERSION, 0))
    enact(ctx, democracy.ScheduleRules(version, 0))
    assert system.UPGRADE.get(state).version == version
