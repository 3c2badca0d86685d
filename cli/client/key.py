"""``solvent key``: generate, inspect and store keys. Stored keys stay on this machine, encrypted with a password."""

from __future__ import annotations

from pathlib import Path

import click

from solvent.cli.client.recipient import warn_if_unspendable
from solvent.cli.options import JSON, option_with_default
from solvent.cli.output import print_json, say
from solvent.cli.paths import UserPath, default_keystore
from solvent.cli.prompts import NAME_PASSWORD_FILE, prompt_hidden
from solvent.cli.suri import ask_secret
from solvent.keys import DEFAULT_WORDS, WORD_COUNTS, generate_mnemonic, seed_from_mnemonic
from solvent.node.keystore import Keystore, read_password
from solvent.runtime.crypto import KeyFormatError, from_ss58, public_key, to_ss58

LABELS = {
    "mnemonic": "Mnemonic",
    "seed": "Seed",
    "publicKey": "Public key",
    "address": "Address",
    "file": "File",
}
"""JSON field -> its label in text output."""


BACKUP = """
Write the mnemonic on paper now, and keep it away from this machine. It is the only backup and is not shown again.
Anyone who has it controls the account. To receive SOLV, share the address.
`solvent key insert` stores the key here, encrypted, so that commands accept its address in place of the secret."""


@click.group(name="key")
def command() -> None:
    """Generate, inspect and store keys.

    A SECRET is a quoted mnemonic, a seed (0x and 64 hex digits), or a development key (//Alice). Append hard junctions
    (//name) to derive further keys, and ///password for a password. @FILE reads the secret from a file.
    """


KEYSTORE = click.option(
    "--keystore",
    type=UserPath(file_okay=False),
    help="Use this keystore folder. Default: that of `solvent --keystore` or SOLVENT_KEYSTORE, or else "
    "~/.local/share/solvent/keystore.",
)


def read_new_password(password_file: Path | None) -> str:
    """Return the password for a key file: from a file, or typed in twice."""
    if password_file is not None:
        return read_password(password_file)
    return prompt_hidden("Password", NAME_PASSWORD_FILE, is_new=True)


@command.command()
@option_with_default(
    "--words",
    str(DEFAULT_WORDS),
    click.Choice([str(n) for n in WORD_COUNTS]),
    "Use this many mnemonic words; 12 match the strength of the key.",
)
@JSON
def generate(words: str, as_json: bool) -> None:
    """Generate a key and print its mnemonic, seed and address.

    Nothing is stored: write the mnemonic down.
    """
    mnemonic = generate_mnemonic(int(words))
    secret_key = seed_from_mnemonic(mnemonic)
    _print({"mnemonic": mnemonic, "seed": "0x" + secret_key.hex(), **_describe(public_key(secret_key))}, as_json)
    if not as_json:
        say(*BACKUP.splitlines())


@command.command()
@click.argument("secret", required=False)
@click.option("--public", "is_public", is_flag=True, help="Treat SECRET as a public key in hex.")
@JSON
def inspect(secret: str | None, is_public: bool, as_json: bool) -> None:
    """Show the address and public key of a SECRET, an address or a public key.

    Prompts for SECRET if it is omitted.
    """
    text = secret or ""
    if is_public:
        _print(_describe(_parse_public(text)), as_json)
    elif text.startswith("5") and " " not in text:
        _print(_describe(from_ss58(text)), as_json)
        warn_if_unspendable(from_ss58(text))
    else:
        _print(_describe(public_key(ask_secret(secret))), as_json)


@command.command()
@click.option(
    "--suri", metavar="SECRET", help="Store this secret. Default: prompt, which keeps it out of the shell history."
)
@KEYSTORE
@click.option(
    "--password-file",
    type=UserPath(exists=True, dir_okay=False),
    help="Read the encryption password from this file. Default: prompt.",
)
@JSON
def insert(suri: str | None, keystore: Path | None, password_file: Path | None, as_json: bool) -> None:
    """Encrypt a key with a password and store it in the keystore (file mode 0600)."""
    secret_key = ask_secret(suri)
    folder = keystore or default_keystore()
    address = Keystore(folder).insert(secret_key, read_new_password(password_file))
    _print({**_describe(public_key(secret_key)), "file": str(folder / f"{address}.json")}, as_json)
    if not as_json:
        say(f"Use the address in place of the secret, as in: solvent worker check --from {address}")


@command.command(name="list")
@KEYSTORE
@JSON
def list_(keystore: Path | None, as_json: bool) -> None:
    """List the addresses of the keys in the keystore."""
    folder = keystore or default_keystore()
    addresses = Keystore(folder).addresses()
    if as_json:
        print_json(addresses)
    elif not addresses:
        say(f"No keys in {folder}; add one with solvent key insert.", err=True)
    for address in () if as_json else addresses:
        say(address)


def _parse_public(text: str) -> bytes:
    try:
        public = bytes.fromhex(text.removeprefix("0x"))
    except ValueError:
        public = b""
    if len(public) != 32:
        raise KeyFormatError(f"a public key has 64 hex digits; got {len(text.removeprefix('0x'))} characters")
    return public


def _describe(public: bytes) -> dict[str, str]:
    return {"publicKey": "0x" + public.hex(), "address": to_ss58(public)}


def _print(document: dict[str, str], as_json: bool) -> None:
    if as_json:
        print_json(document)
    else:
        for name, value in document.items():
            say(f"{LABELS[name]:<10} {value}")
