"""``ipfs://`` through a real gateway: js-ipfs from npm, with a node of its own and no network."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from solvent.downloads.remote import fetch_url
from solvent.downloads.url_policy import Reach

GATEWAY = Path(__file__).resolve().parents[2] / "gateway"
DATA = bytes(range(256)) * 4000
"""Several of the blocks that IPFS cuts files into."""


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("npm") is None, reason="no Node.js")
def test_content_comes_from_an_ipfs_gateway(tmp_path: Path) -> None:
    for name in ("package.json", "gateway.js"):
        shutil.copy(GATEWAY / name, tmp_path)
    install = ("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--no-package-lock", "--silent")
    subprocess.run(install, cwd=tmp_path, check=True)
    (tmp_path / "data").write_bytes(DATA)
    with subprocess.Popen(("node", "gateway.js", "data"), cwd=tmp_path, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout is not None
            found = json.loads(server.stdout.readline())
            assert fetch_url(f"ipfs://{found['cid']}", len(DATA), Reach(gateway=found["url"])) == DATA
        finally:
            server.kill()
