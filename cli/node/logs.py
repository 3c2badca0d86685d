"""Logging setup for a node: to stderr, as text or as JSON lines."""

from __future__ import annotations

import logging
import sys

from solvent.cli.service import format_json_entry, get_log_stream
from solvent.text.terminal import printable_message


class JsonFormatter(logging.Formatter):
    """One JSON object a line: time (RFC 3339, UTC), level, logger, message, and the traceback of an exception."""

    def format(self, record: logging.LogRecord) -> str:
        exception = self.formatException(record.exc_info) if record.exc_info else ""
        return format_json_entry(record.created, record.levelname.lower(), record.name, record.getMessage(), exception)


class TextFormatter(logging.Formatter):
    """Time, level, logger and message. A message may quote a peer, so its control characters are escaped."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")

    def format(self, record: logging.LogRecord) -> str:
        return printable_message(super().format(record))


def configure_logging(form: str, level: str = "warning") -> None:
    """Log to stderr in ``form`` (text or json). ``level`` applies to Solvent's loggers; libraries log warnings."""
    handler = logging.StreamHandler(get_log_stream(sys.stderr))
    handler.setFormatter(JsonFormatter() if form == "json" else TextFormatter())
    logging.basicConfig(level=logging.WARNING, handlers=[handler], force=True)
    for name in ("solvent", "p2p"):
        logging.getLogger(name).setLevel(level.upper())
