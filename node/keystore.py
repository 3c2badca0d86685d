"""The keystore: one password-encrypted file per key, written atomically.

A key file is JSON: the public key, the Argon2id cost and salt, and the secret key in a secretbox. It is created with
mode 0600 inside a folder of mode 0700. Keys are entered with ``solvent key insert`` and never travel over RPC.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.runtime import vrf
from solvent.runtime.crypto import (
    WrongPassword,
    derive_seed,
    from_ss58,
    open_box,
    public_key,
    seal_box,
    sign,
    stretch_password,
    to_ss58,
)
from solvent.runtime.errors import SolventError
from solvent.text.files import BYTE_ORDER_MARK, UnreadableFile, read_text_file

OPERATIONS = 3
MEMORY_BYTES = 64 * 1024 * 1024
"""Argon2id cost of a new key file: RFC 9106's second recommendation, 64 MiB and three passes."""

MAX_MEMORY_BYTES = 1024 * 1024 * 1024
"""A key file that asks for more memory than this is refused rather than obeyed."""


PASSWORD_VARIABLE = "SOLVENT_PASSWORD_FILE"
"""Environment variable that names the file with a key's password."""


class KeystoreError(SolventError):
    """A key file is missing, unreadable or not a key file; the message names the file."""


@dataclass(frozen=True, slots=True)
class SeedSigner:
    """A signer whose secret key is in memory."""

    seed: bytes
    public: bytes = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "public", public_key(self.seed))

    def sign(self, message: bytes) -> bytes:
        return sign(self.seed, message)

    def prove(self, alpha: bytes) -> bytes:
        """Return the key's VRF proof for ``alpha``, which lotteries draw with."""
        return vrf.prove(self.seed, alpha)

    def __repr__(self) -> str:
        return f"SeedSigner({to_ss58(self.public)})"


def development_signer(name: str) -> SeedSigner:
    """Return the signer of a development account such as ``Alice``; everybody knows its secret key."""
    return SeedSigner(derive_seed(f"//{name}"))


class Keystore:
    """A folder of key files."""

    def __init__(self, folder: Path, operations: int = OPERATIONS, memory_bytes: int = MEMORY_BYTES) -> None:
        self.folder = folder
        self._operations, self._memory_bytes = operations, memory_bytes

    def insert(self, secret_key: bytes, password: str) -> str:
        """Store a secret key and return its address. Replaces the file of the same key, never another one."""
        address = to_ss58(public_key(secret_key))
        salt, nonce = os.urandom(16), os.urandom(24)
        key = stretch_password(password.encode(), salt, self._operations, self._memory_bytes)
        document = {
            "address": address,
            "argon2id": {"operations": self._operations, "memory_bytes": self._memory_bytes, "salt": salt.hex()},
            "nonce": nonce.hex(),
            "box": seal_box(key, nonce, secret_key).hex(),
        }
        self.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        write_private(self._path(address), json.dumps(document, indent=1).encode())
        return address

    def addresses(self) -> list[str]:
        """Return the addresses that have a file here, sorted."""
        return sorted(path.stem for path in self.folder.glob("*.json")) if self.folder.is_dir() else []

    def require(self, address: str) -> None:
        """Raise `KeystoreError` if a key has no file."""
        if not self._path(address).exists():
            raise KeystoreError(f"no key for {address} in {self.folder}; add it with `solvent key insert`")

    def open(self, address: str, password: str) -> SeedSigner:
        """Return the signer of ``address``. Raises `KeystoreError`, or `WrongPassword`."""
        self.require(address)
        path = self._path(address)
        try:
            document = json.loads(read_text_file(path))
            if "encoded" in document:
                raise KeystoreError(
                    f"{path} is a wallet's export, which Solvent cannot open; its account is usually sr25519, and "
                    "Solvent signs only with Ed25519. Add a key with `solvent key insert`"
                )
            cost = document["argon2id"]
            operations, memory_bytes = int(cost["operations"]), int(cost["memory_bytes"])
            salt, nonce, box = (bytes.fromhex(text) for text in (cost["salt"], document["nonce"], document["box"]))
        except (ValueError, KeyError, TypeError, UnreadableFile) as error:
            raise KeystoreError(f"{path} is not a key file ({error})") from None
        if not 0 < memory_bytes <= MAX_MEMORY_BYTES or not 0 < operations <= 64 or len(salt) != 16 or len(nonce) != 24:
            raise KeystoreError(f"{path} is not a key file (its encryption parameters are out of range)")

        def decrypt(candidate: str) -> SeedSigner:
            key = stretch_password(candidate.encode(), salt, operations, memory_bytes)
            return SeedSigner(open_box(key, nonce, box))

        try:
            signer = decrypt(password)
        except WrongPassword:
            # Releases up to 0.4.0 took the byte order mark of a password file for a part of the password.
            signer = decrypt(BYTE_ORDER_MARK + password)
        if to_ss58(signer.public) != address:
            raise KeystoreError(f"{path} holds the key of {to_ss58(signer.public)}, not of {address}")
        return signer

    def generate(self, password: str) -> SeedSigner:
        """Generate a new key, and write it to disk before returning it."""
        signer = SeedSigner(os.urandom(32))
        self.insert(signer.seed, password)
        return signer

    def _path(self, address: str) -> Path:
        from_ss58(address)  # an address that is none could name a file elsewhere
        return self.folder / f"{address}.json"


def open_key(folder: Path, address: str | None, password_file: Path | None, ask: Callable[[], str]) -> SeedSigner:
    """Open the key of an address in a keystore, or the only key. ``ask`` prompts for a password that is in no file.

    Raises `KeystoreError` or `WrongPassword`.
    """
    keystore = Keystore(folder)
    known = keystore.addresses()
    if address is None and len(known) != 1:
        what = f"{len(known)} keys" if known else "no key"
        advice = "select one with --session-key" if known else f"add one with solvent key insert --keystore {folder}"
        raise KeystoreError(f"found {what} in {folder}; {advice}")
    return keystore.open(address or known[0], ask() if password_file is None else read_password(password_file))


def read_password(path: Path) -> str:
    """Read a password file, which must have only one line. Raises `KeystoreError`."""
    try:
        lines = read_text_file(path, allow_nul=True).rstrip("\n").splitlines()
    except UnreadableFile as error:
        raise KeystoreError(f"the password file is unusable: {error}") from None
    if len(lines) != 1 or not lines[0]:
        raise KeystoreError(
            f"{path} has {len(lines)} lines; a password file must contain only the password, on one line"
        )
    return lines[0]


def write_private(path: Path, data: bytes) -> None:
    """Write a file of mode 0600 atomically, and sync it to disk."""
    write_atomically(path, data, PRIVATE)
    sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Make a rename inside ``folder`` survive a power cut."""
    if sys.platform == "win32":  # which cannot open a folder
        return
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
