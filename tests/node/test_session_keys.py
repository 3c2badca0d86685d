"""A validator that lacks a key with which it has signed is told how to get it back."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from solvent.chain.consensus.vote_memory import VoteMemory
from solvent.chain.ledger import open_ledger
from solvent.node.keystore import Keystore
from solvent.node.networks import development_session, local_genesis
from solvent.node.session_keys import describe_lost_key
from solvent.node.simulation.disk import MemoryDatabase
from solvent.runtime.crypto import to_ss58
from solvent.runtime.votes import SignedVote, Vote
from tests.support.network import running_network


def test_only_an_active_key_that_has_signed_here_counts_as_lost(tmp_path: Path) -> None:
    database = MemoryDatabase("test")
    state = open_ledger(database, local_genesis()).state()
    active = development_session("Alice")

    def vote_with(key: bytes) -> None:
        vote = SignedVote(Vote("prevote", 0, 1, bytes(32), 1), key, bytes(64))
        database.write(VoteMemory(database, 0, key).record(vote))

    vote_with(development_session("Eve").public)
    assert describe_lost_key(database, state, [], tmp_path) == ""
    vote_with(active.public)
    assert describe_lost_key(database, state, [active.public], tmp_path) == ""
    advice = describe_lost_key(database, state, [], tmp_path)
    assert to_ss58(active.public) in advice
    assert f"missing from {tmp_path}. Unless another machine uses it now, restore the keystore" in advice
    Keystore(tmp_path, operations=1, memory_bytes=8192).insert(active.seed, "another password")
    assert describe_lost_key(database, state, [], tmp_path).endswith("check --session-key and --password-file")


@pytest.mark.story
@pytest.mark.thorough
def test_a_halted_chain_finalizes_again_once_its_validator_follows_the_advice(tmp_path: Path) -> None:
    with running_network(tmp_path, validators=1) as network:
        validator = network.members[0]
        keystore = tmp_path / validator.name / "keystore"
        network.until(lambda: network.all_final(1), "the first block is final")
        network.kill(validator)
        shutil.move(keystore, tmp_path / "backup")

        network.start(validator)
        child = network.processes.children[validator.name]
        network.until(lambda: "restore the keystore" in child.tail(), "the advice")
        assert "none yet" not in child.tail()
        height = network.clients[0].head().number
        network.kill(validator)

        shutil.copytree(tmp_path / "backup", keystore, dirs_exist_ok=True)
        network.start(validator)
        network.until(lambda: network.clients[0].finalized_number() > height, "finality resumes")
