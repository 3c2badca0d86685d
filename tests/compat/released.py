"""The last release as a machine of a simulated network: its own code, in a process of its own."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import msgpack

from solvent.chain import effects as told
from solvent.chain.consensus.finality import FinalityBroken
from solvent.node.keystore import SeedSigner
from solvent.node.simulation.disk import MemoryDatabase
from solvent.node.simulation.machine import TOPICS, Machine, MachineConfig, World
from solvent.p2p.memory import MemoryNode
from solvent.runtime.crypto import verify
from tests.support.sealed import release_environment

DRIVER = Path(__file__).with_name("released_node.py")
EFFECTS = {"FinalityBroken": FinalityBroken}


class Heads(NamedTuple):
    best: int
    best_hash: bytes
    final: int
    final_hash: bytes


class ReleasedNode:
    """What `Machine` uses of a `ChainNode`, answered by the released one. ``stopped`` is its error, if it has one."""

    ledger: Any = None

    def __init__(self, release: Path, folder: Path, genesis: dict[str, Any], signer: SeedSigner, now: float) -> None:
        file = folder.with_suffix(".json")
        file.write_text(json.dumps(genesis))
        self.process = subprocess.Popen(
            [sys.executable, str(DRIVER), str(folder), str(file), signer.seed.hex()],
            cwd=release,
            env=release_environment(release),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._call("look", now)

    def _call(self, method: str, *arguments: Any) -> tuple[bytes | None, list[Any]]:
        source, target = self.process.stdout, self.process.stdin
        assert source is not None
        assert target is not None
        data = msgpack.packb([method, arguments])
        target.write(len(data).to_bytes(4, "big") + data)
        target.flush()
        reply = source.read(int.from_bytes(source.read(4), "big"))
        assert reply, f"the released node ended in {method}"
        answer, said, self.has_work, self._wake, heads, self.stopped = msgpack.unpackb(reply)
        self.heads = Heads(*heads)
        kinds = {**vars(told), **EFFECTS}
        return answer, [kinds[name](*values) for name, values in said if name in kinds]

    def on_peer_connected(self, *arguments: Any) -> list[Any]:
        return self._call("on_peer_connected", *arguments)[1]

    def on_peer_disconnected(self, *arguments: Any) -> list[Any]:
        return self._call("on_peer_disconnected", *arguments)[1]

    def on_gossip(self, *arguments: Any) -> list[Any]:
        return self._call("on_gossip", *arguments)[1]

    def on_response(self, *arguments: Any) -> list[Any]:
        return self._call("on_response", *arguments)[1]

    def on_request(self, *arguments: Any) -> tuple[bytes | None, list[Any]]:
        return self._call("on_request", *arguments)

    def on_time(self, now: float) -> list[Any]:
        return self._call("on_time", now)[1]

    def work(self, now: float) -> list[Any]:
        return self._call("work", now)[1]

    def wake_at(self, now: float) -> float:
        """As of the last call, which was at the same moment."""
        return max(self._wake, now)

    def stop(self) -> None:
        """End in good order: the database is closed."""
        with self.process:  # closes its input, and waits
            pass


class ReleasedMachine(Machine):
    """A validator that runs a release with its data in ``folder``."""

    def __init__(self, world: World, name: str, signer: SeedSigner, release: Path, folder: Path, genesis: Any) -> None:
        super().__init__(world, name, signer, MemoryDatabase(name), Random(7), MachineConfig(genesis, verify, 0.001))
        self.release, self.folder, self.node = release, folder, None

    def start(self) -> None:
        assert self.signer is not None
        self.node = ReleasedNode(self.release, self.folder, self._setup.genesis, self.signer, self.world.now)
        self.chain = self.node  # type: ignore[assignment]
        self._host = MemoryNode(self.world.network, self.name, TOPICS)
        self._life += 1
        self.world.on_restarted(self)
        self.carry_out([])

    def stop(self) -> None:
        """Turn it off in good order."""
        assert self.node is not None
        self.node.stop()
        self.chain = self._host = None
        for peer in self.world.network.neighbours(self.name):
            self.world.network.disconnect(self.name, peer, self.world.now)
