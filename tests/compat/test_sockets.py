"""Today's node and the last release's on real sockets: blocks and blobs go both ways."""

from __future__ import annotations

import sys
from pathlib import Path
from random import Random

import numpy as np
import pytest

from solvent.cli.ports import reserve_port
from solvent.cli.processes import Child, ChildProcesses
from solvent.client import Client
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.transfers import get_small_blobs, put_tensors
from solvent.runtime.block import slot_of
from solvent.runtime.crypto import derive_seed
from tests.compat.builds import Build
from tests.support.sealed import LAST_RELEASE, unpack_release
from tests.support.waiting import until


@pytest.mark.story
def test_the_last_release_exchanges_blocks_and_blobs_with_this_node(tmp_path: Path) -> None:
    release = unpack_release(LAST_RELEASE, tmp_path / "release")
    old_rpc, new_rpc = reserve_port(), reserve_port()
    run = "import solvent.cli.main as m; print(m.__file__); m.main()"
    program = f"import sys; sys.path.insert(0, {str(release)!r}); {run}"
    genesis = tmp_path / "genesis.json"
    genesis.write_text(Build(release).solvent("build-spec", "--chain", "local-latest"))

    def arguments(who: str, port: int) -> list[str]:
        places = ["--base-path", str(tmp_path / who), "--rpc-port", str(port), "--listen-addr", "/ip4/127.0.0.1/tcp/0"]
        return ["node", "--chain", str(genesis), f"--{who}", "--no-prometheus", *places]

    with (
        ChildProcesses(tmp_path / "logs") as processes,
        Client(f"http://127.0.0.1:{old_rpc}") as old,
        Client(f"http://127.0.0.1:{new_rpc}") as new,
    ):
        command = [sys.executable, "-P", "-c", program, *arguments("alice", old_rpc)]
        child = processes.children["old"] = Child("old", command, processes.log_of("old"))
        address = until(lambda: old.call("system_localListenAddresses"))[0]
        assert str(release) in child.tail(100)
        processes.start("new", *arguments("bob", new_rpc), "--bootnodes", address)
        until(lambda: new.call("system_health")["peers"])
        for seed, (holder, fetcher) in enumerate([(old, new), (new, old)]):
            data = Random(seed).randbytes(12_000_000)
            assert fetcher.get_blob(holder.put_blob(data, derive_seed("//Charlie"))) == data
        tensors = {f"t{number}": np.full(100, number, np.int32) for number in range(3)}
        roots = hash_tensors(tensors)
        put_tensors(old, derive_seed("//Charlie"), tensors, roots, {})
        batch = list(get_small_blobs(old, [(root, 400) for root in roots.values()]))
        assert len(batch) == len(tensors)
        assert all(old.get_blob(roots[tensor]) == array.tobytes() for tensor, array in tensors.items())
        authors: dict[Client, set[bytes]] = {old: set(), new: set()}

        def have_both_authors() -> bool:
            for client, seen in authors.items():
                head = client.head()
                seen |= {slot_of(head.digest).author} if head.number else set()
            return all(len(seen) == 2 for seen in authors.values())

        until(have_both_authors)
