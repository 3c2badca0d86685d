"""docs/tutorials/fine-tuning.md runs as it is written, with a tiny model in a folder that has the hub model's name."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import transformers

from tests.finetuning import tiny
from tests.support.terminals import ROOT, assert_shown, blocks, open_terminals

PAGE = ROOT / "docs/tutorials/fine-tuning.md"


def save_base_model(script: str) -> None:
    """Save an encoder whose tokenizer knows the script's words, where the script's ``from_pretrained`` finds it."""
    [name] = re.findall(r'^NAME = "(.*)"$', script, flags=re.MULTILINE)
    words = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", *sorted(set(re.findall(r"[a-z]+", script.lower())))]
    transformers.BertTokenizer(vocab={word: number for number, word in enumerate(words)}).save_pretrained(name)
    tiny.build_bert("BertModel", vocab_size=len(words)).save_pretrained(name)


@pytest.mark.slow
@pytest.mark.timeout(1200)  # compiling the kernels takes a busy machine minutes
def test_the_tutorial_installs_solvent_with_its_extra(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with open_terminals(tmp_path, monkeypatch) as terminals:
        terminals.install(blocks(PAGE, "sh")[0])
        imported = terminals.run("python -c 'import peft, solvent, trl; print(solvent.__file__)'")
        assert imported.startswith(str(tmp_path / "venv"))


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("library_warnings")
def test_the_tutorial_fine_tunes_and_verifies_a_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _, chain, train, replay, confirm, tamper = blocks(PAGE, "sh")
    script, use = blocks(PAGE, "python")
    trained, predicted, replayed, confirmed, failed = blocks(PAGE, "text")
    with open_terminals(tmp_path, monkeypatch) as terminals:
        terminals.run(chain)
        save_base_model(script)
        Path("reviews.py").write_text(script, "utf-8")
        Path("use.py").write_text(use, "utf-8")
        assert_shown(trained, terminals.run(train))
        assert_shown(predicted.replace("positive", "…"), terminals.run("python use.py"))  # this model knows no English
        assert_shown(replayed, terminals.run(replay))
        assert_shown(confirmed, terminals.run(f"env ATEN_CPU_CAPABILITY=default {confirm}"))
        assert_shown(failed, terminals.run(f"{tamper.rstrip()} 2>&1; test $? = 1"))
