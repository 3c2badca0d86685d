"""Record what a release stores in ``data/RELEASE/``, and its public API unless a seal has done that.

Run it as ``python -m tests.compat.record RELEASE``. This checkout's node, workers and client write the data.
`test_stored.py` opens the files.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import tarfile
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from solvent.cli.processes import ANY_RPC_PORT, NODE, ChildProcesses
from solvent.client import Client
from solvent.runtime.block import header_hash
from solvent.runtime.pallets import balances, system, tasks
from solvent.runtime.parameters import TOKEN
from tests.compat.builds import CURRENT, WORKERS, Build, are_workers_ready, wait_for, worker_arguments
from tests.compat.surface import DATA, SURFACE_FILE
from tests.support.chain import account, secret_key_of

ACCOUNTS = ("//Alice", "//Bob", "//Submitter", *WORKERS.values())
IDLE_BLOCK_SECONDS = 5
"""Empty blocks make every test of the chain slower, and a slow machine would record hundreds."""
RUN_NOTEBOOK = "import runpy; print(runpy.run_path('notebook.py')['first_biases'])"


def write_data(build: Build) -> dict[str, Any]:
    """Have a release transfer, train and certify in the working directory. Return what a reader must find there."""
    os.environ["XDG_DATA_HOME"] = str(Path("home").resolve())
    shutil.copy(DATA / "notebook.py", ".")
    Path("genesis-dev.json").write_text(build.solvent("build-spec", "--chain", "dev"))
    with ChildProcesses(Path("logs")) as processes:
        options = ("--base-path", "dev", "--block-time", IDLE_BLOCK_SECONDS, *ANY_RPC_PORT)
        url = build.start(processes, NODE, "dev", *options).wait_for_url()
        os.environ["SOLVENT_URL"] = url
        with Client(url) as client:
            transfer = balances.Transfer(account("//Bob"), 5 * TOKEN)
            assert client.submit_and_wait(secret_key_of("//Alice"), "balances", transfer).ok
            first_biases = train(build, processes, client)
            ((task_id, _),) = client.items(tasks.TASKS)
            certify(build, task_id)
            return {
                "genesis": {"genesis-dev.json": client.block_hash(0).hex()},
                "dev": describe_head(client),
                "notebook": first_biases,
            }


def train(build: Build, processes: ChildProcesses, client: Client) -> list[list[float]]:
    """Run the notebook with the release's workers, and return its ``first_biases``."""
    for role in WORKERS:
        build.start(processes, role, *worker_arguments(role, client.url, Path.cwd()))
    wait_for(processes, lambda: are_workers_ready(client))
    output = build.python("-c", RUN_NOTEBOOK)
    for role in WORKERS:
        processes.stop(role)
    return json.loads(output.splitlines()[-1])


def certify(build: Build, task_id: bytes) -> None:
    """Write the folder ``certified``, with its training data."""
    build.solvent("task", "result", f"0x{task_id.hex()}", "--folder", "certified", "--include-data")


def describe_head(client: Client) -> dict[str, Any]:
    head = client.head()
    return {
        "height": head.number,
        "hash": header_hash(head).hex(),
        "state root": head.state_root.hex(),
        "first with state": 1,
        "runtime": client.read(system.RUNTIME_VERSION),
        "accounts": {suri: describe_account(client, account(suri)) for suri in ACCOUNTS},
        "tasks": {task_id.hex(): task.status for task_id, task in client.items(tasks.TASKS)},
    }


def describe_account(client: Client, public: bytes) -> dict[str, int]:
    return {
        "free": client.read(balances.ACCOUNTS, public).free,
        "nonce": client.call("system_accountNextIndex", f"0x{public.hex()}"),
    }


def save(expected: dict[str, Any], target: Path) -> None:
    """Copy the working directory's results into a release's folder."""
    target.mkdir(exist_ok=True)
    for folder in ("dev", "home", "certified"):
        with tarfile.open(target / f"{folder}.tar.xz", "w:xz") as archive:
            archive.add(folder)
    for file in ("notebook.py", "genesis-dev.json"):
        shutil.copy(file, target)
    (target / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description="Record a release's stored data and public API in tests/compat/data.")
    parser.add_argument("release", help="this checkout's version")
    release = parser.parse_args().release
    target = DATA / release
    if (target / "expected.json").exists():
        parser.error(f"{release} is recorded already, and a release does not change")
    with TemporaryDirectory() as folder, chdir(folder):
        version = CURRENT.read_version()
        if version != release:
            parser.error(f"the sources have version {version}, not {release}: set it in solvent/version.py")
        expected = write_data(CURRENT)
        if not (target / SURFACE_FILE).exists():
            CURRENT.python("-m", "tests.compat.surface", "--record", release)
        save(expected, target)
    print(f"Recorded release {release} in {target}.")


if __name__ == "__main__":
    main()
