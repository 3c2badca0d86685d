"""Finished work never blocks new work, and what open tasks need stays."""

from __future__ import annotations

import json
import random
import shutil
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple, cast

import fsspec
import pytest
import trio

from solvent.chain.ledger import Ledger
from solvent.formats.model_format import ModelFormat, with_format
from solvent.formats.state_files import LISTING, Elsewhere, Listing, Manifest, StoredState
from solvent.node.blobs.bucket import Bucket
from solvent.node.blobs.bucket_store import BucketStore
from solvent.node.blobs.errors import BlobQuotaExceeded, BlobTooLarge
from solvent.node.blobs.eviction import CACHED
from solvent.node.blobs.manifests import read_manifests, read_omitted
from solvent.node.blobs.pins import find_pinned, owes_states
from solvent.node.blobs.retention import AWAITED_SECONDS, IDLE_SECONDS, RECENT_SECONDS, Retention
from solvent.node.blobs.store import BlobStore
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import balances, blobs, caps, groups, proofs, tasks
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.proofs.demands import BACKLOG
from solvent.runtime.pallets.proofs.lineage import Origin
from solvent.runtime.pallets.tasks.accounting import escrow_reason
from solvent.runtime.state import State
from tests.node.blobs.sites import until
from tests.runtime.market.market import Market

ALICE, BOB, CAROL, SOLVER, OTHER_SOLVER = (bytes([number]) * 32 for number in range(1, 6))
STATE = 10_000
CAPACITY = 10 * STATE


class Uploaded(NamedTuple):
    """The blobs of a proof."""

    checkpoint: bytes
    final: bytes
    manifest: bytes


def build_file(header: object, content: bytes = b"") -> bytes:
    text = json.dumps(header).encode()
    return len(text).to_bytes(8, "little") + text + content


