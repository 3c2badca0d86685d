"""Task files whose `build` returns a trainer, a LightningModule, or the parts of a trainer."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from solvent.ml.capture.compile_file import capture_file
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.training.bundle import Bundle

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
TRAINER = """
from transformers import EarlyStoppingCallback, Trainer, TrainingArguments
from tests.finetuning.transformers_trainers import ROWS
from tests.finetuning.tiny import build_bert

STEPS = 6

def make(callbacks=None, **options):
    wanted = TrainingArguments("out", max_steps=STEPS, per_device_train_batch_size=4, **options)
    return Trainer(build_bert(), wanted, train_dataset=ROWS, eval_dataset=ROWS, callbacks=callbacks)
"""
PARTS = """
def build():
    trainer = make()
    trainer.create_optimizer_and_scheduler(STEPS)
    return trainer.model, trainer.optimizer, trainer.lr_scheduler
"""
LIGHTNING = "from tests.finetuning.lightning_classifier import LOADER, Classifier, build_trainer\n"


def capture(text: str, **options: Any) -> tuple[int, list[str]]:
    """The number of updates that a file compiles to, and its warnings."""
    Path("task.py").write_text(text)
    warned: list[str] = []
    capture_file(Path("task.py"), Path("bundle"), on_warning=warned.append, **options)
    bundle = Bundle.open(Path("bundle"))
    assert bundle.compared_steps > 0
    assert "stays in eval()" not in bundle.comparison_note
    return len(bundle.update_ends), warned


@pytest.mark.thorough(except_cases=["trainer", "module and trainer"])
@pytest.mark.parametrize(
    ("text", "options", "updates"),
    [
        (TRAINER + "build = make", {}, 6),
        (TRAINER + "build = make", {"steps": 4}, 4),
        (TRAINER + "def build():\n    trainer = make()\n    trainer.model.bert.eval()\n    return trainer", {}, 6),
        (TRAINER + PARTS + "BATCH_SIZE, DATA = 4, ROWS", {}, 6),
        (TRAINER + PARTS + "DATA = lambda: make().get_train_dataloader()", {}, 6),
        (LIGHTNING + "build, DATA, EPOCHS = Classifier, LOADER, 2", {}, 10),
        (LIGHTNING + "build = lambda: (build_trainer(), Classifier(), LOADER)", {}, 15),
    ],
    ids=["trainer", "other length", "pretrained", "parts", "parts and loader", "module", "module and trainer"],
)
def test_a_task_file_compiles_without_a_warning(text: str, options: dict[str, Any], updates: int) -> None:
    assert capture(text, **options) == (updates, [])


def test_a_trainer_that_only_build_imports_is_refused_with_the_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    # This process has imported the library already.
    monkeypatch.setattr("solvent.ml.capture.frontends.task_file.may_build_trainer", lambda path: False)
    with pytest.raises(TaskFileError, match=r"returned a Trainer .* import it at the top of the file"):
        capture(TRAINER + "build, DATA, BATCH_SIZE = make, ROWS, 4")


@pytest.mark.thorough
def test_what_only_a_script_would_run_is_named() -> None:
    _, warned = capture(TRAINER + "build = lambda: make(eval_strategy='epoch')")
    assert [one.partition(". ")[0] for one in warned] == ["A task file only trains, without eval_strategy"]


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("build = lambda: make([EarlyStoppingCallback()])", {}, "EarlyStoppingCallback cannot run in a task file"),
        ("build, CLIP_NORM = make, 5.0", {}, "CLIP_NORM cannot be combined"),
        ("build, MAPPED = make, True", {}, "MAPPED cannot be combined"),
        ("build, DATA = make, ROWS", {}, "has its own optimizer, data and length"),
        ("build = make", {"batch_size": 2}, "the trainer decides the batch size"),
    ],
)
def test_a_setting_that_contradicts_the_trainer_is_refused(text: str, options: dict[str, Any], message: str) -> None:
    with pytest.raises(TaskFileError, match=message):
        capture(TRAINER + text, **options)
