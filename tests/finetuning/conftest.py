"""Tests that need Transformers, PEFT, TRL, Sentence Transformers or Lightning: `make test-finetuning`."""

import os
import warnings
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.notebook import Notebook

os.environ["HF_HUB_OFFLINE"] = "1"  # models and tokenizers are built here, tiny and random
os.environ["HF_HUB_DISABLE_TELEMETRY"] = "1"
os.environ["TOKENIZERS_PARALLELISM"] = "false"


@pytest.fixture(autouse=True)
def _without_lightnings_seed() -> None:
    """An earlier test's ``seed_everything`` leaves its seed in the environment, where `solvent.train` would find it."""
    os.environ.pop("PL_GLOBAL_SEED", None)


@pytest.fixture
def library_warnings() -> Iterator[None]:
    """The libraries warn of much that is not under test, such as pinned memory without a GPU."""
    with warnings.catch_warnings(action="ignore"):
        yield


@pytest.fixture
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Trainers write logs and checkpoints into the working directory."""
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def without_environment_report(monkeypatch: pytest.MonkeyPatch) -> None:
    """lm-eval runs ``pip list`` and other programs to describe the machine in each report, which takes a second."""
    monkeypatch.setattr("torch.utils.collect_env.get_pretty_env_info", lambda: "")


@pytest.fixture
def notebook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    with closing(Notebook(tmp_path, monkeypatch)) as opened:
        yield opened
