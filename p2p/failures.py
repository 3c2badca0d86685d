"""Logging of the exceptions that end connections: a warning for a bug, a debug line for what a peer can cause."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator

import trio

_log = logging.getLogger(__name__)

REPEAT_SECONDS = 3600.0
"""The time before the same exception from the same line is a warning again."""
_DISCONNECTS = (OSError, trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError)
_PROTOCOL_PACKAGES = ("libp2p", "noise", "cryptography", "nacl", "google")
"""The packages that decode a peer's bytes (``google`` is protobuf). Their own exception classes report bad input."""


class FailureLog:
    """Logs why connections ended. Mutable.

    Warnings are limited for each exception class and line of code. A peer chooses neither freely, so it cannot flood
    the log or fill the memory even if it finds a bug, and one bug does not hide another.
    """

    def __init__(self) -> None:
        self._warned_at: dict[tuple[type[Exception], str], float] = {}

    def report(self, connection: str, error: Exception) -> None:
        """Log the exception, or group of exceptions, that ended a connection.

        :param connection: the subject of the message, such as "an inbound connection".
        """
        _log.debug("%s ended: %r", connection, error)
        for leaf in _flatten(error):
            module, line = _get_origin(leaf)
            if not _is_expected(leaf, module):
                self._warn(connection, leaf, f"{module}:{line}")

    def _warn(self, connection: str, error: Exception, origin: str) -> None:
        now = trio.current_time()
        key = (type(error), origin)
        if key in self._warned_at and now < self._warned_at[key] + REPEAT_SECONDS:
            return
        self._warned_at[key] = now
        # The exception may quote a peer. A traceback would print that text raw; this escapes and shortens it.
        _log.warning(
            "%s ended with an unexpected %.200r at %s; please report this bug (repeats are not logged for an hour)",
            connection,
            error,
            origin,
        )


def _flatten(error: Exception) -> Iterator[Exception]:
    """Yield an exception, or all those of a group."""
    if isinstance(error, ExceptionGroup):
        for member in error.exceptions:
            yield from _flatten(member)
    else:
        yield error


def _get_origin(error: Exception) -> tuple[str, int]:
    """Return the module and the line that raised an exception."""
    frames = list(traceback.walk_tb(error.__traceback__))
    if not frames:
        return "unknown", 0
    frame, line = frames[-1]
    return frame.f_globals.get("__name__", "unknown"), line


def _is_expected(error: Exception, module: str) -> bool:
    """Return whether a disconnect or a peer's bad input explains an exception that ``module`` raised."""
    if isinstance(error, _DISCONNECTS) or _get_package(type(error).__module__) in _PROTOCOL_PACKAGES:
        return True
    # The libraries also reject bad text and keys with a plain ValueError. Solvent's connection code never does.
    return isinstance(error, ValueError) and _get_package(module) != "solvent"


def _get_package(module: str) -> str:
    """Return the top-level package of a module."""
    return module.partition(".")[0]
