"""``solvent cache`` and ``purge-chain`` show all that is stored, and delete nothing on which a bond depends."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.cli.cache import command
from solvent.cli.chain.purge_chain import command as purge_chain
from solvent.machine.directories import cache_path, data_path
from solvent.machine.sizes import measure_size
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.ml.training.checkpoints.store import checkpoint_name
from solvent.ml.workers.resources.task_folders import DOWNLOADS, TaskDownloads, close_task_folder, open_task_folder
from solvent.ml.workers.service.session import claim_folder
from solvent.runtime.codec import encode
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import tasks
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.node import running_node

MIB = 2**20
OPEN, ENDED = bytes([1]) * 32, bytes([2]) * 32
STATE = checkpoint_name(8, bytes(32))


@pytest.fixture(autouse=True)
def empty_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


def run(*arguments: str) -> str:
    return CliRunner().invoke(command, arguments, catch_exceptions=False).stdout


def listed(*arguments: str) -> list[dict[str, Any]]:
    caches: list[dict[str, Any]] = json.loads(run("list", "--json", *arguments))["caches"]
    return caches


def write(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(bytes(MIB))
    return path


def add_solver(work_dir: Path, secret: str = "//Solver") -> Path:
    """Write the folder of a solver with an open and an ended task. Each has a state, and a download named as it is."""
    folder = work_dir / "solver" / to_ss58(public_key(derive_seed(secret)))
    with claim_folder(folder):
        for task_id in (OPEN, ENDED):
            open_task_folder(folder / task_id.hex(), TaskDownloads((task_id,), ()))
            write(folder / task_id.hex() / STATE)
            write(folder / "blobs" / task_id.hex())
        close_task_folder(folder / ENDED.hex(), [STATE])
    return folder


def large_files(folder: Path) -> set[str]:
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.stat().st_size == MIB}


def test_downloaded_results_are_listed_and_not_pruned() -> None:
    assert [cache["kind"] for cache in listed()] == ["weights"]
    task_folder = kept_folder() / bytes(32).hex()
    files = [write(task_folder / "state.safetensors"), write(task_folder / "attempt-1" / "step-10")]

    assert listed()[-1] == {
        "role": "submitter",
        "kind": "results",
        "folder": str(kept_folder()),
        "files": 2,
        "bytes": 2 * MIB,
        "needed": 2 * MIB,
        "limit": None,
    }
    assert "results 2 2.0 MiB - none" in " ".join(run("list").split())
    assert "leaves the results" in run("list")
    assert json.loads(run("prune", "--workers", "--json")) == {"freed": 0}
    assert all(file.exists() for file in files)


def test_every_stored_byte_is_listed_once_under_its_role(tmp_path: Path) -> None:
    add_solver(data_path("dev") / "workers")
    for name in ("dev/db/CURRENT", "dev/blobs/ab/ab", "tasks/ab/data", "keystore/key", "unknown/to/this/release"):
        write(data_path(name))
    write(cache_path("kernels/ab"))
    caches = listed()
    assert sum(cache["bytes"] for cache in caches) == measure_size(tmp_path)
    assert {(cache["role"], cache["kind"]): (cache["bytes"] // MIB, cache["needed"] // MIB) for cache in caches} == {
        ("submitter", "weights"): (0, 0),
        ("submitter", "tasks"): (1, 1),
        ("solver", "checkpoints"): (1, 1),
        ("solver", "final states"): (1, 0),
        ("solver", "downloads"): (2, 1),
        ("node", "blobs"): (1, 1),
        ("node", "database"): (1, 1),
        ("other", "compiled code"): (1, 1),
        ("other", "keys and the rest"): (2, 2),
    }
    assert "In total: 10.0 MiB." in run("list")


@pytest.mark.parametrize("given", ["chain", "chain/workers"])
def test_a_chain_elsewhere_is_listed_with_its_workers(tmp_path: Path, given: str) -> None:
    add_solver(tmp_path / "chain" / "workers")
    write(tmp_path / "chain" / "db" / "CURRENT")
    assert sum(cache["bytes"] for cache in listed("--work-dir", str(tmp_path / given))) == measure_size(tmp_path)


def test_pruning_frees_what_ended_tasks_have_left_and_nothing_of_open_ones() -> None:
    folder = add_solver(data_path("workers"))
    of_open_task = {f"{OPEN.hex()}/{STATE}", f"blobs/{OPEN.hex()}"}
    assert run("prune") == "Freed 0.0 MiB.\n"
    with claim_folder(folder):
        assert "is running, so its downloads and open tasks stay" in run("prune", "--workers")
    assert large_files(folder) == of_open_task | {f"blobs/{ENDED.hex()}"}
    output = run("prune", "--workers")
    assert "Freed 1.0 MiB." in output
    assert "keeps the files of 1 task that may be open" in output
    assert large_files(folder) == of_open_task


def test_an_open_task_of_an_earlier_release_may_need_any_download() -> None:
    folder = add_solver(data_path("workers"))
    (folder / OPEN.hex() / DOWNLOADS).unlink()
    run("prune", "--workers")
    assert large_files(folder) == {f"{OPEN.hex()}/{STATE}", f"blobs/{OPEN.hex()}", f"blobs/{ENDED.hex()}"}


@pytest.mark.extended
def test_a_stopped_chain_shows_which_tasks_of_its_workers_have_ended(tmp_path: Path) -> None:
    folder = add_solver(tmp_path / "chain" / "workers")
    submitter = derive_seed("//Submitter")
    states = []
    with running_node(tmp_path / "chain") as (_, client):
        for tiny in (tiny_task(1), tiny_task(2)):
            call = tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ())
            assert client.submit_and_wait(submitter, "tasks", call).ok
            states.append(write(folder / tasks.compute_task_id(tiny.spec).hex() / STATE))
        assert client.submit_and_wait(submitter, "tasks", tasks.Cancel(tasks.compute_task_id(tiny_task(1).spec))).ok
        run("prune", "--workers", "--work-dir", str(tmp_path / "chain"))
        assert [state.exists() for state in states] == [True, True], "the database is in use"
    run("prune", "--workers", "--work-dir", str(tmp_path / "chain"))
    assert [state.exists() for state in states] == [False, True]


def purge(folder: Path) -> tuple[int, str]:
    result = CliRunner().invoke(purge_chain, ["--base-path", str(folder), "--yes"], catch_exceptions=False)
    return result.exit_code, result.output


def test_purging_deletes_a_development_chains_own_workers_and_names_what_it_leaves(tmp_path: Path) -> None:
    chain = tmp_path / "chain"
    own = add_solver(chain / "workers")
    with_own_key = add_solver(chain / "workers", "//Somebody")
    for path in (chain / "blobs" / "ab", chain / "notes.txt", kept_folder() / "ab" / "state"):
        write(path)
    with claim_folder(own):
        code, output = purge(chain)
    assert (code, "is running; stop it first" in output, (chain / "blobs").exists()) == (1, True, True)

    code, output = purge(chain)
    assert (code, own.exists(), len(large_files(with_own_key))) == (0, False, 4)
    assert f"Deletes  {own} (4.0 MiB)" in output
    assert f"Keeps    {with_own_key} (4.0 MiB): a bond may depend" in output
    assert f"Keeps    {chain / 'notes.txt'}" in output
    assert f"Keeps    the submitter's results in {data_path('')} (1.0 MiB)" in output


def test_purging_finishes_what_an_earlier_release_left(tmp_path: Path) -> None:
    add_solver(tmp_path / "chain" / "workers")
    assert purge(tmp_path / "chain")[0] == 0
    assert list((tmp_path / "chain").iterdir()) == []


@pytest.mark.parametrize("is_network", [True, False])
def test_purging_keeps_the_workers_of_a_network_and_those_in_the_default_folder(
    tmp_path: Path, is_network: bool
) -> None:
    chain = tmp_path / "chain" if is_network else data_path("")
    folder = add_solver(chain / "workers")
    write(chain / "blobs" / "ab")
    if is_network:
        write(chain / "network" / "node_key")
    code, output = purge(chain)
    assert (code, f"Keeps    {folder}" in output, len(large_files(folder))) == (0, True, 4)
