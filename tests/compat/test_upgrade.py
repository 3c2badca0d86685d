"""A network changes its rules while a task is trained and a dispute is played, and some validators cannot follow.

Those run the last release (`tests.compat.released`); the others run today's code, with workers.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest

from solvent.bench.market.adversary_cases import ACCOUNT_NAMES, EXACT, HONEST_NAMES
from solvent.bench.market.adversary_scenarios import small_bundle, submit
from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.network import START, VALIDATORS, NetworkMarket, NetworkSnapshot, build_genesis
from solvent.bench.market.latency import begin_dispute
from solvent.chain.consensus import slots
from solvent.chain.execution import Execution
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.storage.db import Database
from solvent.client import build_call
from solvent.ml.adversaries.strategies import SOLVER
from solvent.ml.submitter.pricing import task_runtime
from solvent.node.simulation.disk import MemoryDatabase
from solvent.node.simulation.genesis import session_signer
from solvent.node.simulation.machine import Machine, MachineConfig
from solvent.runtime.block import IMMORTAL, sign_extrinsic, slot_of
from solvent.runtime.codec import encode
from solvent.runtime.pallets import balances, disputes, staking, system, tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.versions import draft_version
from solvent.runtime.state import State
from tests.compat.released import ReleasedMachine
from tests.support.sealed import LAST_RELEASE, unpack_release

pytestmark = pytest.mark.extended

RELEASED_RUNTIME = int(LAST_RELEASE.split(".")[1])
NOTICE = 10
"""Blocks from the operators' restart to the upgrade."""


class MixedReleaseMarket(NetworkMarket):
    """A market whose first nodes run today's code, and ``released`` more validators the last release. Mutable."""

    def __init__(self, folder: Path, released: int) -> None:
        genesis = build_genesis(ACCOUNT_NAMES, {}, VALIDATORS + released) | {"upgrades": {str(RELEASED_RUNTIME): 1}}
        disk = MemoryDatabase("genesis")
        open_ledger(disk, genesis, is_primary=slots.is_primary)
        super().__init__(folder / "market", NetworkSnapshot(genesis, (disk,) * VALIDATORS, START, {}))
        self.blamed: set[tuple[str, str]] = set()
        release = unpack_release(LAST_RELEASE, folder / "release")
        self.released = []
        for index in range(VALIDATORS, VALIDATORS + released):
            name = f"node{index}"
            old = ReleasedMachine(self, name, session_signer(index), release, folder / name, genesis)
            self.released.append(old)
            self.machines.append(old)
            old.start()

    def on_blamed(self, machine: Machine, peer: str, points: int, reason: str) -> None:
        self.blamed.add((machine.name, peer))

    def upgrade_at(self, height: int) -> None:
        """What operators do: write the block into the genesis file, and restart one node after the other."""
        self.genesis = self.genesis | {"upgrades": self.genesis["upgrades"] | {str(draft_version()): height}}
        for machine in self.machines:
            machine._setup = replace(machine._setup, genesis=self.genesis)
            if machine in self.released:
                machine.stop()
            else:
                machine.crash()
            machine.start()
            self.pass_block(self.machines[0])

    def install_release(self, old: ReleasedMachine) -> Machine:
        """Stop a released node, and start today's code on the data that it leaves."""
        old.stop()
        setup = MachineConfig(self.genesis, self.signatures.verify, work_seconds=0.001)
        machine = OnDisk(self, old.name, old.signer, Database(old.folder), Random(8), setup)
        self.machines[self.machines.index(old)] = machine
        for other in self.machines:  # bans run out
            other.banned.clear()
            other.statistics.blame.clear()
        machine.start()
        self.released.remove(old)
        return machine

    def __enter__(self) -> MixedReleaseMarket:
        return self

    def __exit__(self, *_: object) -> None:
        for old in self.released:
            old.stop()

    def version(self) -> int:
        return system.RUNTIME_VERSION.get(self.state)


class OnDisk(Machine):
    """A machine whose database is a real one."""

    def start(self) -> None:
        self.disk.reopen = lambda: None  # type: ignore[method-assign]
        super().start()


def replay(market: NetworkMarket, ledger: Ledger) -> None:
    """Import the finalized chain into a fresh database: every state root must come out again."""
    genesis: dict[str, Any] = market.genesis
    database = MemoryDatabase("replay")
    copy = open_ledger(database, genesis, is_primary=slots.is_primary, verify=market.signatures.verify)
    for number in range(1, ledger.finalized_number + 1):
        hash_ = ledger.hash_at(number)
        block = None if hash_ is None else ledger.block(hash_)
        assert block is not None
        execution = Execution(copy, block)
        while execution.step():
            pass
        (commit, *_) = copy.on_executed(execution.finish(), finalize=True)
        database.write(commit.batch)
    assert copy.finalized == ledger.finalized


