"""The functions of ``nacl.bindings`` that check signatures and VRF proofs. The page holds no secret key."""

from __future__ import annotations

from typing import NoReturn

import libsodium
from pyodide.ffi import to_js

from .exceptions import BadSignatureError, CryptoError

POINT_BYTES = 32
"""The size of a point, and so of a public key, and also of a scalar and a seed."""
SIGNATURE_BYTES = 64


def _call(name: str, output_bytes: int, *arguments: bytes | int) -> bytes | None:
    """Call a C function whose first parameter is its output. Return None if it refuses."""
    output = libsodium.call(name, output_bytes, *map(to_js, arguments))
    return None if output is None else bytes(output.to_bytes())


def _validate_size(operand: bytes) -> None:
    if not isinstance(operand, bytes) or len(operand) != POINT_BYTES:
        raise CryptoError(f"a point, scalar or seed must be {POINT_BYTES} bytes")


def _compute_point(name: str, *operands: bytes) -> bytes:
    for operand in operands:
        _validate_size(operand)
    point = _call(name, POINT_BYTES, *operands)
    if point is None:
        raise CryptoError(f"{name} refuses its operands")
    return point


def crypto_core_ed25519_add(left: bytes, right: bytes) -> bytes:
    return _compute_point("crypto_core_ed25519_add", left, right)


def crypto_core_ed25519_sub(left: bytes, right: bytes) -> bytes:
    return _compute_point("crypto_core_ed25519_sub", left, right)


def crypto_scalarmult_ed25519_base_noclamp(scalar: bytes) -> bytes:
    return _compute_point("crypto_scalarmult_ed25519_base_noclamp", scalar)


def crypto_scalarmult_ed25519_noclamp(scalar: bytes, point: bytes) -> bytes:
    return _compute_point("crypto_scalarmult_ed25519_noclamp", scalar, point)


def crypto_sign_open(signed: bytes, public: bytes) -> bytes:
    _validate_size(public)
    no_length_wanted = 0
    length = (len(signed), 0)  # the low and the high half of a 64-bit integer
    message = _call("crypto_sign_open", len(signed), no_length_wanted, signed, *length, public)
    if message is None:
        raise BadSignatureError("the signature is invalid")
    return message[:-SIGNATURE_BYTES]


def crypto_sign_seed_keypair(seed: bytes) -> tuple[bytes, bytes]:
    """Return the public and the secret key. A verifier derives the development accounts, to recognise them."""
    _validate_size(seed)
    secret_buffer = bytes(2 * POINT_BYTES)
    public = _call("crypto_sign_seed_keypair", POINT_BYTES, secret_buffer, seed)
    assert public is not None
    return public, seed + public


def _refuse_secrets(*arguments: bytes) -> NoReturn:
    raise NotImplementedError("the verification page does not sign, encrypt or decrypt")


crypto_box_seal = _refuse_secrets
crypto_box_seal_open = _refuse_secrets
crypto_core_ed25519_scalar_add = _refuse_secrets
crypto_core_ed25519_scalar_mul = _refuse_secrets
crypto_core_ed25519_scalar_reduce = _refuse_secrets
crypto_secretbox = _refuse_secrets
crypto_secretbox_open = _refuse_secrets
crypto_sign = _refuse_secrets
crypto_sign_ed25519_pk_to_curve25519 = _refuse_secrets
crypto_sign_ed25519_sk_to_curve25519 = _refuse_secrets
