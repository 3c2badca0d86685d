"""BIP-39 mnemonics and Substrate-compatible key derivation. This is the only module that imports ``mnemonic``.

A *secret URI* is a mnemonic, a hex seed or nothing (the public development phrase), followed by optional hard junctions
and a password: ``<words>//path//0///password``. As in Substrate, the seed is derived from the mnemonic's entropy, not
its text, so keys match Substrate's Ed25519 keys and differ from those of Bitcoin wallets. Error messages never contain
any part of a secret. ``proxy:<address>:<secret URI>`` is a key that signs as a proxy of that address.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from functools import cache
from pathlib import Path

from mnemonic import Mnemonic

from solvent.machine.directories import expand_home
from solvent.runtime.crypto import KeyFormatError, PointError, derive_seed, from_ss58, multiply_point, public_key
from solvent.runtime.errors import SolventError
from solvent.text.files import UnreadableFile, read_text_file

WORD_COUNTS = (12, 15, 18, 21, 24)
DEFAULT_WORDS = 12
"""Twelve words hold 128 bits of entropy, which matches the security level of Ed25519."""

DEVELOPMENT_PHRASE = "bottom drive obey lake curtain smoke basket hold race lonely fit walk"
"""Substrate's public development phrase, which ``//Alice`` is derived from. Its keys are worthless."""

PBKDF2_ROUNDS = 2048
MAX_CHARACTERS = 1024
PROXY_PREFIX = "proxy:"


class ProxySeed(bytes):
    """The seed of a proxy key. Whatever takes a seed takes this, and then acts for the proxied account.

    :param seed: The proxy key's 32-byte seed.
    :param account: The account that has added the key as its proxy.
    """

    account: bytes

    def __new__(cls, seed: bytes, account: bytes) -> ProxySeed:
        made = super().__new__(cls, seed)
        made.account = account
        return made

    def __reduce__(self) -> tuple[type[ProxySeed], tuple[bytes, bytes]]:
        return ProxySeed, (bytes(self), self.account)


def account_of(seed: bytes) -> bytes:
    """Return the account that a seed acts for: its own, or for a `ProxySeed` the proxied one."""
    return seed.account if isinstance(seed, ProxySeed) else public_key(seed)


def is_ed25519_key(account: bytes) -> bool:
    """Return whether an account id can be the public key of a seed: a point of Ed25519's prime-order subgroup.

    An id does not name its scheme. One in 16 of all 32-byte strings passes, and so do that many sr25519 keys.
    """
    try:
        multiply_point((1).to_bytes(32, "little"), account)
    except PointError:
        return False
    return True


def validate_not_json(secret: str) -> None:
    """Raise `KeyFormatError` if a secret is a JSON document, such as a wallet's export."""
    if not secret.lstrip().startswith("{"):
        return
    if '"argon2id"' in secret:
        raise KeyFormatError("this is a Solvent key file; put it in the keystore folder, and give its address instead")
    raise KeyFormatError(
        "this is JSON, such as a wallet's export, which Solvent cannot open. A wallet's account is usually sr25519, "
        "and Solvent signs only with Ed25519. Create an account with `solvent key generate`, or give the wallet's "
        "mnemonic, whose Ed25519 account has another address than its sr25519 one"
    )


def parse_proxy(suri: str, read: Callable[[str], bytes]) -> ProxySeed:
    """Return the seed for ``proxy:<address>:<secret>``, whose secret ``read`` resolves. Raises `KeyFormatError`."""
    address, _, secret = suri.strip().removeprefix(PROXY_PREFIX).partition(":")
    try:
        account = from_ss58(address)
    except KeyFormatError:
        account = b""  # its message would quote what may be a secret
    if not account or not secret or secret.startswith(PROXY_PREFIX):
        raise KeyFormatError("a proxy's secret is proxy:ACCOUNT:SECRET, with the address of the account that it serves")
    return ProxySeed(read(secret), account)


@cache
def _english() -> Mnemonic:
    """Load the English word list on first use."""
    return Mnemonic("english")


