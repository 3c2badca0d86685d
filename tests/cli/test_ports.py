"""The two ways to an address that nobody else can take: a reserved port, and a child that reports its own."""

from __future__ import annotations

import socket
import sys
from pathlib import Path

import pytest

from solvent.cli.ports import is_free, reserve_port
from solvent.cli.processes import Child, StartFailed
from solvent.rpc.transport.server import bind_socket


def test_a_reserved_port_stays_bound_and_refuses_connections_between_servers() -> None:
    address = ("127.0.0.1", reserve_port())
    for _ in range(2):
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind(address)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)
        with bind_socket(*address):
            socket.create_connection(address).close()


def test_consecutive_ports_are_all_reserved() -> None:
    first = reserve_port(3)
    for port in range(first, first + 3):
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind(("127.0.0.1", port))
        bind_socket("127.0.0.1", port).close()


def test_a_restarted_child_reports_its_new_url(tmp_path: Path) -> None:
    for url in ("http://127.0.0.1:1", "http://127.0.0.1:2"):
        script = f"import signal; print('RPC      {url}'); signal.pause()"
        child = Child("node", [sys.executable, "-S", "-c", script], tmp_path / "node.log")
        try:
            assert child.wait_for_url() == url
        finally:
            child.stop()


def test_a_child_that_exits_without_a_url_is_reported_with_its_log(tmp_path: Path) -> None:
    child = Child("node", [sys.executable, "-S", "-c", "raise SystemExit('no database')"], tmp_path / "node.log")
    with pytest.raises(StartFailed, match="node exited with code 1:\nno database"):
        child.wait_for_url()


def test_a_silent_child_times_out(tmp_path: Path) -> None:
    child = Child("node", [sys.executable, "-S", "-c", "import signal; signal.pause()"], tmp_path / "node.log")
    try:
        with pytest.raises(StartFailed, match="did not start within 0 seconds"):
            child.wait_for_url(0)
    finally:
        child.stop()


def test_a_port_is_free_until_a_server_listens() -> None:
    port = reserve_port()
    assert is_free(port)
    with socket.create_server(("127.0.0.1", port)):
        assert not is_free(port)
