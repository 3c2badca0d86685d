"""Cryptography: Ed25519 keys and signatures, key derivation, SS58 addresses and encryption. Only this imports PyNaCl.

Ed25519 libraries disagree about odd signatures (small-order keys, non-canonical scalars), so libsodium's answer is
the consensus rule here: a signature is valid exactly when ``crypto_sign_open`` accepts it.

A *seed* is the 32-byte Ed25519 secret. A *secret URI* names one: ``//Alice`` is derived from the public development
root, ``0x<64 hex digits>//path`` from a seed of one's own; `solvent.keys` adds mnemonics, whose word list is a file.
Only hard junctions (``//``) exist for Ed25519.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b

import nacl
from nacl import pwhash
from nacl.bindings import (
    crypto_box_seal,
    crypto_box_seal_open,
    crypto_core_ed25519_add,
    crypto_core_ed25519_scalar_add,
    crypto_core_ed25519_scalar_mul,
    crypto_core_ed25519_scalar_reduce,
    crypto_core_ed25519_sub,
    crypto_scalarmult_ed25519_base_noclamp,
    crypto_scalarmult_ed25519_noclamp,
    crypto_secretbox,
    crypto_secretbox_open,
    crypto_sign,
    crypto_sign_ed25519_pk_to_curve25519,
    crypto_sign_ed25519_sk_to_curve25519,
    crypto_sign_open,
    crypto_sign_seed_keypair,
)
from nacl.exceptions import BadSignatureError, CryptoError

from solvent.runtime.errors import SolventError

PYNACL_VERSION: str = nacl.__version__
"""The installed release. PyNaCl does not tell which libsodium it holds."""

SS58_PREFIX = 42
"""Address type of generic Substrate chains: addresses of Solvent start with a 5."""

BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_VALUES = {letter: value for value, letter in enumerate(BASE58)}


class KeyFormatError(SolventError):
    """A secret URI or an SS58 address is invalid. The message gives the reason."""


def public_key(seed: bytes) -> bytes:
    """Return the 32-byte Ed25519 public key of a 32-byte seed. It is also the account id."""
    public, _ = crypto_sign_seed_keypair(seed)
    return bytes(public)


def sign(seed: bytes, message: bytes) -> bytes:
    """Return the 64-byte detached Ed25519 signature of ``message`` (RFC 8032, deterministic)."""
    _, secret = crypto_sign_seed_keypair(seed)
    return bytes(crypto_sign(message, secret)[:64])


Verify = Callable[[bytes, bytes, bytes], bool]
"""(public key, signature, message) -> whether the signature is valid. Injected, so that results can be memoised."""


def verify(public: bytes, signature: bytes, message: bytes) -> bool:
    """Return whether libsodium accepts the signature. A key or signature of the wrong length is invalid."""
    if len(public) != 32 or len(signature) != 64:
        return False
    try:
        crypto_sign_open(signature + message, public)
    except BadSignatureError:
        return False
    return True


_DEVELOPMENT_ROOT = bytes.fromhex("fac7959dbfe72f052e5a0c3c8d6530f202b02fd8f9f5ca3580ec8deb7797479e")
"""Substrate's public development secret: worthless keys that every tool knows."""


def derive_seed(suri: str) -> bytes:
    """Return the 32-byte seed of a secret URI.

    Hard junctions are derived as in Substrate's Ed25519, so ``//Alice`` is the same account as in Substrate's tools.

    :param suri: ``//Alice``, ``//Alice//stash``, ``0x<64 hex digits>`` or ``0x...//path``. For a mnemonic, use
        `solvent.keys.seed_of`.
    :raises KeyFormatError: The URI is empty, malformed, longer than 1024 characters, or has a soft junction.
    """
    if len(suri) > 1024:
        raise KeyFormatError(f"the secret URI has {len(suri)} characters; at most 1024 are allowed")
    base, *junctions = suri.split("//")
    seed = _DEVELOPMENT_ROOT if not base else _seed_from_hex(base)
    if not base and not junctions:
        raise KeyFormatError(
            "the secret URI is empty; give a mnemonic, a hex seed, or a development key such as //Alice"
        )
    for junction in junctions:
        if not junction or "/" in junction:
            raise KeyFormatError("Ed25519 keys support only hard junctions; write the derivation path as //name")
        seed = blake2b(_compact(b"Ed25519HDKD") + seed + _chain_code(junction), digest_size=32).digest()
    return seed


