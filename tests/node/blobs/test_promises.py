"""A holder or validator signs only what its store has room for, and keeps it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.bench.market.harness.storage import SortedBackend
from solvent.node.blobs.errors import BlobQuotaExceeded
from solvent.node.blobs.pins import find_pinned
from solvent.node.blobs.promises import Promises
from solvent.node.blobs.store import BlobStore
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import blobs, system
from solvent.runtime.pallets.session.storage import Member
from solvent.runtime.parameters import TESTNET
from solvent.runtime.state import State

KEY, ACCOUNT = b"k" * 32, b"a" * 32


class Keeper:
    """A validator with a store of 100 bytes, and the placements that it is asked for. Mutable."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.state = folder, State(SortedBackend())
        system.PARAMETERS.put(self.state, TESTNET)
        self.restart()

    def restart(self) -> None:
        self.store = BlobStore(self.folder, 100, 100, lambda owners: find_pinned(self.state, owners, b"", [KEY]))
        self.promises = Promises(self.store, KEY)

    def ask(self, mark: int, data: bytes, room: int = 0, within: bytes = b"") -> bytes:
        placement_id = bytes([mark]) * 32
        seats = (blobs.Seat(ACCOUNT, False),)
        blobs.PLACEMENTS.put(self.state, placement_id, blobs.Placement(ACCOUNT, "placing", 2, mark, 99, seats, 0, 0, 0))
        blobs.ITEMS.put(self.state, placement_id, (blobs.Item(tensor_root(data), len(data)),))
        blobs.KEEPING.put(self.state, placement_id, blobs.Keeping(room, within))
        blobs.FALLBACKS.put(self.state, placement_id, blobs.storage.Fallback((Member(ACCOUNT, KEY, 1),), ()))
        return placement_id

    def sign(self, placement_id: bytes, data: bytes) -> None:
        self.store.reserve(KEY, {(tensor_root(data), len(data))})
        part = self.store.begin_fetch(tensor_root(data), len(data))
        part.write(0, data)
        self.store.end_fetch(part, is_synced=True)
        placement: Any = blobs.PLACEMENTS.get(self.state, placement_id)
        signed = replace(placement, status=blobs.PLACED, seats=(blobs.Seat(ACCOUNT, True),))
        blobs.PLACEMENTS.put(self.state, placement_id, signed)

    def admit(self) -> list[bytes]:
        placements = dict(blobs.PLACEMENTS.items(self.state))
        unsigned = {key: placement for key, placement in placements.items() if not placement.seats[0].signed}
        self.promises.update(self.state, placements.keys() - unsigned.keys(), unsigned)
        self.store.reserve(KEY, (), sum(self.promises.rooms.values()))
        return self.promises.admit(self.state)


@pytest.fixture
def keeper(tmp_path: Path) -> Keeper:
    return Keeper(tmp_path)


def test_data_need_room_for_their_model_and_for_one_demanded_state(keeper: Keeper) -> None:
    keeper.ask(1, b"a" * 21, room=40)
    fitting = keeper.ask(2, b"b" * 20, room=40)
    assert keeper.admit() == [fitting]


def test_promised_room_outlasts_a_restart_and_is_kept_for_its_model(keeper: Keeper) -> None:
    data = b"a" * 10
    task = keeper.ask(1, data, room=40)
    keeper.sign(task, data)
    keeper.restart()
    keeper.ask(2, b"b" * 10, room=10)
    assert keeper.admit() == []
    with pytest.raises(BlobQuotaExceeded, match="reserved for models"):
        keeper.store.begin(bytes(32), 51, "uploader", 0)
    model = keeper.ask(3, b"m" * 40, within=task)
    assert keeper.admit() == [model]


def test_a_signed_model_stays_across_a_restart_until_it_is_released(keeper: Keeper) -> None:
    data = b"m" * 60
    model = keeper.ask(1, data, within=b"t" * 32)
    keeper.sign(model, data)
    keeper.restart()
    with pytest.raises(BlobQuotaExceeded):
        keeper.store.begin(bytes(32), 50, "uploader", 0)
    blobs.PLACEMENTS.delete(keeper.state, model)
    keeper.store.begin(bytes(32), 50, "uploader", 0).discard()
    assert keeper.store.size(tensor_root(data)) is None


def test_tasks_that_share_their_data_take_its_space_once(keeper: Keeper) -> None:
    data = b"a" * 60
    keeper.sign(keeper.ask(1, data, room=10), data)
    others = [keeper.ask(mark, data, room=10) for mark in (2, 3, 4)]
    assert keeper.admit() == others[:2]


def test_data_that_nobody_serves_keep_no_others_out(keeper: Keeper) -> None:
    unserved, served = keeper.ask(1, b"a" * 60, room=10), keeper.ask(2, b"b" * 60, room=10)
    system.CLOCK.put(keeper.state, 5)
    assert keeper.admit() == [unserved]
    keeper.promises.note_refusal(keeper.state, unserved)
    assert keeper.admit() == [served]


def test_a_receipt_binds_from_the_moment_that_it_is_sent(keeper: Keeper) -> None:
    signing = keeper.ask(2, b"b" * 60, room=10)
    assert keeper.admit() == [signing]
    keeper.promises.note_signing(keeper.state, signing)
    keeper.ask(1, b"a" * 60, room=10)
    assert keeper.admit() == [signing]