class Site:
    """A node's store, on a chain whose task records the test writes. Mutable; it also stands in for the ledger."""

    def __init__(self, folder: Path, market: Market, bucket: Bucket | None = None) -> None:
        self.folder = folder
        self._bucket = bucket
        self.market = market
        self._state = State(market.state)
        self._numbers = count(1)
        self.time = 2e9
        self.head = b"head"
        self.finalized = b""
        self.finalized_state = self._state
        self._start()

    def state(self) -> State:
        return self._state

    def state_at(self, block: bytes) -> State:
        return self.finalized_state

    async def _move_to_bucket(self, store: BucketStore) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(store.run)
            await until(lambda: store.is_settled and not any(store.path(root).exists() for root in store.entries))
            nursery.cancel_scope.cancel()

    def restart(self) -> None:
        if isinstance(self.store, BucketStore):
            trio.run(self._move_to_bucket, self.store)
        self._start()

    def _start(self) -> None:
        pinned = partial(find_pinned, self._state)
        open_store = BlobStore if self._bucket is None else partial(BucketStore, self._bucket, 0)
        self.store = open_store(self.folder, CAPACITY, CAPACITY // 2, pinned, partial(owes_states, self._state))
        self.store.now = lambda: self.time
        self.retention = Retention(self.store, cast(Ledger, self))
        self.store.policy = self.retention
        self.advance()

    def advance(self, seconds: float = 1) -> None:
        self.time += seconds
        self.head = self._make_unique()
        trio.run(self.retention.tidy)

    def _make_unique(self) -> bytes:
        return next(self._numbers).to_bytes(32, "big")

    def upload(self, account: bytes, content: bytes | int = STATE) -> bytes:
        self.time += 1
        if isinstance(content, int):
            content = self._make_unique().ljust(content, b"x")
        upload = self.store.begin(tensor_root(content), len(content), to_ss58(account), 0)
        upload.write(content)
        list(upload.verify())
        upload.finish()
        return upload.root

    def fetch(self, size: int = STATE) -> bytes:
        content = self._make_unique().ljust(size, b"x")
        upload = self.store.begin(tensor_root(content), size, CACHED, 0)
        upload.write(content)
        list(upload.verify())
        upload.finish()
        return upload.root

    def flood(self, account: bytes = CAROL) -> None:
        """Upload for no task, until everything that an unpaid upload may evict is gone."""
        for stranger in (account, self._make_unique()):
            with suppress(BlobQuotaExceeded):
                while True:
                    self.upload(stranger)

    def has(self, *roots: bytes) -> list[bool]:
        return [root in self.store.entries for root in roots]

    def charged(self, account: bytes) -> int:
        return self.store.charged(to_ss58(account))

    def _set(self, task_id: bytes, **changes: object) -> None:
        tasks.TASKS.put(self._state, task_id, replace(tasks.require_task(self._state, task_id), **changes))
        self.advance()

    def submit(self, submitter: bytes, *start: bytes, after: bytes = b"", **spec: object) -> bytes:
        task_id = self._make_unique()
        tasks.TASKS.put(self._state, task_id, self.market.record)
        tasks.STARTS.put(self._state, task_id, tuple(Item(root, STATE) for root in start))
        balances.HOLDS.put(self._state, (submitter, escrow_reason(task_id)), 1)
        if after:
            proofs.ORIGINS.put(self._state, task_id, (Origin(after, bytes(32), 1, 0),))
        changed_spec = replace(self.market.record.spec, **spec)
        self._set(task_id, submitter=submitter, spec=changed_spec, solver=b"", status="pooled")
        return task_id

    def begin(self, submitter: bytes, *start: bytes, after: bytes = b"", solver: bytes = SOLVER) -> bytes:
        task_id = self.submit(submitter, *start, after=after)
        self._set(task_id, solver=solver, status="training")
        return task_id

    def prove(self, task_id: bytes, frozen: bytes = b"", lazy: bytes = b"", is_encrypted: bool = False) -> Uploaded:
        solver = tasks.require_task(self._state, task_id).solver
        checkpoint = tensor_root(lazy) if lazy else self.upload(solver)
        omitted = (Elsewhere("w", "f32", (1,), frozen, frozen, STATE, 0, b""),) if frozen else ()
        listing = encode(Listing(omitted))
        file = build_file({LISTING: {"data_offsets": [0, len(listing)]}}, listing + task_id)
        final = self.upload(solver, file.ljust(STATE))
        states = tuple(StoredState(step, blob, blob, STATE) for step, blob in enumerate((checkpoint, final)))
        manifest = self.upload(solver, 200 if is_encrypted else encode(Manifest(task_id, states, "")))
        proof = proofs.PROOFS.get(self._state, self.market.task)
        assert proof is not None
        proofs.PROOFS.put(self._state, task_id, replace(proof, manifest=manifest))
        self._set(task_id, status="proved")
        return Uploaded(checkpoint, final, manifest)

    def end(self, task_id: bytes, status: str = "settled") -> None:
        submitter = tasks.require_task(self._state, task_id).submitter
        balances.HOLDS.delete(self._state, (submitter, escrow_reason(task_id)))
        tasks.STARTS.delete(self._state, task_id)
        self._set(task_id, status=status)

    def train(self, submitter: bytes, *start: bytes, after: bytes = b"") -> tuple[bytes, Uploaded]:
        task_id = self.begin(submitter, *start, after=after)
        uploaded = self.prove(task_id)
        self.end(task_id)
        return task_id, uploaded


@pytest.fixture(scope="module")
def market() -> Market:
    return Market().to_proved()


@pytest.fixture
def site(tmp_path: Path, market: Market) -> Site:
    return Site(tmp_path, market)


@pytest.fixture(params=["disk", "bucket"])
def any_site(tmp_path: Path, market: Market, request: pytest.FixtureRequest) -> Site:
    bucket = Bucket(fsspec.filesystem("file", auto_mkdir=True), str(tmp_path / "bucket"))
    return Site(tmp_path / "disk", market, bucket if request.param == "bucket" else None)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_run_larger_than_the_node_leaves_its_last_models(site: Site, is_encrypted: bool, restarts: bool) -> None:
    task_id = b""
    parts = []
    for _ in range(6):
        task_id = site.begin(ALICE, site.upload(ALICE), after=task_id)
        parts.append(site.prove(task_id, is_encrypted=is_encrypted))
        if restarts:
            site.restart()
        assert site.charged(ALICE) == STATE
        assert site.charged(SOLVER) // STATE == 2
        site.end(task_id)
        assert site.charged(ALICE) == site.charged(SOLVER) == 0
    kept = 2 if is_encrypted else 4  # without a manifest to read, its checkpoint passes for part of each model
    assert site.has(*(part.final for part in parts)) == [False] * (6 - kept) + [True] * kept
    assert all(site.has(*(part.manifest for part in parts)))
    assert site.store.room() == CAPACITY


def test_an_open_task_keeps_its_own_blobs_however_old_but_not_its_solvers_others(site: Site) -> None:
    _, finished = site.train(ALICE)
    start = site.upload(ALICE)
    task_id = site.begin(ALICE, start)
    early = site.upload(SOLVER)
    site.advance(10 * RECENT_SECONDS)
    other_id = site.begin(BOB, site.upload(BOB, 5 * STATE))
    site.upload(SOLVER, 3 * STATE)
    assert site.has(start, early, finished.final) == [True, True, False]
    with pytest.raises(BlobQuotaExceeded, match="no room"):
        site.upload(SOLVER)
    site.end(task_id, "failed")
    site.end(other_id, "failed")
    assert site.charged(SOLVER) == 0


def test_an_upload_waits_an_hour_for_its_task_also_across_a_restart(site: Site) -> None:
    site.upload(ALICE, 5 * STATE)
    site.upload(BOB, 5 * STATE)
    site.restart()
    with pytest.raises(BlobQuotaExceeded, match="recent uploads take 50000"):
        site.upload(ALICE)
    with pytest.raises(BlobQuotaExceeded, match="no room"):
        site.upload(CAROL)
    site.advance(RECENT_SECONDS)
    assert site.store.room() == CAPACITY


@pytest.mark.parametrize("key", [SOLVER, CAROL], ids=["own key", "proxy"])
def test_a_demanded_state_is_exempt_from_the_quota(site: Site, key: bytes) -> None:
    caps.PROXIES.put(site.state(), SOLVER, (caps.Proxy(CAROL, caps.WORKER, cap=1, lost=0),))
    with pytest.raises(BlobQuotaExceeded):
        site.upload(key, 6 * STATE)
    BACKLOG.put(site.state(), SOLVER, 1)
    with pytest.raises(BlobQuotaExceeded):
        site.upload(BOB, 6 * STATE)
    assert site.has(site.upload(key, 6 * STATE)) == [True]


def test_a_result_evicts_unpaid_uploads_that_filled_the_node_during_its_training(site: Site) -> None:
    start = site.upload(ALICE)
    task_id = site.begin(ALICE, start)
    older = site.upload(BOB, 5 * STATE)
    newer = site.upload(CAROL, 4 * STATE)
    assert site.store.room() == 0, "no new task is accepted at their expense"
    with pytest.raises(BlobQuotaExceeded, match="no room"):
        site.upload(ALICE)
    final = site.prove(task_id).final
    assert site.has(start, older, newer, final) == [True, False, True, True]


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_result_evicts_its_solvers_unread_checkpoint_from_a_full_quota(site: Site, is_encrypted: bool) -> None:
    content = bytes(3 * STATE)
    earlier = site.prove(site.begin(ALICE, site.upload(ALICE)), lazy=content, is_encrypted=is_encrypted)
    task_id = site.begin(BOB)
    site.store.wanted.note(earlier.checkpoint)
    site.upload(SOLVER, content)
    site.advance()
    site.upload(SOLVER, STATE // 2)
    site.store.wanted.note(tensor_root(bytes(STATE)))
    with pytest.raises(BlobQuotaExceeded):  # requests do not displace each other
        site.upload(SOLVER, bytes(STATE))
    assert site.has(earlier.checkpoint) == [True]
    final = site.prove(task_id).final
    assert site.has(earlier.checkpoint, earlier.final, final) == [False, True, True]


def test_a_demanded_state_evicts_its_solvers_unread_checkpoint_only_from_a_full_node(site: Site) -> None:
    content = bytes(6 * STATE)
    checkpoint, final, _ = site.prove(site.begin(ALICE, site.upload(ALICE)), lazy=content)
    BACKLOG.put(site.state(), SOLVER, 1)
    site.store.wanted.note(checkpoint)
    site.upload(SOLVER, content)
    first_tensor = site.upload(SOLVER)
    assert site.has(checkpoint) == [True]
    second_tensor = site.upload(SOLVER)
    assert site.has(checkpoint, final, first_tensor, second_tensor) == [False, True, True, True]


def test_the_uploaders_finished_work_goes_first(site: Site) -> None:
    older = site.upload(BOB, 4 * STATE)
    own = site.upload(ALICE, 4 * STATE)
    site.end(site.begin(BOB, older), "failed")
    site.end(site.begin(ALICE, own), "failed")
    site.upload(ALICE, 4 * STATE)
    assert site.has(older, own) == [True, False]


def test_only_paid_work_evicts_another_accounts_model_or_its_frozen_weights(site: Site) -> None:
    frozen = site.upload(ALICE)
    trained = site.upload(ALICE)
    task_id = site.begin(ALICE, frozen, trained)
    model = site.prove(task_id, frozen).final
    site.end(task_id)
    site.store.adopt(model, to_ss58(CAROL))  # offering it does not make it hers
    site.advance(RECENT_SECONDS)
    site.upload(BOB, 5 * STATE)
    for stranger in (CAROL, SOLVER):
        with pytest.raises(BlobQuotaExceeded):
            site.upload(stranger, 3 * STATE)
    with pytest.raises(BlobTooLarge):
        site.store.begin_fetch(bytes(32), 3 * STATE)
    site.store.end_fetch(site.store.begin_fetch(bytes(32), 2 * STATE), is_synced=False)
    assert site.has(model, frozen, trained) == [True, True, False]
    site.begin(BOB)
    site.upload(SOLVER, 5 * STATE)
    assert site.has(model, frozen) == [False, False]


def test_models_leave_a_new_submitter_its_quota(site: Site) -> None:
    models = [site.train(ALICE)[1].final for _ in range(7)]
    site.upload(BOB, 5 * STATE)
    assert site.has(*models) == [False] * 3 + [True] * 4


def test_a_model_is_superseded_only_by_its_submitters_settled_continuation(site: Site) -> None:
    older = [site.train(CAROL)[1].final for _ in range(2)]
    base, uploaded = site.train(ALICE)
    site.train(BOB, after=base)
    site.end(site.begin(ALICE, after=base), "failed")
    site.train(CAROL)
    assert site.has(*older, uploaded.final) == [False, True, True]
    site.train(ALICE, after=base)
    assert site.has(*older, uploaded.final) == [False, True, False]


def test_a_continued_model_stays_while_all_models_fit_into_half_of_the_node(site: Site) -> None:
    samples = site.upload(ALICE)
    base, uploaded = site.train(ALICE, samples)
    site.train(ALICE, after=base)
    site.advance(AWAITED_SECONDS)
    site.restart()
    site.begin(BOB)
    site.flood(ALICE)
    assert site.has(samples, uploaded.final) == [False, True]


def test_a_blob_that_is_offered_for_the_next_task_outlasts_the_one_before(site: Site) -> None:
    start = site.upload(ALICE)
    task_id = site.begin(ALICE, start)
    site.store.adopt(start, to_ss58(ALICE))
    site.end(task_id, "failed")
    assert site.store.covered([start]) == STATE


def test_a_third_partys_task_neither_charges_nor_releases_an_upload(site: Site) -> None:
    _, uploaded = site.train(ALICE, finished := site.upload(ALICE))
    waiting = site.upload(ALICE)
    task_id = site.begin(BOB, finished, waiting, uploaded.final)
    assert site.charged(ALICE) == STATE
    site.end(task_id, "failed")
    assert site.charged(ALICE) == STATE


def test_an_upload_waits_for_each_account_that_offered_it(any_site: Site) -> None:
    site = any_site
    start = site.upload(ALICE)
    task_id = site.begin(ALICE, start)
    site.advance(RECENT_SECONDS)
    site.store.adopt(start, to_ss58(BOB))
    assert (site.charged(ALICE), site.charged(BOB)) == (STATE, 0)
    site.end(task_id, "failed")
    site.restart()
    site.flood()
    assert (site.has(start), site.charged(ALICE), site.charged(BOB)) == ([True], 0, STATE)
    site.advance(RECENT_SECONDS)
    assert (site.charged(BOB), site.store.room()) == (0, CAPACITY)


def test_a_stranger_that_offers_an_upload_and_ends_its_task_does_not_release_it(site: Site) -> None:
    start = site.upload(ALICE)
    site.store.adopt(start, to_ss58(BOB))
    site.end(site.submit(BOB, start), "cancelled")
    site.flood()
    assert (site.has(start), site.charged(ALICE)) == ([True], STATE)


def test_offers_beyond_the_quota_cannot_be_renewed(site: Site) -> None:
    roots = [site.upload(account, 4 * STATE) for account in (ALICE, BOB)]
    site.advance(RECENT_SECONDS / 2)
    for _ in range(2):
        for root in roots:
            site.store.adopt(root, to_ss58(CAROL))
        site.advance(RECENT_SECONDS * 0.6)
    assert site.store.room() == CAPACITY


def test_a_task_keeps_a_start_that_another_uploaded_first_and_so_does_its_model(any_site: Site) -> None:
    site = any_site
    start = site.upload(ALICE)
    first = site.begin(ALICE, start)
    site.store.adopt(start, to_ss58(BOB))
    second = site.submit(BOB, start)
    site.end(first, "failed")
    site.advance(RECENT_SECONDS)
    site.restart()
    site.flood()
    assert (site.has(start), site.charged(BOB)) == ([True], STATE)

    proof = proofs.PROOFS.get(site.state(), site.market.task)
    proofs.PROOFS.put(site.state(), second, proof)  # its solver uses another node, and may omit all of the start
    site.end(second)
    site.advance(RECENT_SECONDS)
    site.flood()
    assert site.has(start) == [True]


@pytest.mark.parametrize("kind", ["start", "encrypted start", "pack", "data_blob", "scalars_blob"])
@pytest.mark.parametrize("is_copy", [False, True])
def test_an_open_task_keeps_what_its_submitter_never_offered(site: Site, kind: str, is_copy: bool) -> None:
    root = site.fetch() if is_copy else site.upload(ALICE)
    task_id = site.submit(BOB, *[root] * (kind == "start"), **({kind: root} if kind.endswith("_blob") else {}))
    if kind in ("encrypted start", "pack"):
        start = (Item(bytes(32), 1),) * (kind == "pack") + (Item(root, STATE),)
        groups.READERS.put(site.state(), task_id, groups.Readers(BOB, "", (), start, ()))
    site.advance(RECENT_SECONDS)
    site.restart()
    site.begin(CAROL)
    site.flood()
    assert site.has(root) == [True]
    site.end(task_id, "cancelled")
    site.flood()
    assert site.has(root) == [False]


def test_a_worker_can_fetch_a_start_that_is_larger_than_its_node(site: Site) -> None:
    first = site.fetch(6 * STATE)
    site.submit(BOB, first)
    unneeded = site.fetch(4 * STATE)
    site.fetch(4 * STATE)
    assert site.has(first, unneeded) == [True, False]
    assert site.has(site.fetch(6 * STATE), first) == [True, False]


def test_an_open_task_keeps_its_tokenizer_files(site: Site, market: Market) -> None:
    files = site.upload(ALICE)
    model_format = ModelFormat("", companions={"vocab.txt": "0" * 64}, companions_blob=files.hex())
    program = tasks.PROGRAMS.get(site.state(), market.record.spec.program)
    tasks.PROGRAMS.put(site.state(), b"i" * 32, with_format(program, model_format))
    site.submit(ALICE, init_program=b"i" * 32)
    site.advance(RECENT_SECONDS)
    site.flood()
    assert site.has(files) == [True]


@pytest.mark.parametrize("has_start", [False, True])
def test_an_open_task_keeps_the_model_that_it_continues_unless_the_node_has_its_start(
    site: Site, has_start: bool
) -> None:
    base, uploaded = site.train(ALICE)
    site.submit(BOB, site.upload(BOB, 1) if has_start else bytes(32), after=base)
    site.begin(CAROL)
    site.flood()
    site.flood(SOLVER)
    assert site.has(uploaded.final) == [not has_start]


def test_a_delivered_state_releases_no_submitters_upload_of_the_same_tensor(site: Site) -> None:
    shared = site.upload(ALICE)
    site.prove(site.begin(BOB))
    before = site.charged(SOLVER)
    own = site.upload(SOLVER)
    site.store.adopt(shared, to_ss58(SOLVER))
    name = bytes(32)
    blobs.PLACEMENTS.put(site.state(), name, blobs.Placement(SOLVER, blobs.PLACED, 1, 0, 0, (), 0, 0, 0))
    blobs.FALLBACKS.put(site.state(), name, blobs.storage.Fallback((), ()))
    blobs.ITEMS.put(site.state(), name, (Item(shared, STATE), Item(own, STATE)))
    site.advance()
    assert (site.charged(ALICE), site.charged(SOLVER)) == (STATE, before)


@pytest.mark.parametrize("claim", ["checkpoint", "start", "samples"])
@pytest.mark.parametrize("solver", [SOLVER, OTHER_SOLVER], ids=["same solver", "other solver"])
@pytest.mark.parametrize("has_settled", [False, True])
def test_no_other_task_frees_a_private_model(site: Site, has_settled: bool, solver: bytes, claim: str) -> None:
    site.upload(BOB, 100)
    other = site.begin(BOB, solver=solver) if claim == "checkpoint" else b""
    private = site.begin(ALICE, site.upload(ALICE, 100))
    model = site.prove(private, lazy=b"checkpoint", is_encrypted=True).final
    if has_settled:
        site.end(private)
    site.store.adopt(model, to_ss58(solver if claim == "checkpoint" else BOB))
    if claim == "checkpoint":
        site.prove(other, lazy=site.store.path(model).read_bytes())
    else:
        other = site.begin(BOB, model, solver=solver) if claim == "start" else site.submit(BOB, data_blob=model)
    if not has_settled:
        site.end(private)
    site.end(other, "failed")
    site.advance(AWAITED_SECONDS)
    site.flood(BOB)
    assert site.has(model) == [True]


def test_a_strangers_manifest_does_not_make_a_checkpoint_of_an_upload_that_no_task_explains(site: Site) -> None:
    content = bytes(STATE)
    model = site.upload(SOLVER, content)  # as a private model that a release without a catalog stored
    site.advance(RECENT_SECONDS)
    site.store.adopt(model, to_ss58(OTHER_SOLVER))
    other = site.begin(BOB, solver=OTHER_SOLVER)
    site.prove(other, lazy=content)
    site.end(other, "failed")
    site.advance(AWAITED_SECONDS)
    assert site.has(model) == [True]


def test_a_public_proofs_checkpoint_is_no_part_of_the_private_model_that_its_solver_is_training(site: Site) -> None:
    private = site.begin(ALICE, site.upload(ALICE, 100))
    _, public = site.train(BOB)
    model = site.prove(private, lazy=b"checkpoint", is_encrypted=True).final
    site.end(private)
    site.advance(AWAITED_SECONDS)
    assert site.has(public.checkpoint, public.final, model) == [False, True, True]


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_requested_checkpoint_counts_until_it_is_read(site: Site, is_encrypted: bool) -> None:
    content = bytes(STATE)
    task_id = site.begin(ALICE, site.upload(ALICE))
    checkpoint, final, _ = site.prove(task_id, lazy=content, is_encrypted=is_encrypted)
    site.store.wanted.note(checkpoint)
    site.upload(SOLVER, content)
    site.advance()
    assert site.charged(SOLVER) // STATE == 2

    async def download(root: bytes) -> None:
        assert [piece async for piece in site.store.pieces(root, 0, STATE)]

    trio.run(download, checkpoint)
    trio.run(download, final)
    assert site.charged(SOLVER) // STATE == 1
    site.advance(AWAITED_SECONDS)
    assert site.has(checkpoint, final) == [False, True]


def test_a_trainer_can_read_checkpoints_long_after_settlement_until_it_submits_again(site: Site) -> None:
    _, uploaded = site.train(ALICE)
    site.advance(10 * IDLE_SECONDS)
    assert site.has(uploaded.checkpoint) == [True]
    site.begin(ALICE)
    assert site.has(uploaded.checkpoint) == [False]


def test_a_task_is_open_until_its_end_is_finalized(site: Site, market: Market) -> None:
    site.finalized_state = market.state
    site.train(ALICE, site.upload(ALICE))
    assert site.charged(ALICE) == STATE
    site.finalized_state = site.state()
    site.advance()
    assert site.charged(ALICE) == 0


@pytest.mark.parametrize("is_torn", [False, True])
def test_a_store_without_its_catalog_finds_its_models_on_chain(site: Site, is_torn: bool) -> None:
    frozen = site.upload(ALICE)
    task_id = site.begin(ALICE, frozen)
    checkpoint, model, _ = site.prove(task_id, frozen)
    site.end(task_id)
    if is_torn:
        (site.folder / "tasks" / task_id.hex()).write_bytes(b"")
    else:
        shutil.rmtree(site.folder / "tasks")
    site.restart()
    site.upload(BOB, 5 * STATE)
    site.upload(CAROL, 2 * STATE)
    assert site.has(checkpoint, model, frozen) == [False, True, True]


def test_a_store_that_follows_its_disk_is_limited_only_by_that(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        shutil, "disk_usage", lambda _: SimpleNamespace(total=4 * CAPACITY, free=4 * CAPACITY - site.store.used() - 1)
    )
    site.store.follows_disk = True
    start = site.upload(ALICE, 2 * CAPACITY)
    with pytest.raises(BlobQuotaExceeded, match="free space on the node's disk"):
        site.upload(ALICE, CAPACITY)
    _, uploaded = site.train(ALICE, start)
    assert site.has(start, uploaded.final) == [False, True]


@pytest.mark.parametrize("offsets", [None, [], [-99, 5], [5, 0], [0, 10**30], ["a", {}], [0, float("inf")]])
def test_a_malformed_file_names_no_blobs(site: Site, offsets: object) -> None:
    root = site.upload(SOLVER, build_file({LISTING: {"data_offsets": offsets}}, bytes(20)))
    assert trio.run(read_omitted, site.store, root) == set()
    assert trio.run(read_manifests, site.store, root) == {}


def test_no_damage_to_a_manifest_or_state_file_makes_its_reader_raise(site: Site) -> None:
    frozen = site.upload(ALICE)
    _, final, manifest = site.prove(site.begin(ALICE, frozen), frozen)
    originals = [site.store.path(root).read_bytes().rstrip() for root in (final, manifest)]
    generator = random.Random(0)
    content = bytearray()

    async def pieces(root: bytes, start: int, end: int) -> AsyncIterator[bytes]:
        assert 0 <= start < end <= len(content)
        yield bytes(content[start:end])

    store = cast(BlobStore, SimpleNamespace(size=lambda root: len(content), pieces=pieces))

    async def read_damaged() -> set[tuple[int, int]]:
        outcomes = set()
        for _ in range(2000):
            content[:] = generator.choice(originals)
            for _ in range(generator.randint(1, 3)):
                start = generator.randrange(len(content))
                content[start : start + generator.randrange(3)] = generator.randbytes(generator.randrange(3))
            outcomes.add((len(await read_omitted(store, final)), len(await read_manifests(store, manifest))))
        return outcomes

    assert trio.run(read_damaged) == {(0, 0), (1, 0), (0, 1)}
