"""An offer reads each storage item once, and the next offer reads it again."""

from collections.abc import Iterator
from unittest import mock

import pytest

from solvent.client import Client
from solvent.ml.submitter.matching.worker_snapshot import WorkerSnapshot, build_state
from solvent.ml.submitter.pricing.cached_reads import with_cached_reads
from solvent.runtime.codec import encode
from solvent.runtime.pallets import system, workers


@pytest.fixture
def client() -> Iterator[Client]:
    with mock.patch("solvent.client.Transport"), Client() as unconnected:
        yield unconnected


def test_the_cache_shares_every_part_of_its_client(client: Client) -> None:
    cached = with_cached_reads(client)
    assert [name for name, part in vars(client).items() if getattr(cached, name) is not part] == []


def test_each_item_is_read_once_per_offer(client: Client) -> None:
    with (
        mock.patch.object(Client, "read", side_effect=lambda _, key, at: key) as read,
        mock.patch.object(Client, "items", side_effect=lambda *_: iter([("key", "value")])) as items,
    ):
        for offers in (1, 2):
            cached = with_cached_reads(client)
            assert with_cached_reads(cached) is cached
            for role in 2 * [workers.SOLVER, workers.VERIFIER]:
                assert cached.read(workers.ROSTER, role) == role
                assert dict(cached.items(workers.WORKERS)) == {"key": "value"}
            assert (read.call_count, items.call_count) == (2 * offers, offers)


def test_an_item_is_read_both_decoded_and_as_bytes(client: Client) -> None:
    cached = with_cached_reads(client)
    with mock.patch.object(Client, "call", return_value="0x" + encode(7).hex()):
        assert cached.read(system.NUMBER) == 7
        assert system.NUMBER.get(build_state(cached, WorkerSnapshot((), b""))) == 7
