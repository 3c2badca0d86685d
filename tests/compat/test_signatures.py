"""Every call that fitted a function of 0.4.0 still fits it, documented or not."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from importlib import import_module
from io import StringIO
from operator import attrgetter
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from rich.console import Console

from solvent.certificates import trust
from solvent.certificates.evidence import InvalidCertificate
from solvent.certificates.findings import Findings, show_some
from solvent.cli import output
from solvent.cli.demo import environment
from solvent.compat.keyword_table import RENAMED_KEYWORDS
from solvent.errors import UnknownTask
from tests.compat.released_names import NEED_DASK, NEED_TRANSFORMERS
from tests.compat.released_signatures import find_break, find_breaks, get_renames

MEANT = {
    "solvent.bench.market.profit_draws:Draw": "a draw names the fault that too many wins would be, not a role",
    "solvent.bench.market.profit_world:World.plan": "a world plans its own tasks, from its settings alone",
    "solvent.ml.submitter.sizing:Choice": "its stake depends on the catch chance of the task's pool",
    **dict.fromkeys(
        (
            "solvent.ml.submitter.calls:Payer",
            "solvent.ml.submitter.calls:TrainingCall.open",
            "solvent.ml.submitter.calls:TrainingCall.open_released",
            "solvent.ml.submitter.live:Setup",
            "solvent.ml.submitter.live:Setup.take_fingerprint",
            "solvent.ml.submitter.reuse:Wanted",
            "solvent.ml.submitter.reuse:Wanted.find",
            "solvent.ml.submitter.reuse:Wanted.open",
        ),
        "a step of how `solvent.train` found an earlier payment; a second way to do that could pay twice",
    ),
}
"""The released calls that no longer fit, and why. The changelog names them."""


@pytest.mark.extended
def test_calls_of_0_4_0_still_fit() -> None:
    breaks = find_breaks("0.4.0", without=NEED_TRANSFORMERS + NEED_DASK)
    unmeant = {name: reason for name, reason in breaks.items() if name not in MEANT}
    assert not unmeant, (
        "enter a renamed parameter in solvent/compat/keyword_table.py; add a new one last, with a default"
    )
    assert breaks.keys() == MEANT.keys()


@pytest.mark.extended
def test_every_row_of_the_table_takes_effect() -> None:
    for module, functions in RENAMED_KEYWORDS.items():
        if module.startswith(NEED_DASK):
            continue
        for name, renames in functions.items():
            function = attrgetter(name)(import_module(module))
            parameters = inspect.signature(function).parameters.keys()
            assert get_renames(function) == renames, f"{module}:{name}"
            assert parameters >= set(renames.values()), f"{module}:{name}"
            assert parameters.isdisjoint(renames), f"{module}:{name}"


@pytest.mark.parametrize(
    ("today", "reason"),
    [
        (lambda task, at=0, more=1: None, None),
        (lambda task_id, at=0: None, "task is gone"),
        (lambda task, /, at=0: None, "task is gone"),
        (lambda task, more=1, at=0: None, "at is in another position"),
        (lambda task, *, at=0: None, "at is in another position"),
        (lambda task, at: None, "at is required now"),
        (lambda task, at=0, *, more: None, "more is required now"),
    ],
)
def test_the_comparison_finds_each_kind_of_break(today: Callable[..., None], reason: str | None) -> None:
    released = inspect.signature(lambda task, at=0: None).parameters.values()
    assert find_break(list(released), list(inspect.signature(today).parameters.values()), {}) == reason


@pytest.mark.extended
def test_the_submitter_takes_its_released_keywords() -> None:
    snapshots = import_module("solvent.ml.submitter.snapshots")
    private = import_module("solvent.ml.submitter.private")
    empty_chain = Mock(**{"read.return_value": None})
    task_id = bytes(range(32))

    for keyword in ("name", "task_id"):
        with pytest.raises(UnknownTask, match=task_id.hex()):
            snapshots.take_snapshot(empty_chain, **{keyword: task_id})
    with pytest.raises(UnknownTask, match=task_id.hex()):
        snapshots.Watcher(empty_chain).look(names=[task_id])
    assert isinstance(private.KeyWatch.of_task(empty_chain, task=task_id), private.KeyWatch)


def test_an_offline_anchor_still_needs_a_trusted_block_of_the_chain() -> None:
    genesis = bytes(32)
    certified = Mock(chain=Mock(genesis=genesis, anchors={genesis: 0.0}, validators=()))
    findings = Findings(assumed=["Earlier."])
    for trusted in (None, bytes(range(32))):
        with pytest.raises(InvalidCertificate):
            trust.anchor_offline(certified, trusted=trusted, now=1.0, findings=findings)

    trust.anchor_offline(certified, trusted=genesis, now=1.0, findings=findings)
    assert findings.assumed == [f"Block 0x{genesis.hex()} belongs to the network that you mean.", "Earlier."]
    assert show_some(items=iter(["a", "b"])) == show_some(["a", "b"])


def test_commands_print_on_a_console_that_they_are_given(tmp_path: Path) -> None:
    printed = StringIO()
    console = Console(file=printed)
    output.print_table("Fees", ["who"], [["Alice"]], console=console)
    family: Any = Mock()
    stage = environment.Stage(tmp_path, tmp_path, console=console, family=family, port=1234)
    stage.printer.say("Started")
    assert printed.getvalue().split() == ["Fees", "who", "Alice", "Started"]
    assert stage.url == "http://127.0.0.1:1234"
