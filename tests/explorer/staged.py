"""The explorer over a chain in this process: what `tests.rpc.market_chains` made happen, asked by a real browser."""

from __future__ import annotations

import json
import threading
from typing import Any

from tests.explorer.recorded import RecordedNode
from tests.rpc.view import View, ask_bytes


class StagedNode(RecordedNode):
    """Answers every method as a node would whose chain stands still. Mutable: the index is read by one thread at a
    time."""

    def __init__(self, view: View, blobs: dict[bytes, bytes] | None = None) -> None:
        super().__init__()
        self.blobs = {f"0x{root.hex()}": blob for root, blob in (blobs or {}).items()}
        self.view = view
        self._turn = threading.Lock()

    def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        with self._turn:
            answer: dict[str, Any] = ask_bytes(self.view, json.dumps(request).encode())
        return answer
