"""Partial checkpoints are untrusted: whatever they list, little is fetched, and only the right state comes out."""

from __future__ import annotations

import random
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import numpy as np
import pytest

from solvent.errors import BlobFailed
from solvent.formats.state_files import StoredState
from solvent.ml.privacy.packs import fetch_omitted
from solvent.ml.training.checkpoints.partial_checkpoints import (
    LISTING,
    Elsewhere,
    Find,
    pack_listing,
    read_hashed,
    read_state,
)
from solvent.ml.training.checkpoints.store import Manifest
from solvent.ml.training.hashing import compute_state_root, hash_tensors
from solvent.ml.training.proof import fetch_hashed, fetch_state, upload_manifest
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.runtime.codec import replace
from tests.scenarios.market import BlobsInMemory

TASK = b"t" * 32
OWN = {"trained": np.ones(3, np.float32)}
FROZEN = {"first": np.arange(256, dtype=np.float32).reshape(16, 16), "second": np.arange(300, dtype=np.int32)}
LAYOUT, ROOT = layout_of(OWN | FROZEN), compute_state_root(OWN | FROZEN)
LISTED = tuple(
    Elsewhere(name, *LAYOUT[name], root, root, FROZEN[name].nbytes, 0, b"")
    for name, root in hash_tensors(FROZEN).items()
)
FIRST, SECOND = LISTED


def partial_checkpoint(listed: Sequence[Elsewhere]) -> bytes:
    return encode_tensors(OWN | pack_listing(listed))


def fetch(data: bytes, is_result: bool = True, find: Find | None = None) -> Tensors:
    """The state in a file, as a submitter reads its result, or as who knows its layout."""
    blobs = BlobsInMemory()
    for array in FROZEN.values():
        blobs.put_blob(array.tobytes(), b"")
    stored = StoredState(0, ROOT, blobs.put_blob(data, b""), len(data))
    finder = find or partial(fetch_omitted, blobs, (), dict)
    if not is_result:
        return fetch_state(blobs, stored, LAYOUT, finder)
    return fetch_hashed(blobs, upload_manifest(blobs, b"", Manifest(TASK, (stored,), "")), TASK, ROOT, finder)[0]


def never(wanted: Sequence[Elsewhere]) -> Tensors:
    raise AssertionError(f"{len(wanted)} tensors would be fetched and hashed")


@pytest.mark.parametrize("is_result", [True, False])
@pytest.mark.parametrize(
    "listed",
    [
        (*LISTED, *(replace(FIRST, name=str(number)) for number in range(500))),
        (*LISTED, FIRST),
        (*LISTED, replace(FIRST, name="trained")),
        (replace(FIRST, shape=(2**20, 2**10)), SECOND),
        (replace(FIRST, shape=(2**62,) * 1000), SECOND),
    ],
    ids=["more tensors", "one twice", "one that is there", "a larger one", "one of no possible shape"],
)
def test_nothing_is_fetched_for_a_file_that_lists_other_tensors(listed: Sequence[Elsewhere], is_result: bool) -> None:
    with pytest.raises(ArtifactError):
        fetch(partial_checkpoint(listed), is_result, never)


@pytest.mark.parametrize("shape", [(0, 2**62, 2**62), (1,) * 70 + (256,)])
def test_a_shape_that_no_array_can_have_is_refused(shape: tuple[int, ...]) -> None:
    with pytest.raises(ArtifactError, match="invalid dtype or shape"):
        read_state(partial_checkpoint([replace(FIRST, shape=shape)]), ROOT, never, LAYOUT)


def test_a_result_is_fetched_by_its_roots_wherever_its_solver_says_they_are_stored() -> None:
    """Verifiers do not look at that, so that a solver would be paid for a model that its submitter cannot get."""
    astray = [replace(one, blob=bytes(32), size=2**40, offset=7, key=bytes(32)) for one in LISTED]
    assert compute_state_root({name: one.copy() for name, one in fetch(partial_checkpoint(astray)).items()}) == ROOT


def test_an_unaudited_final_state_must_have_the_tensors_of_its_task() -> None:
    """Its root is whatever its solver says."""
    more = (*LISTED, replace(FIRST, name="third"))
    with pytest.raises(ArtifactError, match="unexpected"):
        read_hashed(
            partial_checkpoint(more), compute_state_root(OWN | FROZEN | {"third": FROZEN["first"]}), never, LAYOUT
        )


@pytest.mark.parametrize("is_result", [True, False])
def test_a_damaged_listing_gives_the_exact_state_or_is_refused(is_result: bool) -> None:
    draw, whole, read = random.Random(19), pack_listing(LISTED)[LISTING].tobytes(), 0
    values = {
        "name": ["", "first", "trained", LISTING],
        "dtype": ["", "u8", "i32", "f64"],
        "shape": [(), (0,), (256,), (0, 2**62, 2**62), (1,) * 70],
        "root": [SECOND.root, bytes(32)],
        "blob": [SECOND.root, bytes(32)],
        "size": [0, 2**62],
        "offset": [1, 2**62],
        "key": [b"k", bytes(32)],
    }
    for number in range(600):
        if number % 2:
            changes = {field: draw.choice(values[field]) for field in draw.sample(sorted(values), draw.randint(1, 2))}
            data = partial_checkpoint([replace(FIRST, **changes), SECOND])
        else:
            at = draw.randrange(len(whole))
            damaged = whole[:at] + draw.randbytes(draw.randint(0, 2)) + whole[at + draw.randint(0, 2) :]
            data = encode_tensors(OWN | {LISTING: np.frombuffer(damaged, np.uint8)})
        with suppress(ArtifactError, BlobFailed):
            assert encode_tensors(fetch(data, is_result)) == encode_tensors(OWN | FROZEN)
            read += 1
    assert 0 < read < 600
