"""A published script runs in a copy of its folder."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.certificates.scripts.working_folder import Copies, prepare_script


@pytest.mark.parametrize("name", ["train.py", "train.ipynb"])
def test_no_path_of_a_published_script_reaches_the_folder(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    folder = tmp_path / "out" / "model"
    published = folder / "reproduce"
    (published / "inputs").mkdir(parents=True)
    files = [folder / "log.txt", published / "stats.json", published / "rows.csv", tmp_path / "out" / "own.txt"]
    for file in files:
        file.write_text("published")
    (published / name).write_text('"out/model"')
    copies: Copies = {}

    script, first = prepare_script(published / name, (), folder, tmp_path / "first", copies)
    assert script == first / name
    assert not (first / "inputs").exists()
    for path in ("out/own.txt", "out/model/log.txt", "../log.txt", "stats.json"):
        assert (first / path).read_text() == "published"
    for path in ("out/model/log.txt", "out/model/new.txt", "../log.txt", "stats.json"):
        (first / path).write_text("overwrote")
    assert {file.read_text() for file in files} == {"published"}
    assert not (folder / "new.txt").exists()

    _, second = prepare_script(published / name, (), folder, tmp_path / "second", copies)
    assert (second / "stats.json").read_text() == "published"
    assert (second / "rows.csv").samefile(first / "rows.csv")


@pytest.mark.parametrize(
    ("code", "path"),
    [('Path(__file__).parent / "inputs"', "inputs/rows"), ('open("../../data/n.txt")', "../../data/n.txt")],
)
def test_a_published_script_finds_what_it_names(code: str, path: str, tmp_path: Path) -> None:
    published = tmp_path / "model" / "reproduce"
    published.mkdir(parents=True)
    (published / path).parent.mkdir()
    (published / path).write_text("found")
    (published / "train.py").write_text(f"# see ../../{'long ' * 60}\n{code}")
    _, directory = prepare_script(published / "train.py", (), published.parent, tmp_path / "scratch", {})
    assert (directory / path).read_text() == "found"
