"""The funded accounts of a network that ``solvent testnet`` writes. No account's key is in a node's folder."""

from __future__ import annotations

import os
from pathlib import Path

from solvent.node.config import DEVELOPMENT_BALANCE
from solvent.node.keystore import Keystore, write_private
from solvent.runtime.crypto import public_key
from solvent.runtime.parameters import TOKEN

FAUCET_BALANCE = 2_010_000 * TOKEN
"""Enough for 180 default grants. With much more, and the stake that follows, a role's account would be too small a
share of all tokens to carry a vote."""
TOTAL_STAKE = FAUCET_BALANCE * 7 // 2
"""Over three times the faucet's balance, so that whoever empties the faucet and stakes it all cannot stop finality."""
DEVELOPMENT_SECRETS = {
    "faucet": "//Ferdie",
    "submitter": "//Submitter",
    "solver": "//Solver",
    "verifier": "//Verifier",
    "whistleblower": "//Whistleblower",
}


def _path_of(folder: Path, name: str) -> Path:
    return folder.resolve() / "accounts" / f"{name}.key"


def secret_of(folder: Path, name: str) -> str:
    """Return the secret URI of a role's account in a network's folder: its key file, or the development account."""
    path = _path_of(folder, name)
    return f"@{path}" if path.exists() else DEVELOPMENT_SECRETS[name]


def write_key(path: Path) -> bytes:
    """Generate a secret key, write it to a file that only its owner can read, and return it."""
    secret_key = os.urandom(32)
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_private(path, f"0x{secret_key.hex()}\n".encode())
    return secret_key


def write_accounts(folder: Path) -> dict[bytes, int]:
    """Write a new key for each role, and return the accounts' genesis balances."""
    amounts = dict.fromkeys(DEVELOPMENT_SECRETS, DEVELOPMENT_BALANCE) | {"faucet": FAUCET_BALANCE}
    return {public_key(write_key(_path_of(folder, name))): amount for name, amount in amounts.items()}


def write_validator_account(folder: Path, name: str, password: str | None) -> bytes:
    """Write the key of a validator's stake, into a keystore if there is a ``password``. Return its account."""
    path = _path_of(folder, name)
    if password is None:
        return public_key(write_key(path))
    path.parent.mkdir(exist_ok=True, mode=0o700)
    return Keystore(path.with_suffix("")).generate(password).public


def compute_validator_stake(validators: int) -> int:
    """Return each validator's stake in a network with fresh accounts, in whole tokens."""
    return TOTAL_STAKE // validators // TOKEN * TOKEN
