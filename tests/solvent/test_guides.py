"""The examples in the README, the tutorials and the guides run as they are written, against a new chain."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client
from solvent.errors import BadArgument, UnknownTask
from solvent.following import follow_loss
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import balances
from tests.deploy.machines import commands_under
from tests.scenarios.real_nodes import wait
from tests.support.node import running_node
from tests.support.printed import join_lines
from tests.support.terminals import Terminals, assert_shown, blocks, open_terminals, readme_scripts

ROOT = Path(__file__).resolve().parents[2]
GUIDE = ROOT / "docs/guides/clients.md"
TUTORIAL = ROOT / "docs/tutorials/first-task.md"
README = ROOT / "README.md"
INSTALLATION = ROOT / "docs/tutorials/installation.md"
WITHOUT_TIMED_LINES = """\
from solvent.ml import progress
progress.LOG_PATIENCE = progress.REPEAT_SECONDS = progress.SILENCE_SECONDS = float("inf")
"""
"""Does in a script what conftest.py does in this process: what is printed must not depend on the machine's speed."""
JOINING = ROOT / "docs/tutorials/join-a-network.md"
USUAL = "http://127.0.0.1:9944"


PROGRAMS = blocks(GUIDE, "python")


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with running_node(tmp_path_factory.mktemp("guide"), seal_seconds=0.2) as (_, client):
        wait(lambda: client.finalized_number() > 0)  # the light client refuses a chain without a block
        yield client


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.split("\n")[0])
def test_a_program_of_the_guide_runs_as_it_is_written(
    client: Client, program: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert USUAL in program
    names: dict[str, Any] = {}
    exec(compile(program.replace(USUAL, client.url), str(GUIDE), "exec"), names)
    output = capsys.readouterr().out.strip()
    assert output or "tasks_list" in program, "it says what it found; there is no task here"


BOB = public_key(derive_seed("//Bob"))


@pytest.mark.parametrize(
    ("pallet", "args", "words"),
    [
        (
            "balances",
            balances.Transfer(to_ss58(BOB), 5),
            "Transfer.to: Expected bytes, got str; convert an address",
        ),  # type: ignore[arg-type]
        ("balances", balances.Transfer(BOB, 5.0), "Transfer.amount: Expected int, got float"),  # type: ignore[arg-type]
        ("balances", balances.Transfer(BOB, -5), "Transfer.amount: Expected int >= 0"),
        ("balances", balances.Transfer(BOB, 2**70), "Transfer: can't serialize"),
        ("balance", balances.Transfer(BOB, 5), "there is no pallet balance; choose one of system"),
        ("tasks", balances.Transfer(BOB, 5), "tasks has no call that takes Transfer; use the pallet balances"),
    ],
)
def test_a_beginners_mistake_in_a_call_is_named_before_anything_is_sent(
    client: Client, pallet: str, args: Any, words: str
) -> None:
    with pytest.raises(BadArgument) as caught:
        client.submit(derive_seed("//Alice"), pallet, args)
    assert words in str(caught.value)


def test_a_key_of_the_wrong_type_is_no_missing_entry_and_a_name_is_no_seed(client: Client) -> None:
    with pytest.raises(BadArgument, match="wrong key type"):
        client.read(balances.ACCOUNTS, to_ss58(BOB))
    with pytest.raises(BadArgument, match="seed_of"):
        client.submit("//Alice", "balances", balances.Transfer(BOB, 5))  # type: ignore[arg-type]


def test_following_an_unknown_task_reports_it(client: Client) -> None:
    with pytest.raises(UnknownTask, match="no task 0x7777"):
        list(follow_loss(client, "77" * 32))


@pytest.fixture
def terminals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Terminals]:
    """A directory with the tutorial's own listing of ``examples/mnist.py``, and a reserved port for the chain."""
    [task_file] = [block for block in blocks(TUTORIAL, "python") if "def build" in block]
    (tmp_path / "examples").mkdir()
    (tmp_path / "examples" / "mnist.py").write_text(task_file, "utf-8")
    with open_terminals(tmp_path, monkeypatch) as terminals:
        yield terminals


@pytest.mark.story
def test_the_readmes_example_gives_the_same_bits_locally_in_a_replay_and_on_a_chain(terminals: Terminals) -> None:
    local_script, chain_script = readme_scripts()
    trained, verified, paid, compared = blocks(README, "text")
    train, verify, compare, *_, explore = blocks(README, "sh")

    def run_script(script: str, shown: str) -> str:
        Path("train.py").write_text(WITHOUT_TIMED_LINES + script, "utf-8")
        printed = join_lines(terminals.run(f"{train.strip()} 2>&1"))
        assert_shown(join_lines(shown), printed)
        assert re.findall(r"accuracy [\d.]+%", printed) == re.findall(r"accuracy [\d.]+%", shown)
        return printed

    printed = run_script(local_script, trained)
    assert printed.split()[-1] == trained.split()[-1], "the digest"
    [command] = re.findall(r"solvent verify .*", printed)
    assert verify.strip() == command.replace(f"{Path.cwd()}/", "")
    another_machine = "env XDG_DATA_HOME=$PWD/other SOLVENT_INSTRUCTION_SET=baseline ATEN_CPU_CAPABILITY=default"
    assert_shown(verified.replace("2 threads", "…"), terminals.run(f"{another_machine} {verify.strip()} 2>&1"))
    assert re.search("training +you checked it", terminals.run(f"{another_machine} {command} --task train.py"))

    printed = run_script(chain_script, paid)
    *before, result, included, last = printed.splitlines()
    assert len(before) <= 10
    assert "is trained and loaded" in result
    assert included.startswith("Included")
    assert "probability" not in printed
    assert_shown(compared, terminals.run(compare))
    [command] = re.findall(r"solvent verify .*", last)
    assert re.search("computation +you checked it", terminals.run(f"{another_machine} {command}"))

    terminals.run("solvent dev --quiet")  # the script has left the folder free, with its chain in it
    assert_shown('tasks.settled … 1\n… "status": "settled",', terminals.run(explore))


