"""Any commit can be a release: users get sealed runtimes, a draft forks with nothing, and 0.2.0's chains live on."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.chain.ledger import Ledger
from solvent.chain.rules import announced_version, executive_of, rules_for, rules_of_block
from solvent.chain.runtime_upgrades.schedule import upgrades_to_come
from solvent.chain.storage.maintenance import check_block
from solvent.chain.storage.store import DRAFT, Store
from solvent.cli import root
from solvent.cli.node.testnet import write_network
from solvent.node.config import development_genesis
from solvent.node.networks import local_genesis
from solvent.runtime import registry
from solvent.runtime.codec import encode, replace
from solvent.runtime.genesis import build_genesis, planned_upgrades
from solvent.runtime.pallet import Migration
from solvent.runtime.pallets import balances, council, governance, session, system
from solvent.runtime.releases import DRAFT_VARIABLE, versions
from solvent.runtime.releases.archives import FOLDER
from solvent.runtime.releases.versions import UnknownRules, draft_version, newest_sealed, worker_version
from solvent.runtime.state import State
from tests.support.chain import account
from tests.support.ledger import ALICE, DevChain
from tests.support.node import running_node

version_of = system.RUNTIME_VERSION.get
TRANSFER = balances.Transfer(account("//Bob"), 5)


def network(preset: str, version: int = 2) -> State:
    """The state of a network of four validators under that version."""
    state = build_genesis(local_genesis() | {"preset": preset})
    rules_of_block(state, 1, {version: 1})
    return state


def decide(state: State, version: int, noted: int) -> None:
    """A vote has scheduled ``version`` for block 10, and all validators have noted ``noted``."""
    system.UPGRADE.put(state, system.Upgrade(version, 10))
    for member in session.MEMBERS.get(state):
        session.KNOWN_RULES.put(state, member.account, noted)


@pytest.fixture(params=[2, 3])
def chain_of_0_2_0(tmp_path: Path, request: pytest.FixtureRequest) -> Path:
    """A development chain of three blocks, rehearsed or not, which is marked as a draft as release 0.2.0 does."""
    with DevChain(tmp_path / "data" / "db", upgrades={"2": 1, str(request.param): request.param - 1}) as chain:
        for _ in range(3):
            chain.transfer(ALICE, account("//Bob"), 5 * 10**9)
            chain.seal()
        assert version_of(chain.ledger.state()) == request.param
        chain.database.write({DRAFT: encode(request.param)})
    return tmp_path / "data"


@pytest.mark.extended
@pytest.mark.usefixtures("sealed_only")
def test_a_chain_of_0_2_0_opens_upgrades_and_executes_its_history_again(chain_of_0_2_0: Path) -> None:
    with running_node(chain_of_0_2_0, seal_seconds=3600.0) as (node, client):
        assert client.submit_and_wait(ALICE, "balances", TRANSFER).ok
        assert version_of(node.ledger.state()) == newest_sealed() >= 4
        for number in range(1, 5):
            check_block(node.ledger, node.ledger.hash_at(number))


def test_a_chain_of_0_2_0_does_not_move_to_the_draft_even_on_request(chain_of_0_2_0: Path) -> None:
    with running_node(chain_of_0_2_0, seal_seconds=3600.0) as (node, client):
        assert client.submit_and_wait(ALICE, "balances", TRANSFER).ok
        assert client.call("system_rules")["isReleased"]
        assert not system.is_draft(version_of(node.ledger.state()))


@pytest.mark.extended
@pytest.mark.usefixtures("sealed_only")
def test_on_a_test_network_version_3_is_the_rehearsal_and_4_takes_another_vote() -> None:
    state = network("testnet")
    decide(state, 3, announced_version(state))
    assert rules_of_block(state, 10, {}) is executive_of(2)
    assert version_of(state) == 3
    decide(state, 4, 3)  # what 0.2.0 notes
    assert rules_of_block(state, 11, {}) is executive_of(2)
    decide(state, 4, announced_version(state))
    assert rules_of_block(state, 12, {}) is executive_of(4)


@pytest.mark.extended
@pytest.mark.usefixtures("sealed_only")
@pytest.mark.parametrize("preset", ["canary", "mainnet"])
def test_on_a_network_of_value_a_vote_or_a_plan_for_3_enacts_4(preset: str) -> None:
    state = network(preset)
    decide(state, 3, 2)  # what 0.2.0 notes
    assert upgrades_to_come(state, 9, {}) == [(4, 10, True)]
    assert rules_of_block(state, 10, {}) is executive_of(2)
    decide(state, 3, announced_version(state))
    assert rules_of_block(state, 11, {}) is executive_of(4)
    assert upgrades_to_come(state, 11, {}) == []
    assert rules_of_block(network(preset), 10, {3: 10}) is executive_of(4)


@pytest.mark.extended
@pytest.mark.usefixtures("sealed_only")
@pytest.mark.parametrize("version", [2, 3])
def test_an_upgrade_does_not_repeat_the_migrations_of_version_2(version: int) -> None:
    state = network("testnet", version)
    council.MEMBERS.put(state, (account("//Alice"),))
    voted = replace(governance.parameters(state), voting_blocks=777)
    governance.FIGURES.put(state, voted)
    rules_of_block(state, 10, {4: 10})
    assert (version_of(state), governance.parameters(state), council.storage.SEATS.get(state)) == (4, voted, 3)


def test_a_migration_runs_once_when_its_version_is_reached(monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[int] = []
    migrations = [Migration(version, lambda _, version=version: ran.append(version)) for version in (99, 2, 98)]
    monkeypatch.setattr(registry.BY_NAME["balances"], "upgraders", migrations)
    state = network("testnet", draft_version())
    decide(state, system.REHEARSAL, draft_version())
    rules_of_block(state, 10, {})
    assert (ran, version_of(state), system.UPGRADE.get(state).version) == ([98, 99], draft_version(), 0)


@pytest.mark.extended
@pytest.mark.usefixtures("sealed_only")
@pytest.mark.parametrize(("plan", "reached"), [({3: 1}, 3), ({4: 1}, 4), ({2: 1, 4: 1}, 4), ({2: 1, 3: 1}, 2)])
def test_a_plan_includes_the_versions_before_it(plan: dict[int, int], reached: int) -> None:
    state = build_genesis(local_genesis())
    rules_of_block(state, 1, plan)
    assert (version_of(state), council.storage.SEATS.get(state)) == (reached, 3)


def test_a_block_of_0_2_0_that_passed_over_a_plan_for_3_stays_valid(tmp_path: Path) -> None:
    with DevChain(tmp_path / "db", upgrades={}) as chain:
        block = chain.seal().block
    assert rules_for(build_genesis(development_genesis()), block, {3: 1}, []) is executive_of(1)


@pytest.mark.extended
@pytest.mark.usefixtures("sealed_only")
def test_a_new_test_network_runs_the_newest_sealed_runtime_from_its_first_block(tmp_path: Path) -> None:
    write_network(tmp_path, [(1, 2), (3, 4)])
    genesis = json.loads((tmp_path / "genesis.json").read_text())
    assert rules_of_block(build_genesis(genesis), 1, planned_upgrades(genesis)) is executive_of(newest_sealed())


@pytest.mark.usefixtures("sealed_only")
def test_users_get_the_newest_sealed_runtime(tmp_path: Path) -> None:
    with running_node(tmp_path, seal_seconds=3600.0) as (_, client):
        assert client.submit_and_wait(ALICE, "balances", TRANSFER).ok
        newest = newest_sealed()
        assert client.call("system_rules") == {"version": newest, "isReleased": True, "newest": newest, "upgrades": []}


def test_a_requested_draft_is_announced_on_no_other_chain() -> None:
    assert announced_version(network("mainnet")) == worker_version(2) == newest_sealed()
    assert announced_version(network("testnet")) == max(system.REHEARSAL, newest_sealed())
    assert worker_version(draft_version() + 1) == newest_sealed()
    assert worker_version(draft_version()) == system.RULES_VERSION
    following = versions.next_version(newest_sealed())
    with pytest.raises(UnknownRules, match=rf"install Solvent 0\.{following}\.0"):
        rules_of_block(network("mainnet"), 10, {following: 10})


@pytest.fixture
def edit_draft(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A function that makes this process a build with one more line in a module of the runtime."""

    def edit() -> None:
        copy = shutil.copytree(FOLDER.parent, tmp_path / "runtime", ignore=shutil.ignore_patterns("__pycache__"))
        with (copy / "weights.py").open("a") as file:
            file.write('CALLS["system.remark"] += 1\n')
        monkeypatch.setattr(versions, "FOLDER", copy / "releases")
        draft_version.cache_clear()

    monkeypatch.delenv(versions.DRAFT_NAME_VARIABLE)
    draft_version.cache_clear()
    yield edit
    draft_version.cache_clear()


def test_only_the_same_draft_continues_a_drafts_chain_and_only_on_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, edit_draft: Any
) -> None:
    with DevChain(tmp_path / "db") as chain, DevChain(tmp_path / "other", upgrades={}) as other:
        block = chain.seal().block
        other.execute(block)
        with monkeypatch.context() as patches:
            patches.delenv(DRAFT_VARIABLE)
            with pytest.raises(UnknownRules, match=r"throw-away.*--draft-runtime"):
                other.execute(block)
        edit_draft()
        with pytest.raises(UnknownRules, match=r"throw-away.*purge-chain"):
            other.execute(block)
        with pytest.raises(UnknownRules, match=r"throw-away.*purge-chain"):
            rules_of_block(Ledger(Store(chain.database)).state(), 2, {draft_version(): 2})


def test_the_option_requests_the_draft(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(DRAFT_VARIABLE, "0")
    for options, requested in (((), False), (("--draft-runtime",), True)):
        assert CliRunner().invoke(root.solvent, [*options, "build-spec", "--chain", "dev"]).exit_code == 0
        assert versions.is_draft_requested() == requested
