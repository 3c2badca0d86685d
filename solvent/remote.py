"""Bytes by URL: what a task's URLs give, fetched under the rules of `solvent.reach`.

Files and S3 are read through fsspec. HTTP is not: fsspec's reader follows redirects and takes bodies whole, however
long they are, and both must be judged here.

A stranger's server may answer with anything: never, slowly, without end, with other bytes, with a redirect into this
machine's neighbourhood. So every hop is judged anew, by its text and again by the address that the socket is about to
connect to (a name may resolve to another address the second time); nothing is unpacked; size and time are bounded; no
cookie, proxy or password takes part. A transfer that breaks off goes on where it ended. What comes counts only if it
hashes to the blob that was asked for.
"""

from __future__ import annotations

import asyncio
import errno
import io
import re
import socket
import threading
import time
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import BinaryIO, TypeVar
from urllib.parse import urljoin

import aiohttp
import fsspec
import yarl

from solvent.blobs import root_of_file
from solvent.errors import FetchFailed, UrlRefused
from solvent.reach import Reach, Target, admit, is_public
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import SolventError

T = TypeVar("T")

S3_PIECE_BYTES = 8 * 1024 * 1024
"""What is read of a file or an object at a time."""
CONNECT_SECONDS, SILENCE_SECONDS = 10.0, 30.0
"""How long a server may take to answer, and to say the next thing."""
PATIENCE_SECONDS, LEAST_SPEED = 60.0, 128 * 1024
"""A fetch ends after so long and a second for each so many bytes asked for: a trickle must not hold up a worker."""
MOST_HOPS, MOST_RESUMES = 5, 20
REDIRECTS = (301, 302, 303, 307, 308)
BUSY = (429, 502, 503, 504)
"""Statuses of a server that will do better in a while."""


def fetch_blob(urls: Sequence[str], root: bytes, max_bytes: int, reach: Reach) -> bytes:
    """The bytes of a blob, from the first URL that has them. Raises `FetchFailed`, which says what each URL did."""

    def check(data: bytes) -> bytes:
        if tensor_root(data) != root:
            raise FetchFailed(f"they are not the blob {root.hex()}")
        return data

    return fetch_checked(urls, max_bytes, reach, check)


def fetch_checked(urls: Sequence[str], max_bytes: int, reach: Reach, check: Callable[[bytes], T]) -> T:
    """What ``check`` makes of the bytes of the first URL that gives the right ones; of others it raises `SolventError`.
    Raises `FetchFailed`, which says what each URL did."""

    def fetch(url: str) -> T:
        data = fetch_url(url, max_bytes, reach)
        try:
            return check(data)
        except SolventError as error:
            raise FetchFailed(f"{url} gave {len(data)} bytes: {error}") from error

    return _first_of(urls, fetch)


def save_blob(urls: Sequence[str], root: bytes, path: Path, max_bytes: int, reach: Reach) -> None:
    """Write a blob of any size to a file, from the first URL that has it. Raises `FetchFailed`, which says what each
    URL did."""

    def check(part: Path) -> None:
        if root_of_file(part) != root:
            raise FetchFailed(f"{part.stat().st_size} bytes that are not the blob {root.hex()}")

    _first_of(urls, lambda url: save_url(url, path, max_bytes, reach, check))


def _first_of(urls: Sequence[str], fetch: Callable[[str], T]) -> T:
    reasons = []
    for url in urls:
        try:
            return fetch(url)
        except (FetchFailed, UrlRefused) as error:
            reasons.append(str(error))
    raise FetchFailed(f"no URL gives what was asked for: {'; '.join(reasons) or 'none is known'}")


def fetch_url(url: str, max_bytes: int, reach: Reach) -> bytes:
    """What a URL gives, at most ``max_bytes``. Raises `UrlRefused` or `FetchFailed`."""
    received = io.BytesIO()
    _fetch(url, _Transfer(received, max_bytes), reach)
    return received.getvalue()


