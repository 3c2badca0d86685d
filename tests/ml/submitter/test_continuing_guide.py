"""The example of early stopping in docs/guides/continuing.md runs as it is written."""

from __future__ import annotations

import re

import pytest

from tests.support.terminals import ROOT, blocks

PAGE = ROOT / "docs/guides/continuing.md"


@pytest.mark.story
def test_the_guides_run_stops_at_its_accuracy(
    url: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("SOLVENT_URL", url)
    [program] = [code for code in blocks(PAGE, "python") if "solvent.Parts(" in code]
    exec(compile(program, str(PAGE), "exec"), {})
    *earlier, last = map(float, re.findall(r"test accuracy ([\d.]+)%", capsys.readouterr().out))
    assert max(earlier, default=0) <= 90 <= last
