"""Download a task's data from untrusted URLs, under the policy of `solvent.downloads.url_policy`.

S3 objects are read through fsspec. HTTP is not, because fsspec follows redirects and reads bodies of any length, and
both must be checked here.

An untrusted server may stall, send endless or wrong bytes, or redirect into the local network. So every redirect is
checked twice: by its URL, and by the address that the socket is about to connect to (against DNS rebinding). Size and
time are bounded, nothing is decompressed, and no cookie, proxy or password is used. An interrupted transfer resumes. A
blob is accepted only if it matches its Merkle root.
"""

from __future__ import annotations

import asyncio
import errno
import io
import mmap
import os
import re
import socket
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, TypeVar
from urllib.parse import urljoin

from solvent.connection.blobs import root_of_file, seconds_left
from solvent.connection.tls import choose_tls_context
from solvent.downloads.url_policy import Reach, Target, admit_url, is_public
from solvent.errors import FetchFailed, UrlRefused
from solvent.machine.atomic_files import replacing
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    import aiohttp  # slow to import, like fsspec: each is loaded by the first URL that needs it

T = TypeVar("T")
Content = TypeVar("Content", bytes, memoryview)

S3_PIECE_BYTES = 8 * 1024 * 1024
"""Bytes read from a file or an S3 object at a time."""
CONNECT_SECONDS, SILENCE_SECONDS = 10.0, 30.0
"""The connect timeout and the read timeout."""
PATIENCE_SECONDS, MIN_SPEED = 60.0, 128 * 1024
"""A download times out after ``PATIENCE_SECONDS + max_bytes / LEAST_SPEED`` seconds, so it cannot stall a worker."""
MAX_REDIRECTS, MAX_RESUMES = 5, 20
MAX_PROBED_BYTES = 2**40
REDIRECTS = (301, 302, 303, 307, 308)
BUSY = (429, 502, 503, 504)
"""HTTP statuses after which a request is retried."""
RATE_WINDOW_SECONDS = 310.0
"""The longest that one download waits for a rate limit, in all. The Hugging Face Hub counts in five-minute windows."""
_DIRECT = getattr(os, "O_DIRECT", 0)  # macOS and Windows have none


