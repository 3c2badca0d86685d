"""Waiting for other processes."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import httpx

from solvent.client import ClientError

T = TypeVar("T")


def until(find: Callable[[], T | None], seconds: float = 120.0) -> T:
    """Return the first true result of ``find``. A server that does not answer yet counts as a false one."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(ClientError, httpx.TransportError):
            if found := find():
                return found
        time.sleep(0.2)
    raise AssertionError(f"it did not happen within {seconds:.0f} seconds")
