"""A node that answers from a recording: the same files, the same shapes, and whatever a test makes of them.

``recorded.json`` holds answers of a real chain, by method; running this module with a node's address writes it anew.
There is no WebSocket here, so that the page falls back to asking over HTTP.
"""

from __future__ import annotations

import copy
import json
import sys
import tempfile
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import TracebackType
from typing import Any

from solvent.rpc.transport.page import FOLDER, HEADERS, NAME, TYPES
from solvent.runtime.crypto import to_ss58
from tests.support.chain import account

RECORDING = Path(__file__).with_name("recorded.json")
NO_INDEX = {"code": -32002, "message": "this node keeps no index; start it without --no-index"}
NOT_FOUND = {"code": -32601, "message": "Method not found"}

Answer = Any | Callable[[list[Any] | dict[str, Any]], Any]


class Refused(Exception):
    """Answer with a JSON-RPC error."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.error = {"code": code, "message": message}


class RecordedNode:
    """Serves the explorer and its recording on a free port. Mutable: a test may change `answers` and `blobs`."""

    def __init__(self, path: str = "") -> None:
        """With a ``path``, it serves only below that, as a proxy would."""
        self.path = path
        self.answers: dict[str, Answer] = copy.deepcopy(json.loads(RECORDING.read_text("utf-8")))
        self.blobs: dict[str, bytes] = {}
        self.is_indexed = True
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        self.thread = threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server.server_port}{self.path}"

    def __enter__(self) -> RecordedNode:
        self.thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.server.shutdown()
        self.server.server_close()
        self.thread.join()

    def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        response: dict[str, Any] = {"jsonrpc": "2.0", "id": request["id"]}
        method, params = request["method"], request.get("params") or []
        if method not in self.answers:
            return {**response, "error": NOT_FOUND}
        if not self.is_indexed and method in INDEXED:
            return {**response, "error": NO_INDEX}
        found = self.answers[method]
        try:
            return {**response, "result": found(params) if callable(found) else found}
        except Refused as refused:
            return {**response, "error": refused.error}

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        node = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True  # or each body waits 40 ms for the acknowledgement of its headers

            def do_GET(self) -> None:
                if not self.path.startswith(node.path):
                    self.reply(404, b"", "text/plain")
                    return
                name = self.path.removeprefix(node.path).lstrip("/") or "index.html"
                match = NAME.fullmatch(name)
                if (blob := node.blobs.get(name.removeprefix("blobs/"))) is not None:
                    self.reply(200, blob, "application/octet-stream")
                elif self.headers.get("Upgrade") or match is None or not (FOLDER / name).is_file():
                    self.reply(404, b"", "text/plain")
                else:
                    self.reply(200, (FOLDER / name).read_bytes(), TYPES[match.group(1)])

            def do_POST(self) -> None:
                request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                if self.path != f"{node.path}/":
                    self.reply(404, b"", "text/plain")
                    return
                self.reply(200, json.dumps(node.answer(request)).encode(), "application/json")

            def reply(self, status: int, body: bytes, kind: str) -> None:
                self.send_response(status)
                for name, value in {**HEADERS, "Content-Type": kind, "Content-Length": str(len(body))}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *arguments: Any) -> None:
                pass

        return Handler


INDEXED = {
    "explorer_search",
    "explorer_extrinsic",
    "explorer_extrinsics",
    "explorer_events",
    "explorer_accountHistory",
    "tasks_list",
    "tasks_timeline",
    "tasks_progress",
    "disputes_get",
    "disputes_demands",
    "workers_earnings",
    "blobs_placements",
    "blobs_placement",
    "blobs_receipts",
    "jackpot_open",
    "governance_income",
}


def record(result: Callable[..., Any]) -> dict[str, Any]:
    """Ask a node on which the demo's story happened for one answer of each method that the page uses."""
    task = result("tasks_list")["items"][0]["task"]
    dispute = result("disputes_get", 0)
    challenger, solver = dispute["challenger"], result("tasks_get", task)["solver"]
    return {
        "system_health": result("system_health"),
        "system_rules": result("system_rules"),
        "state_getMetadata": {"pallets": [pallet_of(one) for one in result("state_getMetadata")["pallets"]]},
        "explorer_statistics": result("explorer_statistics"),
        "explorer_storedBlocks": result("explorer_storedBlocks", 6),
        "explorer_block": result("explorer_block", dispute["ended"]["block"]),
        "explorer_extrinsic": result("explorer_extrinsic", dispute["moves"][-1]["extrinsic"]),
        "explorer_extrinsics": result("explorer_extrinsics", 3),
        "explorer_events": result("explorer_events", None, 5),
        "explorer_search": result("explorer_search", challenger),
        "explorer_account": result("explorer_account", challenger),
        "explorer_accountHistory": result("explorer_accountHistory", challenger, 3),
        "explorer_validators": result("explorer_validators"),
        "workers_list": result("workers_list"),
        "workers_get": result("workers_get", solver),
        "workers_standing": result("workers_standing", solver),
        "workers_earnings": result("workers_earnings", solver),
        "tasks_list": result("tasks_list"),
        "tasks_get": result("tasks_get", task),
        "tasks_timeline": result("tasks_timeline", task, 100),
        "tasks_progress": result("tasks_progress", task),
        "tasks_score": result("tasks_score", task),
        "tasks_origins": result("tasks_origins", task),
        "tasks_program": result("tasks_program", dispute["claim"]["program"]),
        "disputes_list": result("disputes_list"),
        "disputes_demands": result("disputes_demands"),
        "disputes_get": dispute,
        "jackpot_terms": result("jackpot_terms"),
        "jackpot_open": result("jackpot_open"),
        "blobs_terms": result("blobs_terms"),
        "blobs_holders": result("blobs_holders"),
        "blobs_holder": result("blobs_holder", solver),
        "blobs_receipts": result("blobs_receipts", solver),
        "blobs_placements": result("blobs_placements"),
        "blobs_placement": result("blobs_placement", task),
    }


def record_votes(result: Callable[..., Any]) -> dict[str, Any]:
    """The same of a chain on which people govern."""
    return {
        "governance_status": result("governance_status"),
        "governance_proposals": result("governance_proposals"),
        "governance_referenda": result("governance_referenda"),
        "governance_referendum": result("governance_referendum", 3),
        "governance_council": result("governance_council"),
        "governance_treasury": result("governance_treasury"),
        "governance_income": result("governance_income"),
        "governance_voter": result("governance_voter", to_ss58(account("//Dave"))),
    }


def pallet_of(described: dict[str, Any]) -> dict[str, Any]:
    """What the page about events needs of a pallet."""
    return {"name": described["name"], "events": [{"name": event["name"]} for event in described["events"]]}


def thin(value: Any) -> Any:
    """The same without the bulk: what is posted in hexadecimal is cut."""
    if isinstance(value, dict):
        return {name: thin(one) for name, one in value.items()}
    if isinstance(value, list):
        return [thin(one) for one in value]
    return value[:402] if isinstance(value, str) else value


if __name__ == "__main__":
    from solvent.client import Client
    from tests.runtime.pallets.governance.referendum_history import ReferendumHistory

    with tempfile.TemporaryDirectory() as folder:
        found = thin({**record(Client(sys.argv[1]).call), **record_votes(ReferendumHistory(Path(folder)).result)})
    found["tasks_get"]["losses"] = None  # that is a blob, and the recording has none
    lines = [f"{json.dumps(name)}: {json.dumps(answer, separators=(',', ':'))}" for name, answer in found.items()]
    RECORDING.write_text("{\n" + ",\n".join(lines) + "\n}\n", "utf-8")
