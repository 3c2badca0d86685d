"""What states cost a task and its continuation, counted in bytes and files."""

from __future__ import annotations

import errno
import shutil
import threading
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import httpx
import numpy as np
import pytest

from solvent.bench.market.shard_faults import REQUEST
from solvent.client import Client
from solvent.formats.state_files import StoredState
from solvent.machine import atomic_files
from solvent.machine.atomic_files import write_pieces
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.exact import backend, selftest
from solvent.ml.exact.devices import open_backend
from solvent.ml.submitter.engine.submission import prepare, submit_bundle
from solvent.ml.submitter.tasks import results
from solvent.ml.submitter.tasks.private_tasks import resolve_allowlist
from solvent.ml.submitter.tasks.results import Base, End, fetch_end, kept_folder, locate_end
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints.store import Manifest
from solvent.ml.training.hashing import compute_state_root, hash_tensors
from solvent.ml.training.large_arrays import find_read_only_mapping
from solvent.ml.training.proof import checkpoint_steps, fetch_state, state_layout, upload_manifest
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.training.tensors import ArtifactError, layout_of
from solvent.ml.training.transfers import put_tensors
from solvent.ml.workers.audit.withheld_checkpoints import size_of
from solvent.ml.workers.inputs.own_start import find_own_start
from solvent.ml.workers.inputs.private_tasks import KEY_FILE
from solvent.runtime import commitments
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets.tasks.programs import check_bytes
from tests.scenarios.frozen_task import FOR_SOME, submit
from tests.scenarios.frozen_task import SOURCE as FROZEN_SOURCE
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import secret_key_of
from tests.support.node import running_node

pytestmark = pytest.mark.extended

ALICE = derive_seed("//Alice")
TASK = b"t" * 32
STATE = {f"t{number}": np.full(50_000, number, np.float32) for number in range(5)}
STATE_BYTES = 1_000_000
ROOT = compute_state_root(STATE)
SOURCE = FROZEN_SOURCE.replace("model[0].requires_grad_", "model[2].weight.requires_grad_").replace(
    "model[2].parameters()", "[model[0].weight, model[2].bias]"
)
"""Of its state of 400 kB, 2 kB are frozen."""


