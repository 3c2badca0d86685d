"""The commands with which docs/guides/worker-clusters.md starts a cluster, on loopback."""

from __future__ import annotations

import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from distributed import Client

from solvent.cli.ports import reserve_port
from solvent.cli.processes import ChildProcesses
from tests.cli.worker.sessions import add_proxy
from tests.deploy.machines import commands_under
from tests.support.node import dev_process
from tests.support.waiting import until


@pytest.mark.thorough
@pytest.mark.story
@pytest.mark.usefixtures("scheduler")  # for its TLS settings
def test_the_manuals_commands_start_a_solver_on_a_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    port = reserve_port()
    commands = commands_under("One account on many machines", "guides/worker-clusters.md")
    for example, local in (
        ("10.0.0.1:8786", f"127.0.0.1:{port}"),
        ("10.0.0.1", "127.0.0.1"),
        ("10.0.0.2", "127.0.0.1"),
        ("/mnt/shared/solvent", str(tmp_path)),
    ):
        commands = commands.replace(example, local)
    scheduler, machine, solver = map(shlex.split, commands.splitlines())
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))

    with ExitStack() as stack:
        for command in ([*scheduler, f"--port={port}"], machine):
            process = stack.enter_context(subprocess.Popen([sys.executable, "-m", *command]))
            stack.callback(process.terminate)
        with Client(f"tls://127.0.0.1:{port}", set_as_default=False, timeout=120) as dask:
            until(dask.nthreads)
        _, url = stack.enter_context(dev_process("--tmp", "--quiet"))
        monkeypatch.setenv("SOLVENT_URL", url)
        add_proxy()
        children = stack.enter_context(ChildProcesses(tmp_path / "logs"))
        worker = children.start("solver", *solver[1:])
        until(lambda: "registered" in worker.tail(1000) or not worker.running)
        assert worker.running, worker.tail()
        assert "machine unusable" not in worker.tail(1000)
