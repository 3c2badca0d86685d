"""The stylesheets as a browser reads them: a class name belongs to one component, and nothing is cut or stacked."""

from __future__ import annotations

import pytest

from tests.explorer.browser import DESKTOP, PHONE, Browser
from tests.explorer.page_checks import SELECTORS
from tests.explorer.recorded import RecordedNode

COLLISIONS = (
    SELECTORS
    + r"""
const collisions = [...components].filter(([, sheets]) => sheets.size > 1).map(([name]) => `.${name} is defined twice`);
for (const [sheet, selector] of selectors)
  for (const [, modifier] of selector.matchAll(/(?<=\.[\w-]+)\.([\w-]+)/g))
    if (components.has(modifier) && !components.get(modifier).has(sheet)) collisions.push(`${selector} of ${sheet}`);
return [components.size, collisions];
"""
)


def test_no_stylesheet_reuses_a_class_name_of_another(recorded: RecordedNode, window: Browser) -> None:
    window.open()
    component_count, collisions = window.script(COLLISIONS)
    assert component_count > 100
    assert collisions == []


@pytest.mark.parametrize("size", [DESKTOP, PHONE], ids=["desktop", "phone"])
def test_the_bits_of_a_disputed_number_stand_in_one_row(
    recorded: RecordedNode, window: Browser, size: tuple[int, int]
) -> None:
    window.resize(size)
    window.open("dispute/0")
    numbers = window.all(".answer .bits")
    assert len(numbers) == 2
    for number in numbers:
        boxes = window.script(
            "return [...arguments[0].querySelectorAll('i')].map((bit) => bit.getBoundingClientRect())", number
        )
        lefts = [box["left"] for box in boxes]
        assert len({box["top"] for box in boxes}) == 1
        assert lefts == sorted(set(lefts))
        assert len(lefts) == 32


@pytest.mark.parametrize("size", [DESKTOP, PHONE], ids=["desktop", "phone"])
def test_the_longest_balances_are_not_cut(recorded: RecordedNode, window: Browser, size: tuple[int, int]) -> None:
    recorded.answers["explorer_account"].update(free=str(2**62 - 1), held=str(2**62 - 3))
    recorded.answers["explorer_accountHistory"]["items"][0]["signed"] = False
    window.resize(size)
    window.open("account/5")
    cut = window.script(
        """const frame = document.querySelector('.figures').getBoundingClientRect();
        return [...document.querySelectorAll('.figures .amount')].map((amount) => {
          const right = amount.getBoundingClientRect().right;
          return right > Math.min(frame.right, amount.closest('div').getBoundingClientRect().right);
        })"""
    )
    assert cut == [False] * 3
    assert window.one(".sign.in").size["height"] < 24, '"involved" stays on one line'
    assert window.overflow() <= 0


def test_the_trail_of_a_dispute_gives_each_count_once(recorded: RecordedNode, window: Browser) -> None:
    dispute = recorded.answers["disputes_get"]
    window.open("dispute/0")
    first, *_, last = (" ".join(item.text.split()) for item in window.all(".trail li"))
    assert first.endswith(f"(one of {dispute['levels'][0]['width'] - 1} steps)")
    assert last == dispute["levels"][-1]["leafLabel"]