@pytest.fixture
def counted(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Counter[str]:
    """The bytes that this process has ``hashed``, and those of blobs that it has ``sent`` and ``received``."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    counts = Counter[str]()
    hash_rows = commitments.hash_rows
    send = httpx.Client.send

    def count_hashed(tag: bytes, data: Any, row: int) -> bytes:
        counts["hashed"] += memoryview(data).nbytes
        return hash_rows(tag, data, row)

    def count_sent(self: httpx.Client, request: httpx.Request, **options: Any) -> httpx.Response:
        response = send(self, request, **options)
        if request.url.path.startswith("/blobs/"):
            counts["sent"] += int(request.headers.get("Content-Length", "0"))
            counts["received"] += int(response.headers.get("Content-Length", "0"))
        return response

    monkeypatch.setattr(commitments, "hash_rows", count_hashed)
    monkeypatch.setattr(httpx.Client, "send", count_sent)
    return counts


def take_states(counted: Counter[str]) -> dict[str, float]:
    """Return what was counted since the last call, in states."""
    states = {name: round(count / STATE_BYTES, 1) for name, count in counted.items()}
    counted.clear()
    return {name: count for name, count in states.items() if count}


def test_a_result_is_hashed_once_and_not_uploaded_again(
    tmp_path: Path, counted: Counter[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with running_node(tmp_path / "node") as (node, client):
        file = encode_tensors(STATE)
        stored = StoredState(6, ROOT, client.put_blob(file, ALICE), len(file))
        end = End(upload_manifest(client, ALICE, Manifest(TASK, (stored,), "")), ROOT, is_settled=False)
        monkeypatch.setattr(results, "read_end", lambda *_: end)
        counted.clear()

        fetch_state(client, stored, layout_of(STATE))
        assert take_states(counted) == {"received": 1, "hashed": 1}, "by a verifier"
        state, roots = fetch_end(client, TASK, end, {}, layout_of(STATE))
        assert take_states(counted) == {"received": 1, "hashed": 1}, "by the submitter"
        assert all(array.flags.writeable for array in state.values())
        fetch_end(client, TASK, end, {}, layout_of(STATE))
        assert take_states(counted) == {"hashed": 1}, "from the disk"

        start = Base(TASK, state, roots).view_end()
        put_tensors(client, ALICE, start, hash_tensors(start), locate_end(client, TASK))
        assert take_states(counted) == {"hashed": 1}, "by the node"
        assert all(node.blobs.size(root) for root in roots.values())

        kept = kept_folder() / TASK.hex() / stored.blob.hex()
        kept.write_bytes(file[:-1] + b"x")
        assert fetch_end(client, TASK, end, {}, layout_of(STATE))[1] == roots
        assert kept.read_bytes() == file

        other = encode_tensors(STATE | {"t0": STATE["t1"]})
        with pytest.raises(ArtifactError, match="holds state"):
            fetch_state(client, StoredState(6, ROOT, client.put_blob(other, ALICE), len(other)), layout_of(STATE))


@pytest.mark.parametrize("disk", ["free", "full", "filled meanwhile"])
def test_a_result_that_may_be_mapped_is_mapped_unless_the_disk_is_full(
    tmp_path: Path, counted: Counter[str], monkeypatch: pytest.MonkeyPatch, disk: str
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with running_node(tmp_path / "node") as (_, client):
        file = encode_tensors(STATE)
        stored = StoredState(6, ROOT, client.put_blob(file, ALICE), len(file))
        end = End(upload_manifest(client, ALICE, Manifest(TASK, (stored,), "")), ROOT, is_settled=False)
        counted.clear()
        write_pieces(kept_folder() / TASK.hex() / f".{stored.blob.hex()}.0", [b"of a killed download"])
        is_full = disk != "free"
        if disk == "full":
            monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=0, free=len(file) - 1))
        if is_full:
            assert results._CachedBlobs(client, TASK, stores_downloads=True).get_blob(end.manifest)
            monkeypatch.setattr(atomic_files, "_write_sparsely", refuse)
        state, roots = fetch_end(client, TASK, end, {}, layout_of(STATE), may_map=True)

    downloads = 2 if disk == "filled meanwhile" else 1
    assert take_states(counted) == {"received": downloads, "hashed": downloads}
    assert (encode_tensors(state), roots) == (file, hash_tensors(STATE))
    assert {find_read_only_mapping(array) is None for array in state.values()} == {is_full}
    kept = [path.read_bytes() for path in (kept_folder() / TASK.hex()).iterdir() if stored.blob.hex() in path.name]
    assert kept == ([] if is_full else [file])


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("traffic")
    (folder / "model.py").write_text(SOURCE)
    return capture(folder / "model.py", folder / "out")


class RoleCounts:
    """The bytes that each worker of a market has hashed, copied out of its executor, and written. Mutable."""

    def __init__(self, market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
        self._bytes = Counter[tuple[str, str]]()
        self._lock = threading.Lock()
        self._worker = ""
        """Whose turn it is. Its threads end within the turn."""
        self._node_threads: set[int] = set()
        """This chain does a node's work in its caller's thread, which is not counted meanwhile."""
        self._monkeypatch = monkeypatch
        self._count("hashed", commitments, "hash_rows", position=1)
        self._count("copied", backend, "copy_array", position=0)
        self._count("written", atomic_files, "_write_sparsely", position=1)
        for name, worker in market.workers.items():
            monkeypatch.setattr(worker, "turn", partial(self._take_turn, name, worker.turn))
        monkeypatch.setattr(market.chain, "put_blob", partial(self._run_as_node, market.chain.put_blob))

    def _count(self, work: str, module: Any, name: str, position: int) -> None:
        function = getattr(module, name)

        def counting(*arguments: Any) -> Any:
            if threading.get_ident() not in self._node_threads:
                with self._lock:
                    self._bytes[self._worker, work] += memoryview(arguments[position]).nbytes
            return function(*arguments)

        self._monkeypatch.setattr(module, name, counting)

    def _take_turn(self, name: str, turn: Callable[[], bool]) -> bool:
        self._worker = name
        is_busy = turn()
        self._worker = ""
        return is_busy

    def _run_as_node(self, method: Callable[..., Any], *arguments: Any) -> Any:
        self._node_threads.add(threading.get_ident())
        result = method(*arguments)
        self._node_threads.remove(threading.get_ident())
        return result

    def take(self, role: str, state_bytes: int) -> dict[str, int]:
        """Return what a role has done since the last call, in whole states."""
        return {work: self._bytes.pop((role, work), 0) // state_bytes for work in ("hashed", "copied", "written")}


def test_workers_hash_copy_and_write_each_state_once(
    bundle: Bundle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    market = Market(tmp_path)
    market.solver("//Solver1")
    market.verifier("//Verifier1")
    selftest.check(open_backend())  # once in a process, and it copies arrays
    counts = RoleCounts(market, monkeypatch)
    state_bytes = size_of(state_layout(check_bytes(bundle.record.train)))

    first = submit(market, bundle, audits=100)
    assert checkpoint_steps(market.run_until(first, "settled").spec) == (0, 2, 4, 6)
    # It hashes its four checkpoints, and twice the model that it places: to check its file, and for its tensors' roots.
    assert counts.take("//Solver1", state_bytes) == {"hashed": 6, "copied": 3, "written": 4}
    # Of each of three segments it hashes the start, the witnessed state and the end, and keeps the start. The init
    # program's state adds less than one, since the roots of its weights are known.
    assert counts.take("//Verifier1", state_bytes) == {"hashed": 9, "copied": 0, "written": 3}

    second = submit_continuation(market, bundle, first)
    assert len(checkpoint_steps(market.run_until(second, "settled").spec)) == 4
    # Its first checkpoint is a link to the last one of the first task, which it checks.
    assert counts.take("//Solver1", state_bytes) == {"hashed": 6, "copied": 3, "written": 3}
    assert counts.take("//Verifier1", state_bytes) == {"hashed": 9, "copied": 0, "written": 3}


def submit_continuation(market: Market, bundle: Bundle, base: bytes, readers: tuple[str, ...] = ()) -> bytes:
    client = cast(Client, market.chain)
    offer, _, state = prepare(client, bundle, replace(REQUEST, start=Start(continues=base), readers=readers))
    allowlist = resolve_allowlist(client, readers)
    return submit_bundle(client, secret_key_of(SUBMITTER), offer.bundle, offer.spec, (), state, allowlist)


@pytest.mark.thorough
@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_solver_continues_from_its_own_file_and_omits_no_small_tensors(
    bundle: Bundle, tmp_path: Path, counted: Counter[str], monkeypatch: pytest.MonkeyPatch, is_damaged: bool
) -> None:
    market = Market(tmp_path)
    solver = market.solver("//Solver1")
    market.verifier("//Verifier1").demander.grace = 60.0
    solver.uploader.at_once = 0
    first = submit(market, bundle)
    market.run_until(first, "settled")
    own_file = max((solver.session.folder / first.hex()).glob("step-*"))
    if is_damaged:
        own_file.write_bytes(own_file.read_bytes()[:-1] + b"x")
    downloads_before = set((solver.session.folder / "blobs").iterdir())

    second = submit_continuation(market, bundle, first)
    task_inputs = solver.inputs_of(second, market.run_until(second, "proved"))
    assert not task_inputs.left_out
    downloads = set((solver.session.folder / "blobs").iterdir()) - downloads_before
    assert bool(downloads) == is_damaged
    assert min(task_inputs.folder.glob("step-*")).samefile(own_file) != is_damaged
    assert "resumed" not in solver.session.log.names()
    assert market.run_until(second, "settled").attempt == market.task(first).attempt


def test_a_solver_does_not_reuse_a_private_state(bundle: Bundle, tmp_path: Path, counted: Counter[str]) -> None:
    market = Market(tmp_path)
    session = market.solver("//Solver1").session
    market.verifier("//Verifier1")
    first = submit(market, bundle, FOR_SOME)
    market.run_until(first, "settled")
    second = submit_continuation(market, bundle, first, FOR_SOME)
    spec = market.task(second).spec
    assert list((session.folder / first.hex()).glob(f"*{spec.start.hex()}*"))
    public_task = bytes(32)
    assert find_own_start(session, second, spec) is None
    assert find_own_start(session, public_task, spec) is None
    (session.folder / first.hex() / KEY_FILE).unlink()
    assert find_own_start(session, public_task, spec) is None
