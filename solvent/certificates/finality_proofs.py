"""Choosing the finality proofs of a certificate: every validator set change on a young network, and skips later."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from solvent.certificates.evidence import Finalized
from solvent.certificates.parsing import MAX_PACKED_VALUES, count_packed_values
from solvent.certificates.statement import MAX_PROOF_BYTES
from solvent.client import Client
from solvent.errors import ClientError
from solvent.finality.history import fetch_steps
from solvent.finality.search import find_steps
from solvent.finality.steps import Step, changes_validators, read_announced_set
from solvent.runtime.codec import encode
from solvent.runtime.pallets import session, system

MAX_UNSKIPPED_BYTES = 1_000_000
"""Up to this size a proof skips nothing, since a skip needs old blocks, and trusts a set's members for longer."""
FITTING_MEMBERS = 60_000
"""Set changes with this many members in all fit a certificate, even without skips."""
HEADER_MEMBERS = 8
"""The rest of a header takes no more room than this many members."""


class ProofTooLong(ClientError):
    """A node has no finality proof that fits a certificate."""


def validate_certifiable(client: Client) -> None:
    """Raise `ProofTooLong` if no certificate could be written through a node now."""
    latest = client.read(session.SESSIONS, client.read(session.INDEX))
    if latest is None:  # a single author's seal is the whole proof
        return
    largest_set = client.read(system.PARAMETERS).consensus.maximum_validators
    if latest.set_id * (largest_set + HEADER_MEMBERS) > FITTING_MEMBERS:
        collect_blocks(client)


def collect_blocks(client: Client, known: Sequence[Finalized] = ()) -> list[Finalized]:
    """Return the set changes that lead to the node's latest justified block, and that block. Nothing is verified.

    :param known: An earlier result, to continue.
    :raises ProofTooLong: They exceed the limits of a certificate's readers.
    """
    if known:
        return _fit(chain(known, _as_blocks(fetch_steps(client, known[-1].header.number))))
    blocks: list[Finalized] = []
    size = 0
    for block in _as_blocks(fetch_steps(client, 0)):
        blocks.append(block)
        if changes_validators(block.header):
            size += len(encode(block))
        if size >= MAX_UNSKIPPED_BYTES:
            # Readers date the genesis by the first change. After downtime, a later one would make it look young.
            first = next(block for block in blocks if changes_validators(block.header))
            steps = find_steps(client, read_announced_set(first.header))
            return _fit(chain([first], _as_blocks(steps)))
    return _fit(blocks)


def _as_blocks(steps: Iterable[Step]) -> Iterator[Finalized]:
    return (Finalized(step.header, step.proof) for step in steps)


def _fit(blocks: Iterable[Finalized]) -> list[Finalized]:
    """Return the set changes and the last block. Raises `ProofTooLong` as soon as they are too many."""
    changes = []
    head = []
    size = values = 0
    for block in blocks:
        if not changes_validators(block.header):
            head = [block]
            continue
        head = []
        changes.append(block)
        encoded = encode(block)
        size += len(encoded)
        values += count_packed_values(encoded, "a header")
        if size > MAX_PROOF_BYTES or values > MAX_PACKED_VALUES:
            raise ProofTooLong(
                f"no certificate can be written through this node: its finality proof needs {len(changes):,} validator "
                f"set changes up to block {block.header.number:,} alone, which is more than fit. Where validators were "
                "replaced, skipping changes needs the blocks of that time. Use a node that prunes no blocks, and has "
                "downloaded those from before any warp sync"
            )
    return changes + head
