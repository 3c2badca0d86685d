"""A pytest plugin for `.ci/run --resume`: it records the tests that pass, and leaves out those that are recorded."""

from __future__ import annotations

from pathlib import Path

import pytest


class PassedTests:
    """A file with the id of a passed test on each line. Mutable: it tracks the tests that are running."""

    def __init__(self, path: Path, is_worker: bool) -> None:
        self.path = path
        self.is_worker = is_worker
        self.earlier = set(path.read_text("utf-8").splitlines()) if path.exists() else set()
        self.awaiting_teardown: set[str] = set()

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self.earlier])
        items[:] = [item for item in items if item.nodeid not in self.earlier]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self.is_worker:  # the controller gets the same reports
            return
        if report.when == "call" and report.passed:
            self.awaiting_teardown.add(report.nodeid)
        if report.when == "teardown" and report.passed and report.nodeid in self.awaiting_teardown:
            with self.path.open("a", encoding="utf-8") as file:
                print(report.nodeid, file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self.earlier and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self.earlier:
            terminalreporter.write_line(f"{len(self.earlier)} tests passed before, and were not run again.")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--passed-tests", type=Path, help="record passed tests in this file, and skip those in it")


def pytest_configure(config: pytest.Config) -> None:
    path = config.getoption("passed_tests")
    if path is not None:
        config.pluginmanager.register(PassedTests(path, is_worker=hasattr(config, "workerinput")))
