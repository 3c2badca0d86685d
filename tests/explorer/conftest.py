"""A browser, a chain with real tasks and a real dispute, and a recorded node for states that are rare on a real one."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from xdist.scheduler import LoadScopeScheduling

from solvent.cli.ports import reserve_port
from solvent.cli.processes import Child, solvent_command
from solvent.client import Client
from tests.explorer.browser import DESKTOP, MISSING, Browser, is_available
from tests.explorer.recorded import RecordedNode
from tests.explorer.staged import StagedNode
from tests.rpc.market_chains import HolderAndJackpotChain

STEPS = 40
DEMO_SECONDS = 240.0
CHAIN_FILES = ("test_amounts.py", "test_live.py", "test_pages.py", "test_accessibility.py")
"""The files whose tests may use the demo's chain, which takes a minute to build."""


class ChainScheduling(LoadScopeScheduling):
    """Gives the tests of `CHAIN_FILES` to one process, so that a parallel run builds the chain only once.

    The mark ``xdist_group`` of pytest-xdist 3.8 cannot do this: it has no effect with pytest 9.2.
    """

    def _split_scope(self, nodeid: str) -> str:
        path = nodeid.partition("::")[0]
        return "chain" if path.endswith(CHAIN_FILES) else nodeid


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> ChainScheduling:
    return ChainScheduling(config, log)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Say loudly that nothing was tested where there is no browser."""
    skipped = [report for report in terminalreporter.stats.get("skipped", []) if MISSING in str(report.longrepr)]
    if skipped:
        terminalreporter.write_sep("!", f"{len(skipped)} NOT RUN: {MISSING}", red=True, bold=True)


@pytest.fixture(scope="session")
def one_browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    if not is_available():
        pytest.skip(MISSING)
    browser = Browser(tmp_path_factory.mktemp("profile"))
    yield browser
    browser.close()


@pytest.fixture
def window(one_browser: Browser) -> Browser:
    """The browser as a reader finds it: a wide, light screen. The last test's page is left first: it goes on looking
    for a node that may have stopped, and would complain in this one."""
    one_browser.driver.get("about:blank")
    one_browser.resize(DESKTOP)
    one_browser.prefer(prefers_color_scheme="light", prefers_reduced_motion="no-preference")
    one_browser.errors()
    return one_browser


class Chain:
    """A development chain on which the demo's story happened. Mutable: its node can be stopped and started."""

    def __init__(self, folder: Path, steps: int = STEPS) -> None:
        self.folder = folder
        self.port = reserve_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.story = run_demo(folder, steps)
        (self.base,) = folder.glob("run-*/chain")
        self.node: Child | None = None
        self.start()

    def start(self) -> None:
        ports = ("--rpc-port", str(self.port), "--no-prometheus")
        command = solvent_command("dev", "--base-path", str(self.base), *ports, "--quiet")
        self.node = Child("node", command, self.folder / "node.log")
        self.client = Client(self.url, patience=30.0)
        self.client.head()

    def stop(self) -> None:
        if self.node is not None:
            self.client.close()
            self.node.stop()
        self.node = None

    def result(self, method: str, *params: Any) -> Any:
        return self.client.call(method, *params)


def run_demo(folder: Path, steps: int) -> dict[str, Any]:
    """Run the demo and keep its chain; returns what it says of itself."""
    command = solvent_command(
        "demo", "--json", "--steps", str(steps), "--keep", str(folder), "--output", str(folder / "out")
    )
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=DEMO_SECONDS, env={**os.environ, "COLUMNS": "100"}
    )
    assert done.returncode == 0, done.stderr[-3000:]
    story: dict[str, Any] = json.loads(done.stdout)
    return story


@pytest.fixture(scope="session")
def one_chain(one_browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chain]:
    chain = Chain(tmp_path_factory.mktemp("chain"))
    yield chain
    chain.stop()


@pytest.fixture
def chain(one_chain: Chain, window: Browser, request: pytest.FixtureRequest) -> Chain:
    """The chain, with the browser looking at it."""
    assert request.path.name in CHAIN_FILES, "add this file to CHAIN_FILES"
    if one_chain.node is None or not one_chain.node.running:
        one_chain.start()
    window.base = one_chain.url
    return one_chain


@pytest.fixture
def recorded(window: Browser) -> Iterator[RecordedNode]:
    """A node that answers from a recording, with the browser looking at it."""
    with RecordedNode() as node:
        window.base = node.url
        yield node


@pytest.fixture(scope="session")
def one_holder_chain(one_browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> HolderAndJackpotChain:
    return HolderAndJackpotChain(tmp_path_factory.mktemp("holders"))


@pytest.fixture
def holder_chain(one_holder_chain: HolderAndJackpotChain, window: Browser) -> Iterator[HolderAndJackpotChain]:
    """A chain with holders, a withheld state and a forced error, with the browser looking at it."""
    with StagedNode(one_holder_chain.view, one_holder_chain.chain.blobs) as node:
        window.base = node.url
        yield one_holder_chain
