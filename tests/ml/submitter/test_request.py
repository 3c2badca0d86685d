"""A task option that `Request` declares reaches the commands, the journal and a training's identity by itself."""

from __future__ import annotations

from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import pytest

from solvent.cli.task.main import command
from solvent.cli.task.options import name_options, take_request
from solvent.ml.submitter import Request
from solvent.ml.submitter import option_declarations as declarations
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.request import DEFAULT_REQUEST, TASK_OPTIONS
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.submitter.train_call.reuse.request_text import describe_terms
from solvent.runtime.pallets import tasks
from tests.ml.submitter.honest_market import open_market
from tests.scenarios.market import SUBMITTER
from tests.support.chain import secret_key_of
from tests.support.task_sources import TASK_IN_PARTS

PRICING_COMMANDS = {
    "estimate": [],
    "submit": ["--from", SUBMITTER],
    "train": ["--from", SUBMITTER],
    "sweep": ["--from", SUBMITTER, "--set", "lr=0.1,0.2"],
}
"""The commands that take task options, with the arguments that they require."""
TOLERANT_ONLY = ("precision", "tau_max")


def choose_example(name: str) -> tuple[str, Any]:
    """Return a valid value of an option that is not its default: as typed on the command line, and in Python."""
    match TASK_OPTIONS[name].values:
        case declarations.Count() | declarations.CountOrWord():
            return "7", 7
        case declarations.OneOf(choices):
            return choices[-1], choices[-1]
        case declarations.Between(_, maximum):
            return str(maximum), maximum
        case declarations.Number():
            return "2.5", 2.5
        case declarations.Amount():
            return "1200.5", "1200.5 SOLV"
        case declarations.Switch():
            return "", True
        case declarations.Workers():
            return "lab", ("lab",)
    raise AssertionError(f"add an example for the values of `{name}`")


def build_request(name: str) -> Request:
    """Return a request that sets one option."""
    _, value = choose_example(name)
    mode = "tolerant" if name in TOLERANT_ONLY else "exact"
    return Request(**{"mode": mode, name: value})


def parse_request(command_name: str, *arguments: str) -> Request:
    words = [__file__, *PRICING_COMMANDS[command_name], *arguments]
    context = command.commands[command_name].make_context(command_name, words)
    return take_request(context.params, Path(__file__))


def test_every_field_of_request_is_a_declared_option() -> None:
    undeclared = {field.name for field in fields(Request)} - TASK_OPTIONS.keys()
    assert undeclared == {"start", "hosting"}


@pytest.mark.parametrize("command_name", PRICING_COMMANDS)
def test_every_option_reaches_the_request_of_a_command(command_name: str) -> None:
    assert parse_request(command_name) == DEFAULT_REQUEST
    for name in TASK_OPTIONS:
        flag = name_options(InvalidRequest(f"`{name}`"))  # as an error message names it
        text, _ = choose_example(name)
        mode = ["--mode", "tolerant"] if name in TOLERANT_ONLY else []
        request = parse_request(command_name, *mode, flag, *text.split())
        assert request == build_request(name)
        assert getattr(request, name) != getattr(DEFAULT_REQUEST, name)


def test_every_option_but_public_changes_the_identity_of_a_training() -> None:
    requests = [DEFAULT_REQUEST, *map(build_request, TASK_OPTIONS.keys() - {"public"})]
    assert len({describe_terms(request) for request in requests}) == len(requests)
    assert describe_terms(build_request("public")) == describe_terms(DEFAULT_REQUEST)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"audits": 0}, "`audits` is 0; it must be 1 or more"),
        ({"public": "no"}, "`public` is 'no'; it must be True or False"),
        (
            {"public": True, "readers": ("lab",)},
            "`readers` makes the task private, and `public` lets everybody read it: give one",
        ),
        ({"mode": None}, "`mode` is None; it must be exact or tolerant"),
        ({"mode": "tolerant", "precision": "fp8"}, "`precision` is 'fp8'; it must be one of fp32, tf32, bf16"),
        ({"seed": 2**64}, f"`seed` is {2**64}; it must be 0 to 2**64 - 1"),
        ({"challenge_blocks": "long"}, "`challenge_blocks` is 'long'; it must be 1 or more, or 'replay'"),
    ],
)
def test_a_request_refuses_values_outside_the_declared_ones(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidRequest) as refusal:
        Request(**arguments)
    assert str(refusal.value) == message


@pytest.mark.extended
def test_every_option_survives_the_journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    (tmp_path / "model.py").write_text(TASK_IN_PARTS)
    bundle = capture(tmp_path / "model.py", tmp_path / "compiled")
    client = open_market(tmp_path)
    for name in TASK_OPTIONS:
        request = build_request(name)
        request = replace(request, price_limit=request.price_limit or 50)  # or else the run fills one in
        run = Run.create(secret_key_of(SUBMITTER), client, bundle, request=request)
        run.journal.write(run.folder)
        level = request.assurance or (tasks.SAMPLED if request.audits or request.mode == tasks.TOLERANT else tasks.FULL)
        assert Run.open(run.folder, SUBMITTER, client).request == replace(request, assurance=level)
