"""Known-answer tests for libsodium: edge-case signatures and VRF proofs, and which of them consensus accepts.

No honest signer makes them, but a dishonest one can, and nodes that judge one differently fork permanently. Releases of
libsodium do differ: that of PyNaCl 1.6.1 overlooks the part of order 2 in a point, and code that is to be released
accepts signatures for which only eight times the equation holds. So `validate_library` asks the installed one first.

Each can be made again, as ``tests/runtime/test_known_answers.py`` does. B is the base point, T the point of order 8
that is written c7176a70..., a = 1234567 the secret and r = 7654321 the nonce:

- The key is A = aB + iT: an ordinary one with i = 0, one of mixed order with i > 0, one of small order with a = 0.
- A signature is R = rB + jT, the commitment, and s = r + ha. Its challenge h is SHA-512(R, A, message). The equation
  sB = R + hA holds when hi + j is a multiple of 8.
- A proof has gamma = aH + jT and s = r + ca, with the point H and the challenge c of RFC 9381. As c is a multiple of 8,
  the equations hold, and nothing but the order of key or gamma is wrong.
- The message is the lowest number, in decimal digits, that leads to such a challenge.
- What is not written canonically is the identity, its y = 1 written as p + 1.
"""

from __future__ import annotations

from dataclasses import dataclass

from solvent.runtime import crypto, vrf
from solvent.runtime.errors import SolventError

TESTED = "1.6.2"
"""The release of PyNaCl that Solvent is tested with."""


class WrongLibrary(SolventError):
    """The installed libsodium disagrees with consensus about a signature or a VRF proof."""


@dataclass(frozen=True, slots=True)
class KnownAnswer:
    """A signature or a VRF proof, and whether it is valid. Key and proof are hex digits."""

    is_valid: bool
    what: str
    message: str
    key: str
    proof: str


_KEY = "62244e218f4deae680de9a6832ab808cbda6da6451c5caae6be7eca4d466b5d9"
_MIXED_KEY = "5218bec9ac0aeea7b1c34491b415b50d6dd4344d044058f7176e9d3b44d9071f"
_COMMITMENT = "f0e92dbede6e0d80fbf877969f41e82ac9f3421d3083d77aea45cf93d1385484"
_MIXED_COMMITMENT = "7cab2ea826b593b2ff454de1a691b2ec84001eec148bca9fab56d4bc3b60f873"
_IDENTITY = "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"

