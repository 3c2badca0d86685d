"""A trainer's half-paid run of another compiler version continues, or the call asks. It never pays twice unasked."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import solvent
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.errors import InvalidRequest
from tests.finetuning.trainers_in_parts import EVERY_TWO, Reporter, assert_same_bits, make
from tests.support.notebook import Notebook
from tests.support.releases import raise_compiler_version

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("library_warnings", "elsewhere")]
each_way = pytest.mark.parametrize("resumes", [True, None], ids=["checkpoint", "repeated"])
MISREAD = {"adam_beta2": 0.5}
"""Stands in for what the later version reads otherwise."""


@pytest.fixture
def first_task(notebook: Notebook, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The id of the first of three parts, of which two were paid before the version was raised."""
    with pytest.raises(KeyboardInterrupt):
        solvent.train(make(tmp_path / "out", Reporter(interrupts=3), **EVERY_TWO), compare=False, **notebook.terms)
    raise_compiler_version(monkeypatch)
    first, _ = notebook.tasks
    return f"0x{first.hex()}"


def train(notebook: Notebook, options: dict[str, Any], folder: str = "out", **keywords: Any) -> Any:
    trainer = make(notebook.folder / folder, Reporter(), **EVERY_TWO | options)
    solvent.train(trainer, compare=False, **notebook.terms | keywords)
    return trainer


@pytest.mark.thorough
@each_way
def test_a_run_that_is_read_alike_continues(resumes: bool | None, notebook: Notebook, first_task: str) -> None:
    assert train(notebook, {}, resume_from_checkpoint=resumes).state.global_step == 6
    assert (len(notebook.tasks), len(list_runs())) == (3, 1)


@pytest.mark.thorough(except_cases=["checkpoint"])
@each_way
def test_a_run_that_is_read_otherwise_continues_once_it_is_confirmed(
    resumes: bool | None, notebook: Notebook, first_task: str
) -> None:
    with pytest.raises(InvalidRequest, match=f"Nothing was paid.* name='{first_task}'"):
        train(notebook, MISREAD, resume_from_checkpoint=resumes)
    assert len(notebook.tasks) == 2

    confirmed = train(notebook, MISREAD, resume_from_checkpoint=resumes, name=first_task)
    resumed = train(notebook, MISREAD, resume_from_checkpoint=str(notebook.folder / "out" / "checkpoint-2"))
    assert (len(notebook.tasks), len(list_runs())) == (3, 1)
    assert_same_bits(confirmed, resumed)


@pytest.mark.thorough
@each_way
def test_a_run_with_other_stops_is_refused_and_a_new_name_trains(
    resumes: bool | None, notebook: Notebook, first_task: str
) -> None:
    other_stops = {"max_steps": 5}
    with pytest.raises(InvalidRequest, match="may or may not be"):
        train(notebook, other_stops, resume_from_checkpoint=resumes)
    with pytest.raises(InvalidRequest, match="solvent task resume"):
        train(notebook, other_stops, resume_from_checkpoint=resumes, name=first_task)
    assert len(notebook.tasks) == 2
    train(notebook, other_stops, resume_from_checkpoint=resumes, name="again")
    assert len(list_runs()) == 2