class HttpError(FetchFailed):
    """A server answered with an error ``status``."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


def fetch_blob(urls: Sequence[str], root: bytes, max_bytes: int, reach: Reach) -> bytes:
    """Download a blob into memory from the first URL that serves it.

    :param urls: The URLs to try, in order.
    :param root: The blob's Merkle root, against which the bytes are verified.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :returns: The blob's bytes.
    :raises FetchFailed: No URL served the blob. The message gives the reason for each.
    """

    def check(data: bytes) -> bytes:
        if tensor_root(data) != root:
            raise FetchFailed(f"they do not match the blob {root.hex()}")
        return data

    return fetch_checked(urls, max_bytes, reach, check)


def fetch_checked(urls: Sequence[str], max_bytes: int, reach: Reach, check: Callable[[bytes], T]) -> T:
    """Download from the first URL whose bytes pass a check.

    :param urls: The URLs to try, in order.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :param check: Verifies and converts the bytes. If it raises `SolventError`, the next URL is tried.
    :returns: The result of ``check``.
    :raises FetchFailed: No URL passed. The message gives the reason for each.
    """
    return _first_checked(urls, lambda url: fetch_url(url, max_bytes, reach), check)


def read_checked(url: str, max_bytes: int, reach: Reach, check: Callable[[memoryview], T]) -> T:
    """Download and check a URL as `fetch_checked` does, but copy a local file only once, bypassing the page cache.

    :param url: An ``http``, ``https``, ``ipfs``, ``s3`` or ``file`` URL.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :param check: Verifies and converts a private, read-only copy of the content, or raises `SolventError`.
    :returns: The result of ``check``.
    :raises FetchFailed: The URL is not allowed, the download failed, or the content did not pass ``check``.
    """

    def read(url: str) -> memoryview:
        target = admit_url(url, reach)
        if target.scheme == "file":
            return _read_file(Path(target.url), max_bytes)
        received = io.BytesIO()
        _fetch_admitted(url, target, _Transfer(received, max_bytes), reach)
        return memoryview(received.getvalue())

    return _first_checked([url], read, check)


def save_blob(urls: Sequence[str], root: bytes, path: Path, max_bytes: int, reach: Reach) -> None:
    """Download a blob to a file from the first URL that serves it, without holding it in memory.

    :param urls: The URLs to try, in order.
    :param root: The blob's Merkle root, against which the bytes are verified.
    :param path: The file to write. It is created or replaced only once the blob is verified.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :raises FetchFailed: No URL served the blob. The message gives the reason for each.
    """

    def check(downloaded: Path) -> None:
        if root_of_file(downloaded) != root:
            raise FetchFailed(f"{downloaded.stat().st_size} bytes that do not match the blob {root.hex()}")

    _first_of(urls, lambda url: save_url(url, path, max_bytes, reach, check))


def save_checked(urls: Sequence[str], path: Path, max_bytes: int, reach: Reach, check: Callable[[Path], None]) -> None:
    """Download to a file from the first URL whose content passes a check, without holding it in memory.

    :param urls: The URLs to try, in order.
    :param path: The file to write.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :param check: Called with a temporary file. If it raises `SolventError`, the next URL is tried.
    :raises FetchFailed: No URL passed. The message gives the reason for each.
    """

    def check_download(downloaded: Path) -> None:
        try:
            check(downloaded)
        except SolventError as error:
            raise FetchFailed(f"{downloaded.stat().st_size} bytes: {error}") from error

    _first_of(urls, lambda url: save_url(url, path, max_bytes, reach, check_download))


def _first_checked(urls: Sequence[str], read: Callable[[str], Content], check: Callable[[Content], T]) -> T:
    def fetch(url: str) -> T:
        content = read(url)
        try:
            return check(content)
        except SolventError as error:
            raise FetchFailed(f"{url} gave {len(content)} bytes: {error}") from error

    return _first_of(urls, fetch)


def _first_of(urls: Sequence[str], fetch: Callable[[str], T]) -> T:
    reasons = []
    for url in urls:
        try:
            return fetch(url)
        except (FetchFailed, UrlRefused) as error:
            reasons.append(str(error))
    raise FetchFailed(f"the download failed from every URL: {'; '.join(reasons) or 'none is known'}")


def fetch_url(url: str, max_bytes: int, reach: Reach) -> bytes:
    """Download a URL into memory, without verifying the bytes.

    :param url: An ``http``, ``https``, ``ipfs``, ``s3`` or ``file`` URL.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :returns: The content.
    :raises UrlRefused: The policy does not allow the URL or a redirect.
    :raises FetchFailed: The download failed, timed out or exceeded ``max_bytes``, or the host's address is not public.
    """
    received = io.BytesIO()
    _fetch(url, _Transfer(received, max_bytes), reach)
    return received.getvalue()


def probe_url(url: str, reach: Reach) -> None:
    """Check that a URL can be downloaded, by starting the download and dropping it at its first bytes.

    :param url: An ``http``, ``https``, ``ipfs``, ``s3`` or ``file`` URL.
    :param reach: The URL policy.
    :raises UrlRefused: The policy does not allow the URL or a redirect.
    :raises FetchFailed: The download failed or timed out, or the host's address is not public.
    """
    with suppress(_Started):
        _fetch(url, _Probe(io.BytesIO(), MAX_PROBED_BYTES), reach)


def save_url(
    url: str, path: Path, max_bytes: int, reach: Reach, check: Callable[[Path], None] = lambda _: None
) -> None:
    """Download a URL to a file, without holding it in memory.

    :param url: An ``http``, ``https``, ``ipfs``, ``s3`` or ``file`` URL.
    :param path: The file to write. It is created or replaced only if the download is complete and passes ``check``.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :param check: Called with the temporary file. It raises `FetchFailed` to reject the content.
    :raises UrlRefused: The policy does not allow the URL or a redirect.
    :raises FetchFailed: The download failed, timed out, exceeded ``max_bytes`` or did not pass ``check``.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    with replacing(path) as temporary:
        with temporary.open("w+b") as file:
            _fetch(url, _Transfer(file, max_bytes), reach)
        try:
            check(temporary)
        except FetchFailed as error:
            raise FetchFailed(f"{url} gave {error}") from None


