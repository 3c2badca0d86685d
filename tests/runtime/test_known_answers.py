"""The known answers can be regenerated from their description, and detect a library that verifies differently."""

from __future__ import annotations

import tomllib
from collections.abc import Callable
from hashlib import sha512
from pathlib import Path

import pytest

from solvent.runtime import crypto, known_answers, vrf
from solvent.runtime.known_answers import KNOWN_ANSWERS, TESTED, KnownAnswer, WrongLibrary, validate_library
from tests.support.edwards import BASE, TORSION, L, P, Point, add, compress, decompress, multiply

ROOT = Path(__file__).resolve().parents[2]
SECRET, NONCE = 1234567, 7654321
IDENTITY = (P + 1).to_bytes(32, "little")
"""The identity, not written canonically."""

Made = tuple[str, str, str]
"""Message, key, and the signature or proof, as in `KnownAnswer`."""


def mixed(scalar: int, point: Point, torsion: int) -> bytes:
    return compress(add(multiply(scalar, point), multiply(torsion, TORSION)))


def challenge_of(commitment: bytes, key: bytes, message: bytes) -> int:
    return int.from_bytes(sha512(commitment + key + message).digest(), "little") % L


def make_signature(
    key: bytes, commitment: bytes, secret: int, nonce: int, wanted: Callable[[int], bool] = lambda challenge: True
) -> Made:
    """Of the lowest number whose challenge, modulo 8, is wanted."""
    number = next(n for n in range(1000) if wanted(challenge_of(commitment, key, b"%d" % n) % 8))
    scalar = (nonce + challenge_of(commitment, key, b"%d" % number) * secret) % L
    return str(number), key.hex(), (commitment + scalar.to_bytes(32, "little")).hex()


def hash_to_curve(key: bytes, alpha: bytes) -> Point:
    """RFC 9381, section 5.4.1.1."""
    candidates = (sha512(b"\x03\x01" + key + alpha + bytes([counter, 0])).digest()[:32] for counter in range(256))
    return next(multiply(8, point) for candidate in candidates if (point := decompress(candidate)))


def make_proof(secret: int, key_torsion: int, gamma_torsion: int) -> Made:
    """Of the lowest number whose challenge is a multiple of 8."""
    key = mixed(secret, BASE, key_torsion)
    for number in range(1000):
        point = hash_to_curve(key, b"%d" % number)
        gamma = mixed(secret, point, gamma_torsion)
        bound = key + compress(point) + gamma + mixed(NONCE, BASE, 0) + mixed(NONCE, point, 0)
        challenge = sha512(b"\x03\x02" + bound + b"\x00").digest()[:16]
        if challenge[0] % 8 == 0:
            response = (NONCE + int.from_bytes(challenge, "little") * secret) % L
            return str(number), key.hex(), (gamma + challenge + response.to_bytes(32, "little")).hex()
    raise AssertionError("no number has such a challenge")


def test_each_known_answer_can_be_regenerated() -> None:
    key, commitment = mixed(SECRET, BASE, 0), mixed(NONCE, BASE, 0)
    mixed_key, mixed_commitment = mixed(SECRET, BASE, 1), mixed(NONCE, BASE, 1)
    ordinary = make_signature(key, commitment, SECRET, NONCE)
    scalar = int.from_bytes(bytes.fromhex(ordinary[2])[32:], "little")
    made = [
        ordinary,
        (*ordinary[:2], (commitment + (scalar + L).to_bytes(32, "little")).hex()),
        make_signature(mixed_key, commitment, SECRET, NONCE, lambda challenge: challenge == 0),
        make_signature(mixed_key, commitment, SECRET, NONCE, lambda challenge: challenge != 0),
        make_signature(key, mixed_commitment, SECRET, NONCE),
        make_signature(mixed_key, mixed_commitment, SECRET, NONCE, lambda challenge: challenge == 7),
        make_signature(compress(TORSION), commitment, 0, NONCE, lambda challenge: challenge == 0),
        make_signature(IDENTITY, commitment, 0, NONCE),
        make_signature(key, compress((0, 1)), SECRET, 0),
        make_signature(key, IDENTITY, SECRET, 0),
        make_proof(SECRET, 0, 0),
        make_proof(SECRET, 4, 0),
        make_proof(SECRET, 0, 4),
        make_proof(SECRET, 1, 0),
        make_proof(SECRET, 0, 1),
        make_proof(0, 4, 4),
    ]
    assert [(known.message, known.key, known.proof) for known in KNOWN_ANSWERS] == made


def test_the_installed_library_gives_every_known_answer() -> None:
    validate_library()


@pytest.mark.parametrize("odd", KNOWN_ANSWERS, ids=lambda known: known.what)
def test_one_wrong_answer_rejects_the_library(odd: KnownAnswer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(known_answers, "is_valid", lambda known: known.is_valid != (known is odd))
    with pytest.raises(WrongLibrary) as refused:
        validate_library()
    does = "refuses" if odd.is_valid else "accepts"
    assert f"PyNaCl {crypto.PYNACL_VERSION} {does} {odd.what}, which the network " in str(refused.value)
    assert str(refused.value).endswith(f"pip install --force-reinstall PyNaCl=={TESTED}")


def multiply_any_point(scalar: bytes, point: bytes) -> bytes:
    """As `crypto.multiply_point` with PyNaCl below 1.6.2, which overlooks a part of order 2."""
    decoded = decompress(point)
    if decoded is None or multiply(2 * L, decoded) != (0, 1):
        raise crypto.PointError(point.hex())
    return compress(multiply(int.from_bytes(scalar, "little"), decoded))


def verify_eightfold(public: bytes, signature: bytes, message: bytes) -> bool:
    """As `crypto.verify` with a library that checks 8sB = 8R + 8hA, which RFC 8032 allows, too."""
    key, commitment = decompress(public), decompress(signature[:32])
    scalar = int.from_bytes(signature[32:], "little")
    if key is None or commitment is None or scalar >= L:
        return False
    right = add(commitment, multiply(challenge_of(signature[:32], public, message), key))
    return multiply(8 * scalar, BASE) == multiply(8, right)


@pytest.mark.extended
def test_libraries_that_differ_are_detected_by_what_they_accept(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as older:
        older.setattr(vrf, "multiply_point", multiply_any_point)
        with pytest.raises(WrongLibrary, match="accepts a VRF proof by a key with a part of order 2"):
            validate_library()
    monkeypatch.setattr(crypto, "verify", verify_eightfold)
    with pytest.raises(WrongLibrary, match="accepts a signature by a mixed-order key for which only eight times"):
        validate_library()


def test_the_release_to_install_is_the_one_that_tests_run_with() -> None:
    assert f"PyNaCl=={TESTED}" in (ROOT / "constraints.txt").read_text().splitlines()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert "PyNaCl>=1.6.2" in project["dependencies"]
