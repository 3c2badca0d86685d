"""Keys, passwords, configurations, paths and sizes, as editors save them and people type them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from solvent.cli.chains import load_chain
from solvent.cli.options import Mebibytes, SizeType
from solvent.cli.paths import UserPath, default_keystore
from solvent.cli.root import solvent
from solvent.cli.suri import read_secret
from solvent.cli.worker.config import read_config
from solvent.keys import DEVELOPMENT_PHRASE, UnreadableSecret, read_seed, seed_of
from solvent.machine.directories import data_path, expand_home
from solvent.machine.sizes import InvalidSize, parse_size
from solvent.node.keystore import Keystore, KeystoreError, open_key, read_password
from solvent.node.networks import load_node_key
from solvent.node.session_keys import open_session_keys
from solvent.runtime.crypto import KeyFormatError, WrongPassword
from solvent.runtime.genesis import canonical_json

SEED = bytes(range(32))
ENCODINGS = pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir()
    return tmp_path / "home"


def save_as_windows(path: Path, text: str, encoding: str = "utf-8") -> Path:
    path.write_bytes(f"\ufeff{text}\n".replace("\n", "\r\n").encode(encoding))
    return path


def cheap_keystore(folder: Path) -> Keystore:
    return Keystore(folder, operations=1, memory_bytes=8192)


def read_options(config: str) -> dict[str, Any]:
    """Return the options of a command like a worker's, after it has read a configuration file."""
    options: list[click.Parameter] = [
        click.Option(["--config"], type=UserPath(), callback=read_config, is_eager=True, expose_value=False),
        click.Option(["--from", "suri"]),
        click.Option(["--work-dir"], type=UserPath(file_okay=False)),
        click.Option(["--max-memory"], type=SizeType()),
    ]
    return click.Command("solver", params=options).make_context("solver", [f"--config={config}"]).params


@ENCODINGS
def test_a_key_file_gives_the_same_key_in_every_encoding(home: Path, encoding: str) -> None:
    secret = f"{DEVELOPMENT_PHRASE}//~///~/pässword"
    save_as_windows(home / "solver.key", secret, encoding)
    assert read_secret("@~/solver.key") == read_secret(secret) == seed_of(secret)


def test_the_words_of_a_mnemonic_may_be_separated_by_no_break_spaces() -> None:
    assert read_secret(DEVELOPMENT_PHRASE.replace(" ", "\xa0")) == seed_of(DEVELOPMENT_PHRASE)
    with pytest.raises(KeyFormatError):
        read_secret(f"{DEVELOPMENT_PHRASE}///two\xa0words")


@ENCODINGS
def test_a_configuration_is_read_in_every_encoding(home: Path, encoding: str) -> None:
    save_as_windows(home / "worker.toml", 'from = "//~"\nwork-dir = "~/work"\nmax-memory = "2 GB"', encoding)
    assert read_options("~/worker.toml") == {"suri": "//~", "work_dir": home / "work", "max_memory": 2 * 10**9}


@ENCODINGS
def test_a_password_and_its_key_file_are_read_in_every_encoding(home: Path, encoding: str) -> None:
    address = cheap_keystore(home).insert(SEED, " ~/pässword ")
    key_file = home / f"{address}.json"
    save_as_windows(key_file, key_file.read_text(), encoding)
    password_file = save_as_windows(home / "password", " ~/pässword \n", encoding)
    assert open_key(home, address, password_file, input).seed == SEED


def test_a_genesis_file_and_a_node_key_may_have_a_byte_order_mark(home: Path) -> None:
    save_as_windows(home / "genesis.json", canonical_json(load_chain("dev")), "utf-16-le")
    assert load_chain("~/genesis.json") == load_chain("dev")
    save_as_windows(home / "node_key", SEED.hex())
    assert load_node_key(home) == SEED


def test_a_key_that_was_encrypted_with_the_mark_in_its_password_still_opens(home: Path) -> None:
    keystore = cheap_keystore(home)
    address = keystore.insert(SEED, "\ufeffsecret")
    keystore.generate("secret")
    password_file = save_as_windows(home / "password", "secret")
    assert open_key(home, address, password_file, input).seed == SEED
    assert len(open_session_keys(home, None, password_file, input).signers) == 2
    assert keystore.open(address, "secret").seed == SEED, "after the file was saved again without the mark"
    with pytest.raises(WrongPassword):
        keystore.open(address, "Secret")


