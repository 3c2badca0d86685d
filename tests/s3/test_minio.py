"""``solvent dev --blob-store`` against a real MinIO on loopback, which stops, hangs and comes back."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from random import Random

import fsspec
import httpx
import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client
from solvent.runtime.crypto import derive_seed
from tests.support.node import dev_process
from tests.support.waiting import until

MINIO = shutil.which("minio")
USER, PASSWORD = "solvent", "not-a-secret"
ALICE = derive_seed("//Alice")
pytestmark = [pytest.mark.story, pytest.mark.skipif(not MINIO, reason="needs minio; make test-s3 installs it")]


class Minio:
    """The server's process. Mutable."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.address = folder, f"127.0.0.1:{reserve_port()}"
        self.url = f"http://{self.address}"
        self.start()

    def start(self) -> None:
        settings = {"ROOT_USER": USER, "ROOT_PASSWORD": PASSWORD, "UPDATE": "off", "BROWSER": "off"}
        self.process = subprocess.Popen(
            [str(MINIO), "server", "--quiet", "--address", self.address, str(self.folder / "data")],
            env={"HOME": str(self.folder), "PATH": os.defpath} | {f"MINIO_{k}": v for k, v in settings.items()},
        )
        until(lambda: httpx.get(f"{self.url}/minio/health/cluster").is_success)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@pytest.fixture
def minio(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Minio]:
    """A server with the bucket ``blobs``, and an environment with no other credentials or endpoints than its own."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "FSSPEC_"))]:
        monkeypatch.delenv(name)
    settings = {"ACCESS_KEY_ID": USER, "SECRET_ACCESS_KEY": PASSWORD, "EC2_METADATA_DISABLED": "true"}
    for name, value in (settings | {"CONFIG_FILE": os.devnull, "SHARED_CREDENTIALS_FILE": os.devnull}).items():
        monkeypatch.setenv(f"AWS_{name}", value)
    server = Minio(tmp_path / "minio")
    try:
        fsspec.filesystem("s3", endpoint_url=server.url, skip_instance_cache=True).mkdir("blobs")
        yield server
    finally:
        server.kill()


def test_a_node_keeps_its_blobs_in_s3_through_outages_and_the_loss_of_its_disk(minio: Minio, tmp_path: Path) -> None:
    store = ("--blob-store", "s3://blobs/node-1", "--s3-endpoint", minio.url, "--blob-cache", "1KiB")
    options = ("--quiet", "--no-prometheus", "--block-time", "0.1", "--base-path", str(tmp_path / "node"), *store)
    large, small = Random(1).randbytes(40_000_000), Random(2).randbytes(300_000)

    def is_on_disk(root: bytes) -> bool:
        return any((tmp_path / "node" / "blobs").glob(f"??/{root.hex()}"))

    with dev_process(*options) as (_, url), Client(url) as client:
        first = client.put_blob(large, ALICE)
        until(lambda: not is_on_disk(first))
        assert client.get_blob(first) == large
        part = httpx.get(f"{url}/blobs/{first.hex()}", headers={"Range": "bytes=5000000-5000099"})
        assert part.content == large[5_000_000:5_000_100]

        minio.process.send_signal(signal.SIGSTOP)
        with closing(HTTPConnection(url.removeprefix("http://"))) as waiting:
            waiting.request("GET", f"/blobs/{first.hex()}")  # waits for the bucket, while all else goes on
            second, height = client.put_blob(small, ALICE), client.head().number
            until(lambda: client.head().number >= height + 5)
            assert client.get_blob(second) == small
        minio.kill()
        until(lambda: httpx.head(f"{url}/blobs/{first.hex()}").status_code == 504)
        assert is_on_disk(second)

    with dev_process(*options) as (_, url), Client(url) as client:
        assert client.get_blob(second) == small
        minio.start()
        until(lambda: not is_on_disk(second))
        assert (client.get_blob(first), client.get_blob(second)) == (large, small)

    shutil.rmtree(tmp_path / "node" / "blobs")
    with dev_process(*options) as (_, url), Client(url) as client:
        until(lambda: all(httpx.head(f"{url}/blobs/{root.hex()}").is_success for root in (first, second)))
        assert (client.get_blob(first), client.get_blob(second)) == (large, small)
