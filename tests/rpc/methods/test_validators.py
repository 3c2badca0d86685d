"""Where several validators take turns, a block's author is shown by its account, and found by its session key."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.rpc.transport.connections import ConnectionLimiter
from solvent.rpc.transport.metrics import NodeCollector
from solvent.rpc.transport.settings import RpcLimits
from solvent.runtime.block import slot_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import session
from tests.rpc.view import View, ask
from tests.runtime.pallets.staking.network import MINIMUM, Network
from tests.support.chain import account
from tests.support.validators import NAMES, Authorities, session_signer


def test_an_author_is_an_account_and_a_session_key_leads_to_it(tmp_path: Path) -> None:
    with Authorities(tmp_path / "db") as network:
        layers = network.grow(3)
        view = View(network, tmp_path)
        shown = ask(view, "explorer_blocks")["result"]["items"]
        for layer, block in zip(reversed(layers), shown, strict=False):
            key = slot_of(layer.header.digest).author
            assert block["author"] == to_ss58(session.KEY_OWNERS.get(network.ledger.state(), key))
        for name in NAMES:
            address, key = to_ss58(account(f"//{name}")), to_ss58(session_signer(name).public)
            found = ask(view, "explorer_search", key)["result"]
            assert [match["id"] for match in found] == [address, key]
        assert len(ask(view, "explorer_validators")["result"]["validators"]) == len(NAMES)
        view.indexes.close()


def test_each_validator_is_shown_with_the_newest_runtime_that_it_is_ready_for(tmp_path: Path) -> None:
    with Authorities(tmp_path / "db") as network:
        view = View(network, tmp_path)
        view.heard = {session_signer("Bob").public: 2}
        network.ledger.upgrades[2] = 50
        shown = ask(view, "explorer_validators")["result"]["validators"]
        ready = {one["account"]: one["newestRules"] for one in shown}
        assert ready == {to_ss58(account(f"//{name}")): 2 if name == "Bob" else 1 for name in NAMES}
        (upgrade,) = ask(view, "system_rules")["result"]["upgrades"]
        assert 4 * int(upgrade["readyStake"]) == int(upgrade["totalStake"])
        metrics = NodeCollector(view, ConnectionLimiter(RpcLimits())).collect()
        found = {sample.name: sample.value for metric in metrics for sample in metric.samples}
        names = ("rules_version", "next_upgrade_height", "next_upgrade_ready_ratio")
        assert [found[f"solvent_{name}"] for name in names] == [1, 50, 0.25]
        view.indexes.close()


def test_candidates_outside_the_active_set_are_listed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    chain = Network()
    chain.stand("//Dave", MINIMUM)
    with Authorities(tmp_path / "db") as network:
        view = View(network, tmp_path)
        monkeypatch.setattr(view.ledger, "state", lambda: chain.state)
        waiting = ask(view, "explorer_validators")["result"]["waiting"]
        never_seated = {"lastSeen": None, "absent": False, "dueBlocks": None}
        assert waiting == [{"account": to_ss58(account("//Dave")), "stake": str(MINIMUM), **never_seated}]
        view.indexes.close()


def test_the_authority_metric_says_that_it_counts_unelected_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Authorities(tmp_path / "db") as network:
        view = View(network, tmp_path)
        monkeypatch.setattr(view, "session_keys", lambda: [session_signer("Unelected").public])
        metrics = NodeCollector(view, ConnectionLimiter(RpcLimits())).collect()
        (metric,) = (metric for metric in metrics if metric.name == "solvent_is_authority")
        assert metric.samples[0].value == 1
        assert "elected or not" in metric.documentation
        view.indexes.close()
