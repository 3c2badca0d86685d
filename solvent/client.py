"""`Client`: the synchronous JSON-RPC client for a Solvent node.

Reads use the runtime's storage descriptors, so values come back typed::

    client = Client("http://127.0.0.1:9944")
    client.read(balances.ACCOUNTS, account)
    outcome = client.submit_and_wait(seed, "balances", balances.Transfer(account, 5))

An extrinsic is *submitted* once it is in the transaction pool (mempool), and *included* once it is in a block. Amounts
are integer units, 10⁹ per SOLV.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

import httpx

from solvent.connection.blob_batches import Outgoing, get_batches, put_batches
from solvent.connection.blob_reupload import Uploads
from solvent.connection.blobs import FileSink, get_blob, put_blob, read_blob, read_blob_from_disk, save_blob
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
    ExtrinsicUsurped,
    NodeUnreachable,
    RateLimited,
    RpcFailed,
    SubmissionRefused,
    WaitTimedOut,
)
from solvent.extrinsics.arguments import NO_KEY as NO_KEY
from solvent.extrinsics.arguments import build_call, require_seed, storage_key
from solvent.extrinsics.salt import Salt, is_duty
from solvent.extrinsics.sending import resend_if_usurped
from solvent.outcomes import (
    Outcome,
    bytes_of_hex,
    convert_units,
    decode_answer,
    decode_event,
    decode_proof,
    dry_run_error,
)
from solvent.pacing import NOW, DeadlineLock, due_at
from solvent.proxies import require_proxies, wrap_call
from solvent.runtime.block import (
    Extrinsic,
    Header,
    decode_extrinsic,
    extrinsic_hash,
    header_hash,
    mortal_era,
    sign_extrinsic,
)
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.errors import SolventError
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

ERA_BLOCKS = 1024
"""Blocks for which an extrinsic stays valid. A development chain makes a block for nearly every extrinsic."""

FIRST_POLL_SECONDS, POLL_SECONDS = 0.006, 0.5
"""The first and the longest polling interval of `Client.wait` without a subscription; it doubles in between."""

RESUBMIT_SECONDS = 2.0
"""How soon `Client.wait` resubmits its extrinsic if the node may have lost it; five times that without any sign."""
MAX_KEPT_EXTRINSICS = 256
"""How many of its latest extrinsics a client keeps, to give them to a node that lacks them."""

PAGE = 500
MAX_ROOTS_PER_CALL = 1000
_T = TypeVar("_T")

MAX_BLOB_BYTES = 16 * 1024**3
_BANNED, _ALREADY_IMPORTED, _NONCE_PENDING, _POOL_FULL, _INVALID_PARAMS = 1012, 1013, 1014, 1016, -32602
_NONCE_ATTEMPTS = 256
"""How often a call is signed while other programs of its account take the nonce first."""
_DUTY_ATTEMPTS = 16
"""The same for a duty, which does not pause in between. The pool also refuses it if another copy is pending."""
_NONCE_PAUSE_SECONDS, _LONGEST_NONCE_PAUSE_SECONDS = 0.01, 0.5
"""The longest random pause before the next attempt grows by the first, up to the second."""


@dataclass(frozen=True, slots=True)
class Submitted:
    """An extrinsic that the transaction pool has accepted. Pass it to `Client.wait`.

    :ivar hash: The extrinsic's hash.
    :ivar raw: The signed, encoded extrinsic.
    :ivar nonce: The account nonce that it uses.
    :ivar block_number: The height of ``anchor``.
    :ivar death: The first height at which it can no longer be included.
    :ivar anchor: The hash of the block that it was signed for. Only descendants of that block can include it.
    :ivar after: The hash of the best block when it was signed, which cannot include it; empty if unknown.
    """

    hash: bytes
    raw: bytes
    nonce: int
    block_number: int
    death: int
    anchor: bytes
    after: bytes = b""


@dataclass(slots=True)
class _Sent:
    """An extrinsic that a node may have. Mutable."""

    submitted: Submitted
    searched: set[bytes] = field(default_factory=set)
    """Blocks that do not include it."""
    is_doubtful: bool = False
    """Whether a response was lost, so that its caller does not know what became of it."""

    @property
    def extrinsic(self) -> Extrinsic:
        item = decode_extrinsic(self.submitted.raw)
        assert isinstance(item, Extrinsic)
        return item

    @property
    def is_duty(self) -> bool:
        return is_duty(self.extrinsic.call)


@dataclass(frozen=True, slots=True)
class _ChainFacts:
    genesis_hash: bytes
    spec_version: int


class Client:
    """A synchronous connection to a chain, through one node or several. Close it, or use it as a context manager.

    Threads can share a client, and programs an account: each call gets a nonce and an outcome of its own. Every method
    that sends a request can raise `NodeUnreachable`, `RpcFailed` (the node returned an error) or `BadAnswer` (the
    response is malformed). All of them derive from `ClientError`.

    The client waits out a node's rate limit; `solvent.pacing.due_at` orders the calls that wait. Given several nodes,
    it fails over from one that is down, has no peers or falls behind, but never to another chain. The new node gets the
    client's pending extrinsics, unchanged, and its recent blobs.

    :param url: The node's RPC URL: http, https, ws or wss. Several are a list, or separated by commas.
    :param timeout: The timeout of one request, in seconds.
    :param patience: How long to retry an unreachable node, in seconds.
    :param rate_patience: How long a node may refuse every call for its rate limit, in seconds, before `RateLimited`.
    :raises BadAddress: ``url`` is not an HTTP URL.
    """

    def __init__(
        self,
        url: str | Sequence[str] = "http://127.0.0.1:9944",
        timeout: float = 30.0,
        patience: float = 5.0,
        rate_patience: float = RATE_PATIENCE,
    ) -> None:
        self._transport, self._timeout = Transport(url, timeout, patience, rate_patience), timeout
        self._known_facts: _ChainFacts | None = None
        self._signing = DeadlineLock()
        self._salt = Salt()
        self._has_proxies = False
        self._sent: dict[bytes, _Sent] = {}
        self._restored: dict[bytes, int] = {}
        """Signer -> the transport's disruptions when the node last had all of that signer's extrinsics."""
        self._blocks = Blocks(lambda *call: self.call(*call))
        self._heads = Heads(lambda: self.subscribe("chain_subscribeNewHeads"), self._blocks.on_header)
        self._uploads = Uploads(self._put_blob)
        self._transport.failover.listeners.append(lambda *_: self._uploads.republish())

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
        answer = self.call("chain_getHeader", _hex(hash_) if hash_ else None)
        if answer is None:
            raise BadAnswer(f"the node does not know block {_hex(hash_ or b'')}")
        header = decode_answer(answer.get("encoded"), Header)
        if hash_ is not None and header_hash(header) != hash_:
            raise BadAnswer(f"the node returned a header whose hash is not {_hex(hash_)}")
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
        """Return the chain's genesis hash. Raises `BadAnswer` if the node has another ``specVersion``."""
        return self._facts().genesis_hash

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
        answer = self.call("state_getStorage", _hex(place), _hex(at) if at else None)
        return _decode_entry(descriptor, None if answer is None else bytes_of_hex(answer))

    def items(self, descriptor: Map[Any, Any], at: bytes | None = None) -> Iterator[tuple[Any, Any]]:
        """Iterate over all entries of a storage map, in storage order.

        :param descriptor: A pallet's storage map, such as ``balances.ACCOUNTS``.
        :param at: The hash of the block whose state to read. Default: the best block when the iteration starts.
        :returns: An iterator over pairs of a decoded key and its value.
        """
        pinned = _hex(at) if at else self.call("chain_getBlockHash")
        start: str | None = None
        while True:
            keys = self.call("state_getKeysPaged", _hex(descriptor.prefix), PAGE, start, pinned)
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
                ("state_getStorage", [_hex(place), _hex(at)]),
                ("state_getReadProof", [[_hex(place)], _hex(at)]),
            ]
        )
        data = None if value is None else bytes_of_hex(value)
        proof = decode_proof(answer)
        if not verify_proof(self.header(at).state_root, place, data, proof):
            raise BadAnswer(f"the node's storage proof of {descriptor.pallet}.{descriptor.name} is invalid")
        return _decode_entry(descriptor, data)

    # --- writing

    def submit(self, seed: bytes, pallet: str, args: Record, tip: int = 0, anchor: Header | None = None) -> Submitted:
        """Sign a call with the account's next nonce and submit it, without waiting for a block.

        The call is then only pending. It may still be dropped, lose its nonce to another, or fail; `wait` reports that.

        :param seed: The account's 32-byte seed, as `solvent.keys.seed_of` returns it.
        :param pallet: The pallet's name, such as ``"balances"``.
        :param args: The call's argument record, such as ``balances.Transfer(to, amount)``.
        :param tip: An extra fee for priority in the pool, in units. Fewer than 10,000 random units are added, to tell
            equal calls apart, unless the call can be free or operational.
        :param anchor: Make the extrinsic valid only in descendants of this block. Use it if the call would be wrong on
            another fork. By default the extrinsic survives a reorganization.
        :returns: The submitted extrinsic, to pass to `wait`.
        :raises BadArgument: The seed, pallet or arguments are invalid. Nothing was sent.
        :raises SubmissionRefused: The pool rejected the extrinsic, for example because the account cannot pay the fee.
        :raises NodeUnreachable: No node answered, but one may have the extrinsic. If this client is asked for the same
            call again within its era, it submits that same extrinsic, so the call cannot take effect twice.
        """

        def attempt() -> Submitted:
            with self._signing, due_at(NOW):
                try:
                    return self._submit_once(seed, pallet, args, tip, anchor)
                finally:
                    self._salt.renew()

        return self._race_for_nonce(attempt, is_urgent=is_duty(build_call(pallet, args)))

    def _race_for_nonce(self, sign_and_send: Callable[[], _T], is_urgent: bool = False) -> _T:
        """Repeat a request while another program of the account takes the nonce between reading and using it."""
        for lost_races in range((_DUTY_ATTEMPTS if is_urgent else _NONCE_ATTEMPTS) - 1):
            try:
                return sign_and_send()
            except SubmissionRefused as error:
                if not _is_nonce_taken(error):
                    raise
            self._forget_nonces()
            if not is_urgent:
                # Otherwise the losers would meet again. The global generator is the user's, and may be seeded.
                longest = min(lost_races * _NONCE_PAUSE_SECONDS, _LONGEST_NONCE_PAUSE_SECONDS)
                time.sleep(random.SystemRandom().uniform(0, longest))
        return sign_and_send()

    def _forget_nonces(self) -> None:
        """Ask the node for the next nonce again. Only a subclass counts nonces itself."""

    def _submit_once(self, secret_key: bytes, pallet: str, args: Record, tip: int, anchor: Header | None) -> Submitted:
        signer = public_key(require_seed(secret_key))
        sent = _Sent(self._sign(secret_key, pallet, args, tip, anchor))
        while self._restored.setdefault(signer, self._transport.disruptions) != self._transport.disruptions:
            self._restore(signer)  # or else the nonce could be that of an extrinsic which only another node has
            sent = _Sent(self._sign(secret_key, pallet, args, tip, anchor))
        for earlier in [pending for pending in list(self._sent.values()) if pending.is_doubtful]:
            is_same = (earlier.extrinsic.signer, earlier.extrinsic.call) == (signer, sent.extrinsic.call)
            is_recent = sent.submitted.block_number < earlier.submitted.death
            if is_same and is_recent and (anchor is None or earlier.submitted.anchor == sent.submitted.anchor):
                sent = earlier
        try:
            self._hand_in(sent)
        except ClientError as error:
            if sent.is_doubtful:
                self._keep(sent)
                _warn_of_doubt(error, sent.submitted)
            raise
        sent.is_doubtful = False
        self._keep(sent)
        return sent.submitted

    def _keep(self, sent: _Sent) -> None:
        self._sent[sent.submitted.hash] = sent
        for oldest in list(self._sent)[:-MAX_KEPT_EXTRINSICS]:
            self._sent.pop(oldest, None)

    def _restore(self, signer: bytes) -> None:
        """Give the node those of a signer's extrinsics that it lacks, in order. They keep their bytes and nonces, so
        each takes effect at most once."""
        disruptions = self._transport.disruptions
        mine = {
            pending.submitted.nonce: pending
            for pending in list(self._sent.values())
            if pending.extrinsic.signer == signer
        }
        nonce = self.call("system_accountNextIndex", to_ss58(signer)) if mine else 0
        with suppress(SubmissionRefused):  # the later ones would only wait behind a gap
            while nonce in mine:
                self._hand_in(_Sent(mine[nonce].submitted))
                nonce += 1
        self._restored[signer] = disruptions

    def _sign(self, secret_key: bytes, pallet: str, args: Record, tip: int, anchor: Header | None = None) -> Submitted:
        signer, facts = public_key(require_seed(secret_key)), self._facts()
        nonce, head, header = self._prepare(signer, anchor)
        era = mortal_era(ERA_BLOCKS, header.number)
        call = wrap_call(secret_key, build_call(pallet, args))
        if call.pallet in ("proxy", "utility") and not self._has_proxies:
            require_proxies(self)
            self._has_proxies = True
        tip = self._salt.add_to(tip, call)
        extrinsic = sign_extrinsic(
            secret_key, call, nonce, tip, era, facts.genesis_hash, header_hash(header), facts.spec_version
        )
        raw = encode(extrinsic)
        death = header.number + ERA_BLOCKS
        return Submitted(extrinsic_hash(raw), raw, nonce, header.number, death, header_hash(header), header_hash(head))

    def _prepare(self, signer: bytes, anchor: Header | None) -> tuple[int, Header, Header]:
        """Return what a signature needs: the signer's next nonce, the best block, and the era's first block."""
        final, answer, nonce = self.batch(
            [("chain_getFinalizedHead", []), ("chain_getHeader", []), ("system_accountNextIndex", [to_ss58(signer)])]
        )
        head = decode_answer(answer["encoded"], Header)
        return nonce, head, anchor or self._lasting_block(head, bytes_of_hex(final))

    def _lasting_block(self, head: Header, final: bytes) -> Header:
        """Return the block at which an era starts: the finalized one, unless finality stalled long ago."""
        if header_hash(head) == final:
            return head
        header = self.header(final)
        return header if head.number - header.number < ERA_BLOCKS // 2 else head

    def _hand_in(self, sent: _Sent) -> None:
        """Submit an extrinsic, retrying across a restart or a failover.

        After a lost response some node may have it. No refusal then proves that it is void, so `wait` has to decide.
        Otherwise, the same bytes from another program are a refusal, since their outcome is that program's.
        """

        def attempt() -> None:
            try:
                self._post(sent.submitted, with_key=not sent.is_duty)
            except (httpx.ConnectError, httpx.ConnectTimeout):
                raise
            except (httpx.TransportError, BadAnswer):
                sent.is_doubtful = True
                raise
            except SubmissionRefused as error:
                is_own = _read_is_repeat(error)
                if is_own is None:
                    is_own = error.code == _ALREADY_IMPORTED
                if not is_own and not sent.is_doubtful:
                    error.args = (convert_units(str(error)),)
                    raise

        self._transport.retry(attempt)

    def _post(self, submitted: Submitted, with_key: bool) -> None:
        raw = _hex(submitted.raw)
        if with_key:
            try:
                self._transport.call_once("author_submitExtrinsic", raw, _hex(self._salt.sender_key))
                return
            except RpcFailed as error:
                if error.code != _INVALID_PARAMS:  # releases up to 0.5.0 take no sender key
                    raise
        self._transport.call_once("author_submitExtrinsic", raw)

    def submit_and_wait(
        self,
        seed: bytes,
        pallet: str,
        args: Record,
        tip: int = 0,
        timeout: float = 60.0,
        anchor: Header | None = None,
    ) -> Outcome:
        """Submit a call and wait until a block includes it. If it loses its nonce to another, it is signed again.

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
                self._keep(_Sent(submitted, is_doubtful=True))
                _warn_of_doubt(error, submitted)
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
        sent = self._sent.get(submitted.hash) or _Sent(submitted)
        try:
            return self._await_inclusion(submitted, sent.searched, timeout)
        except (ExtrinsicExpired, SubmissionRefused):
            self._sent.pop(submitted.hash, None)  # the caller may sign the call again
            raise

    def _await_inclusion(self, submitted: Submitted, searched: set[bytes], timeout: float) -> Outcome:
        checked_at, best, pause = time.monotonic(), self.head(), FIRST_POLL_SECONDS
        deadline, height, disruptions = checked_at + timeout, best.number, self._transport.disruptions
        while (outcome := self._scan(submitted, best, searched)) is None:
            if best.number + 1 >= submitted.death:
                raise ExtrinsicExpired(
                    f"the extrinsic's era ended at block {best.number} before it was included; submit it again"
                )
            if (now := time.monotonic()) >= deadline:
                raise WaitTimedOut(
                    f"the extrinsic was not included within {timeout:g} seconds, up to block {best.number}; it may "
                    "still be"
                )
            may_be_lost = self._transport.disruptions != disruptions or best.number > height + 2
            if now >= checked_at + RESUBMIT_SECONDS * (1 if may_be_lost else 5):
                height, disruptions = best.number, self._transport.disruptions
                self._resubmit(submitted, searched)
                checked_at = time.monotonic()
            best = self._heads.after(best, min(RESUBMIT_SECONDS, deadline - now), pause) or self.head()
            pause = min(2 * pause, POLL_SECONDS)
        return outcome

    def _scan(self, submitted: Submitted, best: Header, searched: set[bytes]) -> Outcome | None:
        """Search the blocks up to ``best`` for the extrinsic, and add those without it to ``searched``."""
        first = submitted.block_number
        try:
            chain = self._blocks.chain(first, best)
            start = chain.index(submitted.after) + 1 if submitted.after in chain else 1
            for number, block in enumerate(chain[start:], first + start):
                if block not in searched and (outcome := self._blocks.find(submitted.hash, number, block)):
                    return outcome
                searched.add(block)
        except RpcFailed as error:
            if not is_unknown_block(error) or self.block_hash(best.number) == header_hash(best):
                raise
        return None

    def _resubmit(self, submitted: Submitted, searched: set[bytes]) -> None:
        """Resubmit an extrinsic, and the earlier ones that it needs, in case the node lost them."""
        if self.block_hash(submitted.block_number) not in (None, submitted.anchor):
            raise ExtrinsicExpired(
                f"the extrinsic was signed for block {submitted.block_number} of a fork that is no longer the "
                "best chain"
            )
        sent = _Sent(submitted)
        is_own = submitted.hash in self._sent
        if is_own:
            with self._signing, due_at(NOW):
                self._restore(sent.extrinsic.signer)
        try:
            self._transport.retry(lambda: self._post(submitted, with_key=is_own and not sent.is_duty))
        except SubmissionRefused as error:
            if error.code in (_ALREADY_IMPORTED, _POOL_FULL):  # a peer of a full node may still have it
                return
            if not _is_nonce_taken(error):
                raise
            if self._is_usurped(sent, searched):
                raise ExtrinsicUsurped(
                    f"another extrinsic was finalized with nonce {submitted.nonce}; submit the call again"
                ) from None

    def _is_usurped(self, sent: _Sent, searched: set[bytes]) -> bool:
        """Return whether the finalized chain has used an extrinsic's nonce, and does not include it."""
        final = self.header(self.finalized_hash())
        if (self.read(system.NONCES, sent.extrinsic.signer, header_hash(final)) or 0) <= sent.submitted.nonce:
            return False
        return self._scan(sent.submitted, final, searched) is None and header_hash(final) in searched

    def estimate_fee(self, seed: bytes, pallet: str, args: Record, tip: int = 0) -> int:
        """Estimate a call's transaction fee, without submitting it.

        :param seed: The account's 32-byte seed. The node sees the signed extrinsic.
        :param pallet: The pallet's name.
        :param args: The call's argument record.
        :param tip: An extra fee for priority in the pool, in units.
        :returns: The current fee in units, including the tip and the random units that the next `submit` adds to it.
        :raises BadArgument: The seed, pallet or arguments are invalid.
        """

        def query() -> int:
            submitted = self._sign(seed, pallet, args, tip)
            return int(self.call("payment_queryInfo", _hex(submitted.raw))["partialFee"])

        return self._race_for_nonce(query)

    def foresee(
        self, seed: bytes, pallet: str, args: Record, tip: int = 0, anchor: Header | None = None
    ) -> Failure | None:
        """Dry-run a call on the node, without submitting it or paying a fee.

        :param seed: The account's 32-byte seed.
        :param pallet: The pallet's name.
        :param args: The call's argument record.
        :param tip: An extra fee for priority in the pool, in units.
        :param anchor: The anchor that you would pass to `submit`. It matters here because the node sees the signed
            extrinsic.
        :returns: The error with which the call would fail now. None if it would succeed, or if the node did not run it.
        :raises BadArgument: The seed, pallet or arguments are invalid.
        """
        return dry_run_error(self.call, self._sign(seed, pallet, args, tip, anchor).raw)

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
        """Return those of ``roots`` that were requested from the node and that it does not have.

        :raises RpcFailed: The node runs release 0.1.0, which lacks this method.
        """
        listed = [_hex(root) for root in roots]
        pages = [
            listed[start : start + MAX_ROOTS_PER_CALL] for start in range(0, max(len(listed), 1), MAX_ROOTS_PER_CALL)
        ]
        answers = self.batch([("blobs_wanted", [page]) for page in pages])
        return {bytes_of_hex(root) for answer in answers for root in answer}

    def _facts(self) -> _ChainFacts:
        if self._known_facts is None:
            hash_, version = self.batch([("chain_getBlockHash", [0]), ("state_getRuntimeVersion", [])])
            if version["specVersion"] != system.SPEC_VERSION:
                raise BadAnswer(
                    f"the node has specVersion {version['specVersion']} and this client {system.SPEC_VERSION}; use "
                    "the same release for both"
                )
            self._known_facts = _ChainFacts(bytes_of_hex(hash_), version["specVersion"])
        return self._known_facts


