"""The modules that all runtime versions share behave as they did in every release."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from solvent.runtime import hashing, trees
from solvent.runtime.pallets.system import RULES_VERSION
from solvent.runtime.releases import DIGESTS, SHARED
from solvent.runtime.releases.archives import read_archive
from solvent.runtime.releases.versions import release_of
from tests.compat import vectors
from tests.compat.vectors import compute_vectors, expressions_of, find_changes, find_unpinned, load_vectors, read_inputs
from tests.support.sealed import ALL_COMMITS, ROOT, sealing


@pytest.mark.parametrize("is_compiled", [True, False], ids=["C", "Python"])
def test_shared_modules_give_the_results_of_every_release(is_compiled: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if is_compiled:
        pytest.importorskip("solvent.runtime._blake2b")
    monkeypatch.setattr(hashing, "IS_COMPILED", is_compiled)
    releases = load_vectors()
    computed = compute_vectors(expressions_of(releases))
    for release, recorded in releases.items():
        changes = find_changes(recorded, computed)
        assert not changes, f"sealed runtimes rely on the results of {release}:\n" + "\n".join(changes)


def test_every_shared_module_and_every_name_that_an_archive_imports_has_a_vector() -> None:
    releases = load_vectors()
    assert releases.keys() >= {release_of(version) for version in DIGESTS}
    sources = [source for version in DIGESTS for source in read_archive(version).values()]
    assert not find_unpinned(SHARED, sources, expressions_of(releases)), "record vectors: see tests/compat/vectors.py"


@pytest.mark.extended
def test_every_name_that_the_draft_imports_has_an_input_for_the_next_seal() -> None:
    sources = sealing().build_sources(ROOT / "runtime", RULES_VERSION)
    assert not find_unpinned(SHARED, sources.values(), read_inputs()), "add inputs to tests/compat/vector_inputs.py"


def test_modules_and_imported_names_without_a_vector_are_found() -> None:
    source = (
        "from solvent.runtime.codec import encode, decode as read\n"
        "from solvent.runtime import crypto as keys\n"
        "from solvent.runtime.releases.v4.weights import CALLS\n"
        "keys.sign, keys.verify\n"
    )
    unpinned = find_unpinned(["codec", "crypto", "vrf"], [source], ["crypto.sign(codec.encode(1))"])
    assert unpinned == ["codec.decode", "crypto.verify", "vrf"]


def test_recording_refuses_to_replace_a_release_or_to_contradict_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    inputs = tmp_path / "inputs.py"
    inputs.write_text('"""Inputs."""\nfrom solvent.runtime import trees\ntrees.FAN_LEVELS\ntrees.unknown\n')
    monkeypatch.setattr(vectors, "DATA", tmp_path)
    monkeypatch.setattr(vectors, "INPUTS", inputs)
    monkeypatch.setattr(sys, "argv", ["vectors", "9.0.0"])
    vectors.main()
    with pytest.raises(SystemExit, match="2"):
        vectors.main()
    monkeypatch.setattr(trees, "FAN_LEVELS", 7)
    monkeypatch.setattr(sys, "argv", ["vectors", "9.1.0"])
    with pytest.raises(SystemExit, match=r"trees.FAN_LEVELS\s+was 6\s+is  7"):
        vectors.main()
    assert load_vectors() == {"9.0.0": {"trees.FAN_LEVELS": "6"}}


def test_the_guide_records_new_vectors_with_every_release_that_has_a_known_commit() -> None:
    guide = (ROOT / "CONTRIBUTING.md").read_text("utf-8")
    assert "each release that sealed a runtime, with its commit from `ALL_COMMITS`" in guide
    assert "-m tests.compat.vectors RELEASE COMMIT" in guide
    assert {release for release in ALL_COMMITS if release.endswith(".0")} <= load_vectors().keys()
