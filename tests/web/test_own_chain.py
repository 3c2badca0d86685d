"""The page refutes weights that a publisher has planted on a chain of its own."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.solvent.certificates.forging import WEIGHTS_LIES, Publisher
from tests.web.folders import Inputs
from tests.web.page import Page

pytestmark = pytest.mark.thorough


@pytest.mark.parametrize("is_chain_named", [True, False])
def test_a_replay_that_ends_in_other_weights_fails(page: Page, lora: Inputs, is_chain_named: bool) -> None:
    publisher = Publisher(lora.folder)
    publisher.plant(WEIGHTS_LIES[0])
    publisher.publish()
    report = page.check_as_command(lora if is_chain_named else replace(lora, genesis=""))
    assert report["verdict"] == "failed"
    assert report["reason"].startswith("the replay ends in other weights than the folder's")