@pytest.mark.parametrize("password", ["a\0b\0", "\tx ", "a\ufeff", "~"])
def test_a_password_is_otherwise_taken_as_it_is(home: Path, password: str) -> None:
    (home / "password").write_text(password, encoding="utf-8")
    assert read_password(home / "password") == password


@pytest.mark.parametrize("text", ["", "first\nsecond"])
def test_a_password_file_needs_exactly_one_line(home: Path, text: str) -> None:
    with pytest.raises(KeystoreError, match="on one line"):
        read_password(save_as_windows(home / "password", text))


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("//Hidden///pä".encode("cp1252"), "line 1 of .* is not UTF-8"),
        ("//Hidden".encode("utf-16-le"), "UTF-16 without a byte order mark"),
        (b"\xef\xbb\xbf\r\n", "is empty"),
    ],
)
def test_an_unreadable_key_file_is_explained_without_its_secret(home: Path, content: bytes, cause: str) -> None:
    (home / "key").write_bytes(content)
    with pytest.raises(UnreadableSecret, match=cause) as raised:
        read_secret("@~/key")
    assert "//Hidden" not in str(raised.value)


def test_the_home_is_expanded_in_environment_variables(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", "~/data")
    monkeypatch.setenv("SOLVENT_KEYSTORE", "~/keys")
    monkeypatch.setenv("SOLVENT_PASSWORD_FILE", "~/password")
    assert data_path("runs") == home / "data" / "solvent" / "runs"
    assert default_keystore() == home / "keys"
    (home / "password").write_text("secret")
    address = cheap_keystore(home / "keys").insert(SEED, "secret")
    assert read_secret(address) == SEED
    assert CliRunner().invoke(solvent, ["key", "list", "--keystore=~/keys"]).stdout == f"{address}\n"


def test_a_folder_that_a_release_made_under_a_literal_tilde_is_still_used(
    home: Path, caplog: pytest.LogCaptureFixture
) -> None:
    literal = Path("~/work").absolute()
    literal.mkdir(parents=True)
    (home / "work").mkdir()
    (home / "worker.toml").write_text('work-dir = "~/work"')
    assert read_options("~/worker.toml")["work_dir"] == literal
    assert caplog.messages == [f"Using {literal}, because it exists. To use {home / 'work'} instead, move it there."]


@pytest.mark.parametrize("path", ["~no-such-user/x", "a/~/b", "backup~"])
def test_other_tildes_are_parts_of_names(path: str) -> None:
    assert expand_home(path) == Path(path)


def list_parameters(command: click.Command) -> Iterator[click.Parameter]:
    yield from command.params
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            yield from list_parameters(subcommand)


@pytest.mark.extended
def test_every_path_option_expands_the_home() -> None:
    paths = [
        parameter
        for parameter in list_parameters(solvent)
        if isinstance(parameter.type, click.Path | click.File) or getattr(parameter.type, "func", None) is Path
    ]
    assert len(paths) > 40
    assert [parameter.opts for parameter in paths if not isinstance(parameter.type, UserPath)] == []


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("20GiB", 20 << 30),
        ("2 GB", 2 * 10**9),
        ("2gb", 2 * 10**9),
        ("2g", 2 << 30),
        ("2Gi", 2 << 30),
        ("1.5GiB", 3 << 29),
        (" .5 kB ", 500),
        ("4.1MB", 4_100_000),
        ("512B", 512),
        ("0", 0),
    ],
)
def test_a_size_may_be_written_in_the_usual_ways(text: str, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize("text", ["", "2", "GB", "-1GB", "1,5GB", "1,500MB", "2 Gbit", "1e3MB", "2iB"])
def test_an_ambiguous_size_is_refused(text: str) -> None:
    with pytest.raises(InvalidSize, match="is not a size"):
        parse_size(text)


def test_an_option_in_mebibytes_also_takes_a_size() -> None:
    kind = Mebibytes(1, 64)
    assert [kind.convert(value, None, None) for value in (16, "16", "16MiB", "10 MB")] == [16, 16, 16, 10]
    with pytest.raises(click.BadParameter):
        kind.convert("1g", None, None)


def test_python_reads_a_key_file_as_the_command_line_does(home: Path) -> None:
    (home / "key").write_text("//Alice\n")
    assert read_seed("@~/key") == read_secret("@~/key") == read_seed("//Alice")
    with pytest.raises(UnreadableSecret, match="check the path"):
        read_seed("@~/missing")
