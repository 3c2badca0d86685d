"""The JavaScript package for a program in TypeScript, under Node.js: its declarations fit what a node answers."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from solvent.rpc.transport.page import FOLDER
from tests.support.node import running_node

HERE = Path(__file__).resolve().parent
STRICT = ("--strict", "--target", "es2022", "--module", "nodenext", "--lib", "es2022,dom")


def test_a_typescript_program_compiles_and_sends_money(tmp_path: Path) -> None:
    npm, node = shutil.which("npm"), shutil.which("node")
    if npm is None or node is None:
        pytest.fail("this test needs node and npm (and network for a few packages): install Node.js 20 or later")

    def run(*command: str) -> str:
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    for name in ("package.json", "package-lock.json"):
        shutil.copy(HERE / name, tmp_path)
    run(npm, "ci", "--no-audit", "--no-fund", "--ignore-scripts")
    shutil.copytree(FOLDER / "client", tmp_path / "node_modules" / "solvent-client")
    program = (HERE / "use.mts").read_text("utf-8")
    (tmp_path / "use.mts").write_text("declare const process: { argv: string[] };\n" + program, "utf-8")
    run(node, "node_modules/typescript/bin/tsc", *STRICT, "use.mts")
    with running_node(tmp_path / "chain", seal_seconds=0.2) as (_, client):
        while client.head().number < 1:
            pass
        output = json.loads(run(node, "use.mjs", client.url))
    assert int(output.pop("number"), 16) >= 1
    assert output.pop("estimated") == pytest.approx(1, rel=0.1)
    assert output == {"name": "solvent", "ok": True, "got": 10**9}
