"""What all tests have."""

from __future__ import annotations

import gc
from collections.abc import Generator, Iterator

import pytest
from hypothesis import HealthCheck, settings

from solvent.ml.submitter import files
from tests.support import warm

settings.register_profile("solvent", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("solvent")  # how fast a machine is decides about no test


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "extended: over a second of CPU time; run by `make test-extended`")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and tests live until the end, so the garbage collector need not walk them again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.fixture(scope="session", autouse=True)
def _no_traces(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """What Solvent keeps of a user lies elsewhere meanwhile."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setenv("XDG_DATA_HOME", str(tmp_path_factory.mktemp("data")))
        yield


@pytest.fixture(scope="session", autouse=True)
def _warm_captures() -> Iterator[None]:
    """A capture that a test asks for has its own process, but imports nothing again."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(files, "subprocess", warm)
        yield
