"""Secret URIs on the command line: given directly, read from a file or the keystore, or typed at a prompt.

Error messages never contain a secret.
"""

from __future__ import annotations

import os
from pathlib import Path

import click

from solvent.cli.options import Decorator
from solvent.cli.paths import default_keystore
from solvent.cli.prompts import prompt_hidden
from solvent.machine.directories import expand_home
from solvent.node.keystore import PASSWORD_VARIABLE, open_key
from solvent.runtime.crypto import KeyFormatError, derive_seed

OWN_SURI_HELP = (
    "//Alice, a quoted mnemonic or 0x<seed>, each with an optional //path; @FILE to read it from a file; or the "
    "address of a key in the keystore"
)
SURI_HELP = f"{OWN_SURI_HELP}. For a proxy, proxy:ACCOUNT:SECRET"


def signer_option(purpose: str, required: bool = True, allows_proxy: bool = True) -> Decorator:
    """Declare ``--from``, which the command gets as ``suri``. ``purpose`` starts its help."""
    forms = SURI_HELP if allows_proxy else OWN_SURI_HELP
    return click.option("--from", "suri", required=required, metavar="SECRET", help=f"{purpose} SECRET is {forms}.")


def is_address(suri: str) -> bool:
    """Return whether a secret is named by the address of a key in the keystore."""
    return suri.startswith("5") and " " not in suri


def read_secret(suri: str, password_file: Path | None = None) -> bytes:
    """Return the secret key for a secret URI, for ``@FILE`` (kept out of the process list), or for an address.

    An address selects a key in the keystore. Its password is prompted for unless ``password_file`` or the environment
    gives a file with it. Raises `KeyFormatError`, `UnreadableSecret`, `KeystoreError` or `WrongPassword`.
    """
    if suri.startswith("proxy:"):
        from solvent.keys import parse_proxy

        return parse_proxy(suri, lambda secret: read_secret(secret, password_file))
    if is_address(suri):
        if password_file is None and os.environ.get(PASSWORD_VARIABLE):
            password_file = expand_home(os.environ[PASSWORD_VARIABLE])
        return open_key(default_keystore(), suri, password_file, _ask_password).seed
    if suri.startswith("@"):
        from solvent.keys import read_secret_file

        suri = read_secret_file(expand_home(suri[1:]))
    phrase, slashes, path = suri.partition("//")
    # A mnemonic that was copied from a document may have no-break spaces. In a path, they would change the key.
    suri = phrase.replace("\N{NO-BREAK SPACE}", " ") + slashes + path
    if not suri.isprintable():
        raise KeyFormatError("a secret must be one line of printable text")
    if suri.startswith("//") and "///" not in suri:
        return derive_seed(suri)  # spares a development key the time to load the mnemonics' word list
    from solvent.keys import seed_of

    return seed_of(suri)


def _ask_password() -> str:
    return prompt_hidden("Password of the key", f"put the password in a file and set {PASSWORD_VARIABLE} to its path")


def ask_secret(suri: str | None, what: str = "Secret (mnemonic, 0x<seed> or //name)") -> bytes:
    """Call `read_secret`, with a hidden prompt if ``suri`` is missing. That keeps it out of the shell history."""
    return read_secret(suri or prompt_hidden(what, "put the secret in a file and pass @FILE"))