def _chain_code(junction: str) -> bytes:
    """32 bytes for one junction: a decimal number as u64, else a SCALE string, hashed when it is too long."""
    if junction.isascii() and junction.isdigit() and int(junction) < 1 << 64:
        return int(junction).to_bytes(8, "little").ljust(32, b"\0")
    code = _compact(junction.encode())
    return blake2b(code, digest_size=32).digest() if len(code) > 32 else code.ljust(32, b"\0")


def _compact(data: bytes) -> bytes:
    """SCALE's length prefix and the bytes; only key derivation speaks SCALE."""
    if len(data) < 64:
        return bytes([len(data) << 2]) + data
    return (len(data) << 2 | 1).to_bytes(2, "little") + data


def _seed_from_hex(text: str) -> bytes:
    try:
        seed = bytes.fromhex(text.removeprefix("0x"))
    except ValueError:
        seed = b""
    if not text.startswith("0x") or len(seed) != 32:
        raise KeyFormatError("invalid secret URI: expected //name, 0x and the 64 hex digits of a seed, or a mnemonic")
    return seed


def to_ss58(account: bytes) -> str:
    """Return the SS58 address, with prefix 42, of an account id.

    :raises KeyFormatError: ``account`` does not have 32 bytes.
    """
    if len(account) != 32:
        raise KeyFormatError(f"an account id has 32 bytes, not {len(account)}")
    body = bytes([SS58_PREFIX]) + account
    number = int.from_bytes(body + _checksum(body), "big")
    letters = []
    while number:
        number, digit = divmod(number, 58)
        letters.append(BASE58[digit])
    return "".join(reversed(letters))


def from_ss58(text: str) -> bytes:
    """Return the 32-byte account id of an SS58 address.

    :raises KeyFormatError: The address is malformed, has a wrong checksum, or has a prefix other than 42.
    """
    if not 46 <= len(text) <= 50:
        raise KeyFormatError(f"invalid SS58 address {text[:60]!r}: expected about 48 characters, got {len(text)}")
    number = 0
    for letter in text:
        if letter not in _VALUES:
            raise KeyFormatError(f"invalid SS58 address {text!r}: {letter!r} is not a base58 character")
        number = number * 58 + _VALUES[letter]
    if number.bit_length() > 280:
        raise KeyFormatError(f"invalid SS58 address {text!r}: it decodes to more than 35 bytes")
    data = number.to_bytes(35, "big")
    if data[0] != SS58_PREFIX:
        raise KeyFormatError(f"invalid SS58 address {text!r}: it is for network {data[0]}, not {SS58_PREFIX}")
    if _checksum(data[:33]) != data[33:]:
        raise KeyFormatError(f"invalid SS58 address {text!r}: the checksum is wrong; check whether it was mistyped")
    return data[1:33]


def _checksum(body: bytes) -> bytes:
    return blake2b(b"SS58PRE" + body).digest()[:2]


class WrongPassword(SolventError):
    """Decryption failed: the password is wrong or the data is damaged. The two cases are indistinguishable."""


def stretch_password(password: bytes, salt: bytes, operations: int, memory_bytes: int) -> bytes:
    """Derive a 32-byte key from a password with Argon2id (RFC 9106). ``salt`` has 16 bytes."""
    return bytes(pwhash.argon2id.kdf(32, password, salt, opslimit=operations, memlimit=memory_bytes))


def seal_box(key: bytes, nonce: bytes, plaintext: bytes) -> bytes:
    """Encrypt with XSalsa20-Poly1305 (libsodium's secretbox). Never reuse the 24-byte nonce with the same key."""
    return bytes(crypto_secretbox(plaintext, nonce, key))


