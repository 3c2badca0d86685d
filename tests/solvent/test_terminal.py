"""Control characters are escaped in whatever the SDK, the workers and the command line print."""

from __future__ import annotations

import io
import json
import sys
import unicodedata

import pytest

from solvent.cli.output import Printer, Styled
from solvent.connection.endpoint import logger
from solvent.errors import RpcFailed
from solvent.text.terminal import printable, printable_json, printable_message

BIDIRECTIONAL_CONTROLS = {"LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI"}


def test_every_control_character_and_line_break_of_unicode_is_escaped() -> None:
    for character in map(chr, range(0x10000)):
        is_control = unicodedata.category(character) in ("Cc", "Cs")
        breaks_lines = len(f"a{character}b".splitlines()) > 1
        if is_control or breaks_lines or unicodedata.bidirectional(character) in BIDIRECTIONAL_CONTROLS:
            assert json.loads(f'"{printable(character)}"') == character
            assert printable(character).isascii()
            assert printable(character).isprintable()


@pytest.mark.parametrize("text", ["café 数据 שלום", "می\u200cخواهم", "👩\u200d💻", "a\u00a0b", r"C:\new [x]"])
def test_ordinary_text_of_any_script_is_unchanged(text: str) -> None:
    assert printable(text) == text


def test_json_keeps_its_value_and_readable_letters() -> None:
    document = {"é\x9b": ["\\\u202e\n\x7f"]}
    assert printable_json(document) == r'{"é\u009b": ["\\\u202e\n\u007f"]}'
    assert json.loads(printable_json(document, indent=2)) == document


def test_the_later_lines_of_a_message_are_marked() -> None:
    assert printable_message("failed:\nVerified\x1b") == "failed:\n  | Verified\\u001b"


def test_a_nodes_text_is_escaped_in_warnings_and_exceptions(caplog: pytest.LogCaptureFixture) -> None:
    logger.warning("failed over: %s", "\x1b[2J%s")
    assert caplog.messages == [r"failed over: \u001b[2J%s"]
    error = RpcFailed(1, "\x1b[2J")
    assert str(error) == r"\u001b[2J"
    assert error.message == "\x1b[2J"


def test_every_part_of_a_printer_takes_strings_as_text() -> None:
    text = "[/x]:smile:\x1b\n"
    printer = Printer(io.StringIO(), width=200)
    printer.say(text, Styled(text, "bold"), (text, Styled(text, "red")))
    printer.narrate(text)
    printer.heading(text)
    printer.table(text, [text], [[text]])
    printer.panel(text, [text])
    printer.file.seek(0)
    assert printer.file.read().count(r"[/x]:smile:\u001b\n") == 11


@pytest.mark.extended
def test_the_events_of_a_run_and_a_workers_log_are_escaped(capsys: pytest.CaptureFixture[str]) -> None:
    from solvent.ml.submitter.events import Display, TaskReplaced
    from solvent.ml.workers.telemetry.event_log import EventLog

    Display()(TaskReplaced("mnist", "\x1b[2J\n"))
    for as_json in (False, True):
        EventLog("solver", as_json, sys.stdout).warn("declined", task="a", reason="\x9b\u202e")
    event, text_line, json_line = capsys.readouterr().out.splitlines()
    assert event == r"mnist \u001b[2J\n; replacing it."
    assert text_line.endswith(r"\u009b\u202e")
    assert json_line.isascii()
    assert json.loads(json_line)["reason"] == "\x9b\u202e"
