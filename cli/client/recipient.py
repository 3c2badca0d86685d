"""The check of an address before tokens are sent to it."""

from __future__ import annotations

from solvent.cli.output import warn
from solvent.keys import is_ed25519_key
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import treasury

KEYLESS_ACCOUNTS = (treasury.ACCOUNT, treasury.POT)
"""The accounts from which the runtime itself spends."""


def warn_if_unspendable(account: bytes) -> None:
    """Warn if no secret key gives this account. No warning does not prove that somebody has its key."""
    if account in KEYLESS_ACCOUNTS or is_ed25519_key(account):
        return
    warn(
        f"{to_ss58(account)} is not an Ed25519 key, so tokens sent to it are lost. It may be a wallet's sr25519 "
        "address; `solvent key inspect` shows the address that its mnemonic has here"
    )
