"""Every command and option has help, and long lists have headings."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator

import click
import pytest
from click.testing import CliRunner

from solvent.cli.root import COMMANDS, SECTIONS, solvent
from tests.cli.tree import get_options, walk


def help_texts(command: click.Command, context: click.Context) -> Iterator[tuple[str, str]]:
    """Yield (where, help) of a command, its options and all its subcommands."""
    yield context.command_path, command.help or ""
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            yield f"{context.command_path} {option.opts[0]}", option.help or ""
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            assert child is not None
            yield from help_texts(child, click.Context(child, context, name))


def test_every_command_and_option_has_help() -> None:
    texts = dict(help_texts(solvent, click.Context(solvent, info_name="solvent")))
    texts |= {f"solvent --help: {name}": summary for name, (_, summary) in COMMANDS.items()}
    assert "solvent gov propose pay --installments" in texts
    assert [where for where, text in texts.items() if not text.strip()] == []


def test_a_list_of_subcommands_shows_whole_sentences() -> None:
    listed = " ".join(CliRunner().invoke(solvent, ["key", "--help"]).output.split())
    assert "store it in the keystore (file mode 0600)." in listed


def read_sections(*words: str) -> dict[str, list[str]]:
    """Return the headings of a command's help, each with the first word of its rows."""
    output = CliRunner().invoke(solvent, [*words, "--help"], catch_exceptions=False).output
    sections = re.findall(r"^(\S.*):\n((?:  .*\n)+)", output, re.MULTILINE)
    return {heading: re.findall(r"^  (\S+)", rows, re.MULTILINE) for heading, rows in sections}


def test_every_command_is_under_one_of_four_headings() -> None:
    sections = read_sections()
    assert list(sections) == ["Options", "Train", "Work", "Operate", "Develop"]
    assert sorted(name for heading in SECTIONS for name in sections[heading]) == sorted(COMMANDS)


def test_long_commands_list_everything_once_under_headings() -> None:
    for path, command in walk():
        options = get_options(command)
        subcommands = list(getattr(command, "commands", ()))
        if len(options) <= 12 and len(subcommands) <= 12:
            continue
        sections = read_sections(*path.split())
        listed = [name for names in sections.values() for name in names]
        assert [name for name in (*options, *subcommands) if listed.count(name) != 1] == [], path
        assert len(sections.get("Options", sections.get("Other options", ()))) <= 6, f"{path}: add to its SECTIONS"
        assert len(sections.get("Commands", sections.get("Other commands", ()))) <= 1, f"{path}: add to its SECTIONS"


def test_headings_name_only_what_exists() -> None:
    named = set()
    existing = set()
    for _, command in walk():
        named |= {name for names in getattr(command, "sections", {}).values() for name in names}
        existing |= {*get_options(command), *getattr(command, "commands", ())}
    assert named - existing == set()


@pytest.mark.extended
def test_the_list_of_commands_imports_none_of_them() -> None:
    code = (
        "import sys; from solvent.cli.root import COMMANDS, module_of, solvent; "
        "solvent(['--help'], standalone_mode=False); "
        "print(sorted({'torch', 'numpy', *map(module_of, COMMANDS)} & sys.modules.keys()))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "[]"
