"""Giving extrinsics to a node so that each takes effect at most once, despite lost responses and failovers."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

import httpx

from solvent.connection.pacing import NOW, DeadlineLock, due_at
from solvent.connection.transport import Transport
from solvent.errors import (
    BadAnswer,
    ClientError,
    SubmissionRefused,
)
from solvent.extrinsics.arguments import build_call, is_duty, require_seed
from solvent.extrinsics.node_reader import NodeReader
from solvent.extrinsics.salt import Salt
from solvent.extrinsics.signer import Signer, Submitted
from solvent.outcomes import (
    convert_units,
    hex_of_bytes,
)
from solvent.runtime.block import (
    Call,
    Extrinsic,
    Header,
    decode_extrinsic,
)
from solvent.runtime.codec import Record
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.salt import is_salted, strip_salt

MAX_KEPT_EXTRINSICS = 256
"""How many of its latest extrinsics a client keeps, to give them to a node that lacks them."""

_BANNED = 1012
ALREADY_IMPORTED = 1013
_NONCE_PENDING = 1014
POOL_FULL = 1016

_NONCE_ATTEMPTS = 256
"""How often a call is signed while other programs of its account take the nonce first."""
_DUTY_ATTEMPTS = 16
"""The same for a duty, which does not pause in between. The pool also refuses it if another copy is pending."""
_NONCE_PAUSE_SECONDS = 0.01
"""How much the longest random pause grows with each lost race."""
_LONGEST_NONCE_PAUSE_SECONDS = 0.5

_T = TypeVar("_T")


@dataclass(slots=True)
class Sent:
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
    def call(self) -> Call:
        """The extrinsic's call, without its salt."""
        return strip_salt(self.extrinsic.call)


