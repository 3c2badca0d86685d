"""A node's storage provider (holder): it registers, fetches blobs, signs receipts, and answers challenges.

It reads the chain after every block and performs its account's duties. It keeps no state of its own, so a restart costs
nothing. It signs only for blobs on its disk that have the size in the placement and, for a task's data, contain the
task's samples (`solvent.node.blobs.samples`), and only if it has room for the task's model too
(`solvent.node.blobs.promises`). A blob that it signed for is never evicted until the placement is released
(`solvent.node.blobs.pins`).
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Sequence
from typing import Protocol

import trio

from solvent.amounts import format_amount, show_amount
from solvent.chain.author import Signer
from solvent.node.blobs.base_models import BaseModels
from solvent.node.blobs.errors import BlobError, BlobMissing, BlobTooLarge, BlobUnavailable
from solvent.node.blobs.promises import Promises
from solvent.node.blobs.samples import WrongSamples, check_samples
from solvent.node.blobs.store import BlobStore
from solvent.node.blobs.units import UNIT_BYTES, UNIT_CHUNKS, unit_length, unit_tree
from solvent.node.signing import submit_call
from solvent.rpc.node_view import FoundBlob, NodeView
from solvent.runtime.block import Call
from solvent.runtime.codec import Record, encode
from solvent.runtime.commitments import CHUNK_BYTES, tensor_tree
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import balances, blobs, groups, tasks
from solvent.runtime.pallets.blobs import ChallengeKey, Item, Seat
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.trees import FAN_LEVELS, PADDING

RESEND_BLOCKS = 8
"""A call that did not show its effect after so many blocks is sent again."""
MAX_FETCHES = 2
"""Blobs that are fetched for others at once; the node's users come first."""
LANES = 4
"""Blobs of one placement that are fetched at once."""

logger = logging.getLogger("solvent.holder")


