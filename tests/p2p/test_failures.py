"""A bug that ends a connection is a warning. Disconnects and a peer's garbage are not, and nothing floods the log."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import NoReturn

import pytest
import trio
from libp2p.io.exceptions import ConnectionClosedError
from libp2p.security.noise.messages import NoiseHandshakePayload
from libp2p.security.noise.pb import noise_pb2
from trio.testing import MockClock

from solvent.p2p.addresses import parse_address
from solvent.p2p.failures import REPEAT_SECONDS, FailureLog
from solvent.p2p.interface import PeerUnreachable
from solvent.p2p.wire import Wire

from .attacker import PING, SYN, frame
from .conftest import connect, get_muxer, gone, hosts

NEGOTIATION = b"\x13/multistream/1.0.0\n"
NOISE = NEGOTIATION + b"\x07/noise\n"


class Records(logging.Handler):
    """Collects what `solvent.p2p.failures` logs. Mutable."""

    def __init__(self) -> None:
        super().__init__()
        self.warnings: list[str] = []
        self.details: list[str] = []
        self._changed = trio.Event()

    def emit(self, record: logging.LogRecord) -> None:
        messages = self.warnings if record.levelno >= logging.WARNING else self.details
        messages.append(self.format(record))
        self._changed.set()

    async def wait_for(self, text: str) -> None:
        """Wait until a connection has ended with a debug line that contains ``text``."""
        while not any(text in message for message in self.details):
            self._changed = trio.Event()
            await self._changed.wait()


@pytest.fixture
def log(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> Records:
    records = Records()
    caplog.set_level(logging.DEBUG, "solvent.p2p.failures")
    monkeypatch.setattr(logging.getLogger("solvent.p2p.failures"), "handlers", [records])
    return records


def bug(*_: object) -> NoReturn:
    raise AttributeError("a bug")


def raised(error: Exception, module: str = "solvent.p2p.wire") -> Exception:
    """Return an exception with the traceback that it would have if ``module`` had raised it."""
    with suppress(Exception):
        exec("raise error", {"__name__": module, "error": error})
    return error


@pytest.mark.trio
async def test_a_bug_in_the_handshake_is_a_warning_on_both_sides(log: Records, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Wire, "_limit_queue", bug)
    async with hosts("socket") as make:
        dialler = await make(1)
        listener = await make(2)
        for _ in range(3):
            with pytest.raises(PeerUnreachable):
                await dialler.dial(listener.addresses()[0])
        await log.wait_for("inbound")
    inbound, outbound = sorted(log.warnings)
    assert inbound.startswith("an inbound connection ended with an unexpected AttributeError('a bug') at ")
    assert outbound.startswith(f"the connection to {listener.id} ended with an unexpected AttributeError('a bug') at ")


@pytest.mark.trio
@pytest.mark.parametrize("place", ["reading", "replying"])
async def test_a_bug_that_ends_an_established_connection_is_a_warning(place: str, log: Records) -> None:
    async with hosts("socket") as make:
        host = await make(1)
        peer = await make(2)
        await connect(host, peer)
        muxer = get_muxer(host)
        write = muxer._write_whole
        if place == "reading":
            muxer.wire._take_turns = bug
        else:
            muxer._write_whole = lambda data: write(data) if data else bug()  # only replies are written without data
        with suppress(ConnectionClosedError):  # other traffic met the bug first
            await get_muxer(peer)._write_whole(frame(PING, SYN, 0))
        await gone(peer)
    (warning,) = log.warnings
    assert warning.startswith(f"the connection to {peer.id} ended with an unexpected AttributeError('a bug') at ")


@pytest.mark.trio
async def test_a_disconnect_is_quiet(log: Records) -> None:
    async with hosts("socket") as make:
        first = await make(1)
        second = await make(2)
        await connect(first, second)
        first.disconnect(second.id)
        await gone(first)
        await gone(second)
    assert log.details
    assert not log.warnings


@pytest.mark.trio
@pytest.mark.parametrize(
    "garbage",
    [
        pytest.param(b"", id="nothing"),
        pytest.param(b"GET / HTTP/1.1\r\n\r\n", id="http"),
        pytest.param(b"\xff" * 1000, id="endless length"),
        pytest.param(NEGOTIATION + b"\x05\xff\xfe\xfd\xfc\n", id="name that is not text"),
        pytest.param(NOISE + b"\x00\x00", id="empty packet"),
        pytest.param(NOISE + b"\x00\x03abc", id="short key"),
        pytest.param(NOISE + b"\x00\x20" + bytes(32), id="key of zeros"),
        pytest.param(NOISE + b"\x00\x20" + b"\x02" * 32 + b"\x00\x60" + b"\x03" * 96, id="wrong ciphertext"),
    ],
)
async def test_garbage_instead_of_a_handshake_is_quiet(garbage: bytes, log: Records) -> None:
    async with hosts("socket") as make:
        host = await make(1)
        address = parse_address(host.addresses()[0])
        async with await trio.open_tcp_stream(address.host, address.port) as stream:
            await stream.send_all(garbage)
            await stream.send_eof()
            await log.wait_for("inbound")
    assert not log.warnings


def identity(key_type: int, key: bytes) -> bytes:
    """Return a Noise handshake payload with a public key of libp2p's type number ``key_type``."""
    public_key = bytes([8, key_type, 18, len(key)]) + key
    payload: bytes = noise_pb2.NoiseHandshakePayload(identity_key=public_key, identity_sig=b"no").SerializeToString()
    return payload


