"""Options and environment variables take a block's hash as ``solvent rpc call`` prints it."""

from __future__ import annotations

from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

from solvent.cli.client import rpc
from solvent.cli.output import BLOCK_HASH
from solvent.client import Client
from solvent.errors import BadArgument
from solvent.reads.known_networks import GENESIS_VARIABLE, read_given_hash

HASH = bytes(range(32))


@pytest.mark.parametrize("ending", ["", "\r"], ids=["shell", "container with a terminal"])
def test_the_output_of_rpc_call_is_a_block_hash(ending: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Client, "call", Mock(return_value=f"0x{HASH.hex()}"))
    printed = CliRunner().invoke(rpc.command, ["call", "chain_getBlockHash", "0"]).stdout
    assert printed == f'"0x{HASH.hex()}"\n'
    text = printed.removesuffix("\n") + ending
    assert BLOCK_HASH.convert(text, None, None) == HASH
    monkeypatch.setenv(GENESIS_VARIABLE, text)
    assert read_given_hash(GENESIS_VARIABLE) == HASH


@pytest.mark.parametrize("text", ["null", '""', '"0x"', f'"0x{HASH.hex()}00"'])
def test_other_output_is_refused_and_does_not_count_as_unset(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(click.BadParameter, match="is not a block hash"):
        BLOCK_HASH.convert(text, None, None)
    monkeypatch.setenv(GENESIS_VARIABLE, text)
    with pytest.raises(BadArgument, match="must be a block hash"):
        read_given_hash(GENESIS_VARIABLE)
