"""What in a script's text keeps a difference from refuting a folder."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.ml.certificates.scripts.syntax import Syntax

FROM_MODULE = "Line 2 of words.py has a set or a list of files, whose order is not fixed"
FROM_MACHINE = "Line 1 of your file depends on the machine"


@pytest.mark.parametrize(
    ("text", "variation"),
    [
        ("import text.words", FROM_MODULE),
        ("from text import words", FROM_MODULE),
        ("from text.rows import load", FROM_MODULE),
        ("import train, text, os, solvent", ""),
        ("batch_size = 64 if torch.cuda.is_available() else 8", FROM_MACHINE),
        ("TrainingArguments(bf16=torch.cuda.is_available())", FROM_MACHINE),
        ("device = 'cuda' if torch.cuda.is_available() else 'cpu'", ""),
        ("device = torch.device('cuda:0') if torch.cuda.is_available() else None", ""),
        ("def step(x): loss(x).backward()", ""),
        (
            "for x in rows: loss(x).backward()",
            "Line 1 of your file trains in PyTorch, whose results differ between machines",
        ),
    ],
)
def test_a_script_varies_with_its_modules_and_its_machine(tmp_path: Path, text: str, variation: str) -> None:
    (tmp_path / "text").mkdir()
    (tmp_path / "text/words.py").write_text("from . import rows\nwords = list(set('ab'))")
    (tmp_path / "text/rows.py").write_text("from .words import words")
    (tmp_path / "solvent.py").write_text("set()")
    (tmp_path / "train.py").write_text(text)
    assert Syntax(tmp_path / "train.py").describe_variation() == variation
