"""Reading a node's justifications and headers. No signature is verified.

Every node keeps each set change with its justification. One that prunes, or began with a warp sync, may lack any other
old header, justification or state.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice

from solvent.client import Client
from solvent.errors import BadAnswer, RpcFailed
from solvent.finality.steps import MAX_PATH_HEADERS, HeaderPath, Step, StoredHash, proves_ancestry
from solvent.outcomes import bytes_of_hex, decode_answer, decode_proof
from solvent.runtime.block import Header, header_hash
from solvent.runtime.codec import decode
from solvent.runtime.errors import CodecError
from solvent.runtime.finality import Justification
from solvent.runtime.pallets import system

MAX_ROUNDS = 10_000
"""The maximum number of responses that `fetch_steps` reads. Each holds hundreds of validator set changes."""
HEADERS_PER_BATCH = 32


@contextmanager
def _parsing(what: str) -> Iterator[None]:
    try:
        yield
    except (AttributeError, CodecError, LookupError, TypeError, ValueError):
        raise BadAnswer(f"the node sent malformed {what}; try another node") from None


def fetch_steps(client: Client, after: int) -> Iterator[Step]:
    """Yield every set change after a height, a few other justified blocks, and lastly the latest justified one."""
    for _ in range(MAX_ROUNDS):
        with _parsing("finality proofs"):
            answer = client.call("grandpa_proveAuthorities", after)
            steps = [
                Step(decode_answer(step["header"], Header), bytes_of_hex(step["justification"]))
                for step in answer["steps"]
            ]
            is_complete = answer["complete"] or not steps
        for step in steps:
            if step.header.number <= after:
                raise BadAnswer(f"the node sent block {step.header.number} as one after {after}; try another node")
            after = step.header.number
            yield step
        if is_complete:
            return


def fetch_justification(client: Client, number: int) -> Justification | None:
    """Return the first justification that the node keeps at or above a height, if there is one."""
    with _parsing("finality proofs"):
        answer = client.call("grandpa_proveFinality", number)
        if answer is None:
            return None
        justification: Justification = decode_answer(answer["justification"], Justification)
    if justification.target_number < number:
        raise BadAnswer(f"the node justified block {justification.target_number} instead of {number}; try another node")
    return justification


def fetch_latest_justification(client: Client) -> Justification | None:
    """Return the justification of the node's latest finalized block; None at genesis, or with a single author."""
    return fetch_justification(client, fetch_header(client, client.finalized_hash()).number)


def fetch_header(client: Client, block: bytes) -> Header:
    """Return the header with a hash. Raises `BadAnswer` if the node sends anything else."""
    with _parsing("headers"):
        return client.header(block)


def fetch_ancestors(client: Client, header: Header) -> Iterator[Header]:
    """Yield a block's parent, that one's parent and so on, as far as the node has them. Their hashes are verified."""
    batch: dict[bytes, Header] = {}
    while header.number > 0:
        if header.parent not in batch:
            batch = {header_hash(earlier): earlier for earlier in _fetch_headers_below(client, header)}
        if header.parent not in batch:
            return
        header = batch[header.parent]
        yield header


def _fetch_headers_below(client: Client, header: Header) -> list[Header]:
    """Return those that the node has of a block's parent, and of a few blocks below that."""
    parent = "0x" + header.parent.hex()
    numbers = list(range(max(header.number - HEADERS_PER_BATCH, 0), header.number - 1))
    with _parsing("headers"):
        try:
            hashes = [parent, *filter(None, client.call("chain_getBlockHash", numbers))]
            answers = client.batch([("chain_getHeader", [block]) for block in hashes[:HEADERS_PER_BATCH]])
        except RpcFailed:  # one pruned block fails the whole request
            answers = [client.call("chain_getHeader", parent)]
        return [decode_answer(answer["encoded"], Header) for answer in answers if answer is not None]


def prove_ancestry(client: Client, ancestor: Header, header: Header) -> HeaderPath | StoredHash | None:
    """Return a proof that one block descends from another; None if the node has neither the state nor the headers."""
    block = "0x" + header_hash(header).hex()
    key = "0x" + system.LINKS.key(ancestor.number // system.PAGE_LINKS).hex()
    with suppress(RpcFailed), _parsing("storage proofs"):
        value, answer = client.batch([("state_getStorage", [key, block]), ("state_getReadProof", [[key], block])])
        page: tuple[system.Link, ...] = decode(bytes_of_hex(value), tuple[system.Link, ...]) if value else ()
        stored = StoredHash(page, decode_proof(answer))
        if proves_ancestry(stored, ancestor, header):
            return stored
    between = header.number - ancestor.number - 1
    if not 0 <= between <= MAX_PATH_HEADERS:
        return None
    descending = tuple(islice(fetch_ancestors(client, header), between))
    path = HeaderPath(descending[::-1])
    return path if proves_ancestry(path, ancestor, header) else None
