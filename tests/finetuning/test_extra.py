"""The `huggingface` extra."""

from __future__ import annotations

import subprocess
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.requirements import Requirement

LIBRARIES = {"transformers", "peft", "trl", "accelerate", "sentence_transformers", "lightning", "pytorch_lightning"}


def test_the_versions_under_test_lie_in_the_ranges_of_the_extra() -> None:
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    ranges = {one.name: one.specifier for one in map(Requirement, project["optional-dependencies"]["huggingface"])}
    assert [name for name in ranges.keys() - {"solvent"} if version(name) not in ranges[name]] == []


@pytest.mark.thorough
@pytest.mark.extended
def test_importing_solvent_imports_none_of_the_libraries() -> None:
    code = "import sys, solvent; solvent.train; import solvent.ml.capture.frontends.task_file; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not LIBRARIES & set(loaded)