KNOWN_ANSWERS = (
    KnownAnswer(True, "an ordinary signature", "0", _KEY,
                _COMMITMENT + "1584646b7fcc07a8a4f42ec73c12d08794e007f6796eeeac91256cf86dc11500"),
    KnownAnswer(False, "a signature whose scalar is not reduced", "0", _KEY,
                _COMMITMENT + "02585ac8992f1a007b91266a1b0caf9c94e007f6796eeeac91256cf86dc11510"),
    KnownAnswer(True, "a signature by a mixed-order key for which the equation holds", "2", _MIXED_KEY,
                _COMMITMENT + "905fc608770c2a35f0680b61c9c41fa35991ea5b8ccac93bd443173e88a7d20a"),
    KnownAnswer(False, "a signature by a mixed-order key for which only eight times the equation holds", "0",
                _MIXED_KEY,
                _COMMITMENT + "9bd5aeadd8dc277cdcfcf5d03ed9bf9e6553667606c760eef9b3e1038e051509"),
    KnownAnswer(False, "a signature with a mixed-order commitment", "0", _KEY,
                _MIXED_COMMITMENT + "22109335bc867faf338c9108b60003ae7be958b3a9e46e81c2ea21a75171d007"),
    KnownAnswer(True, "a signature in which the small parts of key and commitment cancel out", "27", _MIXED_KEY,
                _MIXED_COMMITMENT + "f0014a26f1c93232cd06e5d559653493cf556fea5aee2ddd6c16e7472f1b0703"),
    KnownAnswer(False, "a signature by a key of small order", "1",
                "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
                _COMMITMENT + "b1cb740000000000000000000000000000000000000000000000000000000000"),
    KnownAnswer(False, "a signature by a key that is not written canonically", "0", _IDENTITY,
                _COMMITMENT + "b1cb740000000000000000000000000000000000000000000000000000000000"),
    KnownAnswer(False, "a signature with a commitment of small order", "0", _KEY,
                "0100000000000000000000000000000000000000000000000000000000000000"
                "deb5049d08f270f9e5ccec59c96341f4955829c83642c6001af7e044760ea108"),
    KnownAnswer(False, "a signature with a commitment that is not written canonically", "0", _KEY,
                _IDENTITY + "9ad9f73dc861e581a812942ab9e034f2ccfeab35211abb9dd85f8d5b08fc1403"),
    KnownAnswer(True, "an ordinary VRF proof", "3", _KEY,
                "bcdd0133de682dc0df0d447b150c1493c27b004a258de61cf2c8edc6f5a023b6e04fa417f778d189b275d394e09b7490"
                "d12aa0709e01f54916017486b566969d40a10a00000000000000000000000000"),
    KnownAnswer(False, "a VRF proof by a key with a part of order 2", "2",
                "8bdbb1de70b215197f216597cd547f734259259bae3a35519418135b2b994a26",
                "0fa36075e9087b45158226ed00dcbae6f7d67f5b47c3bc5ecb11327e093354d70802329f37ac27249fe8b0e8b4a4acc3"
                "e98d16e6ec81cb56ef3ef0f25a7272161d660e00000000000000000000000000"),
    KnownAnswer(False, "a VRF proof whose gamma has a part of order 2", "0", _KEY,
                "0cd20a1e825f9dd482932fed306c9943447bb0416d3b1450ec02bab534cbc66dc8aaf6899ac0ae9230c0a91d501847ad"
                "290b5cf62a7406fa8444970efbe0728434c00c00000000000000000000000000"),
    KnownAnswer(False, "a VRF proof by a key with a part of order 8", "16", _MIXED_KEY,
                "27e7871efe0d80ffc6b35c4cd1929ab0d7b88eb6da62b7ba1be84079e50b476548d2a443e3596a8175d05d6f7510d131"
                "a9df373dfb223478a041fece9ead433172aa0300000000000000000000000000"),
    KnownAnswer(False, "a VRF proof whose gamma has a part of order 8", "5", _KEY,
                "1155b8cf64be1a3eaa04d561e0d89c402df64a8b5ab637152ff49206859631a46822654c569a704b90d7fe0503b37511"
                "89e0dc3f7be676c3129abb598659ec2ee8480100000000000000000000000000"),
    KnownAnswer(False, "a VRF proof by a key of small order", "2",
                "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
                "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f0047e59b49f1374904cf53b53b9d6d58"
                "b1cb740000000000000000000000000000000000000000000000000000000000"),
)  # fmt: skip


def is_valid(known: KnownAnswer) -> bool:
    """Return whether the installed library accepts the signature or proof."""
    key, message, proof = bytes.fromhex(known.key), known.message.encode(), bytes.fromhex(known.proof)
    if len(proof) == vrf.PROOF_BYTES:
        return vrf.verify(key, message, proof) is not None
    return crypto.verify(key, proof, message)


def validate_library() -> None:
    """Raise `WrongLibrary` unless the installed library gives every known answer. Takes a few milliseconds."""
    for known in KNOWN_ANSWERS:
        if is_valid(known) != known.is_valid:
            does, do = ("refuses", "accepts") if known.is_valid else ("accepts", "refuses")
            raise WrongLibrary(
                f"the installed PyNaCl {crypto.PYNACL_VERSION} {does} {known.what}, which the network {do}: this "
                "program could end up on another chain. Install the release that Solvent is tested with: "
                f"pip install --force-reinstall PyNaCl=={TESTED}"
            )
