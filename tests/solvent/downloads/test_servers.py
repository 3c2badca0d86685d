"""Bytes by URL from servers that people run: nginx, SeaweedFS (S3) and Kubo (IPFS), where this machine has them."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import httpx
import pytest

from solvent.cli.ports import reserve_port
from solvent.downloads import remote
from solvent.downloads.remote import fetch_url
from solvent.downloads.url_policy import Reach
from solvent.errors import FetchFailed

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]
DATA = bytes(range(256)) * 4000
LIMIT = len(DATA)
NGINX = """
daemon off;
user {user} {group};
pid {folder}/pid;
error_log stderr;
events {{}}
http {{
  access_log off;
  keepalive_timeout 0;  # the relay of `cutting` waits until the server closes
  client_body_temp_path {folder}/a; proxy_temp_path {folder}/b; fastcgi_temp_path {folder}/c;
  uwsgi_temp_path {folder}/d; scgi_temp_path {folder}/e;
  limit_req_zone $server_port zone=each:1m rate=30r/m;
  limit_req_status 429;
  server {{
    listen 127.0.0.1:{port};
    root {folder}/files;
    add_header Retry-After 2 always;
    location /busy/ {{ alias {folder}/files/; limit_req zone=each; }}
    location /closed/ {{ return 503; }}
    location /moved/ {{ return 307 /data; }}
  }}
}}
"""


def need(program: str) -> str:
    found = shutil.which(program)
    if found is None:
        pytest.skip(f"no {program} on this machine")
    return found


@contextmanager
def running(command: list[str], url: str, **settings: str) -> Iterator[None]:
    """A server as a process of its own, from when it answers at ``url``."""
    log = subprocess.DEVNULL
    with subprocess.Popen(command, env={**os.environ, **settings}, stdout=log, stderr=log) as server:
        try:
            deadline = time.monotonic() + 60
            while True:
                with suppress(httpx.TransportError):
                    httpx.get(url)
                    break
                assert server.poll() is None, f"{command[0]} ended by itself"
                assert time.monotonic() < deadline, f"{command[0]} does not answer"
                time.sleep(0.1)
            yield
        finally:
            server.terminate()


@contextmanager
def cutting(port: int, after: int, then: Callable[[], None] = lambda: None) -> Iterator[str]:
    """The server at ``port`` behind a bad line: the first connection ends after so many bytes, whereupon something
    happens. Yields its address."""

    def relay(line: socket.socket, most: int) -> None:
        with closing(line), socket.create_connection(("127.0.0.1", port)) as server:
            server.sendall(line.recv(65536))
            while most > 0 and (piece := server.recv(min(most, 65536))):
                line.sendall(piece)
                most -= len(piece)

    def serve() -> None:
        with suppress(OSError):
            relay(listener.accept()[0], after)
            then()
            while True:
                relay(listener.accept()[0], 2**40)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}/"
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


@pytest.fixture(scope="module")
def nginx(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, Path]]:
    """Its port, and the file behind /data."""
    program, folder, port = need("nginx"), tmp_path_factory.mktemp("nginx"), reserve_port()
    (folder / "files").mkdir()
    (folder / "files" / "data").write_bytes(DATA)
    (folder / "nginx.conf").write_text(
        NGINX.format(folder=folder, port=port, user=folder.owner(), group=folder.group())
    )
    with running([program, "-p", str(folder), "-c", str(folder / "nginx.conf")], f"http://127.0.0.1:{port}/"):
        yield port, folder / "files" / "data"


def test_nginx_serves_a_file_redirects_and_asks_for_a_retry(
    nginx: tuple[int, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    port, _ = nginx
    monkeypatch.setattr(remote, "MAX_RESUMES", 2)
    site = f"http://127.0.0.1:{port}/"
    reach = Reach(allowed=(site,))
    assert fetch_url(site + "moved/data", LIMIT, reach) == DATA
    began = time.monotonic()
    for _ in range(2):
        assert fetch_url(site + "busy/data", LIMIT, reach) == DATA
    assert time.monotonic() - began >= 2, "the second was turned away with 429, and came back when it was asked to"
    with pytest.raises(FetchFailed, match="retry after 2 seconds"):
        fetch_url(site + "closed/data", LIMIT, reach)


def test_nginx_resumes_a_transfer_unless_the_file_has_changed(nginx: tuple[int, Path]) -> None:
    port, file = nginx
    with cutting(port, LIMIT // 2) as site:
        assert fetch_url(site + "data", LIMIT, Reach(allowed=(site,))) == DATA
    other = DATA[::-1]

    def change() -> None:
        # nginx makes its ETag of the size and the modification time in seconds.
        later = file.stat().st_mtime + 10
        file.write_bytes(other)
        os.utime(file, (later, later))

    with cutting(port, LIMIT // 2, change) as site:
        assert fetch_url(site + "data", LIMIT, Reach(allowed=(site,))) == other
    file.write_bytes(DATA)


def test_an_s3_server_serves_objects_and_no_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("s3fs")
    program, ports = need("weed"), [reserve_port() for _ in range(8)]
    names = ("master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc")
    options = [f"-{name}={port}" for name, port in zip((*names, "s3.port", "s3.port.grpc"), ports, strict=True)]
    command = [program, "server", f"-dir={tmp_path}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", *options]
    everybody = {"identities": [{"name": "anonymous", "actions": ["Admin", "Read", "List", "Write"]}]}
    (tmp_path / "everybody.json").write_text(json.dumps(everybody))
    command += ["-master.telemetry=false", "-s3.port.iceberg=0"]  # that catalog would take a fixed port
    command.append(f"-s3.config={tmp_path / 'everybody.json'}")
    url = f"http://127.0.0.1:{ports[6]}"
    monkeypatch.setattr(remote, "S3_PIECE_BYTES", 300_000)
    reach = Reach(s3_endpoint=url)
    with running(command, url, HOME=str(tmp_path)), httpx.Client(base_url=url, timeout=30) as client:
        for path, body in (("solvent", b""), ("empty", b""), ("solvent/data", DATA), ("solvent/nothing", b"")):
            while client.put(f"/{path}", content=body).status_code >= 500:
                time.sleep(0.5)  # the volumes are not ready yet
        for number in range(1100):
            client.put(f"/solvent/many/{number}", content=b"x").raise_for_status()
        assert fetch_url("s3://solvent/data", LIMIT, reach) == DATA
        assert fetch_url("s3://solvent/nothing", LIMIT, reach) == b""
        with pytest.raises(FetchFailed, match="is a folder"):
            fetch_url("s3://solvent/many", LIMIT, reach)
        for missing in ("solvent/other", "empty/data", "unknown/data"):
            with pytest.raises(FetchFailed):
                fetch_url(f"s3://{missing}", LIMIT, reach)


def test_an_ipfs_gateway_serves_files_by_whatever_name_it_is_asked(tmp_path: Path) -> None:
    program, port, other = need("ipfs"), reserve_port(), reserve_port()
    home = {"IPFS_PATH": str(tmp_path / "ipfs"), "IPFS_TELEMETRY": "off"}

    def ipfs(*arguments: str) -> str:
        done = subprocess.run([program, *arguments], env={**os.environ, **home}, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    ipfs("init", "--profile=test")
    ipfs("config", "Addresses.Gateway", f"/ip4/127.0.0.1/tcp/{port}")
    ipfs("config", "Addresses.API", f"/ip4/127.0.0.1/tcp/{other}")
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder" / "data").write_bytes(DATA)
    folder = ipfs("add", "--recursive", "--quieter", "--cid-version=1", str(tmp_path / "folder"))
    with running([program, "daemon", "--offline"], f"http://127.0.0.1:{port}/", **home):
        for host in ("127.0.0.1", "localhost"):
            reach = Reach(gateway=f"http://{host}:{port}")
            assert fetch_url(f"ipfs://{folder}/data", LIMIT, reach) == DATA
        with pytest.raises(FetchFailed):
            fetch_url(f"ipfs://{folder}/other", LIMIT, reach)