def chunk_proof(unit_roots: list[bytes], size: int, chunk: int, unit: bytes) -> tuple[bytes, tuple[bytes, ...]]:
    """Return a chunk of a blob and its Merkle path, from the unit that contains it and the roots of all units."""
    index = chunk % UNIT_CHUNKS
    path = tensor_tree(unit).path(index)
    if size > UNIT_BYTES:  # the last unit may be a lower tree, with padding to its right
        path += (*PADDING[len(path) : FAN_LEVELS], *unit_tree(unit_roots).path(chunk // UNIT_CHUNKS))
    return unit[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES], path


class HoldingNode(NodeView, Protocol):
    """What a holder needs of its node: what RPC methods need, and the whole blob store."""

    @property
    def blobs(self) -> BlobStore:
        """The node's blob store."""

    async def find_owed_blob(self, root: bytes) -> FoundBlob:
        """As `find_blob`, however many blobs the node's users are fetching."""


class BlobHolder:
    """The holder of one node. Mutable: it remembers what it sent and what it fetches."""

    def __init__(self, node: HoldingNode, signer: Signer, bond: int, base_command: Sequence[str] = ()) -> None:
        """Create a holder. ``base_command`` downloads base models; without it, they come from peers."""
        self._node, self._signer, self._bond = node, signer, bond
        self._base_models = BaseModels(node.blobs, base_command)
        self._promises = Promises(node.blobs, signer.public)
        self._reserved: set[tuple[bytes, int]] = set()
        """(root, size) of the blobs of the placements that have space."""
        self._whole: set[bytes] = set()
        """The signed placements whose blobs were all found in the store."""
        self._sent: dict[Record, int] = {}
        self._fetches = trio.CapacityLimiter(MAX_FETCHES)
        self._running_lanes: set[tuple[bytes, int]] = set()
        """(placement, lane) of the fetches that run."""
        self._unstored: set[bytes] = set()
        """Blobs that this node could not store since the last block."""
        self._judged: dict[bytes, bool | None] = {}
        """Task -> whether its data are the samples that it names; None while they are read."""
        self._answering: set[ChallengeKey] = set()
        self._was_registered = self._has_warned = False

    async def run(self) -> None:
        """Perform the holder's duties after every block, until cancelled."""
        notifications, head = 0, None
        async with trio.open_nursery() as nursery:
            while True:
                try:
                    if head != (head := self._node.ledger.head):
                        self._look(nursery)
                except (SolventError, OSError) as error:
                    logger.warning("the holder failed, and retries after the next block: %s", error)
                notifications = await self._node.bell.wait(notifications)

    def _look(self, nursery: trio.Nursery) -> None:
        state, account = self._node.ledger.state(), self._signer.public
        if not blobs.is_on(state):
            return
        if blobs.HOLDERS.get(state, account) is None:
            self._register()
            return
        self._was_registered = True
        self._unstored.clear()
        signed, due = list[bytes](), dict[bytes, blobs.Placement]()
        for placement_id, placement in blobs.PLACEMENTS.items(state):
            if blobs.asked_validators(state, placement_id):
                continue  # if this account is a validator too, its session key answers
            if Seat(account, True) in placement.seats:
                signed.append(placement_id)
            elif Seat(account, False) in placement.seats:
                due[placement_id] = placement
        self._base_models.prune(set(due))
        self._judged = {key: verdict for key, verdict in self._judged.items() if key in due}
        self._promises.update(state, signed, due)
        admitted = self._promises.admit(state)
        self._reserve(state, admitted)
        for placement_id in admitted:
            missing = self._list_missing(state, placement_id)
            if not missing:
                self._sign(nursery, state, placement_id)
            elif not self._base_models.ensure_download(nursery, state, placement_id, due[placement_id]):
                self._fetch_all(nursery, placement_id, missing)
        self._restore(nursery, state, signed)
        self._answer_all(nursery, state, account)

    def _reserve(self, state: State, admitted: Collection[bytes]) -> None:
        """Give the store's space to these placements, and to the models for which room is promised."""
        self._reserved = {(blob.root, blob.size) for key in admitted for blob in blobs.ITEMS.get(state, key) or ()}
        self._node.blobs.reserve(self._signer.public, self._reserved, sum(self._promises.rooms.values()))

    def _list_missing(self, state: State, placement_id: bytes) -> list[Item]:
        return [item for item in blobs.ITEMS.get(state, placement_id) or () if not self._has(item)]

    def _sign(self, nursery: trio.Nursery, state: State, placement_id: bytes) -> None:
        """Sign for a placement whose blobs are all stored, once their content is known to be valid."""
        if self._is_valid(nursery, placement_id, tasks.TASKS.get(state, placement_id)):
            self._promises.note_signing(state, placement_id)
            self._send("sign_receipt", blobs.SignReceipt(placement_id))

    def _restore(self, nursery: trio.Nursery, state: State, signed: Collection[bytes]) -> None:
        """Fetch again what this node has signed for and lost, as with a new disk. It checks each placement once."""
        self._whole.intersection_update(signed)
        for placement_id in signed:
            if placement_id in self._whole:
                continue
            if missing := self._list_missing(state, placement_id):
                self._reserved.update((item.root, item.size) for item in missing)
                self._fetch_all(nursery, placement_id, missing)
            else:
                self._whole.add(placement_id)

    def _answer_all(self, nursery: trio.Nursery, state: State, account: bytes, placement_id: bytes = b"") -> None:
        """Answer the challenges to an account: all, or those in one placement."""
        for key, _ in blobs.CHALLENGES.items(state):
            if key.holder == account and placement_id in (b"", key.placement) and key not in self._answering:
                for item in (blobs.ITEMS.get(state, key.placement) or ())[key.item : key.item + 1]:
                    self._answering.add(key)
                    nursery.start_soon(self._answer, key, item)

    def _register(self) -> None:
        """Register with the bond, only once. Otherwise a holder that left, or was removed for a failed chunk challenge,
        would rejoin by itself, and a bad disk would cost one bond after another."""
        if not self._was_registered:
            if self._can_register():
                self._send("register_holder", blobs.RegisterHolder(self._bond))
        elif not self._has_warned:
            self._has_warned = True
            logger.warning("this account is no longer a holder; restart the node to register it again")

    def _can_register(self) -> bool:
        """Return whether the chain would accept the bond, since each try costs a fee. Logs once what is missing."""
        state, account = self._node.ledger.state(), self._signer.public
        free, minimum_bond = balances.free(state, account), blobs.parameters(state).minimum_bond
        missing, problem = self._bond + TOKEN - free, ""
        if self._bond < minimum_bond:
            problem = f"this network asks for a bond of {format_amount(minimum_bond)} or more; see --holder-bond"
        elif missing > 0:
            problem = f"send {show_amount(missing, 'up')} to {to_ss58(account)}, for its bond and fees"
        if problem and not self._has_warned:
            logger.warning("not registered as a holder yet: %s", problem)
        self._has_warned = bool(problem)
        return not problem

    def _has(self, item: Item) -> bool:
        return self._node.blobs.size(item.root) == item.size

    def _is_valid(self, nursery: trio.Nursery, placement_id: bytes, task: tasks.Task | None) -> bool:
        """Return whether a placement's content is valid. The chain ensures that for everything but a task's data."""
        if task is None:
            return True
        state = self._node.ledger.state()
        is_placed = any(item.root == task.spec.data_blob for item in blobs.ITEMS.get(state, placement_id) or ())
        if not is_placed and not blobs.is_on(state):  # validators are spared what a URL serves
            return any(
                location.root == task.spec.data_blob for location in tasks.LOCATIONS.get(state, placement_id) or ()
            )
        if placement_id not in self._judged:
            self._judged[placement_id] = None
            nursery.start_soon(self._judge, placement_id, task.spec)
        return self._judged[placement_id] is True

    async def _judge(self, placement_id: bytes, spec: tasks.TaskSpec) -> None:
        """Check a task's data in the background."""
        try:
            # Private data is encrypted, and only its readers can check it.
            if not groups.is_private(self._node.ledger.state(), placement_id):
                async with self._node.blobs.on_disk(spec.data_blob) as path:
                    await trio.to_thread.run_sync(check_samples, path, spec.data)
            if spec.scalar_names and spec.scalars_blob != spec.scalars_root:
                raise WrongSamples(f"its table of step scalars is not {spec.scalars_root.hex()}")
            self._judged[placement_id] = True
        except (WrongSamples, FileNotFoundError) as error:  # a placement may leave the data out
            self._judged[placement_id] = False
            logger.warning("no receipt for task %s: its data do not match its roots: %s", placement_id.hex(), error)
        except (BlobUnavailable, OSError) as error:
            self._judged.pop(placement_id, None)
            logger.warning("the data of task %s cannot be read: %s", placement_id.hex(), error)

    def _fetch_all(self, nursery: trio.Nursery, placement_id: bytes, missing: list[Item]) -> None:
        """Begin to fetch what is missing of a placement, in those of its lanes that are idle."""
        for lane in range(LANES):
            items = [item for item in missing if item.root[0] % LANES == lane]
            if items and (placement_id, lane) not in self._running_lanes:
                self._running_lanes.add((placement_id, lane))
                nursery.start_soon(self._fetch_lane, placement_id, lane, items)

    async def _fetch_lane(self, placement_id: bytes, lane: int, items: list[Item]) -> None:
        """Fetch blobs in sequence until one fails. The next block restarts the lane."""
        try:
            for item in items:
                if not await self._fetch(item):
                    self._base_models.note_refusal(placement_id)
                    self._promises.note_refusal(self._node.ledger.state(), placement_id)
                    return
        finally:
            self._running_lanes.discard((placement_id, lane))

    async def _fetch(self, item: Item) -> bool:
        """Fetch a blob from a peer, and return whether it arrived. One of the wrong size is not read."""
        try:
            async with self._fetches:
                location = await self._node.find_owed_blob(item.root)
                if location.size != item.size:
                    return False
                async for _ in location.read(0, item.size):
                    pass
        except (BlobMissing, BlobUnavailable) as error:
            logger.info("cannot fetch blob %s: %s", item.root.hex(), error)
            return False
        except (BlobError, OSError) as error:
            if isinstance(error, BlobTooLarge) and error.size != item.size:
                return False  # not the promised blob, so the lack of space excuses nobody
            logger.warning("cannot store blob %s: %s", item.root.hex(), error)
            self._unstored.add(item.root)
            return False
        return True

    async def _answer(self, key: ChallengeKey, item: Item) -> None:
        """Post a challenged chunk. After a failure, the next block starts another attempt."""
        store, index = self._node.blobs, key.chunk // UNIT_CHUNKS
        try:
            if not self._has(item):
                raise BlobMissing(f"blob {item.root.hex()} is missing")
            roots = store.unit_roots(item.root) or await store.index(item.root)
            pieces = store.pieces(item.root, index * UNIT_BYTES, index * UNIT_BYTES + unit_length(item.size, index))
            data, path = chunk_proof(roots, item.size, key.chunk, b"".join([piece async for piece in pieces]))
            self._send("post_chunk", blobs.PostChunk(key.placement, key.item, key.chunk, data, path))
        except (SolventError, OSError) as error:
            logger.error("cannot answer the challenge for chunk %d: %s", key.chunk, error)
        finally:
            self._answering.discard(key)

    def _send(self, call: str, args: Record) -> None:
        """Submit a call, unless it was sent a moment ago."""
        height = self._node.ledger.head_number
        self._sent = {sent: at for sent, at in self._sent.items() if height - at < RESEND_BLOCKS}
        if args in self._sent:
            return
        self._sent[args] = height
        submit_call(self._node, self._signer, Call(blobs.PALLET.name, call, encode(args)))
        logger.info("sent blobs.%s", call)
