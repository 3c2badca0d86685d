"""A chain with workers, as submitters find it: every part is a process of its own."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from solvent.cli.processes import ChildProcesses
from solvent.ml.submitter import Submitter
from solvent.node.config import development_genesis
from solvent.runtime.pallets import workers
from tests.scenarios.real_nodes import connect_to_new_node, wait


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Submitted bundles are kept in a folder of these tests."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setenv("XDG_DATA_HOME", str(tmp_path_factory.mktemp("home")))
        yield


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory, home: None) -> Iterator[str]:
    """A node beside which a solver and a verifier wait for work."""
    folder = tmp_path_factory.mktemp("market")
    # Nobody here is ever away or challenges, and the default window would add six seconds to every task.
    genesis = development_genesis() | {"parameters": {"market": {"challenge_blocks": 4}}}
    (folder / "genesis.json").write_text(json.dumps(genesis))
    fast_chain = ("--chain", str(folder / "genesis.json"), "--block-time", "0.2")
    with ChildProcesses(folder / "logs") as processes, connect_to_new_node(processes, folder, *fast_chain) as client:
        for role in ("solver", "verifier"):
            options = ("--url", client.url, "--work-dir", str(folder / "workers"), "--tolerant-tasks")
            processes.start(role, "worker", role, "--from", f"//{role.title()}", *options)
        wait(lambda: len(list(client.items(workers.WORKERS))) == 2, log=processes.children["solver"].tail)
        yield client.url


@pytest.fixture
def me(url: str) -> Iterator[Submitter]:
    with Submitter("//Submitter", url) as submitter:
        yield submitter
