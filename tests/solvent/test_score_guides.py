"""A newcomer certifies a score, verifies it and replays its training, with the guides' own script and commands."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.terminals import ROOT, assert_shown, blocks, open_terminals

EVALUATION = ROOT / "docs/guides/evaluation.md"
REPLAYING = ROOT / "docs/guides/replaying.md"


@pytest.mark.story
@pytest.mark.thorough
def test_the_guides_certify_a_score_and_replay_its_training(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    printed: dict[str, str] = {}  # both pages have the command with --task
    with open_terminals(tmp_path, monkeypatch) as terminals:
        Path("score.py").write_text(blocks(EVALUATION, "python")[0], "utf-8")
        for page, count in ((EVALUATION, 3), (REPLAYING, 2)):
            of_the_example = [commands for commands in blocks(page, "sh") if "score" in commands]
            for commands, shown in zip(of_the_example[:count], blocks(page, "text")[:count], strict=True):
                if commands not in printed:
                    printed[commands] = terminals.run(commands)
                assert_shown(shown, printed[commands])
                monkeypatch.setenv("ATEN_CPU_CAPABILITY", "default")  # the reader has another CPU than the publisher
