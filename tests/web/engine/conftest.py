"""Tests of the page's engine, without its interface."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from selenium.webdriver import Chrome

from tests.web.engine import probes
from tests.web.sites import copy_site
from web.browser import RemoteEngine, open_chromium, serve


@pytest.fixture(scope="session")
def url(site: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A copy of the site that also has the module `probes`."""
    added = {"probes.py": Path(probes.__file__).read_bytes()}
    with serve(copy_site(site, tmp_path_factory.mktemp("site"), added)) as url:
        yield url


@pytest.fixture(scope="session")
def engine(url: str) -> Iterator[RemoteEngine]:
    """An engine for the tests that do not end it."""
    with open_chromium() as driver:
        yield RemoteEngine(driver, url)


@pytest.fixture(scope="module")
def driver() -> Iterator[Chrome]:
    with open_chromium() as driver:
        yield driver


@pytest.fixture
def start_engine(driver: Chrome, url: str) -> Callable[[], RemoteEngine]:
    return partial(RemoteEngine, driver, url)