def save_url(
    url: str, path: Path, max_bytes: int, reach: Reach, check: Callable[[Path], None] = lambda _: None
) -> None:
    """Write what a URL gives to a file, which is there only if it is whole and passes the ``check``. Raises
    `UrlRefused` or `FetchFailed`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    part = path.with_name(f".{path.name}.{threading.get_native_id()}")
    try:
        with part.open("w+b") as file:
            _fetch(url, _Transfer(file, max_bytes), reach)
        try:
            check(part)
        except FetchFailed as error:
            raise FetchFailed(f"{url} gave {error}") from None
        part.replace(path)
    finally:
        part.unlink(missing_ok=True)


@dataclass
class _Transfer:
    """Bytes on their way into a file. Mutable."""

    sink: BinaryIO
    max_bytes: int
    version: str = ""
    """What tells the file that a server has begun to give from a later one of the same name (RFC 9110, `If-Range`)."""

    @property
    def size(self) -> int:
        return self.sink.tell()

    def take(self, url: str, piece: bytes) -> None:
        self.require_fit(url, self.size + len(piece))
        self.sink.write(piece)

    def require_fit(self, url: str, size: int) -> None:
        if size > self.max_bytes:
            raise FetchFailed(f"{url} has more than the {self.max_bytes} bytes that there can be")

    def start_over(self) -> None:
        self.sink.seek(0)
        self.sink.truncate()


def _fetch(url: str, transfer: _Transfer, reach: Reach) -> None:
    patience = PATIENCE_SECONDS + transfer.max_bytes / LEAST_SPEED

    async def fetch() -> None:
        target = admit(url, reach)
        async with asyncio.timeout(patience):
            if target.scheme == "http":
                await _fetch_http(target, transfer, reach)
            else:
                await (_fetch_s3 if target.scheme == "s3" else _fetch_file)(target, transfer, reach)

    try:
        _run(fetch())
    except TimeoutError:
        raise FetchFailed(
            f"{url} took more than {patience:.0f} seconds for at most {transfer.max_bytes} bytes"
        ) from None


def _run(fetching: Coroutine[None, None, None]) -> None:
    """Run a coroutine to its end. If this thread already runs an event loop, as in Jupyter, use another thread."""
    if not _is_in_event_loop():
        asyncio.run(fetching)
        return
    loop = asyncio.new_event_loop()
    task = loop.create_task(fetching)

    def run() -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.get_loop().run_until_complete(task)

    with ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(run).result()
        except KeyboardInterrupt:
            with suppress(RuntimeError):  # the loop has just closed
                loop.call_soon_threadsafe(task.cancel)
            raise


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


# --- files


async def _fetch_file(target: Target, transfer: _Transfer, _: Reach) -> None:
    url, files = f"file://{target.url}", fsspec.filesystem("file")
    try:
        if not files.isfile(target.url):
            raise FetchFailed(f"{url} is no file")
        with files.open(target.url, "rb") as file:
            while piece := file.read(S3_PIECE_BYTES):
                transfer.take(url, piece)
    except OSError as error:
        raise FetchFailed(f"{url}: {error.strerror}") from None


# --- S3


async def _fetch_s3(target: Target, transfer: _Transfer, reach: Reach) -> None:
    """An object of the owner's endpoint: without credentials, unless the owner has allowed the bucket."""
    try:
        from botocore.exceptions import BotoCoreError
    except ImportError:
        raise FetchFailed(f"s3://{target.url} takes the s3fs package: run `pip install s3fs`") from None
    url, limits = f"s3://{target.url}", {"connect_timeout": CONNECT_SECONDS, "read_timeout": SILENCE_SECONDS}
    files = fsspec.filesystem(
        "s3", asynchronous=True, skip_instance_cache=True, anon=not target.is_trusted,
        endpoint_url=reach.s3_endpoint or None, config_kwargs={**limits, "retries": {"max_attempts": 3}},
    )  # fmt: skip
    try:
        session = await files.set_session()
        try:
            found = await files._info(target.url)
            if found["type"] != "file":
                raise FetchFailed(f"{url} is a folder, and no object")
            size = int(found["size"])
            transfer.require_fit(url, size)
            while (start := transfer.size) < size:
                end = min(size, start + S3_PIECE_BYTES)
                piece = await files._cat_file(target.url, start=start, end=end)
                if len(piece) != end - start:
                    raise FetchFailed(f"{url} gave {len(piece)} bytes of a range")
                transfer.take(url, piece)
        finally:
            await session.close()
    except (OSError, BotoCoreError) as error:
        raise FetchFailed(f"{url}: {type(error).__name__}: {error}") from None


# --- HTTP


class _Busy(Exception):
    """The server asks to be left alone for so many seconds."""

    def __init__(self, seconds: float) -> None:
        super().__init__()
        self.seconds = seconds


