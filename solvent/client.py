"""`Client`: the synchronous JSON-RPC client for a Solvent node.

Reads use the runtime's storage descriptors, so values come back typed::

    client = Client("http://127.0.0.1:9944")
    client.read(balances.ACCOUNTS, account)
    outcome = client.submit_and_wait(seed, "balances", balances.Transfer(account, 5))

An extrinsic is *submitted* once it is in the transaction pool (mempool), and *included* once it is in a block. Amounts
are integer units, 10⁹ per SOLV.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from solvent.connection.blob_reupload import Uploads
from solvent.connection.blobs import get_blob, put_blob, save_blob
from solvent.connection.heads import Heads
from solvent.connection.inclusion import Blocks, is_unknown_block
from solvent.connection.transport import RATE_PATIENCE, Transport
from solvent.errors import (
    BadAddress,
    BadAnswer,
    BadArgument,
    BlobFailed,
    ClientError,
    ExtrinsicExpired,
    NodeUnreachable,
    RateLimited,
    RpcFailed,
    SubmissionRefused,
    WaitTimedOut,
)
from solvent.extrinsics.arguments import NO_KEY as NO_KEY
from solvent.extrinsics.arguments import build_call, storage_key
from solvent.extrinsics.outbox import Outbox, race_for_nonce
from solvent.extrinsics.sending import resend_if_usurped
from solvent.extrinsics.signer import Signer, Submitted
from solvent.extrinsics.waiter import Waiter
from solvent.outcomes import (
    Outcome,
    bytes_of_hex,
    decode_answer,
    decode_entry,
    decode_event,
    decode_proof,
    dry_run_error,
    hex_of_bytes,
)
from solvent.runtime.block import (
    Header,
    header_hash,
)
from solvent.runtime.codec import Record
from solvent.runtime.executive import Failure
from solvent.runtime.merkle import verify_proof
from solvent.runtime.pallets import system
from solvent.runtime.state import Map, Value
from solvent.websocket import Subscription

__all__ = [
    "BadAddress",
    "BadAnswer",
    "BadArgument",
    "BlobFailed",
    "Client",
    "ClientError",
    "ExtrinsicExpired",
    "NodeUnreachable",
    "Outcome",
    "RateLimited",
    "RpcFailed",
    "SubmissionRefused",
    "Submitted",
    "WaitTimedOut",
    "build_call",
    "decode_event",
]

PAGE = 500
MAX_LOST_FORKS = 3
"""How often `Client.items` begins again because the node has dropped the block that it was reading."""
MAX_ROOTS_PER_CALL = 1000
MAX_BLOB_BYTES = 16 * 1024**3


class Client:
    """A synchronous connection to a chain, through one node or several. Close it, or use it as a context manager.

    Several threads can share a client, and several programs can share an account: each call gets its own nonce and
    outcome. Every method that sends a request can raise `NodeUnreachable`, `RpcFailed` (the node returned an error) or
    `BadAnswer` (the response is malformed). All of them derive from `ClientError`.

    If a node's rate limit refuses a call, the client waits and tries again. If several calls wait, urgent ones go
    first, such as a worker's call for the job with the nearest deadline.

    Given several nodes, the client switches away from one that is down, has no peers or falls behind. It never switches
    to a node of another chain. The new node gets the client's pending extrinsics, unchanged, and its recent blobs.

    :param url: The node's RPC URL: http, https, ws or wss. Several are a list, or separated by commas. A join URL
        also names the network, as private tasks require.
    :param timeout: The timeout of one request, in seconds.
    :param patience: How long to retry an unreachable node, in seconds.
    :param rate_patience: How long to keep trying while a node's rate limit refuses every call, in seconds. Then
        `RateLimited` is raised.
    :raises BadAddress: ``url`` is not an HTTP or WebSocket URL.
    """

    _prover: Any = None
    """The `solvent.reads.proven.Prover` of this client, once it has one."""

    def __init__(
        self,
        url: str | Sequence[str] = "http://127.0.0.1:9944",
        timeout: float = 30.0,
        patience: float = 5.0,
        rate_patience: float = RATE_PATIENCE,
    ) -> None:
        self._transport = Transport(url, timeout, patience, rate_patience)
        self._timeout = timeout
        self._genesis_hash: bytes | None = None
        self._outbox = Outbox(self, self._transport)
        self._signer = Signer(self, self._outbox.salt)
        self._blocks = Blocks(lambda *call: self.call(*call))
        self._heads = Heads(lambda: self.subscribe("chain_subscribeNewHeads"), self._blocks.on_header)
        self._uploads = Uploads(self._put_blob)
        self._transport.failover.listeners.append(lambda *_: self._uploads.republish())

    def _share_connection(self, other: Client) -> None:
        """Initialize a subclass that reads in its own way, with another client's nodes and pending extrinsics."""
        self._transport = other._transport
        self._timeout = other._timeout
        self._genesis_hash = other._genesis_hash
        self._outbox = other._outbox
        self._signer = other._signer
        self._blocks = other._blocks
        self._heads = other._heads
        self._uploads = other._uploads

    @property
    def url(self) -> str:
        """The node's RPC URL; several are separated by commas."""
        return self._transport.url

    @property
    def active_url(self) -> str:
        """The RPC URL of the node in use."""
        return self._transport.failover.current.url

    def close(self) -> None:
        """Close the client's connections. Subscriptions have their own, and stay open."""
        self._heads.close()
        self._uploads.close()
        self._transport.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # --- reading

    def call(self, method: str, *params: Any) -> Any:
        """Call a JSON-RPC method.

        :param method: The method's name, such as ``"system_health"``.
        :param params: Its positional parameters, as JSON values.
        :returns: The decoded JSON result.
        :raises RpcFailed: The node returned an error.
        :raises NodeUnreachable: The node did not respond within ``patience``.
        """
        return self._transport.call(method, *params)

    def batch(self, calls: list[tuple[str, list[Any]]]) -> list[Any]:
        """Call several JSON-RPC methods in one request.

        :param calls: Pairs of a method's name and its parameters.
        :returns: The results, in the order of ``calls``.
        :raises RpcFailed: A call returned an error. The first such error is raised.
        """
        return self._transport.batch(calls)

    def subscribe(self, method: str, *params: Any, reconnect: bool = False) -> Subscription:
        """Open a subscription on its own WebSocket.

        :param method: The subscription method, such as ``"chain_subscribeNewHeads"``.
        :param params: Its positional parameters, as JSON values.
        :param reconnect: Resubscribe if the connection is lost or the client fails over, retrying for ``patience``
            seconds each time. `Subscription.missed` then reports the gap.
        :returns: An iterable of notifications. Close it, or use it as a context manager.
        :raises RpcFailed: The node rejected the subscription.
        :raises NodeUnreachable: The WebSocket could not be opened.
        :raises WaitTimedOut: The node did not confirm the subscription within ``timeout``.
        """
        patience = self._transport.patience if reconnect else None
        return Subscription(self.active_url, method, params, self._timeout, patience, self._transport)

    def head(self) -> Header:
        """Return the header of the best block, which may not be finalized yet."""
        return self.header()

    def header(self, hash_: bytes | None = None) -> Header:
        """Return a block header.

        :param hash_: The block's hash, against which the header is verified. Default: the best block.
        :raises BadAnswer: The node does not know the block, or returned a different header.
        """
        answer = self.call("chain_getHeader", hex_of_bytes(hash_) if hash_ else None)
        if answer is None:
            raise BadAnswer(f"the node does not know block {hex_of_bytes(hash_ or b'')}")
        header = decode_answer(answer.get("encoded"), Header)
        if hash_ is not None and header_hash(header) != hash_:
            raise BadAnswer(f"the node returned a header whose hash is not {hex_of_bytes(hash_)}")
        return header

    def finalized_hash(self) -> bytes:
        """Return the hash of the latest finalized block."""
        return bytes_of_hex(self.call("chain_getFinalizedHead"))

    def finalized_number(self) -> int:
        """Return the height of the latest finalized block."""
        return self.header(self.finalized_hash()).number

    def block_hash(self, number: int) -> bytes | None:
        """Return the hash of the best chain's block at height ``number``, or None if there is none."""
        answer = self.call("chain_getBlockHash", number)
        return None if answer is None else bytes_of_hex(answer)

    def genesis_hash(self) -> bytes:
        """Return the chain's genesis hash.

        :raises BadAnswer: The node and this client use different versions of the calls' encoding (``specVersion``).
        """
        if self._genesis_hash is None:
            hash_, version = self.batch([("chain_getBlockHash", [0]), ("state_getRuntimeVersion", [])])
            if version["specVersion"] != system.SPEC_VERSION:
                raise BadAnswer(
                    f"the node has specVersion {version['specVersion']} and this client {system.SPEC_VERSION}; use "
                    "the same release for both"
                )
            # Another thread may have asked meanwhile. Its answer stays, since proofs are checked against that one.
            self._genesis_hash = self._genesis_hash or bytes_of_hex(hash_)
        return self._genesis_hash

    def read(self, descriptor: Value[Any] | Map[Any, Any], key: Any = NO_KEY, at: bytes | None = None) -> Any:
        """Read a storage value or one entry of a storage map, trusting the node.

        :param descriptor: A pallet's storage item, such as ``balances.ACCOUNTS``.
        :param key: The entry's key, for a map. Omit it for a single value.
        :param at: The hash of the block whose state to read. Default: the best block.
        :returns: The decoded value. If nothing is stored, a single value's default, or None for a map entry.
        :raises TypeError: ``key`` is missing for a map, or given for a single value.
        :raises BadArgument: ``key`` has the wrong type.
        :raises RpcFailed: The block is unknown, or its state was pruned.
        """
        place = storage_key(descriptor, key)
        answer = self.call("state_getStorage", hex_of_bytes(place), hex_of_bytes(at) if at else None)
        return decode_entry(descriptor, None if answer is None else bytes_of_hex(answer))

    def items(self, descriptor: Map[Any, Any], at: bytes | None = None) -> Iterator[tuple[Any, Any]]:
        """Iterate over all entries of a storage map, in storage order.

        :param descriptor: A pallet's storage map, such as ``balances.ACCOUNTS``.
        :param at: The hash of the block whose state to read. Default: the best block when the iteration starts.
        :returns: An iterator over pairs of a decoded key and its value.
        """
        if at:
            yield from self._iterate_items(descriptor, hex_of_bytes(at))
        else:
            yield from self._list_latest_items(descriptor)

    def _choose_latest_block(self) -> str:
        """Return the hash of the block that a read uses by default."""
        block: str = self.call("chain_getBlockHash")
        return block

    def _list_latest_items(self, descriptor: Map[Any, Any]) -> list[tuple[Any, Any]]:
        """Return a map at one recent block. A node drops that block at once if another fork is finalized."""
        pinned = self._choose_latest_block()
        for _ in range(MAX_LOST_FORKS):
            try:
                return list(self._iterate_items(descriptor, pinned))
            except RpcFailed as error:
                if not is_unknown_block(error):
                    raise
            pinned = self.call("chain_getBlockHash")
        return list(self._iterate_items(descriptor, pinned))

    def _iterate_items(self, descriptor: Map[Any, Any], pinned: str) -> Iterator[tuple[Any, Any]]:
        start: str | None = None
        while True:
            keys = self.call("state_getKeysPaged", hex_of_bytes(descriptor.prefix), PAGE, start, pinned)
            if not keys:
                return
            [changes] = self.call("state_queryStorageAt", keys, pinned)
            for key, value in changes["changes"]:
                if value is not None:
                    yield descriptor.decode_key(bytes_of_hex(key)), descriptor.decode_value(bytes_of_hex(value))
            if len(keys) < PAGE:
                return
            start = keys[-1]

    def verify_storage(self, descriptor: Value[Any] | Map[Any, Any], key: Any = NO_KEY, *, at: bytes) -> Any:
        """Read a storage item like `read`, and verify the node's Merkle proof of its value or absence.

        :param descriptor: A pallet's storage item, such as ``balances.ACCOUNTS``.
        :param key: The entry's key, for a map. Omit it for a single value.
        :param at: The hash of a trusted block. `solvent.light.LightClient` finds one.
        :returns: The decoded value. If nothing is stored, a single value's default, or None for a map entry.
        :raises BadAnswer: The proof does not match the block's state root.
        :raises TypeError: ``key`` is missing for a map, or given for a single value.
        :raises BadArgument: ``key`` has the wrong type.
        """
        place = storage_key(descriptor, key)
        value, answer = self.batch(
            [
                ("state_getStorage", [hex_of_bytes(place), hex_of_bytes(at)]),
                ("state_getReadProof", [[hex_of_bytes(place)], hex_of_bytes(at)]),
            ]
        )
        data = None if value is None else bytes_of_hex(value)
        proof = decode_proof(answer)
        if not verify_proof(self.header(at).state_root, place, data, proof):
            raise BadAnswer(f"the node's storage proof of {descriptor.pallet}.{descriptor.name} is invalid")
        return decode_entry(descriptor, data)

    # --- writing

    def submit(self, seed: bytes, pallet: str, args: Record, tip: int = 0, anchor: Header | None = None) -> Submitted:
        """Sign a call with the account's next nonce and submit it, without waiting for a block.

        The call is then only pending. It may still be dropped, lose its nonce to another call of the account, or fail;
        `wait` reports that.

        :param seed: The account's 32-byte seed, as `solvent.keys.seed_of` returns it.
        :param pallet: The pallet's name, such as ``"balances"``.
        :param args: The call's argument record, such as ``balances.Transfer(to, amount)``.
        :param tip: An extra fee for priority in the pool, in units.
        :param anchor: Make the extrinsic valid only in descendants of this block. Use it if the call would be wrong on
            another fork. By default the extrinsic survives a reorganization.
        :returns: The submitted extrinsic, to pass to `wait`.
        :raises BadArgument: The seed, pallet or arguments are invalid. Nothing was sent.
        :raises SubmissionRefused: The pool rejected the extrinsic, for example because the account cannot pay the fee.
        :raises NodeUnreachable: No node answered, but one may have the extrinsic. If you repeat the call on this client
            before the extrinsic expires, the client submits that same extrinsic, so the call cannot take effect twice.
        """
        return self._outbox.submit(self._signer, seed, pallet, args, tip, anchor)

    def submit_and_wait(
        self,
        seed: bytes,
        pallet: str,
        args: Record,
        tip: int = 0,
        timeout: float = 60.0,
        anchor: Header | None = None,
    ) -> Outcome:
        """Submit a call and wait until a block includes it. If another call takes its nonce, it is signed again.

        :param seed: The account's 32-byte seed.
        :param pallet: The pallet's name, such as ``"balances"``.
        :param args: The call's argument record, such as ``balances.Transfer(to, amount)``.
        :param tip: An extra fee for priority in the pool, in units.
        :param timeout: How long to wait for inclusion, in seconds.
        :param anchor: Make the extrinsic valid only in descendants of this block; see `submit`.
        :returns: The outcome. A call that fails on chain raises nothing, so check ``ok``.
        :raises BadArgument: The seed, pallet or arguments are invalid. Nothing was sent.
        :raises SubmissionRefused: The pool rejected the extrinsic.
        :raises ExtrinsicExpired: The extrinsic can no longer be included.
        :raises WaitTimedOut: The timeout passed. The extrinsic may still be included.
        :raises NodeUnreachable: The extrinsic may still be included. As with `submit`, repeat the call on this client.
        """
        deadline = None

        def attempt() -> Outcome:
            nonlocal deadline
            submitted = self.submit(seed, pallet, args, tip, anchor)
            deadline = deadline or time.monotonic() + timeout
            try:
                return self.wait(submitted, max(round(deadline - time.monotonic(), 1), 0))
            except NodeUnreachable as error:
                # The caller has no handle to wait for again, so repeating the call must find this extrinsic.
                self._outbox.keep_as_doubtful(submitted, error)
                raise

        return resend_if_usurped(attempt)

    def wait(self, submitted: Submitted, timeout: float = 60.0) -> Outcome:
        """Wait until a block of the best chain includes an extrinsic.

        The block may not be finalized yet; `solvent.following.wait_until_final` waits for that.

        :param submitted: The result of `submit`.
        :param timeout: How long to wait, in seconds.
        :returns: The outcome. A call that fails on chain raises nothing, so check ``ok``.
        :raises ExtrinsicExpired: The extrinsic's era ended, its anchor left the best chain, or another extrinsic was
            finalized with its nonce (`solvent.errors.ExtrinsicUsurped`).
        :raises WaitTimedOut: The timeout passed. The extrinsic may still be included.
        :raises SubmissionRefused: The pool dropped the extrinsic and rejected its resubmission.
        """
        return Waiter(self, self._outbox, self._blocks, self._heads).wait(submitted, timeout)

    def estimate_fee(self, seed: bytes, pallet: str, args: Record, tip: int = 0) -> int:
        """Estimate a call's transaction fee, without submitting it.

        :param seed: The account's 32-byte seed. The node sees the signed extrinsic.
        :param pallet: The pallet's name.
        :param args: The call's argument record.
        :param tip: An extra fee for priority in the pool, in units.
        :returns: The current fee in units, including the tip.
        :raises BadArgument: The seed, pallet or arguments are invalid.
        """

        def query() -> int:
            submitted = self._signer.sign(seed, pallet, args, tip)
            return int(self.call("payment_queryInfo", hex_of_bytes(submitted.raw))["partialFee"])

        return race_for_nonce(self._signer, query)

    def foresee(
        self, seed: bytes, pallet: str, args: Record, tip: int = 0, anchor: Header | None = None
    ) -> Failure | None:
        """Dry-run a call on the node, without submitting it or paying a fee.

        :param seed: The account's 32-byte seed.
        :param pallet: The pallet's name.
        :param args: The call's argument record.
        :param tip: An extra fee for priority in the pool, in units.
        :param anchor: The anchor that you would pass to `submit`. A dry run sends the signed extrinsic, so a dishonest
            node could submit it. The anchor keeps the node from doing that on another fork.
        :returns: The error with which the call would fail now. None if it would succeed, or if the node did not run it.
        :raises BadArgument: The seed, pallet or arguments are invalid.
        """
        return dry_run_error(self.call, self._signer.sign(seed, pallet, args, tip, anchor).raw)

    # --- blobs

    def put_blob(self, data: bytes | Path, seed: bytes, root: bytes | None = None) -> bytes:
        """Upload a blob to the node. An interrupted upload is resumed.

        :param data: The bytes, or the path of a file.
        :param seed: The 32-byte seed of an account on the chain, which signs the upload.
        :param root: The blob's root, if already known; it is computed otherwise.
        :returns: The blob's Merkle root, by which it is downloaded.
        :raises BlobFailed: The node rejected the upload, for example because the account's quota is used up.
        :raises OSError: The file cannot be read.
        """
        node = self.active_url
        root = self._put_blob(data, seed, root)
        if len(self._transport.failover.nodes) > 1:
            with suppress(OSError):  # the upload has succeeded, even if no copy can be kept
                self._uploads.add(root, data, seed)
            if self.active_url != node:  # the old node may have finished it after the failover
                self._put_blob(data, seed, root)
        return root

    def _put_blob(self, data: bytes | Path, secret_key: bytes, root: bytes | None) -> bytes:
        return put_blob(self._transport, self.genesis_hash(), data, secret_key, root)

    def get_blob(self, root: bytes, max_bytes: int = MAX_BLOB_BYTES) -> bytes:
        """Download a blob into memory and verify it.

        :param root: The blob's Merkle root.
        :param max_bytes: The maximum size to accept. Default: 16 GiB.
        :returns: The blob's bytes.
        :raises BlobFailed: The node does not serve the blob, or it is larger than ``max_bytes``.
        :raises BadAnswer: The bytes do not match ``root``.
        """
        return get_blob(self._transport, root, max_bytes)

    def save_blob(self, root: bytes, path: Path, max_bytes: int = MAX_BLOB_BYTES) -> None:
        """Download a blob to a file and verify it, without holding it in memory.

        :param root: The blob's Merkle root.
        :param path: The file to write. It is created or replaced only once the blob is verified.
        :param max_bytes: The maximum size to accept. Default: 16 GiB.
        :raises BlobFailed: The node does not serve the blob, or it is larger than ``max_bytes``.
        :raises BadAnswer: The bytes do not match ``root``.
        :raises OSError: The file cannot be written.
        """
        save_blob(self._transport, root, path, max_bytes)

    def wanted_blobs(self, roots: Collection[bytes]) -> set[bytes]:
        """Return those of ``roots`` that were requested from the node and that it does not have."""
        listed = [hex_of_bytes(root) for root in roots]
        pages = [
            listed[start : start + MAX_ROOTS_PER_CALL] for start in range(0, max(len(listed), 1), MAX_ROOTS_PER_CALL)
        ]
        answers = self.batch([("blobs_wanted", [page]) for page in pages])
        return {bytes_of_hex(root) for answer in answers for root in answer}
