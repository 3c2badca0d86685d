"""The signals that tell a node or a worker to stop."""

from __future__ import annotations

import signal


def get_stop_signals() -> list[signal.Signals]:
    """Return SIGINT, SIGTERM and SIGHUP. The last is left out if this process ignores it, as under ``nohup``."""
    signals = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signals.append(signal.SIGHUP)
    return signals
