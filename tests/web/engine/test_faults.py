"""A browser that cannot do the work says why, and never gives a result about the model."""

from __future__ import annotations

import platform
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.web.sites import KERNELS, copy_site, read_package
from web.browser import EngineError, RemoteEngine, open_chromium, serve

pytestmark = pytest.mark.thorough

RELAXED_MADD = bytes.fromhex("fd8502")
UNKNOWN_INSTRUCTION = bytes.fromhex("fdff0f")
RELAXED_MADD_F64 = bytes.fromhex("fd8702")
RELAXED_NMADD_F64 = bytes.fromhex("fd8802")


@contextmanager
def rejecting(reason: str, match: str | None = None) -> Iterator[None]:
    with pytest.raises(EngineError, match=match) as caught:
        yield
    assert caught.value.reason == reason, caught.value


def write_sparse_file(path: Path, size: int) -> None:
    with path.open("wb") as file:
        file.truncate(size)


def assert_only_replays_are_refused(engine: RemoteEngine, settled, reason: str) -> None:
    assert engine.ready["cannotReplay"]["reason"] == reason
    for replay, verdict in (("", "verified"), ("all", "unconfirmed")):
        request = {"folder": "model", "genesis": settled.genesis, "replay": replay, "base": "", "allow": []}
        request["accept"] = list(settled.accept)
        assert engine.call("web.python.entry:verify", request, {"model": settled.folder})["verdict"] == verdict


@pytest.mark.skipif(platform.machine() != "x86_64", reason="V8 can do without FMA only on x86")
def test_a_cpu_without_fma_still_verifies(url, settled):
    with open_chromium("--js-flags=--no-enable-fma3") as driver:
        assert_only_replays_are_refused(RemoteEngine(driver, url), settled, "no-fma")


@pytest.mark.parametrize(
    "change",
    [("no-relaxed-simd", RELAXED_MADD, UNKNOWN_INSTRUCTION), ("self-test", RELAXED_MADD_F64, RELAXED_NMADD_F64)],
    ids=["unknown", "miscomputed"],
)
def test_a_browser_with_a_faulty_instruction_still_verifies(driver, site, settled, tmp_path, change):
    reason, old, new = change
    kernels = read_package(site)[KERNELS].replace(old, new)
    with serve(copy_site(site, tmp_path / "site", {KERNELS: kernels})) as url:
        assert_only_replays_are_refused(RemoteEngine(driver, url), settled, reason)


@pytest.mark.parametrize(("flag", "reason"), [("--jitless", "unsupported"), ("--wasm-max-mem-pages=100", "memory")])
def test_a_browser_that_cannot_start_python_does_not_hang(url, flag, reason):
    with open_chromium(f"--js-flags={flag}") as driver, rejecting(reason):
        RemoteEngine(driver, url)


@pytest.mark.parametrize("name", ["python.bin", "solvent.bin", "vendor/pyodide.js"])
def test_a_missing_or_cut_download_is_reported(driver, site, tmp_path, name):
    file = copy_site(site, tmp_path, {}) / "engine" / name
    if name == "solvent.bin":
        file.write_bytes(file.read_bytes()[:-1000])
    else:
        file.unlink()
    with serve(tmp_path) as url, rejecting("download"):
        RemoteEngine(driver, url)


def test_a_file_that_changed_overrules_what_python_makes_of_it(start_engine, tmp_path):
    engine = start_engine()
    (tmp_path / "weights").write_bytes(b"1234")
    assert engine.call("probes:map_ignoring_errors", {"path": "model/weights"}, {"model": tmp_path}) == "verified"
    (tmp_path / "weights").write_bytes(b"12")
    with rejecting("unreadable"):
        engine.run_script("return engine.call('probes:map_ignoring_errors', { path: 'model/weights' }, { folders });")


def test_a_file_that_vanished_before_its_first_use_is_not_taken_for_an_empty_one(start_engine, tmp_path):
    engine = start_engine()
    (tmp_path / "weights").write_bytes(b"1234")
    engine.choose({"model": tmp_path})
    (tmp_path / "weights").unlink()
    with rejecting("unreadable"):
        engine.run_script("return engine.call('probes:describe_folder', 'model', { folders });")


def test_a_file_or_a_replay_of_2_gib_is_refused_before_it_is_loaded(start_engine, tmp_path):
    engine = start_engine()
    assert engine.call("probes:get_available_memory") == 2**31 - 1
    write_sparse_file(tmp_path / "weights", 2**31)
    with rejecting("memory", '"weights" has 2.0 GiB'):
        engine.call("probes:map_ignoring_errors", {"path": "model/weights"}, {"model": tmp_path})


def test_mappings_are_freed_and_one_that_does_not_fit_is_reported(start_engine, tmp_path):
    engine = start_engine()
    engine.call("probes:fill_memory", 2**31 - 2**28)
    write_sparse_file(tmp_path / "small", 2**26)
    write_sparse_file(tmp_path / "large", 2**29)
    folders = {"model": tmp_path}
    assert engine.call("probes:map_ignoring_errors", {"path": "model/small", "times": 5}, folders) == "verified"
    with rejecting("memory"):
        engine.call("probes:map_ignoring_errors", {"path": "model/large"}, folders)


@pytest.mark.parametrize(("probe", "reason"), [("trap", "fault"), ("fill_memory", "memory")])
def test_a_trap_or_an_address_above_2_gib_ends_the_engine(start_engine, probe, reason):
    engine = start_engine()
    for target in (f"probes:{probe}", "probes:echo"):
        with rejecting(reason):
            engine.call(target, 2**31)


def test_nothing_is_imported_from_the_readers_folder(start_engine, tmp_path):
    (tmp_path / "__init__.py").write_text("def run(request, emit): pass")
    with rejecting("fault", "No module named 'model'"):
        start_engine().call("model:run", None, {"model": tmp_path})


def test_stopping_ends_a_call(start_engine):
    with rejecting("stopped"):
        start_engine().run_script("return engine.call('probes:spin', null, { onEvent: () => engine.stop() });")
