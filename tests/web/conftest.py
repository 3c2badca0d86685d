"""Tests of the built verification page in Chromium and Firefox: `make test-page`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler
from pathlib import Path
from unittest import mock

import pytest

from tests.support.tiers import ROOT
from tests.web import folders
from tests.web.folders import Inputs
from tests.web.page import Page
from web.browser import open_chromium, serve

os.environ["HF_HUB_OFFLINE"] = "1"  # models and tokenizers are built here, tiny and random
os.environ["HF_HUB_DISABLE_TELEMETRY"] = "1"


@pytest.fixture(scope="session")
def site() -> Path:
    folder = Path(os.environ.get("SOLVENT_PAGE", ROOT / "build" / "verifier-page")).resolve()
    assert folder.is_dir(), f"{folder} is missing: run `make verifier-page`"
    return folder


@pytest.fixture(scope="session")
def requests() -> Iterator[list[str]]:
    """The method and URL of each request that a server of these tests has got."""
    seen: list[str] = []

    def record(handler: SimpleHTTPRequestHandler, *_: object) -> None:
        seen.append(f"{handler.command} http://{handler.headers['Host']}{handler.path}")

    with mock.patch.object(SimpleHTTPRequestHandler, "log_request", record):
        yield seen


@pytest.fixture(scope="session")
def one_page(site: Path, requests: list[str]) -> Iterator[Page]:
    with serve(site) as url, open_chromium() as driver:
        yield Page(driver, url)


@pytest.fixture
def page(one_page: Page, site: Path, requests: list[str]) -> Iterator[Page]:
    """The page with the engine of earlier tests. It must request only its own files, and log no error."""
    one_page.fill(genesis="", segments="", allow="", accept="")
    yield one_page
    origin = "/".join(one_page.url.split("/")[:3])
    own = {f"GET {one_page.url}{path.relative_to(site)}" for path in site.rglob("*")}
    assert {request for request in requests if f"{origin}/" in request} - own == {f"GET {one_page.url}"}
    # The browser logs a request to any other server, since the page's policy refuses it.
    assert [entry for entry in one_page.driver.get_log("browser") if entry["level"] == "SEVERE"] == []


@pytest.fixture
def example(site: Path, tmp_path: Path) -> Inputs:
    return folders.unpack_example(site, tmp_path / "model")


@pytest.fixture(scope="session")
def settled_original(tmp_path_factory: pytest.TempPathFactory) -> Inputs:
    return folders.settle_classifier(tmp_path_factory.mktemp("settled"))


@pytest.fixture
def settled(settled_original: Inputs, tmp_path: Path) -> Inputs:
    return settled_original.copy_to(tmp_path / "model")


@pytest.fixture(scope="session")
def scored_original(tmp_path_factory: pytest.TempPathFactory) -> Inputs:
    return folders.train_and_score(tmp_path_factory.mktemp("scored"))


@pytest.fixture
def scored(scored_original: Inputs, tmp_path: Path) -> Inputs:
    return scored_original.copy_to(tmp_path / "model")


@pytest.fixture(scope="session")
def lora_and_losses(tmp_path_factory: pytest.TempPathFactory) -> tuple[Inputs, list[float]]:
    return folders.train_lora(tmp_path_factory.mktemp("lora"))


@pytest.fixture
def lora(lora_and_losses: tuple[Inputs, list[float]], tmp_path: Path) -> Inputs:
    return lora_and_losses[0].copy_to(tmp_path / "adapter")