async def _fetch_http(target: Target, transfer: _Transfer, reach: Reach) -> None:
    failures = 0
    while failures < MOST_RESUMES:
        before = transfer.size
        try:
            if await _follow(target, transfer, reach):
                return
            reason = f"it ends after {transfer.size} bytes of more"  # perhaps it gives the next ones when it is asked
        except _Busy as busy:
            seconds, failures = busy.seconds if busy.seconds >= 0 else 2.0**failures, failures + 1
            reason = f"it is busy, and asks to come back in {seconds:.0f} seconds"
            if seconds > PATIENCE_SECONDS:
                break
            await asyncio.sleep(seconds)
            continue
        except (aiohttp.ClientError, OSError) as error:
            reason, failures = f"{type(error).__name__}: {error}", failures + 1
        if transfer.size <= before:
            break  # nothing came this time: it will not get better
    raise FetchFailed(f"{target.url}: {reason}")


async def _follow(target: Target, transfer: _Transfer, reach: Reach) -> bool:
    """Go on with a transfer, through redirects, each judged like the first URL; whether it is complete."""
    for _ in range(MOST_HOPS):
        onward = await _receive(target, transfer)
        if isinstance(onward, bool):
            return onward
        target = admit(urljoin(target.url, onward), reach)
    raise FetchFailed(f"{target.url}: more than {MOST_HOPS} redirects")


async def _receive(target: Target, transfer: _Transfer) -> bool | str:
    """Take what a server gives from where the transfer stands. Returns whether that is all there is, or where the
    server redirects to instead."""
    headers = {"Accept-Encoding": "identity"}
    if transfer.size:
        headers |= {"Range": f"bytes={transfer.size}-"} | ({"If-Range": transfer.version} if transfer.version else {})
    url = yarl.URL(target.url, encoded=True)
    async with _open_session(target) as session, session.get(url, headers=headers, allow_redirects=False) as answer:
        if answer.status in REDIRECTS and "Location" in answer.headers:
            return answer.headers["Location"]
        size = _judge_answer(target.url, answer, transfer)
        async for piece in answer.content.iter_any():
            transfer.take(target.url, piece)
    return transfer.size >= size


def _judge_answer(url: str, answer: aiohttp.ClientResponse, transfer: _Transfer) -> int:
    """Check the head of an answer, and go back to the beginning if it does; returns the size of the whole file, or 0
    where nobody says it."""
    if answer.status in BUSY:
        raise _Busy(_read_delay(answer.headers.get("Retry-After", "")))
    if answer.headers.get("Content-Encoding", "identity") != "identity":
        raise FetchFailed(f"{url} answers packed, which was not asked for")
    size = answer.content_length or 0
    if answer.status == 206 and transfer.size:
        found = re.fullmatch(r"bytes (\d+)-\d+/(\d+|\*)", answer.headers.get("Content-Range", ""))
        if found is None or int(found[1]) != transfer.size:
            raise FetchFailed(f"{url} answers with another range than asked for")
        size = int(found[2]) if found[2] != "*" else transfer.size + size
    elif answer.status == 200:
        transfer.start_over()
        tag = answer.headers.get("ETag", "")
        transfer.version = tag if tag.startswith('"') else answer.headers.get("Last-Modified", "")
    else:
        raise FetchFailed(f"{url} answers with status {answer.status}")
    transfer.require_fit(url, size)
    return size


def _read_delay(value: str) -> float:
    """Seconds until a server wants to be asked again, from a number or a date; below 0 where it does not say."""
    if value.strip().isdecimal():
        return float(value)
    try:
        return max(0.0, parsedate_to_datetime(value).timestamp() - time.time())
    except ValueError:
        return -1.0


def _open_session(target: Target) -> aiohttp.ClientSession:
    """The session of one request. Unless the target is trusted, it connects to public addresses only."""

    def connect(address: aiohttp.AddrInfoType) -> socket.socket:
        family, kind, protocol, _, place = address
        if not target.is_trusted and not is_public(str(place[0])):
            raise PermissionError(errno.EACCES, f"{place[0]} is not public, so that only its owner can allow to ask it")
        return socket.socket(family, kind, protocol)

    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(socket_factory=connect, force_close=True),
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS, sock_read=SILENCE_SECONDS),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
    )