class Outbox:
    """Submits a client's extrinsics, and keeps the latest for a node that lacks them. Mutable."""

    def __init__(self, client: NodeReader, transport: Transport) -> None:
        self.salt = Salt()
        self.signing = DeadlineLock()
        """Held from reading a nonce until the node has the extrinsic that uses it."""
        self._client = client
        self._transport = transport
        self._sent: dict[bytes, Sent] = {}
        self._restored: dict[bytes, int] = {}
        """Signer -> the transport's disruptions when the node last had all of that signer's extrinsics."""

    @property
    def disruptions(self) -> int:
        """A count that grows whenever the node in use may have lost extrinsics."""
        return self._transport.disruptions

    def submit(
        self, signer: Signer, secret_key: bytes, pallet: str, args: Record, tip: int, anchor: Header | None
    ) -> Submitted:
        """Sign a call and submit it, as `Client.submit` describes."""
        sign = partial(signer.sign, secret_key, pallet, args, tip, anchor)

        def attempt() -> Submitted:
            with self.signing, due_at(NOW):
                try:
                    account = public_key(require_seed(secret_key))
                    submitted = self._submit_once(account, sign, is_anchored=anchor is not None)
                except ClientError:
                    signer.on_failed()
                    raise
                finally:
                    self.salt.renew()
                signer.on_accepted(account, submitted.nonce)
                return submitted

        return race_for_nonce(signer, attempt, is_urgent=is_duty(build_call(pallet, args)))

    def resubmit(self, submitted: Submitted) -> None:
        """Submit an extrinsic again, after the earlier ones that it needs. Raises the pool's `SubmissionRefused`."""
        sent = Sent(submitted)
        is_own = submitted.hash in self._sent
        if is_own:
            with self.signing, due_at(NOW):
                self._restore(sent.extrinsic.signer)
        self._transport.retry(lambda: self._post(submitted, may_replace=not is_own or is_duty(sent.call)))

    def replace(self, original: Submitted, replacement: Submitted) -> None:
        """Submit an extrinsic, and keep it instead of another. The caller holds `signing`."""
        sent = Sent(replacement)
        self._hand_in(sent)
        self.forget(original)
        self._keep(sent)

    def get_sent(self, submitted: Submitted) -> Sent:
        """Return what is known of an extrinsic, which may be another client's."""
        return self._sent.get(submitted.hash) or Sent(submitted)

    def forget(self, submitted: Submitted) -> None:
        """Stop giving an extrinsic to nodes that lack it."""
        self._sent.pop(submitted.hash, None)

    def keep_as_doubtful(self, submitted: Submitted, error: ClientError) -> None:
        """Make a repeated call submit this same extrinsic, and add to the error that it may still take effect."""
        self._keep(Sent(submitted, is_doubtful=True))
        _mention_doubt(error, submitted)

    def _submit_once(self, signer: bytes, sign: Callable[[], Submitted], is_anchored: bool) -> Submitted:
        sent = Sent(sign())
        while self._restored.setdefault(signer, self._transport.disruptions) != self._transport.disruptions:
            self._restore(signer)  # or else the nonce could be that of an extrinsic which only another node has
            sent = Sent(sign())
        for earlier in [pending for pending in list(self._sent.values()) if pending.is_doubtful]:
            is_same = (earlier.extrinsic.signer, earlier.call) == (signer, sent.call)
            is_recent = sent.submitted.block_number < earlier.submitted.death
            if is_same and is_recent and (not is_anchored or earlier.submitted.anchor == sent.submitted.anchor):
                sent = earlier
        try:
            self._hand_in(sent)
        except ClientError as error:
            if sent.is_doubtful:
                self._keep(sent)
                _mention_doubt(error, sent.submitted)
            raise
        sent.is_doubtful = False
        self._keep(sent)
        return sent.submitted

    def _keep(self, sent: Sent) -> None:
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
        nonce = self._client.call("system_accountNextIndex", to_ss58(signer)) if mine else 0
        with suppress(SubmissionRefused):  # the later ones would only wait behind a gap
            while nonce in mine:
                self._hand_in(Sent(mine[nonce].submitted))
                nonce += 1
        self._restored[signer] = disruptions

    def _hand_in(self, sent: Sent) -> None:
        """Submit an extrinsic, retrying across a restart or a failover.

        After a lost response some node may have it. No refusal then proves that it is void, so `wait` has to decide.
        Without a salt, another program can send the same bytes. That is a refusal, since the outcome is that program's.
        """

        def attempt() -> None:
            try:
                self._post(sent.submitted, may_replace=is_duty(sent.call))
            except (httpx.ConnectError, httpx.ConnectTimeout):
                raise
            except (httpx.TransportError, BadAnswer):
                sent.is_doubtful = True
                raise
            except SubmissionRefused as error:
                is_own = _read_is_repeat(error)
                if is_own is None:
                    is_own = error.code == ALREADY_IMPORTED
                if not is_own and not sent.is_doubtful:
                    error.args = (convert_units(str(error)),)
                    raise

        self._transport.retry(attempt)

    def _post(self, submitted: Submitted, may_replace: bool) -> None:
        """Give the node an extrinsic. Unless it ``may_replace``, a pending one with its nonce stays."""
        options: tuple[str | bool | None, ...]
        if may_replace:
            options = ()
        elif is_salted(Sent(submitted).extrinsic.call):
            options = (None, False)
        else:
            options = (hex_of_bytes(self.salt.sender_key),)
        self._transport.call_once("author_submitExtrinsic", hex_of_bytes(submitted.raw), *options)


def race_for_nonce(signer: Signer, sign_and_send: Callable[[], _T], is_urgent: bool = False) -> _T:
    """Repeat a request while another program of the account takes the nonce between reading and using it."""
    for lost_races in range((_DUTY_ATTEMPTS if is_urgent else _NONCE_ATTEMPTS) - 1):
        try:
            return sign_and_send()
        except SubmissionRefused as error:
            if not is_nonce_taken(error):
                raise
        signer.on_nonce_doubtful()
        if not is_urgent:
            # Otherwise the losers would meet again. The global generator is the user's, and may be seeded.
            longest = min(lost_races * _NONCE_PAUSE_SECONDS, _LONGEST_NONCE_PAUSE_SECONDS)
            time.sleep(random.SystemRandom().uniform(0, longest))
    return sign_and_send()


def is_nonce_taken(error: SubmissionRefused) -> bool:
    """Return whether a refusal may mean that another extrinsic has the nonce. A pool bans one that it found stale."""
    return error.code in (_BANNED, ALREADY_IMPORTED, _NONCE_PENDING) or error.reason == "stale_nonce"


def _read_is_repeat(error: SubmissionRefused) -> bool | None:
    """Return whether a node got the refused bytes from this client before, or from another; None if it cannot say."""
    return error.data.get("isRepeat") if isinstance(error.data, dict) else None


def _mention_doubt(error: ClientError, submitted: Submitted) -> None:
    """Add to an error's message that the call may take effect nevertheless."""
    error.args = (f"{error}. The extrinsic {hex_of_bytes(submitted.hash)} may still be executed",)
