"""RPC response types for data availability: holders, placements and checkpoint demands."""

from __future__ import annotations

from typing import Annotated, TypedDict

from solvent.rpc.answers.basic_types import AccountJson, AmountJson, HashJson, HeightJson, Word
from solvent.rpc.answers.chain import EventJson, MomentJson
from solvent.runtime.pallets.blobs import PlacementStatus


class BlobQuotaJson(TypedDict):
    """A node's limits on uploads, in bytes.

    - ``quota`` is the account's limit. ``used`` is how much of it the account's open tasks and recent uploads fill.
    - ``capacity`` is the limit for all accounts together. ``room`` is what their open tasks and recent uploads leave
      free.
    - ``covered`` is how much of the planned upload (the parameter ``roots`` of `blobs_quota`) is already counted, and
      so needs no more quota or room.
    - ``followsDisk`` is true if the free disk space limits the account's uploads.
    """

    quota: int
    used: int
    capacity: int
    room: int
    covered: int
    followsDisk: bool


class HolderJson(TypedDict):
    """A storage provider. The ``locked`` part of its bond backs its ``seats`` in committees. A holder that is
    ``leaving`` is no longer drawn. ``earned`` and ``earnedInRole`` are as for a worker.

    Earnings before block ``indexedFrom`` are unknown."""

    account: AccountJson
    bond: AmountJson
    locked: AmountJson
    seats: int
    since: MomentJson
    leaving: bool
    faults: int
    slashed: AmountJson
    earned: AmountJson | None
    earnedInRole: AmountJson | None
    indexedFrom: HeightJson | None


class SeatJson(TypedDict):
    """A committee member, and whether it has signed a receipt for all blobs."""

    holder: AccountJson
    signed: bool


class PlacementJson(TypedDict):
    """Blobs that a committee stores. They are the checkpoint that ``segment`` starts from or, if ``segment`` is null,
    the task's data. A receipt for those also reserves ``room`` bytes for the model, until they are released. The
    checkpoint after the last segment ``isModel``. ``status`` is one of:

    - ``drawing``: the committee is being drawn.
    - ``placing``: its holders must sign by clock height ``deadline``. For a task's data, validators are then asked.
    - ``placed``: at least ``needed`` holders have signed.
    - ``failed``: too few signed.
    - ``lost``: too few remain.
    - ``released``: the task has ended. Each holder that signed then receives ``pay``.

    If ``indexedFrom`` is above 0x0, events before that block are unknown, and the placement may be older than
    ``opened``.
    """

    placement: HashJson
    task: HashJson | None
    segment: int | None
    isModel: bool
    status: Annotated[str, Word(PlacementStatus, ("released",))]
    opened: MomentJson
    payer: AccountJson
    blobs: int
    size: AmountJson
    room: AmountJson
    pot: AmountJson
    pay: AmountJson | None
    lock: AmountJson | None
    deadline: AmountJson | None
    needed: int
    seats: list[SeatJson]
    indexedFrom: HeightJson


class BlobJson(TypedDict):
    """A blob: the Merkle root of its 4 KiB chunks, and its size in bytes."""

    root: HashJson
    size: AmountJson


class ChunkChallengeJson(TypedDict):
    """A chunk that a holder must post by clock height ``deadline``, or lose its seat's stake."""

    holder: AccountJson
    challenger: AccountJson
    blob: int
    chunk: AmountJson
    bond: AmountJson
    deadline: AmountJson


class PlacementDetailJson(PlacementJson):
    """A placement with its blobs and open chunk challenges (both empty after release), and its events, oldest first."""

    contents: list[BlobJson]
    challenges: list[ChunkChallengeJson]
    events: list[EventJson]


class HolderReceiptJson(TypedDict):
    """A holder's signed statement that it stores the blobs of a placement."""

    signed: MomentJson
    placement: PlacementJson


class DemandJson(TypedDict):
    """A demand for the checkpoint that a segment starts from. If ``byVerifier`` is true, the demander was drawn to
    audit the segment, and the solver pays the holders. In a full audit, others demand it of the verifier that has
    passed the segment. While the demand is open, ``debtor`` is the worker that owes it. ``status`` is one of:

    - ``asked``: the worker must deliver it by clock height ``deadline``.
    - ``placing``: a committee is fetching the checkpoint.
    - ``delivered``: the checkpoint is available.
    - ``withheld``: the worker did not deliver. A solver has lost its proof, and a verifier is replaced.
    - ``void``: the proof was voided for another reason.

    If ``indexedFrom`` is above 0x0, events before that block are unknown, and the demand may be older than ``opened``.
    """

    task: HashJson
    segment: int
    status: str
    demander: AccountJson
    debtor: AccountJson | None
    byVerifier: bool
    opened: MomentJson
    ended: MomentJson | None
    deadline: AmountJson
    placement: PlacementJson | None
    indexedFrom: HeightJson


class StorageTermsJson(TypedDict):
    """The network's data-availability parameters. If ``receipts`` is 0, no placements are required. ``holders`` counts
    the registered holders, and ``price`` is paid to each per MiB."""

    receipts: int
    committee: int
    holders: int
    minimumBond: AmountJson
    lock: AmountJson
    price: AmountJson
    challengeBond: AmountJson
