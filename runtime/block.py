"""Block primitives: calls, eras, extrinsics, inherents, digests, headers, blocks, and their hashes.

An *extrinsic* is a call signed by an account; an *inherent* is an unsigned fact from the block's author, such as the
timestamp. An *era* bounds how long an extrinsic may wait: its signature covers the hash of the era's *birth* block, so
it dies with its era and on every fork that does not contain that block.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record, Signature, decode, encode
from solvent.runtime.crypto import public_key, sign
from solvent.runtime.errors import CodecError, InvalidBlock, InvalidExtrinsic
from solvent.runtime.trees import Tree, hash_tagged

MIN_ERA_PERIOD = 4
MAX_ERA_PERIOD = 65_536
ZERO_HASH = bytes(32)
"""Parent of the genesis block."""


class Call(Record):
    """A runtime call."""

    pallet: str
    """The pallet's name."""
    name: str
    """The call's name in that pallet."""
    arguments: bytes
    """The encoded argument record."""


class Era(Record):
    """When an extrinsic is valid, as in Substrate. Period 0 is immortal; else a power of two from 4 to 65,536 blocks.

    A mortal era is born at the last block whose number is ``phase`` modulo ``period`` and dies ``period`` later.
    """

    period: U32
    """The lifetime in blocks; 0 for an immortal extrinsic."""
    phase: U32
    """The number of the birth block, modulo ``period``."""

    def is_valid(self) -> bool:
        """Return whether this era is `IMMORTAL` or one that `mortal_era` can produce."""
        if self.period == 0:
            return self.phase == 0
        power_of_two = self.period & (self.period - 1) == 0
        in_range = MIN_ERA_PERIOD <= self.period <= MAX_ERA_PERIOD and self.phase < self.period
        return power_of_two and in_range and self.phase % _quantum(self.period) == 0

    def birth(self, number: int) -> int:
        """Return the block whose hash an extrinsic of this era signs, if it is included in block ``number``."""
        if self.period == 0:
            return 0
        return (max(number, self.phase) - self.phase) // self.period * self.period + self.phase

    def death(self, number: int) -> int | None:
        """Return the first block that can no longer include the extrinsic, or None for the immortal era."""
        return None if self.period == 0 else self.birth(number) + self.period


IMMORTAL = Era(0, 0)


def _quantum(period: int) -> int:
    return max(period >> 12, 1)


