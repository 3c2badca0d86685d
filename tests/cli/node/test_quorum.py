"""The founder of a test network can pass a referendum as the manual says."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from solvent.cli.node.testnet import write_network
from solvent.node.config import DEVELOPMENT_BALANCE
from solvent.runtime.executive import upgrade
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import balances, governance
from solvent.runtime.parameters import TOKEN

GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "upgrading.md"


@pytest.mark.extended
@pytest.mark.parametrize("fresh_keys", [False, True])
def test_the_guides_vote_reaches_the_quorum_from_one_account(tmp_path, fresh_keys):
    write_network(tmp_path, [(30333 + n, 9944 + n) for n in range(5)], fresh_keys=fresh_keys)
    state = build_genesis(json.loads((tmp_path / "genesis.json").read_text()))
    upgrade(state)
    vote = int(re.search(r"solvent gov vote 0 yes (\d+)", GUIDE.read_text())[1]) * TOKEN
    assert 0 < governance.compute_quorum(state, balances.ISSUANCE.get(state)) <= vote < DEVELOPMENT_BALANCE
