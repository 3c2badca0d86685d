"""The steps of `.ci/run`, and which tests each of them runs."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from collections.abc import Collection
from functools import cache
from pathlib import Path
from typing import NamedTuple

from tests.support.tiers import MARKERS, ROOT, get_folder

SCRIPT = (ROOT / ".ci" / "run").read_text("utf-8")
STEPS = re.search(r"^STEPS='(.*?)'", SCRIPT, re.MULTILINE | re.DOTALL)[1]


class Selection(NamedTuple):
    """One folder of a step's pytest command, and that command's marker expression."""

    step: str
    folder: Path
    expression: str


@cache
def list_selections() -> list[Selection]:
    """Return what the steps give to pytest, as a dry run of make prints it."""
    selections = []
    for row in STEPS.strip().splitlines():
        step, _, _, program, *arguments = shlex.split(row)
        if program not in ("make", "./run"):
            continue
        # Without the variables of the make that runs this test.
        printed = subprocess.check_output(
            ["make", "--dry-run", *arguments], cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True
        )
        for options in map(shlex.split, re.findall(r" -m pytest (.*)", printed)):
            expression = options[options.index("-m") + 1] if "-m" in options else "True"
            folders = [option for option in options if option.startswith("tests")] or ["tests"]
            selections += [Selection(step, ROOT / folder, expression) for folder in folders]
    return selections


def find_steps(path: Path, markers: Collection[str]) -> list[str]:
    """Return the steps that run a test of this file with these markers."""
    values = {marker: marker in markers for marker in MARKERS}
    parents = [parent for parent in path.parents if parent.is_relative_to(ROOT / get_folder(path))]
    return [step for step, folder, expression in list_selections() if folder in parents and eval(expression, values)]
