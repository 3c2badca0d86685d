"""Running a publisher's script against a market in this process, and verifying its folder as a stranger."""

from __future__ import annotations

import json
import runpy
import sys
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

from tests.solvent.certificates.verifying import verify
from tests.support.notebook import Notebook

SCRIPT = Path("train.py")


def publish(notebook: Notebook, text: str, *arguments: str) -> None:
    """Run a script in the working directory, with the market in place of a development chain."""
    SCRIPT.write_text(text)
    connection = nullcontext((notebook.me.seed, notebook.client))
    with (
        mock.patch("solvent.development.dev", nullcontext),
        mock.patch("solvent.ml.api.backends.connected", return_value=connection),
        mock.patch("solvent.ml.api.evaluate.connected", return_value=connection),
        mock.patch.object(sys, "argv", [str(SCRIPT), *arguments]),
    ):
        runpy.run_path(str(SCRIPT), run_name="__main__")


def check(notebook: Notebook, text: str, *options: str, folder: str = "model") -> dict[str, Any]:
    """Verify a folder with this script, in another home."""
    SCRIPT.write_text(text)
    notebook.move_to("reader")
    return verify(notebook.site, Path(folder), "--threads", 1, "--task", SCRIPT, *options)


def write_notebook(path: Path, *sources: str) -> Path:
    """Write a Jupyter notebook whose code cells were run from top to bottom, below a heading."""
    cells: list[dict[str, Any]] = [{"cell_type": "markdown", "source": "# Training"}]
    for number, source in enumerate(sources, 1):
        cells.append({"cell_type": "code", "execution_count": number, "source": source.splitlines(keepends=True)})
    path.write_text(json.dumps({"cells": cells, "nbformat": 4}, indent=1))
    return path


def describe_claim(document: dict[str, Any], subject: str = "training") -> str:
    return next(f"{claim['standing']}: {claim['how']}" for claim in document["claims"] if claim["subject"] == subject)