def find_final_authors(ledger: Ledger, after: int) -> set[bytes]:
    """Return the keys that authored the finalized blocks above a height."""
    headers = [ledger.header(ledger.hash_at(number)) for number in range(after + 1, ledger.finalized_number + 1)]
    return {slot_of(header.digest).author for header in headers}


@pytest.fixture
def market(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[MixedReleaseMarket]:
    with MixedReleaseMarket(tmp_path, request.param) as market:
        yield market


@pytest.mark.parametrize("market", [1], indirect=True)
def test_a_network_upgrades_in_the_middle_of_a_dispute_and_one_validator_stays_behind(
    market: MixedReleaseMarket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The submitter stands in for the last release's, which cannot reach a simulated node (test_workers.py runs it).
    monkeypatch.setattr(task_runtime, "newest_sealed", lambda: RELEASED_RUNTIME)
    (old,) = market.released
    bundle = small_bundle(tmp_path / "bundle")
    market.run(lambda: market.number >= 2)
    disputed = begin_dispute(market, bundle)
    market.join(HONEST_NAMES[SOLVER][0], SOLVER)
    trained = submit(market, bundle, "in training", EXACT)
    market.run(lambda: tasks.require_task(market.state, trained).solver != b"")
    assert not market.blamed, "a node of the last release and those of today disagree under the same rules"

    staker, line = "Whistleblower", market.machines[0]
    market.session(staker, "staker").call("staking", staking.Bond(2_000 * TOKEN))
    market.session(staker, "staker").call("staking", staking.Unbond(400 * TOKEN))
    height = line.ledger.head_number + NOTICE
    market.upgrade_at(height)
    assert line.ledger.head_number < height
    nonce = system.nonce(market.state, account(staker))
    genesis = line.ledger.genesis_hash
    call = build_call("balances", balances.Transfer(account("Solver"), 7 * TOKEN))
    early, late = (
        encode(sign_extrinsic(secret_key_of(staker), call, number, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION))
        for number in (nonce, nonce + 1)
    )
    line.submit(late)  # waits for the one before it
    assert (market.version(), disputes.DISPUTES.get(market.state, 0).status) == (RELEASED_RUNTIME, "open")
    moves = disputes.DISPUTES.get(market.state, 0).moves

    market.run(lambda: line.ledger.finalized_number >= height + 4)
    assert market.version() == draft_version()
    heads = {machine.ledger.hash_at(height + 2) for machine in market.machines[:VALIDATORS]}
    assert len(heads) == 1
    assert "the chain needs runtime draft" in old.node.stopped
    assert (old.node.heads.best, old.node.heads.best_hash) == (height - 1, line.ledger.hash_at(height - 1))
    assert not market.blamed
    line.submit(early)
    market.run(lambda: system.nonce(market.state, account(staker)) == nonce + 2)

    market.run(lambda: disputes.DISPUTES.get(market.state, 0).status != "open")
    assert disputes.DISPUTES.get(market.state, 0).moves > moves
    assert disputes.VERDICTS.get(market.state, 0).reason == "wrong_result"
    market.run(lambda: bool(tasks.require_task(market.state, disputed).slashes))
    market.run(lambda: tasks.require_task(market.state, trained).status == "settled")

    validator = market.install_release(old)
    market.run(lambda: validator.ledger.finalized_number > height, blocks=60)
    target = line.ledger.head_number + 20
    market.run(lambda: line.ledger.finalized_number >= target)
    assert validator.ledger.hash_at(target) == line.ledger.hash_at(target)
    # The validator that stayed behind authors blocks again, and the others finalize them.
    market.run(lambda: old.signer.public in find_final_authors(line.ledger, after=height), blocks=60)
    for member in staking.LEDGERS.items(State(line.ledger.state_at(line.ledger.head))):
        assert member[1].slashed == 0, "who stayed behind was slashed"
    replay(market, line.ledger)


@pytest.mark.thorough
@pytest.mark.parametrize("market", [2], indirect=True)
def test_if_too_many_validators_stay_behind_nothing_is_final_until_one_of_them_follows(
    market: MixedReleaseMarket,
) -> None:
    """Two of five validators run the last release: the others have three fifths of the stake, and need two thirds."""
    ledger, (first, second) = market.machines[0].ledger, market.released
    market.run(lambda: market.machines[0].ledger.finalized_number >= 3)
    height = ledger.head_number + NOTICE
    market.upgrade_at(height)
    market.run(lambda: market.machines[0].ledger.head_number >= height + 10)
    assert market.machines[0].ledger.finalized_number < height
    assert max(first.node.heads.final, second.node.heads.final) < height
    market.install_release(first)
    market.run(lambda: market.machines[0].ledger.finalized_number >= height + 10, blocks=60)
    assert market.version() == draft_version()
