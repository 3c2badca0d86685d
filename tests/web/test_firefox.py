"""The page in Firefox, under a sub-path like every site of these tests."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.web.folders import Inputs, flip_last_bit
from tests.web.page import FirefoxPage, Page
from web.browser import open_firefox, serve

pytestmark = pytest.mark.thorough


@pytest.fixture(scope="module")
def firefox(site: Path) -> Iterator[Page]:
    with serve(site) as url, open_firefox() as driver:
        yield FirefoxPage(driver, url)


def test_the_example_replays(firefox: Page) -> None:
    assert firefox.run("#example")["verdict"] == "verified"
    assert "at step 625" in firefox.one("#output").text


def test_a_lora_replays_with_its_base(firefox: Page, lora: Inputs) -> None:
    assert firefox.check_as_command(lora)["verdict"] == "verified"


def test_several_tasks_and_a_score_get_the_report_of_the_command(firefox: Page, scored: Inputs) -> None:
    assert firefox.check_as_command(scored)["verdict"] == "verified"
    assert firefox.check_as_command(replace(scored, replay=""))["verdict"] == "unconfirmed"
    weights = scored.folder / "model.safetensors"
    weights.write_bytes(flip_last_bit(weights.read_bytes()))
    assert firefox.check_as_command(scored)["verdict"] == "failed"