def stream_url(url: str, max_bytes: int, reach: Reach, take: Callable[[int, bytes], None]) -> int:
    """Download a URL piece by piece, without storing or verifying the bytes.

    :param url: An ``http``, ``https``, ``ipfs``, ``s3`` or ``file`` URL.
    :param max_bytes: The maximum size to accept.
    :param reach: The URL policy.
    :param take: Called with each piece's offset and bytes, in order. The offset returns to 0 if the server restarts.
    :returns: The size of the content.
    :raises UrlRefused: The policy does not allow the URL or a redirect.
    :raises FetchFailed: The download failed, timed out or exceeded ``max_bytes``, or the host's address is not public.
    """
    sink = _Forwarder(take)
    _fetch(url, _Transfer(sink, max_bytes), reach)
    return sink.tell()


class _Forwarder(io.BytesIO):
    """A file that stays empty: it hands on what is written, and only moves its position."""

    def __init__(self, take: Callable[[int, bytes], None]) -> None:
        super().__init__()
        self._take = take

    def write(self, piece: Any) -> int:
        self._take(self.tell(), piece)
        self.seek(len(piece), io.SEEK_CUR)
        return len(piece)


@dataclass
class _Transfer:
    """A download in progress. Mutable."""

    sink: BinaryIO
    max_bytes: int
    version: str = ""
    """The file's ETag or date, so that a resumed download detects a change (RFC 9110, `If-Range`)."""

    @property
    def size(self) -> int:
        return self.sink.tell()

    @property
    def patience(self) -> float:
        """The seconds after which it times out, not counting waits for a rate limit."""
        return PATIENCE_SECONDS + self.max_bytes / MIN_SPEED

    def take(self, url: str, piece: bytes) -> None:
        self.require_fit(url, self.size + len(piece))
        self.sink.write(piece)

    def require_fit(self, url: str, size: int) -> None:
        _require_fit(url, size, self.max_bytes)

    def start_over(self) -> None:
        self.sink.seek(0)
        self.sink.truncate()


def _require_fit(url: str, size: int, max_bytes: int) -> None:
    if size > max_bytes:
        raise FetchFailed(f"{url} is larger than the limit of {max_bytes} bytes")


class _Started(Exception):
    """The first bytes of a probed URL have arrived."""


class _Probe(_Transfer):
    """A download that ends at its first bytes."""

    @property
    def patience(self) -> float:
        return PATIENCE_SECONDS

    def take(self, url: str, piece: bytes) -> None:
        raise _Started


def _fetch(url: str, transfer: _Transfer, reach: Reach) -> None:
    _fetch_admitted(url, admit_url(url, reach), transfer, reach)