def mortal_era(period: int, number: int) -> Era:
    """Return the era of ``period`` blocks, rounded up to a power of two, that starts at or just before block
    ``number``."""
    rounded = min(max(1 << max(period - 1, 0).bit_length(), MIN_ERA_PERIOD), MAX_ERA_PERIOD)
    quantum = _quantum(rounded)
    return Era(rounded, number % rounded // quantum * quantum)


class SigningPayload(Record):
    """The payload that an extrinsic's signature covers. It is never stored: signer and verifier both derive it."""

    call: Call
    """The extrinsic's call."""
    signer: AccountId
    """The signer's public key."""
    nonce: U63
    """The extrinsic's nonce."""
    era: Era
    """The blocks in which the extrinsic is valid."""
    tip: U63
    """The units paid on top of the fee."""
    genesis_hash: Hash
    """The hash of block 0, which binds the signature to one chain."""
    era_hash: Hash
    """The hash of the era's birth block (genesis if immortal), which binds the signature to the forks that have it."""
    spec_version: U32
    """The version of the calls' encoding (`system.SPEC_VERSION`)."""


class Extrinsic(Record):
    """A signed call."""

    call: Call
    """The call to dispatch."""
    signer: AccountId
    """The signer's public key."""
    nonce: U63
    """The signer's counter, which each of its extrinsics raises by one."""
    era: Era
    """The blocks in which the extrinsic is valid."""
    tip: U63
    """The units paid on top of the fee."""
    signature: Signature
    """The signer's Ed25519 signature of `signing_message`."""


class Inherent(Record):
    """An unsigned call by the block's author; inherents come before all extrinsics."""

    call: Call
    """The inherent to dispatch."""


class Slot(Record):
    """Digest item: the slot this block was made in, and the authority that made it."""

    slot: U63
    """The slot's number."""
    author: AccountId
    """The key that seals the block."""


class BeaconOutput(Record):
    """Digest item: the author's VRF output and proof, from which the beacon is made."""

    output: bytes
    """The VRF's output."""
    proof: bytes
    """The proof that the author's key gives this output."""


class Authority(Record):
    """A member of an authority set."""

    key: AccountId
    """Its session key."""
    weight: U63
    """Its weight (stake) in finality votes and the slot lottery."""


class NextAuthorities(Record):
    """Digest item in a session's first block that announces the next GRANDPA authority set.

    The set before still finalizes this block; set ``set_id`` starts with the next one, in round 0.
    """

    set_id: U63
    """The new set's number."""
    authorities: tuple[Authority, ...]
    """The new set's members."""


class Seal(Record):
    """Digest item, always last: the author's signature of the header without it."""

    signature: Signature
    """The author's Ed25519 signature of `seal_message`."""


DigestItem = Slot | BeaconOutput | NextAuthorities | Seal


class Header(Record):
    """A block's header."""

    parent: Hash
    """The parent block's hash."""
    number: U63
    """The block's height; 0 for genesis."""
    state_root: Hash
    """The root of the chain's storage after the block."""
    extrinsics_root: Hash
    """The commitment to the body (`extrinsics_root`)."""
    digest: tuple[DigestItem, ...]
    """The consensus items: the slot first, and the seal last."""


class Block(Record):
    """A header and its body."""

    header: Header
    """The block's header."""
    body: tuple[bytes, ...]
    """The encoded inherents and extrinsics, in order."""


def signing_message(extrinsic: Extrinsic, genesis_hash: bytes, era_hash: bytes, spec_version: int) -> bytes:
    """Return the 32 bytes that the signer signs. They cover chain, version and fork, so a verification can be
    cached."""
    payload = SigningPayload(
        extrinsic.call,
        extrinsic.signer,
        extrinsic.nonce,
        extrinsic.era,
        extrinsic.tip,
        genesis_hash,
        era_hash,
        spec_version,
    )
    return hash_tagged(b"solvent:sign", encode(payload))


def sign_extrinsic(  # noqa: PLR0913 - a released signature cannot change
    seed: bytes, call: Call, nonce: int, tip: int, era: Era, genesis_hash: bytes, era_hash: bytes, spec_version: int
) -> Extrinsic:
    """Sign a call and return the extrinsic.

    :param seed: The signer's 32-byte Ed25519 secret.
    :param call: The call to sign.
    :param nonce: The signer's next nonce.
    :param tip: Units to pay on top of the fee.
    :param era: The blocks in which the extrinsic is valid.
    :param genesis_hash: The chain's genesis hash.
    :param era_hash: The hash of the era's birth block; the genesis hash for the immortal era.
    :param spec_version: The ``specVersion`` that the node reports.
    """
    unsigned = Extrinsic(call, public_key(seed), nonce, era, tip, bytes(64))
    signature = sign(seed, signing_message(unsigned, genesis_hash, era_hash, spec_version))
    return Extrinsic(call, unsigned.signer, nonce, era, tip, signature)


def decode_extrinsic(raw: bytes) -> Extrinsic | Inherent:
    """Decode one item of a block's body. Raises `InvalidExtrinsic` with the code ``malformed``."""
    try:
        item: Extrinsic | Inherent = decode(raw, Extrinsic | Inherent)
    except CodecError as error:
        raise InvalidExtrinsic("malformed", f"cannot decode {len(raw)} bytes as an extrinsic: {error}") from None
    return item


def extrinsic_hash(raw: bytes) -> bytes:
    """Return the hash that identifies an encoded extrinsic in the transaction pool and the RPC."""
    return hash_tagged(b"solvent:xt", raw)


def extrinsics_root(body: Sequence[bytes]) -> bytes:
    """Return a header's commitment to its body: the Merkle root of the extrinsic hashes, bound to their count."""
    return hash_tagged(b"solvent:body", encode((len(body), Tree([extrinsic_hash(raw) for raw in body]).root)))


def header_hash(header: Header) -> bytes:
    """Return the block hash, which covers the seal."""
    return hash_tagged(b"solvent:header", encode(header))


def seal_message(header: Header, genesis_hash: bytes) -> bytes:
    """Return the message that a block's author signs: the hash of the unsealed header and the genesis hash.

    The genesis hash keeps a key that serves two networks from appearing to equivocate.
    """
    digest = tuple(item for item in header.digest if not isinstance(item, Seal))
    unsealed = Header(header.parent, header.number, header.state_root, header.extrinsics_root, digest)
    return hash_tagged(b"solvent:seal", encode((genesis_hash, unsealed)))


def slot_of(digest: Sequence[DigestItem]) -> Slot:
    """Return the `Slot` item of a digest. Raises `InvalidBlock` unless it comes first and only once."""
    slots = [item for item in digest if isinstance(item, Slot)]
    if len(slots) != 1 or digest[0] is not slots[0]:
        raise InvalidBlock(f"a digest starts with its only slot; this one holds {len(slots)}")
    return slots[0]


def output_of(digest: Sequence[DigestItem]) -> bytes:
    """Return the VRF output in a digest, or empty bytes if it has none. Raises `InvalidBlock` if it has several."""
    outputs = [item.output for item in digest if isinstance(item, BeaconOutput)]
    if len(outputs) > 1:
        raise InvalidBlock(f"the digest has {len(outputs)} VRF outputs; at most one is allowed")
    return outputs[0] if outputs else b""


def logs_of(digest: Sequence[DigestItem]) -> tuple[DigestItem, ...]:
    """Return the digest items that the runtime added: those after the slot and VRF output, and before the seal."""
    stated = 0
    while stated < len(digest) and isinstance(digest[stated], Slot | BeaconOutput):
        stated += 1
    sealed = bool(digest) and isinstance(digest[-1], Seal)
    return tuple(digest[stated : len(digest) - int(sealed)])


def genesis_header(state_root: bytes) -> Header:
    """Return the unsigned header of block 0, which every node derives from the genesis file."""
    return Header(ZERO_HASH, 0, state_root, extrinsics_root(()), ())
