"""Many blobs in one request, in the codec's encoding. What a batch leaves undone, a client does blob by blob.

``POST /blobs/put`` takes a list of `Offered` blobs, and is signed by ``Authorization: Solvent <SS58 address>``
together with each one's signature. It answers with a Boolean for each: whether the node now stores it. Quotas and the
check against the root are those of a ``PUT`` (`solvent.rpc.transport.blobs`).

``POST /blobs/get`` takes a list of (root, size). It answers with one byte for each, 1 if the node stores a blob of that
root and size, followed by the blob, and otherwise 0. Peers are not asked.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, Sequence
from typing import Annotated, Any, NamedTuple

import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from solvent.rpc.node_view import NodeView
from solvent.rpc.transport.blobs import BlobResponse, complete_upload, error_response
from solvent.runtime.blob_access import upload_message
from solvent.runtime.codec import U63, Bounds, Hash, decode, encode
from solvent.runtime.crypto import from_ss58, to_ss58, verify
from solvent.runtime.errors import SolventError

MAX_BLOBS = 256
MAX_BODY_BYTES = 5 * 1024 * 1024
BODY_SECONDS = 60.0
BINARY = "application/octet-stream"
ABSENT = b"\0"
PRESENT = b"\1"


class Offered(NamedTuple):
    """A blob to store: its ``content``, or else the bytes from ``offset`` on of the stored blob ``source``.

    With neither, it only counts as the signer's if the node has it.
    """

    root: Hash
    size: U63
    signature: bytes
    content: bytes
    source: Hash | None
    offset: U63


# The decoder checks a list's length before its items. Decoding a full body of tiny ones would stall the node.
Offers = Annotated[tuple[Offered, ...], Bounds(max_length=MAX_BLOBS)]
Wanted = Annotated[tuple[tuple[Hash, U63], ...], Bounds(max_length=MAX_BLOBS)]


class BadBatch(SolventError):
    """A request's body is too long or too late."""


async def put_batch(node: NodeView, request: Request) -> Response:
    """Answer ``POST /blobs/put``."""
    try:
        account = from_ss58(request.headers.get("authorization", "").removeprefix("Solvent "))
    except SolventError:
        return error_response(401, "the batch needs the header Authorization: Solvent ADDRESS")
    owner = to_ss58(account)
    if not node.may_upload(account):
        return error_response(403, f"{owner} cannot store blobs on this node because it has no tokens on this chain")
    try:
        offers: Sequence[Offered] = await _read_batch(request, Offers)
    except SolventError as error:
        return error_response(400, str(error))
    for offer in offers:
        if not verify(account, offer.signature, upload_message(node.ledger.genesis_hash, offer.root, offer.size)):
            return error_response(401, f"blob {offer.root.hex()} is not signed by {owner}")

    stored = []
    for offer in offers:
        try:
            stored.append(await _take(node, offer, owner))
        except (SolventError, OSError):
            break  # a PUT of this blob reports the reason
        await trio.lowlevel.checkpoint()
    stored += [False] * (len(offers) - len(stored))
    return Response(encode(tuple(stored)), media_type=BINARY)


async def _take(node: NodeView, offer: Offered, owner: str) -> bool:
    """Store a blob if its bytes are at hand, and return whether it is stored."""
    if node.blobs.size(offer.root) is not None:
        node.blobs.adopt(offer.root, owner)
        return True
    if len(offer.content) == offer.size:
        await _store(node, offer, owner, _yield_whole(offer.content))
        return True
    if offer.source is None:
        return False
    end = offer.offset + offer.size
    if end > (node.blobs.size(offer.source) or 0) or not node.blobs.claim_copy(offer.source, offer.size):
        return False
    source = await node.find_blob(offer.source)
    await _store(node, offer, owner, source.read(offer.offset, end))
    node.blobs.claim_copy(offer.root, offer.size)  # a copy is not copied again
    return True


async def _yield_whole(content: bytes) -> AsyncGenerator[bytes, None]:
    yield content


async def _store(node: NodeView, offer: Offered, owner: str, pieces: AsyncGenerator[bytes, None]) -> None:
    async with contextlib.aclosing(pieces):
        upload = node.blobs.begin(offer.root, offer.size, owner, 0)
        try:
            async for piece in pieces:
                upload.write(piece)
            await complete_upload(upload)
        except BaseException:
            upload.discard()  # a PUT must not resume after bytes that may be wrong
            raise


async def get_batch(node: NodeView, request: Request) -> Response:
    """Answer ``POST /blobs/get``."""
    try:
        wanted: Sequence[tuple[bytes, int]] = await _read_batch(request, Wanted)
    except SolventError as error:
        return error_response(400, str(error))
    return BlobResponse(_yield_stored(node, wanted), media_type=BINARY)


async def _yield_stored(node: NodeView, wanted: Sequence[tuple[bytes, int]]) -> AsyncGenerator[bytes, None]:
    for root, size in wanted:
        if node.blobs.size(root) != size:
            yield ABSENT
            continue
        blob = await node.find_blob(root)
        yield PRESENT
        async with contextlib.aclosing(blob.read(0, size)) as pieces:
            async for piece in pieces:
                yield piece


async def _read_batch(request: Request, kind: Any) -> Any:
    """Read and decode a request's list. Raises `BadBatch` or `CodecError`."""
    body = bytearray()
    try:
        with trio.fail_after(BODY_SECONDS):
            async with contextlib.aclosing(request.stream()) as pieces:
                async for piece in pieces:
                    body += piece
                    if len(body) > MAX_BODY_BYTES:
                        raise BadBatch(f"a batch may have at most {MAX_BODY_BYTES} bytes")
    except (trio.TooSlowError, ClientDisconnect):
        raise BadBatch(f"the batch did not arrive within {BODY_SECONDS:.0f} seconds") from None
    return decode(bytes(body), kind, MAX_BODY_BYTES)