def generate_mnemonic(words: int = DEFAULT_WORDS) -> str:
    """Generate a BIP-39 mnemonic from the operating system's random source.

    :param words: The number of words: 12, 15, 18, 21 or 24.
    :returns: The English words, separated by spaces. Pass them to `seed_of` to get the key.
    """
    return str(_english().generate(words // 3 * 32))


def entropy_of(phrase: str) -> bytes:
    """Return the entropy that a mnemonic encodes. Raises `KeyFormatError` for a wrong word, length or checksum."""
    words = phrase.lower().split()
    if len(words) not in WORD_COUNTS:
        raise KeyFormatError(
            f"a mnemonic has 12, 15, 18, 21 or 24 words, not {len(words)} (other secrets start with //name or 0x)"
        )
    known = set(_english().wordlist)
    if wrong := [str(place) for place, word in enumerate(words, start=1) if word not in known]:
        plural = "s" if len(wrong) > 1 else ""
        raise KeyFormatError(
            f"word{plural} {', '.join(wrong)} of the mnemonic (counted from 1) {'are' if plural else 'is'} not in the "
            "English list of BIP-39; check the spelling"
        )
    try:
        return bytes(_english().to_entropy(words))
    except ValueError:
        raise KeyFormatError(
            "the mnemonic's checksum is wrong: all words are valid, but one is mistyped or they are out of order"
        ) from None


def seed_from_mnemonic(phrase: str, password: str = "") -> bytes:
    """Return a mnemonic's 32-byte seed: PBKDF2-HMAC-SHA512 of its entropy, salted with ``"mnemonic" + password``.

    :raises KeyFormatError: The mnemonic is invalid.
    """
    salt = b"mnemonic" + password.encode()
    return hashlib.pbkdf2_hmac("sha512", entropy_of(phrase), salt, PBKDF2_ROUNDS)[:32]


class UnreadableSecret(SolventError):
    """The file given as ``@FILE`` cannot be read."""


def read_secret_file(path: Path) -> str:
    """Return the secret URI in a file. Raises `UnreadableSecret` or `KeyFormatError`."""
    try:
        secret = read_text_file(path).strip()
    except UnreadableFile as error:
        advice = "; check the path, or get a new key from `solvent key generate`" if error.is_missing else ""
        raise UnreadableSecret(f"{error}{advice}") from None
    if not secret:
        raise UnreadableSecret(f"{path} is empty; it must hold a secret on one line")
    if "\n" in secret:
        validate_not_json(secret)
        raise KeyFormatError(f"{path} has several lines; a secret must be one line of printable text")
    return secret


def read_seed(secret: str) -> bytes:
    """Return the signing seed of a secret URI, or of the one in a file that is given as ``@FILE``."""
    if secret.startswith(PROXY_PREFIX):
        return parse_proxy(secret, read_seed)
    return seed_of(read_secret_file(expand_home(secret[1:])) if secret.startswith("@") else secret)


def seed_of(suri: str) -> bytes:
    """Derive the signing seed from a secret URI.

    :param suri: A mnemonic, ``0x`` and 64 hex digits, or a development account such as ``//Alice``. Hard junctions
        (``//name``) may follow, and, except after a hex seed, a password (``///password``). With ``proxy:<address>:``
        in front, the result is a `ProxySeed`.
    :returns: The 32-byte Ed25519 seed, as `Client.submit` takes it.
    :raises KeyFormatError: The URI is malformed, has a soft junction, or has an invalid mnemonic.
    """
    validate_not_json(suri)
    if len(suri) > MAX_CHARACTERS:
        raise KeyFormatError(f"the secret has {len(suri)} characters; at most {MAX_CHARACTERS} are allowed")
    if suri.lstrip().startswith(PROXY_PREFIX):
        return parse_proxy(suri, seed_of)
    secret, has_password, password = suri.strip().partition("///")
    phrase, slashes, path = secret.partition("//")
    if phrase.startswith(("0x", "0X")):
        if has_password:
            raise KeyFormatError("only a mnemonic takes a password (///...); a seed in hex is the key itself")
        return derive_seed(secret)
    if not phrase and not path:
        raise KeyFormatError("the secret is empty; give a mnemonic, 0x<seed> or a development key such as //Alice")
    if "/" in phrase:
        raise KeyFormatError(
            "Ed25519 keys support only hard junctions such as //name, not soft ones such as /name, which need sr25519"
        )
    secret_key = seed_from_mnemonic(phrase or DEVELOPMENT_PHRASE, password)
    return derive_seed(f"0x{secret_key.hex()}{slashes}{path}")
