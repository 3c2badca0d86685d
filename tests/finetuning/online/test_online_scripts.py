"""``solvent verify --task`` for honest scripts whose online training a reader cannot simply repeat."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any

import pytest

from tests.solvent.certificates.local_folders import read_verdict
from tests.solvent.certificates.verifying import list_standings

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("library_warnings")]
START = """
import torch, solvent, transformers
from tests.finetuning.online import online_trainers as tiny

torch.manual_seed(1)
"""
LOWERS_RATE = """
class Lower(transformers.TrainerCallback):
    def on_evaluate(self, *_, optimizer, **__):
        optimizer.param_groups[0]["lr"] /= 2

parts = lambda: dict(eval_dataset=tiny.build_prompts().select(range(2)), callbacks=[Lower()])
trainer = tiny.build("out", "GRPO", parts, max_steps=2, eval_strategy="steps", eval_steps=1)
solvent.train(trainer, local=True, certify="model", include_data=True)
"""
TWO_STAGES = """
first = tiny.build("out", max_steps=2)
solvent.train(first, local=True)
second = tiny.build("out", "GRPO", lambda: dict(model=first.model), max_steps=2)
solvent.train(second, local=True, certify="model", include_data=True)
"""


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))


def publish_and_check(text: str) -> dict[str, Any]:
    Path("train.py").write_text(START + text)
    runpy.run_path("train.py", run_name="__main__")
    return read_verdict(Path("model"), "--threads", 1, "--task", "train.py")


def test_a_rate_that_follows_an_evaluation_accuses_nobody() -> None:
    document = publish_and_check(LOWERS_RATE)

    assert (document["verdict"], list_standings(document)["tokens"]) == ("unconfirmed", "publisher")
    assert "an evaluation or a restart" in " ".join(document["unconfirmed"])


def test_the_second_of_two_stages_is_confirmed() -> None:
    document = publish_and_check(TWO_STAGES)

    assert (document["ok"], list_standings(document)["tokens"]) == (True, "checked"), document.get("error")
