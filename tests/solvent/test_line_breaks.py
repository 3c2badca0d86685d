"""Breaking long messages into lines."""

from __future__ import annotations

from solvent.text.terminal import LINE_WIDTH, break_lines
from tests.support.printed import join_lines


def test_prose_is_broken_after_sentences_and_loses_nothing() -> None:
    text = " ".join(["This sentence has a clause, and it is of some length."] * 5)
    lines = break_lines(text)
    assert all(len(line) <= LINE_WIDTH and line.endswith(".") for line in lines)
    assert join_lines("\n".join(lines)) == text


def test_a_command_stays_whole() -> None:
    command = f"solvent verify 'models, old: {'a' * 40}' --genesis 0x{'0' * 64}"
    assert break_lines(f"Check it: {command}") == ["Check it:", f"  {command}"]
    assert break_lines("Check it: solvent verify model") == ["Check it: solvent verify model"]
