"""A running testnet stops when one of its processes fails, but not when one of its workers leaves."""

from __future__ import annotations

import pytest

from solvent.cli.node import testnet
from solvent.cli.processes import Child, ChildProcesses


def add_ended_child(children: ChildProcesses, name: str, code: int) -> None:
    children.children[name] = Child(name, ["sh", "-c", f"exit {code}"], None)
    children.children[name].process.wait()


def test_the_network_continues_without_a_worker_that_has_left(capsys: pytest.CaptureFixture[str]) -> None:
    with ChildProcesses(None) as children:
        node = children.children[testnet.FULL] = Child(testnet.FULL, ["tail", "-f", "/dev/null"], None)
        add_ended_child(children, "solver", 0)
        testnet._handle_exits(children)
        testnet._handle_exits(children)
        assert node.running
    assert capsys.readouterr().out == "The solver has stopped. The network continues without it.\n"


@pytest.mark.parametrize(("name", "code"), [("solver", 1), ("validator-1", 0)])
def test_any_other_exit_stops_the_network(name: str, code: int, capsys: pytest.CaptureFixture[str]) -> None:
    with ChildProcesses(None) as children:
        node = children.children[testnet.FULL] = Child(testnet.FULL, ["tail", "-f", "/dev/null"], None)
        add_ended_child(children, name, code)
        with pytest.raises(SystemExit):
            testnet._handle_exits(children)
        assert not node.running
    assert f"{name} exited unexpectedly" in capsys.readouterr().err
