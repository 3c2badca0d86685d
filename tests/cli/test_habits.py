"""What users expect of any command line: ``-h``, exit code 130 after Ctrl-C, and help with a guessed command."""

from __future__ import annotations

from unittest import mock

import click
import pytest
from click.testing import CliRunner

from solvent.cli.client import key
from solvent.cli.root import COMMANDS, GUESSES, solvent
from tests.cli.tree import walk


@pytest.mark.parametrize("words", [[], ["key"], ["key", "generate"], ["gov", "propose", "pay"]])
def test_h_shows_the_help(words: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    for _, command in walk():  # click keeps the option of a command that another test has invoked without its root
        monkeypatch.setattr(command, "_help_option", None, raising=False)
    short, long = (CliRunner().invoke(solvent, [*words, flag]) for flag in ("-h", "--help"))
    assert (short.exit_code, short.output) == (0, long.output)


def test_no_command_has_another_use_for_h() -> None:
    assert [path for path, command in walk() if any("-h" in option.opts for option in command.params)] == []


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("train", "solvent task train"), ("balance", "solvent query balance"), ("trian", "solvent task train")],
)
def test_a_guessed_command_names_the_real_one(typed: str, meant: str) -> None:
    result = CliRunner().invoke(solvent, [typed, "--steps", "3"])
    assert result.exit_code == 2
    assert f"No such command '{typed}'. Did you mean '{meant}'?" in result.stderr


def test_every_suggestion_exists() -> None:
    commands = {"": solvent, **dict(walk())}
    assert not GUESSES.keys() & COMMANDS.keys()
    for suggestion in GUESSES.values():
        path, _, flag = suggestion.partition("--")
        command = commands[path.strip()]
        options = command.get_params(click.Context(command))
        assert not flag or any(f"--{flag}" in option.opts for option in options), suggestion


def run_key_list(action: object) -> int:
    with mock.patch.object(key.command.commands["list"], "callback", mock.Mock(side_effect=action)):
        return CliRunner().invoke(solvent, ["key", "list"]).exit_code


@pytest.mark.parametrize("error", [KeyboardInterrupt(), BaseExceptionGroup("from trio", [KeyboardInterrupt()])])
def test_an_interrupted_command_exits_with_130(error: BaseException) -> None:
    assert run_key_list(error) == 130


@pytest.mark.parametrize(("error", "code"), [(KeyboardInterrupt, 130), (EOFError, 1)])
def test_a_prompt_exits_with_130_only_after_ctrl_c(error: type[BaseException], code: int) -> None:
    def ask(**_: object) -> None:
        with mock.patch("click.termui.visible_prompt_func", side_effect=error):
            click.confirm("Go on?")

    assert run_key_list(ask) == code
