"""The release procedure was followed: each release has its records and its commit."""

from __future__ import annotations

import re

import pytest

from solvent.runtime.pallets import system
from solvent.runtime.releases import DIGESTS
from solvent.version import VERSION
from tests.compat import record
from tests.compat.surface import SURFACE_FILE, find_releases
from tests.support.sealed import ALL_COMMITS, LAST_RELEASE, ROOT

WITHOUT_CERTIFICATES = {"0.1.0", "0.2.0"}


def test_every_release_has_recorded_a_chain_and_a_certified_folder_and_the_last_its_api() -> None:
    releases = {*ALL_COMMITS, VERSION}
    advice = "see CONTRIBUTING.md, Making a release"
    assert set(find_releases(SURFACE_FILE)) == {LAST_RELEASE, VERSION}, advice
    assert set(find_releases("dev.tar.xz")) == releases, advice
    assert set(find_releases("certified.tar.xz")) == releases - WITHOUT_CERTIFICATES, advice


def test_the_manual_names_the_commits_that_are_tested() -> None:
    page = (ROOT / "docs/reference/versions.md").read_text("utf-8")
    assert dict(re.findall(r"\| ([\d.]+) \| `([0-9a-f]+)` \|", page)) == ALL_COMMITS


@pytest.mark.parametrize("page", ["CHANGELOG.md", "docs/guides/upgrading.md", "docs/reference/versions.md"])
def test_no_page_calls_a_sealed_runtime_a_draft(page: str) -> None:
    calls_it_a_draft = "#the-draft-runtime" in (ROOT / page).read_text("utf-8")
    assert not (calls_it_a_draft and system.RULES_VERSION in DIGESTS), "delete the sentence about the draft"


@pytest.mark.parametrize(("release", "reason"), [("0.4.0", "recorded already"), ("9.0.0", f"have version {VERSION}")])
def test_recording_replaces_no_release_and_mislabels_none(
    release: str, reason: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sys.argv", ["record", release])
    with pytest.raises(SystemExit, match="2"):
        record.main()
    assert reason in capsys.readouterr().err