def open_box(key: bytes, nonce: bytes, ciphertext: bytes) -> bytes:
    """Decrypt the output of `seal_box`. Raises `WrongPassword` if the key, the nonce or any byte differs."""
    try:
        return bytes(crypto_secretbox_open(ciphertext, nonce, key))
    except CryptoError:
        raise WrongPassword("the password is wrong, or the key file was damaged") from None


KEY_BYTES = 32
_MAC_BYTES = 16


def mask(key: bytes, data: bytes) -> bytes:
    """Encrypt or decrypt ``data`` with XSalsa20, without authentication. Never use ``key`` for anything else."""
    return bytes(crypto_secretbox(data, bytes(24), key))[_MAC_BYTES:]


class NotForThisKey(SolventError):
    """A sealed box is for another account or is damaged, or an account id is not a valid public key."""


def seal_for(account: bytes, message: bytes) -> bytes:
    """Encrypt a message for an account (libsodium's sealed box: randomized, 48 bytes longer). Raises
    `NotForThisKey`."""
    try:
        return bytes(crypto_box_seal(message, crypto_sign_ed25519_pk_to_curve25519(account)))
    except (CryptoError, RuntimeError):
        raise NotForThisKey(f"cannot encrypt for {to_ss58(account)}: it is not a valid public key") from None


def open_sealed(seed: bytes, box: bytes) -> bytes:
    """Decrypt the output of `seal_for` with the account's ``seed``. Raises `NotForThisKey`."""
    public, secret = crypto_sign_seed_keypair(seed)
    keys = crypto_sign_ed25519_pk_to_curve25519(public), crypto_sign_ed25519_sk_to_curve25519(secret)
    try:
        return bytes(crypto_box_seal_open(box, *keys))
    except (CryptoError, ValueError):
        raise NotForThisKey(
            f"cannot decrypt: the data is not encrypted for {to_ss58(bytes(public))}, or is damaged"
        ) from None


class PointError(SolventError):
    """libsodium refuses this curve point or this scalar (`solvent.runtime.vrf` turns it into an invalid proof)."""


def add_points(left: bytes, right: bytes) -> bytes:
    """Add two curve points of any order. Raises `PointError` if either is not a point."""
    try:
        return bytes(crypto_core_ed25519_add(left, right))
    except CryptoError:
        raise PointError(f"not two points of edwards25519: {left.hex()}, {right.hex()}") from None


def subtract_points(left: bytes, right: bytes) -> bytes:
    """Subtract two curve points of any order. Raises `PointError` if either is not a point."""
    try:
        return bytes(crypto_core_ed25519_sub(left, right))
    except CryptoError:
        raise PointError(f"not two points of edwards25519: {left.hex()}, {right.hex()}") from None


def multiply_point(scalar: bytes, point: bytes) -> bytes:
    """Multiply a point of the prime-order subgroup by ``scalar`` (32 bytes, little-endian), in constant time.

    Raises `PointError` for points outside the prime-order subgroup, and when the product is the identity.
    """
    try:
        return bytes(crypto_scalarmult_ed25519_noclamp(scalar, point))
    except CryptoError:
        raise PointError(f"libsodium does not multiply the point {point.hex()}") from None


def multiply_base(scalar: bytes) -> bytes:
    """Multiply the base point by ``scalar``. Raises `PointError` if the scalar is zero."""
    try:
        return bytes(crypto_scalarmult_ed25519_base_noclamp(scalar))
    except CryptoError:
        raise PointError("the scalar is zero") from None


def reduce_scalar(wide: bytes) -> bytes:
    """Reduce a 64-byte little-endian integer modulo the group order, to 32 bytes."""
    return bytes(crypto_core_ed25519_scalar_reduce(wide))


def multiply_add_scalars(factor: bytes, other: bytes, addend: bytes) -> bytes:
    """Return ``factor * other + addend`` modulo the group order, in constant time, since an operand may be secret."""
    return bytes(crypto_core_ed25519_scalar_add(crypto_core_ed25519_scalar_mul(factor, other), addend))
