"""Refusals name the libraries that are outside their tested range."""

from __future__ import annotations

import re
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

import solvent
from solvent.ml.capture.frontends.library_versions import TESTED, naming_untested_versions, parse_version
from solvent.ml.capture.frontends.task_file import from_task_file
from solvent.ml.capture.frontends.trainers.loop import UnsupportedTrainer
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.submitter.errors import BudgetExceeded
from tests.finetuning.trainers_in_parts import make
from tests.support.notebook import Notebook

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.usefixtures("library_warnings")


def test_the_extra_reaches_from_the_oldest_tested_release_to_the_next_major_one() -> None:
    extra = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]["huggingface"]
    required = {one.name: one.specifier for one in map(Requirement, extra) if one.name not in ("solvent", "xxhash")}
    makefile = (ROOT / "Makefile").read_text()
    for name, specifier in required.items():
        tested = TESTED[name]
        next_major = parse_version(tested.limit)[0] + 1
        assert specifier == SpecifierSet(f">={tested.lowest},<{next_major}")
        assert re.search(rf"^OLDEST_LIBRARIES :=.* {name}=={tested.lowest} ", makefile, re.MULTILINE)
        assert re.search(rf"^NEWEST_LIBRARIES :=.* '{name}<{next_major}'", makefile, re.MULTILINE)


def test_the_pinned_versions_are_tested() -> None:
    pins = dict(re.findall(r"^([\w-]+)==(\S+)", (ROOT / "constraints.txt").read_text(), re.MULTILINE))
    assert [tested.package for tested in TESTED.values() if not tested.includes(pins[tested.package])] == []


@pytest.mark.extended
def test_only_refusals_name_both_versions(notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def read_error(kind: type[Exception], trainer: Any) -> str:
        with pytest.raises(kind) as caught:
            solvent.train(trainer, **notebook.terms | {"budget": 1e-9})
        return str(caught.value)

    refused = make(tmp_path, optim="adamw_8bit")
    accepted = make(tmp_path)
    assert "tested" not in read_error(UnsupportedTrainer, refused)
    monkeypatch.setattr(sys.modules["transformers"], "__version__", "5.4.0")
    versions = f"transformers 5.4.0, .*'transformers{TESTED['transformers'].specifier}'"
    assert re.search(f"adamw_8bit.*{versions}", read_error(UnsupportedTrainer, refused))
    assert "tested" not in read_error(BudgetExceeded, accepted)
    monkeypatch.setattr(sys.modules["transformers"], "__version__", "4.57.6")
    assert read_error(UnsupportedTrainer, accepted).startswith("the Trainer of Transformers 4.57.6 is not supported")


def test_a_task_file_and_a_trace_name_the_versions_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys.modules["trl"], "__version__", "0.29.1")
    (tmp_path / "task.py").write_text("STEPS = 1\n")
    with pytest.raises(TaskFileError, match=r"no function build.*not tested with trl 0\.29\.1"):
        from_task_file(tmp_path / "task.py", pytest.fail)
    with pytest.raises(UnsupportedOperator) as caught, naming_untested_versions(), naming_untested_versions():
        raise UnsupportedOperator("a branch", "line 1")
    assert str(caught.value).count("trl 0.29.1") == 1
    with pytest.raises(AttributeError) as crash, naming_untested_versions(), naming_untested_versions():
        raise AttributeError("a renamed internal")
    assert ["trl 0.29.1" in note for note in crash.value.__notes__] == [True]
