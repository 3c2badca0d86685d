"""What all tests have."""

from __future__ import annotations

import fcntl
import gc
import logging
import os
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants

from solvent.ml import progress
from solvent.ml.capture.host import child_process, garbage
from solvent.ml.training import local
from solvent.runtime.releases import DRAFT_VARIABLE
from solvent.runtime.releases.versions import DRAFT_NAME_VARIABLE
from tests.support import seeds, warm
from tests.support.tiers import (
    LONG_STORIES,
    ROOT,
    except_cases,
    find_marking_mistake,
    find_required_markers,
    may_select_from,
)

# pytest shows the values of a failed assertion only in test files, and in these support modules.
pytest.register_assert_rewrite(
    "tests.bench.reports",
    "tests.cli.worker.sessions",
    "tests.cluster.submission",
    "tests.finetuning.comparisons",
    "tests.finetuning.guarded_trainers",
    "tests.finetuning.model_folders",
    "tests.finetuning.trainers_in_parts",
    "tests.finetuning.transformers_trainers",
    "tests.ml.exact.operands",
    "tests.ml.exact.recomputation",
    "tests.ml.submitter.outputs.players",
    "tests.ml.tolerant.captured_tasks",
    "tests.ml.workers.cluster.split_steps",
    "tests.node.blobs.demanded_state",
    "tests.node.blobs.stores",
    "tests.runtime.dispute.dispute_market",
    "tests.runtime.pallets.blobs.preset_markets",
    "tests.runtime.pallets.blobs.withholding_markets",
    "tests.runtime.pallets.jackpot.pot_markets",
    "tests.runtime.pallets.private_market",
    "tests.runtime.vm.operator_checks",
    "tests.scenarios.half_weights_task",
    "tests.scenarios.real_nodes",
    "tests.scenarios.restarting_market",
    "tests.solvent.certificates.verifying",
    "tests.support.backends",
)

# The same examples in every run, however fast the machine is.
settings.register_profile(
    "solvent", derandomize=True, database=None, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("solvent")
# Hypothesis also draws from the literals of all imported modules, which depend on the tests that ran before. It has no
# setting for that; test_seeds.py notices if this replacement stops working.
NO_CONSTANTS = Constants()
providers._get_local_constants = lambda: NO_CONSTANTS

os.environ.setdefault(DRAFT_VARIABLE, "1")  # tests run the code in runtime/, unless they ask for `sealed_only`
os.environ.setdefault(DRAFT_NAME_VARIABLE, "tests")  # or an edit of a comment in runtime/ would change every draw


@pytest.fixture
def sealed_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run as users do: without the draft runtime."""
    monkeypatch.delenv(DRAFT_VARIABLE, raising=False)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "extended(except_cases=()): too expensive for `make test`; run by `make test-extended`. "
        "The cases of a parametrized test whose ids are listed stay in `make test`.",
    )
    config.addinivalue_line(
        "markers",
        "thorough(except_cases=()): left out of the ordinary CI run; added by `.ci/run --since` and `--full`. "
        "The cases of a parametrized test whose ids are listed stay in the ordinary run.",
    )
    if config.getoption("numprocesses"):
        os.environ.setdefault("OMP_NUM_THREADS", "1")  # idle threads of PyTorch spin on the cores of other workers


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a file that cannot have a selected test. Each pytest-xdist worker would pay for it."""
    if collection_path.match("test_*.py") and not may_select_from(collection_path, config.getoption("markexpr")):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, Any, Any]:
    """In a new checkout, let one pytest-xdist worker rewrite a file's assertions. The others wait for its bytecode."""
    if not isinstance(collector, pytest.Module) or sys.dont_write_bytecode or has_bytecode(collector.path):
        return (yield)
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        if has_bytecode(collector.path):
            fcntl.flock(file, fcntl.LOCK_UN)
        return (yield)


def has_bytecode(path: Path) -> bool:
    return any(path.with_name("__pycache__").glob(f"{path.stem}.*-pytest-*.pyc"))


def pytest_collectstart(collector: pytest.Collector) -> None:
    """Seed what a module draws when it is imported."""
    seeds.seed_generators(collector.nodeid)


@pytest.hookimpl(tryfirst=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[Any]) -> None:
    """Seed each fixture by its own name: a shared one must not depend on which test asks for it first."""
    seeds.seed_generators(fixturedef.argname)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    # Not for each fixture: two tests on one chain would then draw the same salt, and so the same task id.
    seeds.seed_secrets(item.name)
    child_process.warn.cache_clear()  # it logs each warning once, and an earlier test may have had the same
    silence_torch_trace()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    seeds.seed_generators(item.name)
    silence_torch_trace()


def silence_torch_trace() -> None:
    """Take pytest's handlers off PyTorch's trace log. While it has any, each fake tensor logs its whole stack."""
    logging.getLogger("torch.__trace").handlers.clear()


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, Any, Any]:
    """Take the marks ``extended`` and ``thorough`` off the cases that they except, and check the marks that remain."""
    made = yield
    cases = [item for item in made if isinstance(item, pytest.Function)] if isinstance(made, list) else []
    for mark in list(cases[0].iter_markers()) if cases else ():
        if mark.name in ("extended", "thorough") and (mark.args or mark.kwargs):
            except_cases(cases, mark)
    for case in cases:
        if mistake := find_marking_mistake(case.path, {mark.name for mark in case.iter_markers()}):
            pytest.fail(f"{case.name}: {mistake}", pytrace=False)
    return made


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Start the long stories first, so that no worker is left alone with one at the end."""
    if "story" in find_required_markers(config.getoption("markexpr")):
        ranks = {ROOT / name: rank for rank, name in enumerate(LONG_STORIES)}
        items.sort(key=lambda item: ranks.get(item.path, len(ranks)))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and tests live until the end, so the garbage collector need not walk them again and again.

    Afterwards it runs less often than by default, since each collection also walks what a growing chain has added.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(garbage.YOUNG_OBJECTS)
        gc.enable()


@pytest.fixture(scope="module", autouse=True)
def _frozen_survivors() -> None:
    """What outlives a test file, such as a library that it imported late, mostly lives until the end too."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session", autouse=True)
def _temporary_data_home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """What Solvent keeps of a user lies elsewhere meanwhile."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setenv("XDG_DATA_HOME", str(tmp_path_factory.mktemp("data")))
        yield


@pytest.fixture(scope="session", autouse=True)
def _warm_captures() -> Iterator[None]:
    """A capture that a test asks for has its own process, but imports nothing again."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(child_process, "subprocess", warm)
        # A process has one fork server. If a benchmark chose its modules, each later capture would import PyTorch.
        patches.setattr("multiprocessing.forkserver.set_forkserver_preload", lambda modules: None)
        patches.setattr(progress, "PATIENCE", float("inf"))  # what is printed must not depend on the machine's speed
        patches.setattr(progress, "LOG_PATIENCE", float("inf"))
        patches.setattr(progress, "REPEAT_SECONDS", float("inf"))
        patches.setattr(progress, "SILENCE_SECONDS", float("inf"))
        patches.setattr(local, "TIMED_SECONDS", warm.TIMED_SECONDS)
        yield