def test_the_readmes_networks_start_with_commands_that_other_tests_run() -> None:
    """See `test_the_tutorials_node_joins_a_network`, and test_compose.py and test_joining.py in tests/deploy."""
    testnet, node, compose, join_locally, join = blocks(README, "sh")[3:-1]
    assert [testnet, node] == blocks(JOINING, "sh")[-3:-1]
    assert commands_under("Docker Compose", "guides/running-a-network.md").startswith(compose)
    assert join_locally == commands_under("Join it from the same machine", "guides/running-a-network.md")
    assert join == commands_under("Run a full node")


def test_a_pages_output_may_differ_only_in_numbers_and_what_it_leaves_out() -> None:
    shown = "Task 0x37b0… cost 0.06 SOLV, …\n  …\nVerified"
    assert_shown(shown, "Task 0xff cost 1,200.5 SOLV, and more\nanother line\nVerified")
    for printed in ("Task 0xff cost 1 SOLV, and more\nFailed", "Verified\nTask 0xff cost 1 SOLV, and more"):
        with pytest.raises(AssertionError):
            assert_shown(shown, printed)


def test_the_installation_page_lists_every_extra() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    listed = re.findall(r"^\| `([\w-]+)` \|", INSTALLATION.read_text("utf-8"), flags=re.MULTILINE)
    assert sorted(listed) == sorted(project["optional-dependencies"])


@pytest.mark.slow
@pytest.mark.timeout(1200)  # compiling the kernels takes a busy machine minutes
def test_the_installation_pages_commands_install_solvent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install, check = blocks(INSTALLATION, "sh")
    with open_terminals(tmp_path, monkeypatch) as terminals:
        terminals.install(install)
        assert terminals.run("python -c 'import solvent; print(solvent.__file__)'").startswith(str(tmp_path / "venv"))
        assert "loss" in terminals.run(check)


@pytest.mark.story
@pytest.mark.thorough
def test_the_tutorials_commands_train_a_model(terminals: Terminals) -> None:
    """The page's call of `solvent.train` is run by tests/ml/submitter/test_train.py."""
    chain, train = blocks(TUTORIAL, "sh")[:2]
    terminals.run(chain)
    printed = terminals.run(train)
    assert float(re.findall(r"accuracy ([\d.]+)", printed)[-1]) > 90
    assert Path("model.safetensors").is_file()

    [program] = [block for block in blocks(TUTORIAL, "python") if "solvent.submit" in block]
    Path("submit.py").write_text(program, "utf-8")
    assert float(re.findall(r"test accuracy ([\d.]+)%", terminals.run("python submit.py"))[-1]) > 90


@pytest.mark.thorough
@pytest.mark.story
def test_the_tutorials_commands_catch_a_cheat(terminals: Terminals) -> None:
    chain, submit, finish = blocks(TUTORIAL, "sh")[2:]
    terminals.run(chain)
    terminals.run(submit)
    wait(lambda: bool(terminals.client.call("disputes_list")["items"]), seconds=120)
    terminals.run(finish)
    [task], [dispute] = (terminals.client.call(method)["items"] for method in ("tasks_list", "disputes_list"))
    assert (task["status"], task["attempt"], task["segments"]) == ("settled", 2, 17)  # with the initialisation
    assert (dispute["status"], dispute["defender"]) == ("challenger_won", to_ss58(public_key(derive_seed("//Eve"))))


@pytest.mark.story
@pytest.mark.thorough
def test_the_tutorials_node_joins_a_network(terminals: Terminals) -> None:
    commands = "".join(blocks(JOINING, "sh")[-3:])  # those without Docker
    ports = {"9950": str(reserve_port()), "30400": str(reserve_port())}
    assert "1,000,005 SOLV" in terminals.run(re.sub("|".join(ports), lambda port: ports[port[0]], commands))
    assert os.environ["SOLVENT_URL"].endswith(ports["9950"])


def test_the_pallet_of_the_substrate_page_declares_its_call() -> None:
    [program] = blocks(ROOT / "docs/design/origins.md", "python")
    names: dict[str, Any] = {"__name__": __name__}
    exec(compile(program, "origins.md", "exec", dont_inherit=True), names)
    assert list(names["PALLET"].calls) == ["add"]
