"""The adapter for PyNaCl, in the browser, against PyNaCl."""

from __future__ import annotations

import random
from itertools import product

import pytest

from solvent.runtime import crypto
from solvent.runtime.known_answers import KNOWN_ANSWERS
from tests.web.engine import probes

pytestmark = pytest.mark.thorough

PRIME = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
ORDER_8_POINT = bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05")


def list_operands() -> list[bytes]:
    """Return points and scalars: valid, random, of small and of mixed order, and not canonical."""
    edges = [0, 1, 2, ORDER - 1, ORDER, ORDER + 1, PRIME - 1, PRIME, PRIME + 1, PRIME + 3, 2**255 - 1]
    operands = {(number | sign << 255).to_bytes(32, "little") for number in edges for sign in (0, 1)}
    for point in (ORDER_8_POINT, crypto.public_key(bytes(32))):
        for _ in range(8):
            point = crypto.add_points(point, ORDER_8_POINT)
            operands.add(point)
    operands.update(bytes.fromhex(known.key) for known in KNOWN_ANSWERS)
    operands.update(random.randbytes(32) for _ in range(10))
    return sorted(operands)


def flip_bit(data: bytes) -> bytes:
    return (int.from_bytes(data) ^ 1 << random.randrange(8 * len(data))).to_bytes(len(data))


def assert_same_answers(engine, name: str, cases) -> None:
    calls = [[name, *(argument.hex() for argument in case)] for case in cases]
    expected = probes.call_sodium(calls)
    assert {answer in ("refused", "bad signature") for answer in expected} == {True, False}
    answers = engine.call("probes:call_sodium", calls)
    assert [call for call, answer, wanted in zip(calls, answers, expected, strict=True) if answer != wanted] == []


@pytest.mark.parametrize(
    ("name", "arity"),
    [
        ("crypto_core_ed25519_add", 2),
        ("crypto_core_ed25519_sub", 2),
        ("crypto_scalarmult_ed25519_noclamp", 2),
        ("crypto_scalarmult_ed25519_base_noclamp", 1),
        ("crypto_sign_seed_keypair", 1),
    ],
)
def test_curve_operations_give_and_refuse_the_same(engine, name, arity):
    wrong_lengths = [b"", ORDER_8_POINT[:31], ORDER_8_POINT + b"\0"]
    assert_same_answers(engine, name, product(list_operands() + wrong_lengths, repeat=arity))


def test_the_same_signatures_are_valid(engine):
    cases = [(point + bytes(32) + b"forged", key) for point, key in product(list_operands(), repeat=2)]
    for size in (*range(200), 5_000_000):
        seed = random.randbytes(32)
        message = random.randbytes(size)
        key = crypto.public_key(seed)
        signed = crypto.sign(seed, message) + message
        cases.append((signed, key))
        if size < 200:
            unreduced = (int.from_bytes(signed[32:64], "little") + ORDER).to_bytes(32, "little")
            damaged = [flip_bit(signed), signed[:size], signed[:32] + unreduced + message]
            cases += [(signed, flip_bit(key)), *((other, key) for other in damaged)]
    assert_same_answers(engine, "crypto_sign_open", cases)
