"""Where nobody can answer a question, a command says what to do without it."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from solvent.cli import prompts
from solvent.cli.client.key import command as key
from solvent.cli.node.validating import ask_password


@click.command()
def deciding() -> None:
    click.echo(f"agreed: {prompts.confirm('Go on?', '--yes does not ask')}")


@pytest.mark.parametrize(
    ("typed", "message"), [("y\n", "agreed: True"), ("n\n", "agreed: False"), ("\n", "agreed: False")]
)
def test_a_prompt_reads_a_piped_answer_and_defaults_to_no(typed: str, message: str) -> None:
    assert message in CliRunner().invoke(deciding, input=typed).output


def test_an_unanswered_prompt_names_the_option_that_skips_it(tmp_path: Path) -> None:
    asked = CliRunner().invoke(deciding, input="")
    assert isinstance(asked.exception, prompts.CannotPrompt)
    assert str(asked.exception).endswith(": --yes does not ask")
    for arguments, instead in (([], "@FILE"), (["--suri", "//Alice"], "--password-file")):
        secret = CliRunner().invoke(key, ["insert", "--keystore", str(tmp_path), *arguments], input="")
        assert isinstance(secret.exception, prompts.CannotPrompt)
        assert instead in str(secret.exception)
    assert list(tmp_path.iterdir()) == []


def test_an_interrupted_prompt_only_aborts(monkeypatch: pytest.MonkeyPatch) -> None:
    def leave(*_: object, **__: object) -> None:
        raise click.Abort

    monkeypatch.setattr(click, "prompt", leave)
    monkeypatch.setattr("sys.stdin.isatty", lambda: True, raising=False)
    with pytest.raises(click.Abort):
        ask_password()