@pytest.mark.trio
@pytest.mark.parametrize("payload", [b"\xff\xff", *(identity(key_type, b"no key") for key_type in range(7))])
async def test_a_listener_with_a_false_identity_is_quiet(
    payload: bytes, log: Records, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(NoiseHandshakePayload, "serialize", lambda _: payload)
    async with hosts("socket") as make:
        dialler = await make(1)
        listener = await make(2)
        with pytest.raises(PeerUnreachable):
            await dialler.dial(listener.addresses()[0])
    assert log.details
    assert not log.warnings


@pytest.mark.trio
@pytest.mark.parametrize("is_encrypted", [True, False])
async def test_garbage_on_an_established_connection_is_quiet(is_encrypted: bool, log: Records) -> None:
    garbage = b"\x00\x20" + b"\xff" * 32
    async with hosts("socket") as make:
        host = await make(1)
        peer = await make(2)
        await connect(host, peer)
        muxer = get_muxer(peer)
        send = muxer.wire.write if is_encrypted else muxer.wire._socket.send_all
        async with muxer._write_lock:
            await send(garbage)
        await gone(host)
    assert log.details
    assert not log.warnings


@pytest.mark.trio
async def test_a_bug_is_a_warning_once_an_hour_and_hides_no_other(log: Records, mock_clock: MockClock) -> None:
    failures = FailureLog()
    for number in range(100):
        failures.report(f"connection {number}", raised(KeyError(number)))
    assert len(log.warnings) == 1

    failures.report("a connection", raised(TypeError()))
    failures.report("a connection", raised(KeyError(), "solvent.p2p.connection_slots"))
    assert len(log.warnings) == 3

    mock_clock.jump(REPEAT_SECONDS)
    failures.report("a connection", raised(KeyError()))
    assert len(log.warnings) == 4


@pytest.mark.trio
async def test_a_bug_is_found_in_a_group_of_disconnects(log: Records) -> None:
    inner = ExceptionGroup("inner", [raised(ConnectionResetError()), raised(ValueError("a bug"))])
    FailureLog().report("a connection", ExceptionGroup("outer", [raised(trio.BrokenResourceError()), inner]))
    (warning,) = log.warnings
    assert "ValueError('a bug') at solvent.p2p.wire:1" in warning


@pytest.mark.trio
async def test_a_warning_escapes_and_shortens_a_peers_text(log: Records) -> None:
    FailureLog().report("a connection", raised(TypeError("\x1b[2J\n" * 10_000)))
    (warning,) = log.warnings
    assert warning.isprintable()
    assert len(warning) < 400
