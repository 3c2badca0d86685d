"""Merkle commitments of a training job: chunks, tensors, states, samples and registers.

A *tensor* commits to its little-endian, C-ordered bytes in 4 KiB *chunks*; the last one may be shorter. A *state*
is the tensors of a model and its optimizer, sorted by name. A *dataset* is a tree over (sample, field) tensor roots,
sample-major. A *step trace* is a tree over the roots of a step's values and ends in the next state root. A *segment*
is a tree over the state roots of consecutive steps, its first leaf the state it starts from.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from solvent.runtime.codec import encode
from solvent.runtime.hashing import Bytes, hash_rows, split_hashes, view_bytes
from solvent.runtime.trees import Tree, hash_tagged, root_of_joined

CHUNK_BYTES = 4096
CHUNK = b"solvent:chunk"
SAMPLES_AT_ONCE = 256
ITEM_BYTES = {"f32": 4, "i32": 4, "u32": 4, "u8": 1}
"""Bytes of one element of each tensor dtype."""


def element_count(shape: Sequence[int]) -> int:
    """Return the number of elements of a shape. A scalar has one."""
    count = 1
    for size in shape:
        count *= size
    return count


def tensor_bytes(dtype: str, shape: Sequence[int]) -> int:
    return ITEM_BYTES[dtype] * element_count(shape)


def chunk_count(byte_count: int) -> int:
    """Return the number of chunks, at least one, of a tensor with this many bytes."""
    return max(1, -(-byte_count // CHUNK_BYTES))


def chunk_leaf(chunk: bytes | memoryview) -> bytes:
    return hash_tagged(CHUNK, bytes(chunk))


def chunk_leaves(data: Bytes) -> bytes:
    """Return the leaf hashes of a tensor's Merkle tree, concatenated."""
    return hash_rows(CHUNK, data, CHUNK_BYTES) or chunk_leaf(b"")


def tensor_tree(data: Bytes) -> Tree:
    """Return the tree over a tensor's bytes."""
    return Tree(split_hashes(chunk_leaves(data)))


def tensor_root(data: Bytes) -> bytes:
    return root_of_joined(chunk_leaves(data))


def sample_roots(data: Bytes, count: int) -> Iterator[bytes]:
    """Yield the tensor root of each of the ``count`` consecutive samples in ``data``."""
    view = view_bytes(data)
    size = len(view) // max(count, 1)
    if not 0 < size <= CHUNK_BYTES:
        yield from (tensor_root(view[sample * size : (sample + 1) * size]) for sample in range(count))
        return
    for at in range(0, len(view), size * SAMPLES_AT_ONCE):
        yield from split_hashes(hash_rows(CHUNK, view[at : at + size * SAMPLES_AT_ONCE], size))


def state_leaf(name: str, dtype: str, shape: Sequence[int], root: bytes) -> bytes:
    return hash_tagged(b"solvent:state", encode((name, dtype, tuple(shape), root)))


def state_tree(entries: Iterable[tuple[str, str, Sequence[int], bytes]]) -> Tree:
    """Return the tree over (name, dtype, shape, tensor root); ``entries`` must already be sorted by name."""
    return Tree([state_leaf(*entry) for entry in entries])


EMPTY_STATE_ROOT = Tree([]).root
"""The state before initialisation: no tensors."""


def data_tree(samples: Iterable[Sequence[bytes]]) -> Tree:
    """Return the tree over the tensor roots of each sample's fields: leaf = sample * fields + field."""
    return Tree([root for sample in samples for root in sample])


def registers_leaf(registers: bytes) -> bytes:
    """Leaf of an element's register trace: the canonical bytes of all 32 registers."""
    return hash_tagged(b"solvent:regs", registers)
