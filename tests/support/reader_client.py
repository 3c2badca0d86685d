"""A script that uses the client, keys and files as a reader does. Tests run it in other Pythons, with a node's URL."""

import sys
from pathlib import Path

from click.testing import CliRunner

import solvent
from solvent.cli.root import COMMANDS
from solvent.cli.root import solvent as command
from solvent.keys import seed_of
from solvent.node.keystore import write_private
from solvent.runtime.pallets import system

CONTENT = bytes(range(256)) * 400 + bytes(100_000)
"""It has the bytes that Windows' text mode changes, and ends in a hole."""


def run(*arguments: str) -> str:
    result = CliRunner().invoke(command, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output


def use_sdk(url: str) -> None:
    alice = seed_of("//Alice")
    file = Path("blob")
    write_private(file, CONTENT)
    with solvent.Client(url) as client, client.subscribe("chain_subscribeNewHeads") as heads:
        client.submit_and_wait(alice, "system", system.Remark(b"read"))
        assert heads.next_within(60)
        root = client.put_blob(file, alice)
        file.unlink()
        client.save_blob(root, file)
    assert file.read_bytes() == CONTENT


def use_commands(url: str) -> None:
    for name in COMMANDS:
        run(name, "--help")
    run("key", "generate")
    run("tx", "transfer", "--to", "//Bob", "1", "--from", "//Alice", "--url", url)
    run("query", "block", "--url", url)
    run("examples")
    assert Path("examples/grafana-dashboard.json").read_bytes().startswith(b"{")


if __name__ == "__main__":
    use_sdk(sys.argv[1])
    use_commands(sys.argv[1])
