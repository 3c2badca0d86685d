"""RPC response types for blocks, extrinsics and events."""

from __future__ import annotations

from typing import TypedDict

from solvent.rpc.answers.basic_types import (
    AccountJson,
    AmountJson,
    BytesJson,
    HashJson,
    HeightJson,
    ObjectJson,
    TimeJson,
)


class DigestJson(TypedDict):
    """The consensus data in a block's header. Each item of ``logs`` has a ``kind`` (Slot, BeaconOutput,
    NextAuthorities or Seal) and the fields of that kind."""

    logs: list[ObjectJson]


class HeaderJson(TypedDict):
    """A header; ``encoded`` is what hashes to ``hash``."""

    hash: HashJson
    parentHash: HashJson
    number: HeightJson
    stateRoot: HashJson
    extrinsicsRoot: HashJson
    digest: DigestJson
    encoded: BytesJson


class EraJson(TypedDict):
    """The blocks in which an extrinsic is valid. Period 0 means immortal."""

    period: AmountJson
    phase: AmountJson


class CallJson(TypedDict):
    """A body item, decoded. ``arguments`` are an object as the metadata describes it, or bytes that do not decode. An
    inherent has no signer, nonce, tip or era. If a proxy key signed for another account, ``proxyFor`` is that account.
    ``pallet``, ``call`` and ``arguments`` then describe the call that the proxy makes for it."""

    hash: HashJson
    pallet: str
    call: str
    arguments: ObjectJson | BytesJson
    signer: AccountJson | None
    nonce: int | None
    tip: AmountJson | None
    era: EraJson | None
    proxyFor: AccountJson | None


class BlockBodyJson(TypedDict):
    """A header, the encoded items of the body, and the same decoded."""

    header: HeaderJson
    extrinsics: list[BytesJson]
    calls: list[CallJson]


class SignedBlockJson(TypedDict):
    """A block, with its own encoded justification if one is stored."""

    block: BlockBodyJson
    justifications: list[list[str]] | None


class ErrorJson(TypedDict):
    """Why a call failed: the pallet's error, as the metadata lists it."""

    pallet: str
    code: str
    message: str


class ReceiptJson(TypedDict):
    """The result of a body item. It emitted ``eventCount`` events, starting at ``firstEvent``."""

    index: int
    hash: HashJson
    ok: bool
    error: ErrorJson | None
    fee: AmountJson
    weight: AmountJson
    firstEvent: int
    eventCount: int


class EmittedJson(TypedDict):
    """An event of a block. ``extrinsic`` is the index of the body item that emitted it, or -1 for a hook. ``data`` is
    the encoded record, and ``fields`` the decoded one, as the metadata describes it."""

    index: int
    extrinsic: int
    pallet: str
    name: str
    data: BytesJson
    fields: ObjectJson


class OutcomeJson(TypedDict):
    """The result of executing a block."""

    receipts: list[ReceiptJson]
    events: list[EmittedJson]


class BlockEventsJson(OutcomeJson):
    """The receipts and events of a block."""

    hash: HashJson
    number: HeightJson


class EventJson(TypedDict):
    """An event with its position on the chain. ``extrinsic`` is the index of the body item that emitted it, or -1 for a
    hook."""

    block: HeightJson
    blockHash: HashJson
    time: TimeJson
    index: int
    extrinsic: int
    pallet: str
    name: str
    fields: ObjectJson


class WrittenJson(CallJson):
    """A body item with its length in bytes."""

    length: int


class PendingJson(WrittenJson):
    """An extrinsic in the transaction pool; ``pending`` is true."""

    pending: bool


class ListedExtrinsicJson(WrittenJson):
    """A body item with its position and result."""

    block: HeightJson
    blockHash: HashJson
    index: int
    time: TimeJson
    ok: bool
    error: ErrorJson | None
    fee: AmountJson
    weight: AmountJson
    finalized: bool


class ExtrinsicJson(ListedExtrinsicJson):
    """A body item with its position, result and events."""

    events: list[EventJson]


class StoredExtrinsicJson(WrittenJson):
    """A signed extrinsic with its position. It says nothing of the result."""

    block: HeightJson
    blockHash: HashJson
    index: int
    time: TimeJson
    finalized: bool


class BlockFactsJson(TypedDict):
    """What a block says without being executed."""

    number: HeightJson
    hash: HashJson
    parentHash: HashJson
    time: TimeJson
    author: AccountJson | None
    slot: AmountJson | None
    extrinsics: int
    finalized: bool


class BlockSummaryJson(BlockFactsJson):
    """A block summary. ``extrinsics`` counts the signed ones, and ``failed`` those whose call failed."""

    failed: int
    events: int


class StoredBlockJson(BlockFactsJson):
    """A block summary. ``failed`` and ``events`` are null if the node downloaded the block without executing it."""

    failed: int | None
    events: int | None


class UnexecutedJson(TypedDict):
    """The calls of a block that the node downloaded after a warp sync. Their results, fees and events are unknown: the
    node has those from block ``indexedFrom`` on."""

    body: list[WrittenJson]
    indexedFrom: HeightJson | None


class BlockNewsJson(BlockSummaryJson):
    """The summary of a new best block. ``skipped`` counts the blocks before it that were not notified."""

    skipped: int


class BlockDetailJson(BlockSummaryJson):
    """A block in full. ``hooks`` are the events that no extrinsic emitted, and ``length`` is the body's size in bytes.

    ``body``, ``hooks``, ``events``, ``failed`` and ``weight`` cover only what this node has executed. If the node has
    not executed the block, they are empty or 0, and ``unexecuted`` has the block's calls.
    """

    header: HeaderJson
    weight: AmountJson
    length: int
    body: list[ExtrinsicJson]
    hooks: list[EventJson]
    unexecuted: UnexecutedJson | None


class MomentJson(TypedDict):
    """A block's number and time."""

    block: HeightJson
    time: TimeJson
