"""Off-chain readiness statements for a runtime upgrade, for chains whose runtime does not record readiness.

From runtime version 2, block authors record on chain which version their release supports
(`solvent.runtime.pallets.session`). Under version 1, nobody could see whether the first upgrade would leave a third of
the stake behind. So while an upgrade is scheduled, each validator's node signs a *statement* with its session key: its
newest runtime version, and the height at which it will upgrade. A validator that plans another height does not count as
ready. A statement is valid for a day, and is renewed.

Every node stores each active validator's latest statement, and requests statements from one peer at a time. A peer that
refuses is not asked again for an hour.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice
from typing import Any

from solvent.chain.consensus.keyring import Keyring
from solvent.chain.consensus.slots import EARLY_SLOTS, SlotClock
from solvent.chain.effects import Ask, Commit, Effect, Punish
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import (
    MAX_BYTES,
    MAX_STATEMENTS,
    READINESS,
    MalformedMessage,
    ReadinessRequest,
    ReadinessResponse,
    RulesStatement,
    decode_message,
    encode_message,
)
from solvent.chain.network.requests import Requests
from solvent.chain.runtime_upgrades.schedule import upgrades_to_come
from solvent.chain.storage.columns import decode_stored
from solvent.chain.storage.store import META
from solvent.runtime.codec import encode
from solvent.runtime.pallets import session, system
from solvent.runtime.pallets.session.readiness import SINCE
from solvent.runtime.releases.versions import newest_sealed
from solvent.runtime.trees import hash_tagged

HEARD = META + b"readiness"
"""The key under which statements survive a restart, so that a node can report them when it starts."""
ASK_SECONDS = 30.0
REFUSED_SECONDS = 3600.0
VALID_SECONDS, RENEWAL_SECONDS = 24 * 3600, 6 * 3600
FALSE_POINTS = 50


def statement_message(genesis_hash: bytes, version: int, height: int, slot: int) -> bytes:
    """Return the message that a session key signs to declare its newest runtime version and its upgrade height."""
    return hash_tagged(b"solvent:ready", encode((genesis_hash, version, height, slot)))


class ReadinessExchange:
    """Exchanges readiness statements with peers, keeping one per active validator. Mutable.

    It does nothing unless an upgrade is scheduled whose readiness the chain does not record.
    """

    def __init__(self, ledger: Ledger, keys: Keyring, clock: SlotClock, requests: Requests[Any]) -> None:
        self._ledger, self._keys, self._clock, self._requests = ledger, keys, clock, requests
        self._statements: dict[bytes, RulesStatement] = {}
        self._next = 0.0
        self._asked: dict[str, float] = {}
        """Peer -> when it answered last; after a refusal, when it may be asked again."""
        stored = ledger.store.database.get(HEARD)
        if stored is not None:
            said_before = decode_stored(
                stored, ReadinessResponse, "the record of validators' readiness statements"
            ).statements
            self._statements = {statement.key: statement for statement in said_before}

    def heard(self, now: float) -> dict[bytes, int]:
        """Map session keys to their newest runtime version, for validators that plan the same upgrade height as this
        node."""
        height = self._height()
        return {
            key: statement.version
            for key, statement in self._statements.items()
            if statement.height == height and self._age(statement, now) < VALID_SECONDS
        }

    def _height(self) -> int | None:
        """Return the next upgrade's height, or None if none is scheduled or the chain itself records readiness."""
        state, ledger = self._ledger.state(), self._ledger
        if system.RUNTIME_VERSION.get(state) >= SINCE:
            return None
        return min(
            (upgrade.height for upgrade in upgrades_to_come(state, ledger.head_number, ledger.upgrades)), default=None
        )

    def _age(self, statement: RulesStatement, now: float) -> float:
        return now - self._clock.start_of(statement.slot)

    # --- events

    def on_peer_connected(self, peer: str) -> None:
        """Allow asking a peer that has connected, since it may have been upgraded after refusing."""
        self._asked.pop(peer, None)

    def on_time(self, now: float, peers: Collection[str], may_sign: bool) -> list[Effect]:
        """Periodically renew this node's statement, and query the peer that was asked least recently."""
        if now < self._next:
            return []
        self._next = now + ASK_SECONDS
        height = self._height()
        if height is None:
            return []
        effects: list[Effect] = [*self._speak(height, now)] if may_sign else []
        self._asked = {peer: self._asked.get(peer, 0.0) for peer in peers}
        able = [peer for peer, since in self._asked.items() if since <= now and self._requests.has_room(peer)]
        if able:
            effects.append(self._ask(min(able, key=self._asked.__getitem__), now))
        return effects

    def answer(self, data: bytes) -> bytes | None:
        """Return the statements that this node knows; None where nothing is to come. Raises `MalformedMessage`."""
        decode_message(ReadinessRequest, data)
        return None if self._height() is None else encode_message(self._known())

    # --- steps

    def _known(self) -> ReadinessResponse:
        return ReadinessResponse(tuple(islice(self._statements.values(), MAX_STATEMENTS)))

    def _speak(self, height: int, now: float) -> list[Commit]:
        members = session.MEMBERS.get(self._ledger.state())
        signer = self._keys.in_office(session.authorities_of(members))
        if signer is None:
            return []
        version, slot = newest_sealed(), self._clock.slot_at(now)
        last = self._statements.get(signer.public)
        if last and (last.version, last.height) == (version, height) and abs(self._age(last, now)) < RENEWAL_SECONDS:
            return []
        signature = signer.sign(statement_message(self._ledger.genesis_hash, version, height, slot))
        self._statements[signer.public] = RulesStatement(signer.public, version, height, slot, signature)
        return [self._save()]

    def _save(self) -> Commit:
        return Commit({HEARD: encode(self._known())})

    def _ask(self, peer: str, now: float) -> Ask:
        def take(data: bytes | None, later: float) -> list[Effect]:
            self._asked[peer] = later + REFUSED_SECONDS if data is None else later
            return [] if data is None else self._take(peer, data, later)

        return self._requests.ask(peer, READINESS, ReadinessRequest(), MAX_BYTES[ReadinessResponse], now, take)

    def _take(self, peer: str, data: bytes, now: float) -> list[Effect]:
        try:
            statements = decode_message(ReadinessResponse, data).statements
        except MalformedMessage as error:
            return [Punish(peer, FALSE_POINTS, f"a malformed response: {error}")]
        members = {member.key for member in session.MEMBERS.get(self._ledger.state())}
        known = {key: statement for key, statement in self._statements.items() if key in members}
        before = dict(known)
        faults: list[Effect] = []
        for statement in statements:
            last = known.get(statement.key)
            is_news = last is None or last.slot < statement.slot
            if statement.key not in members or not is_news or statement.slot > self._clock.slot_at(now) + EARLY_SLOTS:
                continue
            message = statement_message(self._ledger.genesis_hash, statement.version, statement.height, statement.slot)
            if not self._ledger.verify(statement.key, statement.signature, message):
                faults = [Punish(peer, FALSE_POINTS, "a readiness statement with an invalid signature")]
                break
            known[statement.key] = statement
        self._statements = known
        return [*([self._save()] if known != before else []), *faults]
