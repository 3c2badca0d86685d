"""The privacy benchmark measures what an attacker recovers, here on small synthetic samples."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from solvent.bench.privacy import sample_sets
from solvent.bench.privacy.choices import run
from solvent.bench.privacy.sample_sets import SampleSet
from solvent.bench.report import silent
from solvent.cli.bench import privacy
from solvent.ml.training.datasets.data import DataMissing

NUMBERS = 12


def made_up() -> SampleSet:
    """Three classes of correlated numbers."""
    drawn = np.random.default_rng(3)
    y = drawn.integers(0, 3, 340).astype(np.int32)
    spread = drawn.normal(size=(NUMBERS, NUMBERS)) * np.linspace(0.1, 1, NUMBERS)
    x = drawn.normal(size=(3, NUMBERS))[y] * 2 + drawn.normal(size=(340, NUMBERS)) @ spread
    return SampleSet("made up", x.astype(np.float32), y, (3, 4), 100, 160, 4 * NUMBERS)


def absent() -> SampleSet:
    raise DataMissing("none here")


@pytest.mark.extended
def test_each_choice_reports_its_cost_and_what_an_attacker_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setattr(sample_sets, "KINDS", {"made up": made_up, "others": absent})
    report = run(quick=True, progress=silent, plot_folder=tmp_path)
    found = report.figures["made up"]
    assert max(found.pop("chosen workers")["recovered"].values()) < 0.2
    assert list(found) == ["plain, SGD", "plain, Adam", "features, SGD", "mapped, SGD", "mapped, Adam"]
    assert found["plain, SGD"]["beside_plain"] == found["plain, SGD"]["interval"] == 0
    assert all(one["accuracy"] > 0.5 for one in found.values())
    mapped = found["mapped, SGD"]["recovered"]
    assert mapped["100"] > 0.99, "more known samples than a sample has numbers give the map away"
    assert mapped["100"] > mapped["10"] > mapped["0"]
    assert report.remarks[1] == "none here"
    picture = (tmp_path / "privacy-made up.svg").read_text(encoding="utf-8")
    assert "<image" in picture
    assert all(f"{choice}, 100 known" in picture for choice in ("features", "mapped", "chosen workers"))


def test_the_command_needs_no_option() -> None:
    assert privacy.make_context("privacy", []).params["only"] is None
