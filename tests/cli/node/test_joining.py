"""The options of a network node."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from solvent.cli.node.joining import Joining, joining_options
from solvent.node.config import RELAY_BANDWIDTH


@pytest.mark.parametrize(
    ("typed", "variable", "bandwidth"),
    [
        ("", "", RELAY_BANDWIDTH),
        ("--relay-bandwidth 2MB", "0", 2_000_000),
        ("--relay-bandwidth 0", "", 0),
        ("", "0", 0),
    ],
)
def test_the_relay_bandwidth_is_in_bytes_a_second(typed: str, variable: str, bandwidth: int, tmp_path: Path) -> None:
    @click.command()
    @joining_options
    def command(joining: Joining) -> None:
        click.echo(joining.configure(tmp_path, {}).relay_bandwidth)

    runner = CliRunner(env={"SOLVENT_RELAY_BANDWIDTH": variable})
    assert runner.invoke(command, typed.split(), catch_exceptions=False).output == f"{bandwidth}\n"
