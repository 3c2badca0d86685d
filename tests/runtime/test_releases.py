"""Sealed runtimes are what was released, stay so, and load quickly; sealing the draft is one command."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from solvent.chain.rules import rules_of_block
from solvent.node import VERSION
from solvent.runtime import executive, registry
from solvent.runtime.genesis import build_genesis, parse_genesis
from solvent.runtime.pallet import Migration
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks import calls
from solvent.runtime.releases import DIGESTS, DRAFT_VARIABLE, archives
from solvent.runtime.releases.archives import DamagedRuntime, import_sealed, load_bytecode, read_archive
from solvent.runtime.releases.versions import as_of, draft_version, newest_sealed, next_version, release_of
from tests.runtime.market.market import Market, submission
from tests.support.sealed import ALL_COMMITS, ROOT, sealing, unpack_release

GENESIS_FILES = (ROOT / "genesis.json", *sorted((ROOT / "tests/compat/data").glob("*/genesis-*.json")))


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0.7.0"])
@pytest.mark.parametrize("release", [release for release in ALL_COMMITS if release.endswith(".0")])
def test_an_archive_holds_what_was_released(release: str, tmp_path: Path) -> None:
    version = int(release.split(".")[1])
    sources = unpack_release(release, tmp_path / "release", "runtime") / "runtime"
    assert sealing().build_sources(sources, version) == read_archive(version)


def test_a_version_has_one_digest_forever() -> None:
    path = "runtime/releases/__init__.py"
    history = subprocess.run(["git", "log", "-p", "--", path], cwd=ROOT, capture_output=True, text=True, check=False)
    if history.returncode != 0:
        pytest.skip("this copy of the repository has no history")
    entries = {(int(version), digest) for version, digest in re.findall(r'(\d+): "([0-9a-f]{64})"', history.stdout)}
    assert entries
    assert entries <= DIGESTS.items()
    assert [next_version(version) for version in (0, *DIGESTS)][:-1] == list(DIGESTS)
    assert system.REHEARSAL not in DIGESTS


@pytest.mark.parametrize("version", DIGESTS)
def test_what_an_archive_needs_of_the_shared_modules_is_there(version: int) -> None:
    for name in read_archive(version).keys() - {f"v{version}/__init__.py"}:
        import_sealed(version, name.partition("/")[2].removesuffix(".py").removesuffix("/__init__").replace("/", "."))


def test_the_package_is_named_as_release_0_2_0_asks_for_its_runtime() -> None:
    """That release asks for "0.N.0 or a later one" at version N, and for 0.3.0 where a vote for 3 enacts 4."""
    assert VERSION.rpartition(".")[0] == release_of(newest_sealed()).rpartition(".")[0]
    assert json.loads((ROOT / "rpc/explorer/client/package.json").read_text())["version"] == VERSION


@pytest.mark.extended
def test_the_draft_has_the_next_version_and_so_have_its_migrations(monkeypatch: pytest.MonkeyPatch) -> None:
    sealing().check_draft()
    monkeypatch.setattr(system.PALLET, "upgraders", [Migration(2, executive.upgrade)])
    monkeypatch.setattr(executive.upgrade, "__name__", "added_later")
    with pytest.raises(sealing().CannotSeal, match="added_later names version 2"):
        sealing().check_draft()
    monkeypatch.setattr(system, "RULES_VERSION", 2)
    with pytest.raises(sealing().CannotSeal, match=f"set RULES_VERSION = {next_version(newest_sealed())}"):
        sealing().check_draft()


def test_every_migration_has_a_name_by_which_the_next_seal_finds_it_in_its_archive() -> None:
    assert all(one.apply.__name__.isidentifier() for pallet in registry.PALLETS for one in pallet.upgraders)


@pytest.mark.parametrize("file", GENESIS_FILES, ids=lambda file: str(file.relative_to(ROOT)))
def test_the_draft_builds_the_same_genesis_and_migrates_it_as_the_sealed_runtimes_do(file: Path) -> None:
    config = parse_genesis(file.read_bytes(), template=True)
    at_once, stepwise = build_genesis(config), build_genesis(config)
    for version in DIGESTS.keys() - ({1} if "council" in config else set()):
        assert import_sealed(version, "genesis").build_genesis(config).changes() == at_once.changes()
    executive.upgrade(at_once)
    system.RUNTIME_VERSION.put(at_once, draft_version())
    rules_of_block(stepwise, 1, {draft_version(): 1})
    assert stepwise.changes() == at_once.changes()


def test_a_change_of_the_draft_changes_no_price_on_a_sealed_chain(monkeypatch: pytest.MonkeyPatch) -> None:
    call = submission()
    arguments = (call.spec, call.program, call.init_program, system.parameters(Market().state).market)
    quoted = as_of(2, tasks.validate_submission)(*arguments, 2)
    assert (type(quoted[0]), type(quoted[1])) == (tasks.TaskSpec, tasks.Estimate)
    monkeypatch.setattr(calls, "estimate", lambda *_: None)
    assert as_of(2, tasks.validate_submission)(*arguments, 2) == quoted
    assert as_of(draft_version(), tasks.validate_submission) is tasks.validate_submission
    with pytest.raises(registry.BY_NAME["tasks"].errors["InvalidProgram"]):
        as_of(2, tasks.validate_submission)(arguments[0], b"", *arguments[2:], 2)


@pytest.fixture
def small_archive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Version 9, of one module, and an empty cache."""
    sources, path = {"v9/__init__.py": "FEE = 7\n"}, tmp_path / "v9.zip"
    path.write_bytes(sealing().pack(sources))
    monkeypatch.setitem(DIGESTS, 9, archives.digest_of(sources))
    monkeypatch.setattr(archives, "FOLDER", tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return path


def test_bytecode_is_compiled_once_and_again_if_the_cache_is_damaged(
    small_archive: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reads: list[int] = []
    monkeypatch.setattr(archives, "read_archive", lambda version: reads.append(version) or read_archive(version))
    compiled = load_bytecode(9)
    assert (load_bytecode(9), len(reads)) == (compiled, 1)
    (cached,) = (small_archive.parent / "cache").rglob("*.bytecode")
    cached.write_bytes(cached.read_bytes().replace(b"FEE", b"TIP"))
    assert (load_bytecode(9), load_bytecode(9), len(reads)) == (compiled, compiled, 2)
    monkeypatch.setenv("XDG_CACHE_HOME", str(cached))  # a file: nothing can be written below it
    assert load_bytecode(9) == compiled


@pytest.mark.parametrize("damage", ["edited", "cut", "missing"])
def test_a_damaged_archive_is_refused_though_its_bytecode_is_cached(small_archive: Path, damage: str) -> None:
    load_bytecode(9)
    edited = sealing().pack({"v9/__init__.py": "FEE = 8\n"})
    small_archive.write_bytes(edited if damage == "edited" else edited[:40])
    if damage == "missing":
        small_archive.unlink()
    with pytest.raises(DamagedRuntime, match="reinstall Solvent"):
        load_bytecode(9)


@pytest.mark.extended
@pytest.mark.thorough
def test_one_command_seals_the_draft_and_users_then_get_it(tmp_path: Path) -> None:
    copy, version = tmp_path / "copy", next_version(newest_sealed())
    shutil.copytree(ROOT, copy, symlinks=True, ignore=shutil.ignore_patterns(".*", "build", "dist", "demo-output"))
    for path, pattern, line in (
        ("runtime/pallets/system.py", r"(?m)^RULES_VERSION = \d+", f"RULES_VERSION = {version}"),
        ("CHANGELOG.md", r"(?m)^## .*", "## Unreleased"),
    ):
        (copy / path).write_text(re.sub(pattern, line, (copy / path).read_text(), count=1))
    environment = os.environ | {"PYTHONPATH": str(copy), "XDG_CACHE_HOME": str(tmp_path), DRAFT_VARIABLE: ""}

    def python(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, *arguments]
        return subprocess.run(command, cwd=copy, env=environment, capture_output=True, text=True, check=False)

    done = python("deploy/seal_rules.py")
    assert done.returncode == 0, done.stderr
    release = release_of(version)
    assert release in python("-m", "solvent.cli.main", "--version").stdout
    assert f"\n## {release}\n" in (copy / "CHANGELOG.md").read_text()
    assert (copy / "tests/compat/data" / release / "surface.json.xz").is_file()
    template = python("-m", "solvent.cli.main", "build-spec", "--chain", "mainnet")
    assert json.loads(template.stdout)["upgrades"] == {str(version): 1}
    assert "sealed already" in python("deploy/seal_rules.py").stderr

    with (copy / "runtime/weights.py").open("a") as file:
        file.write('CALLS["system.remark"] += 1\n')
    assert f"set RULES_VERSION = {version + 1}" in python("deploy/seal_rules.py").stderr
