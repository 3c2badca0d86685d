"""A library's release that lacks a name which Solvent replaces is refused, and an untested one gets a warning."""

from __future__ import annotations

import ast
import inspect
import sys
from operator import attrgetter
from pathlib import Path
from types import SimpleNamespace

import pytest
from accelerate import Accelerator
from transformers import Trainer
from transformers.utils import import_utils

import solvent
from solvent.ml.capture.frontends.task_file import from_task_file
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.libraries import hugging_face
from solvent.ml.capture.frontends.trainers.libraries.replaced_names import OF_TRAINERS, validate_replaced_names
from solvent.ml.submitter.errors import BudgetExceeded
from tests.finetuning.trainers_in_parts import make
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings")
PATHS = {"trainer": "", "trainer.accelerator": "accelerator.", "handler": "callback_handler."}
"""What the front end calls the trainer and its parts, and their paths from the trainer."""
TASK_FILE = """
import torch

DATA = {"x": torch.ones(4, 2), "y": torch.ones(4, 1)}
STEPS = 1
BATCH_SIZE = 2

def build():
    model = torch.nn.Linear(2, 1)
    return model, torch.nn.MSELoss(), torch.optim.SGD(model.parameters(), 0.1)
"""


def test_every_method_of_a_trainer_that_the_front_end_replaces_is_listed(tmp_path: Path) -> None:
    replaced = set()
    for call in ast.walk(ast.parse(inspect.getsource(hugging_face))):
        if isinstance(call, ast.Call) and ast.unparse(call.func) in ("assigning", "surrounding", "skipping_first_call"):
            prefix = PATHS.get(ast.unparse(call.args[0]))
            names = [keyword.arg for keyword in call.keywords if keyword.arg]
            names += [argument.value for argument in call.args if isinstance(argument, ast.Constant)]
            replaced |= {prefix + name for name in names if prefix is not None}
    replaced.remove("track_loss_components")  # only Sentence Transformers has it, for its logs
    trainer = make(tmp_path)
    methods = {path for path in replaced if inspect.ismethod(attrgetter(path)(trainer))}
    assert len(methods) > 10
    assert methods - {path for _, _, paths in OF_TRAINERS for path in paths.split()} == set()


@pytest.mark.parametrize(
    ("owner", "name", "library"),
    [
        (Trainer, "_get_grad_norm", "transformers"),
        (Accelerator, "prepare_model", "accelerate"),
        (import_utils, "is_fake_tensor", "transformers"),
    ],
)
def test_a_missing_name_is_refused_before_paying(
    owner: object, name: str, library: str, notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    trainer = make(tmp_path)
    monkeypatch.delattr(owner, name)
    with pytest.raises(UnsupportedTrainer, match=rf"{library} \S+ has no \S+\.{name}, .*--upgrade '{library}>="):
        solvent.train(trainer, **notebook.terms)
    assert not notebook.tasks


def test_kto_of_an_old_release_asks_for_a_later_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "trl", SimpleNamespace(__version__="1.0.0"))
    trainer = type("KTOTrainer", (), {"__module__": "trl.experimental.kto.kto_trainer"})()
    with pytest.raises(UnsupportedTrainer, match=r"trl 1\.0\.0 has no .*'trl>=1\.20,"):
        validate_replaced_names(trainer)


@pytest.mark.extended
def test_an_untested_release_gets_one_warning_before_paying(
    notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    trainer = make(tmp_path)
    monkeypatch.setattr(sys.modules["transformers"], "__version__", "5.99.0.dev0")
    for _ in range(2):
        with pytest.raises(BudgetExceeded):
            solvent.train(trainer, **notebook.terms | {"budget": 1e-9})
    assert caplog.text.count("not tested with transformers 5.99.0.dev0") == 1

    (tmp_path / "task.py").write_text(TASK_FILE)
    warnings: list[str] = []
    from_task_file(tmp_path / "task.py", warnings.append)
    assert ["not tested with transformers 5.99.0.dev0" in warning for warning in warnings] == [True]
