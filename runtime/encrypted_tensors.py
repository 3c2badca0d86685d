"""Verifiable encryption of tensors: holders store them without reading them, and the chain can judge a mismatch.

A *sealed tensor* is a tree of *parts* of 4 KiB. The first ones are the tensor's chunks. Then come the hashes of these,
the hashes over each 128 of those, and so on, up to one part from which the tensor's root follows. Every part is
encrypted with a key of its own, the output of a verifiable random function (`solvent.runtime.vrf`) whose secret the
tensor's readers share.

If a reader decrypts a wrong tensor, some part does not match the hash in its parent. The reader shows both parts to the
chain, with the proofs of their keys. A true tensor has no such pair, and no other part becomes readable.
"""

from __future__ import annotations

from solvent.runtime import vrf
from solvent.runtime.codec import encode
from solvent.runtime.commitments import CHUNK_BYTES, chunk_count, chunk_leaf
from solvent.runtime.crypto import KEY_BYTES, mask
from solvent.runtime.trees import PADDING, depth_of, hash_pair

HASH_BYTES = 32
FAN_OUT = CHUNK_BYTES // HASH_BYTES
"""The most children of one part: the hashes that fit into it."""
FAN_OUT_LEVELS = depth_of(FAN_OUT)


def part_counts(size: int) -> tuple[int, ...]:
    """Return how many parts a tensor of so many bytes has on each level: its chunks first, one part last."""
    counts = [chunk_count(size)]
    while counts[-1] > 1:
        counts.append(-(-counts[-1] // FAN_OUT))
    return tuple(counts)


def sealed_tensor_bytes(size: int) -> int:
    """Return the encrypted size of a tensor of ``size`` bytes."""
    counts = part_counts(size)
    return CHUNK_BYTES * sum(counts) if len(counts) > 1 else size


def locate(size: int, part: int) -> tuple[int, int]:
    """Return a part's level, and its index in that level."""
    for level, count in enumerate(part_counts(size)):
        if part < count:
            return level, part
        part -= count
    raise ValueError(f"a tensor of {size} bytes has {sum(part_counts(size))} parts")


def find_parent(size: int, part: int) -> int | None:
    """Return the index of a part's parent, or None for the last part, which hashes to the tensor's root."""
    level, index = locate(size, part)
    counts = part_counts(size)
    return sum(counts[: level + 1]) + index // FAN_OUT if level + 1 < len(counts) else None


def hash_part(size: int, part: int, data: bytes) -> bytes:
    """Return the node of the tensor's tree that a part stands for, given its plain bytes."""
    level, index = locate(size, part)
    counts = part_counts(size)
    if not level:
        return chunk_leaf(data[: size - index * CHUNK_BYTES])
    width = min(FAN_OUT, counts[level - 1] - index * FAN_OUT)
    lowest = FAN_OUT_LEVELS * (level - 1)
    nodes = [data[start : start + HASH_BYTES] for start in range(0, width * HASH_BYTES, HASH_BYTES)]
    for height in range(lowest, lowest + (FAN_OUT_LEVELS if counts[level] > 1 else depth_of(width))):
        if len(nodes) % 2:
            nodes.append(PADDING[height])
        nodes = [hash_pair(nodes[at], nodes[at + 1]) for at in range(0, len(nodes), 2)]
    return nodes[0]


def child_hash(size: int, part: int, above: bytes) -> bytes:
    """Return the hash that the decrypted parent part ``above`` records for a part."""
    start = locate(size, part)[1] % FAN_OUT * HASH_BYTES
    return above[start : start + HASH_BYTES]


def part_input(placement: bytes, item: int, part: int) -> bytes:
    """Return the VRF input from which a part's key is derived."""
    return encode((placement, item, part))


def mask_part(output: bytes, data: bytes) -> bytes:
    """Encrypt or decrypt a part with the key from its VRF output."""
    return mask(output[:KEY_BYTES], data)


def decrypt_part(public: bytes, given: bytes, proof: bytes, data: bytes) -> bytes | None:
    """Decrypt a part. Return None unless ``proof`` is the VRF proof of the key ``public`` for the input ``given``."""
    output = vrf.verify(public, given, proof)
    return None if output is None else mask_part(output, data)
