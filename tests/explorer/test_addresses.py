"""The explorer says what is wrong with text that was meant as an address."""

from __future__ import annotations

from tests.explorer.browser import NO_SOCKET, Browser
from tests.explorer.recorded import RecordedNode

ALICE = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY"
"""Substrate's sr25519 key //Alice. The addresses below are the same key's on other networks."""
POLKADOT = "15oF4uVJwmo4TdGW7VfQxNLavjCXviqxT9S1MgbjMNHr6Sp5"
KUSAMA = "HNZata7iMYWmk5RvZRTiAsSDhV8366zq2YGb3tLH5Upf74F"


def test_mistyped_and_foreign_addresses_are_explained(recorded: RecordedNode, window: Browser) -> None:
    recorded.answers["explorer_search"] = []
    window.open(f"search/{POLKADOT}")
    window.wait_for("an address of Polkadot", "sr25519", ALICE)
    expected = {
        KUSAMA: "address of Kusama",
        ALICE[:-1] + "Z": "checksum is wrong",
        POLKADOT[:-1] + "6": "checksum is wrong",
        ALICE[:-2]: "has 46 characters",
        ALICE.replace("Q", "O"): 'contains "O"',
        "0x" + "1f" * 20: "Ethereum",
    }
    others = [ALICE, "mnist", "ab" * 24, "0x" + "ab" * 32]
    found = window.script(
        "return import('./lib/addresses.js').then((module) => arguments[0].map(module.diagnoseAddress))",
        [*expected, *others],
    )
    for words, problem in zip(expected.values(), found, strict=False):
        assert words in f"{problem['title']} {problem['advice']}"
    assert found[0]["address"] == ALICE
    assert found[len(expected) :] == [None] * len(others)
    assert window.errors(NO_SOCKET) == []