# --- Shortcuts for the transfer of states. They are no methods, since every method of `Client` is public.


def download_unverified(client: Client, root: bytes, max_bytes: int, read: Callable[[memoryview], _T]) -> _T:
    """Download a blob without hashing it, and return what ``read`` makes of it. That must verify the content."""
    return read_blob(client._transport, root, max_bytes, read)


def download_to_file(client: Client, root: bytes, max_bytes: int, file: FileSink, read: Callable[[Path], _T]) -> _T:
    """Do as `download_unverified`, but download into an empty ``file``, whose path ``read`` gets."""
    return read_blob_from_disk(client._transport, root, max_bytes, file, read)


def download_batches(client: Client, wanted: Iterable[tuple[bytes, int]]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the root and the verified bytes of those ``wanted`` (root, size) that come in batches."""
    return get_batches(client._transport.failover.current, wanted)


def upload_batches(client: Client, blobs: Sequence[Outgoing], secret_key: bytes) -> set[bytes]:
    """Store what batches can of these blobs, and return their roots. The others need `Client.put_blob`."""
    genesis_hash = client.genesis_hash()
    failover = client._transport.failover
    node = failover.current
    stored = put_batches(node, genesis_hash, blobs, secret_key)
    if len(failover.nodes) > 1:
        with suppress(OSError):  # as in `Client.put_blob`
            for blob in blobs:
                if blob.root in stored:
                    client._uploads.add(blob.root, blob.file or blob.read(), secret_key)
    return stored if node is failover.current else set()


def _is_nonce_taken(error: SubmissionRefused) -> bool:
    """Return whether a refusal may mean that another extrinsic has the nonce. A pool bans one that it found stale."""
    return error.code in (_BANNED, _ALREADY_IMPORTED, _NONCE_PENDING) or error.reason == "stale_nonce"


def _read_is_repeat(error: SubmissionRefused) -> bool | None:
    """Return whether a node got the refused bytes from this client before, or from another; None if it cannot say."""
    return error.data.get("isRepeat") if isinstance(error.data, dict) else None


def _warn_of_doubt(error: ClientError, submitted: Submitted) -> None:
    """Add to an error's message that the call may take effect nevertheless."""
    error.args = (f"{error}. The extrinsic {_hex(submitted.hash)} may still be executed",)


def _decode_entry(descriptor: Value[Any] | Map[Any, Any], data: bytes | None) -> Any:
    if data is None:
        return descriptor.default if isinstance(descriptor, Value) else None
    try:
        return descriptor.decode_value(data)
    except SolventError as error:
        raise BadAnswer(f"cannot decode the node's {descriptor.pallet}.{descriptor.name}: {error}") from None


def _hex(data: bytes) -> str:
    return "0x" + data.hex()
