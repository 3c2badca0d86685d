"""Joining a network that was off for a weekend, on real sockets, and restarting afterwards."""

from __future__ import annotations

import json
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from solvent.bench.network.old_chain import OldChain, produce_old_chain
from solvent.chain.sync import warp
from solvent.chain.sync.history import History
from solvent.cli.node.invitation import Invitation, JoinFailed
from solvent.node import invited_warp, network_service
from solvent.node.config import NodeConfig
from solvent.node.network_service import NetworkNode
from solvent.node.networks import NetworkConfig
from solvent.rpc.transport.server import serve_rpc
from solvent.runtime.block import Header
from solvent.runtime.codec import replace

pytestmark = pytest.mark.extended

HEIGHT = warp.MIN_GAP + 8


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> OldChain:
    return produce_old_chain(tmp_path_factory.mktemp("old"), HEIGHT, ended_ago=60 * 3600)


@pytest.fixture(autouse=True)
def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(warp, "SETTLE_SECONDS", 0.0)
    monkeypatch.setattr(network_service, "LOOK_SECONDS", 0.05)


class ScriptedInviter:
    """Gives these answers in turn, and then repeats the last. Mutable."""

    url = "the inviter"

    def __init__(self, *answers: Header | JoinFailed) -> None:
        self._answers = list(answers)

    def fetch_finalized(self) -> Header:
        answer = self._answers.pop(0) if len(self._answers) > 1 else self._answers[0]
        if isinstance(answer, JoinFailed):
            raise answer
        return answer


@asynccontextmanager
async def running(old: OldChain, folder: Path, **options: Any) -> AsyncIterator[NetworkNode]:
    config = NodeConfig(folder, json.loads(old.genesis_file.read_bytes()), rpc_port=0, index=False)
    node = NetworkNode(NetworkConfig(config, listen="/ip4/127.0.0.1/tcp/0", **options))
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        yield node
        node.stop()


@pytest.fixture
def copied(old: OldChain, tmp_path: Path) -> Path:
    """A data directory with the old chain."""
    return Path(shutil.copytree(old.folder, tmp_path / "founder"))


async def until(is_so: Callable[[], bool]) -> None:
    with trio.fail_after(120):
        while not is_so():
            await trio.sleep(0.02)


def url_of(node: NetworkNode) -> str:
    return f"http://127.0.0.1:{node.rpc_port}"


def header_at(node: NetworkNode, number: int) -> Header:
    header = node.ledger.header(node.ledger.hash_at(number) or b"")
    assert header is not None
    return header


def test_a_joiner_warps_to_the_head_of_its_inviter_and_says_so(
    old: OldChain, copied: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with running(old, copied) as founder:
            inviter = Invitation(url_of(founder))
            assert founder.sync_state().stage == "connecting"
            with pytest.raises(JoinFailed, match="still syncing"):
                await trio.to_thread.run_sync(inviter.fetch_finalized)
            health = await trio.to_thread.run_sync(httpx.get, f"{inviter.url}/health?syncing=ok")
            assert (health.status_code, health.json()["isSyncing"]) == (503, True)

            async with running(old, tmp_path, bootnodes=founder.host.addresses(), inviter=inviter) as joiner:
                await until(lambda: not joiner.is_syncing())
                assert joiner.ledger.finalized == old.head
                assert joiner.ledger.outcome(old.head) is None
            assert f"trusts {inviter.url} that block {HEIGHT}, 0x{old.head.hex()}" in caplog.text
            assert "events will be missing" in caplog.text
            async with running(old, tmp_path, inviter=inviter) as restarted:
                assert not restarted.chain.is_warping

    trio.run(main)


@pytest.mark.thorough
def test_a_checkpoint_that_no_peer_has_is_replaced(
    old: OldChain, copied: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(invited_warp, "PATIENCE_LOOKS", 8)

    async def main() -> None:
        async with running(old, copied) as founder:
            head = header_at(founder, HEIGHT)
            inviter = ScriptedInviter(replace(head, state_root=bytes(32)), head)
            async with running(old, tmp_path, bootnodes=founder.host.addresses(), inviter=inviter) as joiner:
                await until(lambda: not joiner.chain.is_warping)
                assert joiner.ledger.finalized == old.head

    trio.run(main)


@pytest.mark.thorough(except_cases=["unknown"])
@pytest.mark.parametrize("case", ["unknown", "unreachable", "young", "explicit"])
def test_without_a_usable_checkpoint_a_joiner_executes_the_blocks(
    old: OldChain,
    copied: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    case: str,
) -> None:
    monkeypatch.setattr(invited_warp, "LOOK_SECONDS", 0.01)

    async def main() -> None:
        async with running(old, copied) as founder:
            head = header_at(founder, HEIGHT)
            answers: dict[str, Header | JoinFailed] = {
                "unknown": replace(head, state_root=bytes(32)),
                "unreachable": JoinFailed("down"),
                "young": header_at(founder, 9),
                "explicit": head,
            }
            checkpoint = old.head if case == "explicit" else None
            options = {"inviter": ScriptedInviter(answers[case]), "checkpoint": checkpoint}
            async with running(old, tmp_path, bootnodes=founder.host.addresses(), **options) as joiner:
                await until(lambda: joiner.ledger.head_number > 0)
                assert joiner.ledger.outcome(joiner.ledger.head) is not None
                assert (joiner.chain.trusted and joiner.chain.trusted.checkpoint) == checkpoint

    trio.run(main)
    assert ("falling back to full sync" in caplog.text) == (case in ("unknown", "unreachable"))
    assert ("hours old" in caplog.text) == (case == "explicit")


def test_the_same_warp_command_restarts_a_node_whose_checkpoint_has_aged(
    old: OldChain, copied: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(History, "advance", lambda *_: [])  # it stops before it has the checkpoint's block

    async def main() -> None:
        async with running(old, copied) as founder:
            checkpoint = founder.ledger.hash_at(HEIGHT - 3)
            command = {"bootnodes": founder.host.addresses(), "warp": True, "checkpoint": checkpoint}
            with monkeypatch.context() as earlier:
                earlier.setattr(warp, "slashable_seconds", lambda _: float("inf"))
                async with running(old, tmp_path, **command) as joiner:
                    await until(lambda: joiner.ledger.finalized == old.head)
            async with running(old, tmp_path, **command) as restarted:
                assert not restarted.chain.is_warping
                await until(lambda: not restarted.is_syncing())

    trio.run(main)
    assert "executing blocks" in caplog.text


@pytest.mark.parametrize("has_checkpoint", [False, True])
def test_an_old_database_starts_with_warp_sync(old: OldChain, copied: Path, has_checkpoint: bool) -> None:
    async def main() -> None:
        async with running(old, copied, warp=True, checkpoint=old.head if has_checkpoint else None) as node:
            assert not node.chain.is_warping
            assert not node.chain.is_behind

    trio.run(main)


def test_a_node_has_its_address_before_it_serves_rpc(
    old: OldChain, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    served: list[str] = []

    async def serve(node: NetworkNode, *args: Any, **options: Any) -> None:
        served.extend(node.bootnodes())
        await serve_rpc(node, *args, **options)

    async def main() -> None:
        async with running(old, tmp_path) as node:
            assert served == list(node.host.addresses())

    monkeypatch.setattr("solvent.node.base.serve_rpc", serve)
    trio.run(main)
