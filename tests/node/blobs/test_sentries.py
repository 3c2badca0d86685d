"""A validator behind sentries gets the blobs that it must hold, and misses one only if a sentry searched for it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from solvent.node.blobs.errors import BlobError, BlobMissing, BlobTooLarge
from solvent.node.blobs.sentries import BlobRelay, Sentries
from solvent.runtime.commitments import tensor_root
from tests.node.blobs.sites import MIB, Liar, Site, content, sites
from tests.node.blobs.stores import put
from tests.p2p.conftest import connect

pytestmark = pytest.mark.trio

DATA = content(3)
ROOT = tensor_root(DATA)


@asynccontextmanager
async def behind_a_sentry(
    folder: Path, capacity: int = MIB, is_listed: bool = True, is_connected: bool = True
) -> AsyncIterator[tuple[Sentries, Site]]:
    """Yield a validator's view of its sentry, and a solver's node that only the sentry can reach."""
    async with sites("socket", folder) as start:
        validator = await start(1)
        sentry = await start(2, capacity)
        solver = await start(3)
        BlobRelay(sentry.host, sentry.exchange, [validator.host.id] if is_listed else [])
        await connect(validator.host, sentry.host)
        if is_connected:
            await connect(solver.host, sentry.host)
        yield Sentries(validator.host, validator.exchange), solver


async def test_a_blob_arrives_through_the_sentry(tmp_path: Path) -> None:
    async with behind_a_sentry(tmp_path) as (sentries, solver):
        put(solver.store, DATA)
        blob = await sentries.find(ROOT)
        assert b"".join([piece async for piece in blob.read(0, blob.size)]) == DATA


async def test_a_blob_is_missing_once_the_sentry_has_asked_for_it(tmp_path: Path) -> None:
    async with behind_a_sentry(tmp_path) as (sentries, solver):
        with pytest.raises(BlobMissing):
            await sentries.find(ROOT)
        assert solver.store.wanted.among([ROOT]) == [ROOT]


async def test_a_blob_that_stalls_is_missing_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("solvent.node.blobs.sentries.WAIT_SECONDS", 0.1)
    async with behind_a_sentry(tmp_path) as (sentries, solver):
        Liar(solver.host, DATA, lambda index, unit: None)
        with pytest.raises(BlobMissing):
            await sentries.find(ROOT)


@pytest.mark.parametrize("fault", ["is_listed", "is_connected"])
async def test_a_sentry_that_cannot_search_blames_no_solver(tmp_path: Path, fault: str) -> None:
    async with behind_a_sentry(tmp_path, **{fault: False}) as (sentries, solver):
        put(solver.store, DATA)
        with pytest.raises(BlobError, match="none could search for it") as caught:
            await sentries.find(ROOT)
        assert type(caught.value) is BlobError


async def test_a_sentry_without_space_reports_the_proven_size(tmp_path: Path) -> None:
    async with behind_a_sentry(tmp_path, capacity=1000) as (sentries, solver):
        put(solver.store, DATA)
        with pytest.raises(BlobTooLarge, match="a sentry has no room") as caught:
            await sentries.find(ROOT)
        assert caught.value.size == len(DATA)
