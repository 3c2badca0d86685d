"""The examples of docs/tutorials/running-a-worker.md that follow its tutorial, on a development chain."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.cli.processes import ChildProcesses
from solvent.cli.root import solvent
from tests.cli.worker.sessions import add_proxy
from tests.deploy.machines import commands_under
from tests.support.node import dev_process
from tests.support.waiting import until

pytestmark = pytest.mark.story

PAGE = (Path(__file__).resolve().parents[3] / "docs/tutorials/running-a-worker.md").read_text("utf-8")


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("manual")


@pytest.fixture(scope="module")
def url(folder: Path) -> Iterator[str]:
    """A chain's URL. Meanwhile, ``folder`` is the current one, and has the proxy."""
    with dev_process("--tmp", "--quiet") as (_, address), pytest.MonkeyPatch.context() as patches:
        patches.chdir(folder)
        patches.setenv("XDG_DATA_HOME", str(folder / "data"))
        patches.setenv("SOLVENT_URL", address)
        add_proxy()
        yield address


def test_the_toml_file_passes_the_check_of_key_node_and_balance(url: str, folder: Path) -> None:
    [config] = re.findall(r"```toml\n(.*?)```", PAGE, flags=re.DOTALL)
    config = config.replace("http://127.0.0.1:9944", url)
    Path("solver.toml").write_text(re.sub("/etc/solvent|/var/lib/solvent", str(folder), config))
    # The exit code also depends on this machine's memory and speed.
    done = CliRunner().invoke(solvent, ["worker", "check", "solver", "--config", "solver.toml", "--json"])
    checks = {check["name"]: check["ok"] for check in json.loads(done.stdout)["checks"]}
    assert [checks[name] for name in ("key", "node", "money")] == [True, True, True]


@pytest.mark.usefixtures("url")
def test_the_whistleblower_starts_with_the_proxy(folder: Path) -> None:
    [command] = commands_under("Whistleblowers", "tutorials/running-a-worker.md").splitlines()
    with ChildProcesses(folder / "logs") as children:
        worker = children.start("whistleblower", *shlex.split(command)[1:])
        until(lambda: "started" in worker.tail(1000) or not worker.running)
        assert worker.running, worker.tail()
