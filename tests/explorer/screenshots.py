"""Take the manual's screenshots: ``make screenshots``, or ``python -m tests.explorer.screenshots FOLDER``.

Every picture shows a chain that has just run: the demo's, a market with holders, and a network of five nodes.
"""

from __future__ import annotations

import io
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

from PIL import Image

from solvent.runtime.crypto import derive_seed, public_key, sign
from solvent.runtime.pallets import session, staking
from solvent.runtime.parameters import TOKEN
from tests.explorer.browser import MISSING, Browser, is_available
from tests.explorer.conftest import Chain
from tests.explorer.staged import StagedNode
from tests.rpc.market_chains import HolderAndJackpotChain, LedgerChain
from tests.support.network import running_network

DESKTOP_WIDTH = 1280
PHONE_WIDTH = 390
TALLER_THAN_ANY_PAGE = 6000
MARGIN = 12
COLORS = 128
DEMO_STEPS = 300
SCENARIO_BLOCKS = 120
VALIDATORS = 4


class Camera:
    """Saves parts of the browser's page as PNG files with a palette, which keeps them small."""

    def __init__(self, browser: Browser, folder: Path) -> None:
        self.browser = browser
        self.folder = folder

    def open(self, url: str, path: str, width: int = DESKTOP_WIDTH, scheme: str = "light") -> None:
        self.browser.base = url
        self.browser.resize((width, TALLER_THAN_ANY_PAGE))
        self.browser.prefer(prefers_color_scheme=scheme, prefers_reduced_motion="reduce")
        self.browser.open(path)

    def save(self, name: str, first: str, last: str) -> None:
        """Save the page from the top of the element that ``first`` selects to the bottom of ``last``."""
        top = self.browser.one(first).rect
        bottom = self.browser.one(last).rect
        page = Image.open(io.BytesIO(self.browser.driver.get_screenshot_as_png())).convert("RGB")
        left = min(top["x"], bottom["x"])
        right = max(top["x"] + top["width"], bottom["x"] + bottom["width"])
        box = (
            max(left - MARGIN, 0),
            max(top["y"] - MARGIN, 0),
            min(right + MARGIN, page.width),
            bottom["y"] + bottom["height"] + MARGIN,
        )
        path = self.folder / f"explorer-{name}.png"
        # The default method, median cut, loses small areas of color, such as a red badge.
        picture = page.crop(box).quantize(COLORS, Image.Quantize.MAXCOVERAGE, kmeans=1, dither=Image.Dither.NONE)
        picture.save(path, optimize=True)
        print(f"{path}: {picture.width} x {picture.height}, {path.stat().st_size // 1024} KiB")


def section(title: str) -> str:
    """Return the selector of the section whose title starts so."""
    return f"[key^='section-{title}']"


def capture_demo(camera: Camera, folder: Path) -> None:
    chain = Chain(folder, DEMO_STEPS)
    try:
        camera.open(chain.url, f"task/{chain.result('disputes_get', 0)['task']}", scheme="dark")
        camera.save("task", ".top", section("Loss"))
        camera.open(chain.url, "dispute/0")
        camera.save("dispute", section("Bisection"), section("Disputed operation"))
        camera.open(chain.url, "dispute/0", PHONE_WIDTH)
        camera.save("phone", section("Disputed operation"), ".answers")
    finally:
        chain.stop()


def capture_witness(camera: Camera, folder: Path) -> None:
    # The story's blocks are a second apart, and would otherwise be dated 1970.
    with patch.object(LedgerChain, "began", 1000 * (int(time.time()) - SCENARIO_BLOCKS)):
        story = HolderAndJackpotChain(folder)
    with StagedNode(story.view) as node:
        camera.open(node.url, f"task/0x{story.second.hex()}")
        camera.save("witness", section("Witnesses"), section("Checkpoint demands"))
    story.view.indexes.close()


def capture_validators(camera: Camera, folder: Path) -> None:
    """Show a network that finalizes although one validator is down, and a candidate that has too little stake."""
    with running_network(folder, VALIDATORS, {"consensus": {"maximum_validators": VALIDATORS}}) as network:
        client = network.full
        network.until(lambda: network.all_final(1), "a block is final")
        network.kill(network.members[2])
        candidate = derive_seed("//Eve")
        key = derive_seed("//Eve//session")
        possession = sign(key, session.possession_message(client.genesis_hash(), public_key(candidate)))
        client.submit_and_wait(candidate, "staking", staking.Bond(25_000 * TOKEN))
        client.submit_and_wait(candidate, "session", session.SetKeys(public_key(key), possession))
        client.submit_and_wait(candidate, "staking", staking.Validate())
        finalized = client.finalized_number()
        network.until(lambda: client.finalized_number() > finalized + 3, "three validators finalize blocks")
        camera.open(client.url, "validators")
        camera.browser.wait_for("no recent votes", "//Eve", "completed")
        camera.save("validators", ".page-head", section("Round"))


def main(output: Path) -> None:
    if not is_available():
        sys.exit(MISSING)
    output.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as temporary, closing(Browser(Path(temporary) / "profile")) as browser:
        for capture in (capture_demo, capture_witness, capture_validators):
            capture(Camera(browser, output), Path(tempfile.mkdtemp(dir=temporary)))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