def _fetch_admitted(url: str, target: Target, transfer: _Transfer, reach: Reach) -> None:
    allowed = seconds_left()
    patience = min(transfer.patience, allowed)

    async def fetch() -> None:
        async with asyncio.timeout(patience) as timeout:
            if target.scheme == "http":
                await _fetch_http(target, transfer, reach, _Waits(timeout, allowed))
            else:
                await (_fetch_s3 if target.scheme == "s3" else _fetch_file)(target, transfer, reach)

    try:
        _run(fetch())
    except TimeoutError:
        raise FetchFailed(
            f"{url} timed out after {patience:.0f} seconds (the limit for {transfer.max_bytes} bytes)"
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


@contextmanager
def _reading_file(path: Path) -> Iterator[str]:
    """Yield the URL of a regular file. Raises `FetchFailed` for any other path, and in place of an ``OSError``."""
    url = f"file://{path}"
    try:
        if not path.is_file():
            raise FetchFailed(f"{url} is not a file")
        yield url
    except OSError as error:
        raise FetchFailed(f"{url}: {error.strerror}") from None


async def _fetch_file(target: Target, transfer: _Transfer, _: Reach) -> None:
    path = Path(target.url)
    with _reading_file(path) as url, path.open("rb") as file:
        while piece := file.read(S3_PIECE_BYTES):
            transfer.take(url, piece)


def _read_file(path: Path, max_bytes: int) -> memoryview:
    """Copy a file into memory. It is not mapped, because its owner could then change bytes that were verified."""
    with _reading_file(path) as url:
        size = path.stat().st_size
        _require_fit(url, size, max_bytes)
        # Direct I/O needs whole, aligned pages. These take memory only once bytes are read into them.
        pages = size // mmap.PAGESIZE + 1
        buffer = memoryview(mmap.mmap(-1, pages * mmap.PAGESIZE, access=mmap.ACCESS_COPY))
        try:
            count = _read_into(buffer, path, size, _DIRECT)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            count = _read_into(buffer, path, size, 0)  # the file system refuses direct I/O
        if count != size or path.stat().st_size != size:
            raise FetchFailed(f"{url} changed its size while it was read")
        return buffer[:size].toreadonly()


def _read_into(buffer: memoryview, path: Path, size: int, flags: int) -> int:
    """Read a file until it ends or at least ``size`` bytes are in ``buffer``, and return their number."""
    total = 0
    with io.FileIO(path, opener=lambda name, defaults: os.open(name, defaults | flags)) as file:
        while total < size and (count := file.readinto(buffer[total : total + S3_PIECE_BYTES])):
            total += count
    return total


# --- S3


async def _fetch_s3(target: Target, transfer: _Transfer, reach: Reach) -> None:
    """Download an object from the operator's S3 endpoint, anonymously unless the bucket is allowed."""
    import fsspec

    try:
        from botocore.exceptions import BotoCoreError
    except ImportError:
        raise FetchFailed(f"s3://{target.url} needs the s3fs package: run `pip install s3fs`") from None
    url = f"s3://{target.url}"
    limits = {"connect_timeout": CONNECT_SECONDS, "read_timeout": SILENCE_SECONDS, "retries": {"max_attempts": 3}}
    files = fsspec.filesystem(
        "s3",
        asynchronous=True,
        skip_instance_cache=True,
        anon=not target.is_trusted,
        endpoint_url=reach.s3_endpoint or None,
        config_kwargs=limits,
    )
    try:
        session = await files.set_session()
        try:
            info = await files._info(target.url)
            if info["type"] != "file":
                raise FetchFailed(f"{url} is a folder, not an object")
            size = int(info["size"])
            transfer.require_fit(url, size)
            while (start := transfer.size) < size:
                end = min(size, start + S3_PIECE_BYTES)
                piece = await files._cat_file(target.url, start=start, end=end)
                if len(piece) != end - start:
                    raise FetchFailed(f"{url} returned {len(piece)} bytes for a range of {end - start}")
                transfer.take(url, piece)
        finally:
            await session.close()
    except (OSError, BotoCoreError) as error:
        raise FetchFailed(f"{url}: {type(error).__name__}: {error}") from None


# --- HTTP


class _Busy(Exception):
    """The server answered with ``status``, and asks for a retry after ``seconds``, or None if it does not say."""

    def __init__(self, status: int, seconds: float | None) -> None:
        super().__init__()
        self.status = status
        self.seconds = seconds


class _Waits:
    """The pauses of one download. Mutable."""

    def __init__(self, timeout: asyncio.Timeout, allowed: float) -> None:
        """``allowed`` is the seconds that the caller leaves the download, pauses included."""
        self._timeout = timeout
        self._now = asyncio.get_running_loop().time
        self._deadline = self._now() + allowed
        self._window_left = RATE_WINDOW_SECONDS

    async def wait(self, seconds: float, is_rate_limit: bool) -> bool:
        """Pause before a retry. Return False at once if the pause is too long."""
        longest = self._window_left if is_rate_limit else PATIENCE_SECONDS
        if seconds > min(longest, self._deadline - self._now()):
            return False
        if is_rate_limit:
            # The transfer itself keeps all of its time. The window bounds how long a hostile server can stall it.
            self._window_left -= seconds
            expiry = self._timeout.when() or self._deadline
            self._timeout.reschedule(min(expiry + seconds, self._deadline))
        await asyncio.sleep(seconds)
        return True


async def _fetch_http(target: Target, transfer: _Transfer, reach: Reach, waits: _Waits) -> None:
    import aiohttp

    failures = 0
    while failures < MAX_RESUMES:
        before = transfer.size
        try:
            if await _follow(target, transfer, reach):
                return
            reason = f"truncated after {transfer.size} bytes"  # a range request may get the rest
        except _Busy as busy:
            seconds = 2.0**failures if busy.seconds is None else busy.seconds
            failures += 1
            is_rate_limit = busy.status == HTTPStatus.TOO_MANY_REQUESTS
            if failures < MAX_RESUMES and await waits.wait(seconds, is_rate_limit and busy.seconds is not None):
                continue
            cause = "the server's rate limit is reached" if is_rate_limit else "the server is busy"
            raise HttpError(f"{target.url}: {cause} (retry after {seconds:.0f} seconds)", busy.status) from None
        except (aiohttp.ClientError, OSError) as error:
            reason, failures = _explain_failure(error), failures + 1
        if transfer.size <= before:
            break  # nothing came this time: it will not get better
    raise FetchFailed(f"{target.url}: {reason}")


def _explain_failure(error: Exception) -> str:
    """Say why a request got no answer. aiohttp's own text for a failed connection shows its objects."""
    import aiohttp

    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"the certificate of {error.host} is not trusted ({error.certificate_error})"
    if isinstance(error, aiohttp.ClientConnectorError):
        return f"cannot connect to {error.host} ({error.os_error.strerror or error.os_error})"
    if isinstance(error, TimeoutError):
        return "the server did not answer in time"
    return f"the connection failed ({error})" if str(error) else "the connection failed"


async def _follow(target: Target, transfer: _Transfer, reach: Reach) -> bool:
    """Continue a transfer, checking each redirect like the first URL. Returns whether it is complete."""
    for _ in range(MAX_REDIRECTS):
        onward = await _receive(target, transfer)
        if isinstance(onward, bool):
            return onward
        target = admit_url(urljoin(target.url, onward), reach)
    raise FetchFailed(f"{target.url}: more than {MAX_REDIRECTS} redirects")


async def _receive(target: Target, transfer: _Transfer) -> bool | str:
    """Request the rest of a transfer. Returns whether it is now complete, or the URL of a redirect."""
    import yarl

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
    """Check a response's status and headers, and restart the transfer if the server does.

    Returns the size of the whole file, or 0 if it is unknown.
    """
    if answer.status in BUSY:
        raise _Busy(answer.status, _read_delay(answer.headers))
    if answer.headers.get("Content-Encoding", "identity") != "identity":
        raise FetchFailed(f"{url} returned a compressed response, which is not accepted")
    size = answer.content_length or 0
    if answer.status == 206 and transfer.size:
        match = re.fullmatch(r"bytes (\d+)-\d+/(\d+|\*)", answer.headers.get("Content-Range", ""))
        if match is None or int(match[1]) != transfer.size:
            raise FetchFailed(f"{url} returned another range than the one requested")
        size = int(match[2]) if match[2] != "*" else transfer.size + size
    elif answer.status == 200:
        transfer.start_over()
        tag = answer.headers.get("ETag", "")
        transfer.version = tag if tag.startswith('"') else answer.headers.get("Last-Modified", "")
    else:
        raise HttpError(f"{url} returned HTTP status {answer.status}", answer.status)
    transfer.require_fit(url, size)
    return size


def _read_delay(headers: Mapping[str, str]) -> float | None:
    """Return the seconds after which a busy server wants a retry, or None if it does not say.

    ``Retry-After`` is a number or a date. The Hugging Face Hub sends only ``RateLimit: "policy";r=0;t=SECONDS``.
    """
    retry_after = headers.get("Retry-After", "").strip()
    if retry_after.isdecimal():
        return float(retry_after)
    with suppress(ValueError, OverflowError):
        return max(0.0, parsedate_to_datetime(retry_after).timestamp() - time.time())
    resets = re.findall(r";\s*t=([0-9]+)", headers.get("RateLimit", ""))
    # The server rounds the rest of its window to seconds, so a retry at that very moment may be early.
    return min(map(float, resets)) + 1 if resets else None


def _open_session(target: Target) -> aiohttp.ClientSession:
    """The session of one request. Unless the target is trusted, it connects to public addresses only."""
    import aiohttp

    def connect(address: aiohttp.AddrInfoType) -> socket.socket:
        family, kind, protocol, _, place = address
        if not target.is_trusted and not is_public(str(place[0])):
            raise PermissionError(errno.EACCES, f"{place[0]} is not public; the operator can allow it with --allow-url")
        return socket.socket(family, kind, protocol)

    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(socket_factory=connect, ssl=choose_tls_context(target.url)),
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS, sock_read=SILENCE_SECONDS),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
    )
