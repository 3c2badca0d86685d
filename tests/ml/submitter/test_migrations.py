"""The records that releases have stored open in today's layout, and newer ones are refused."""

from __future__ import annotations

import json
import os
import pkgutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from solvent.ml.submitter import migrations
from solvent.ml.submitter.accounting.budget import Budget
from solvent.ml.submitter.accounting.journal import (
    BUILT_IN_PLANS,
    JOURNAL_FILE,
    Journal,
    describe_plan,
    describe_request,
    list_runs,
    read_plan,
    read_request,
)
from solvent.ml.submitter.accounting.task_names import NOTE_FILE, read_note, read_notes, write_note
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest, JournalUnreadable, NewerFormat
from solvent.ml.submitter.matching.worker_snapshot import SNAPSHOT_FILE, read_worker_snapshot, write_worker_snapshot
from solvent.ml.submitter.plan import Plan, Single
from solvent.ml.submitter.request import Request
from solvent.ml.workloads.shards import Shards
from tests.support.archives import extract_tar

DATA = Path(__file__).resolve().parents[2] / "compat" / "data"
HOMES = sorted(DATA.glob("*/home.tar.xz"))


@dataclass(frozen=True)
class OwnPlan(Single):
    """A user's own plan."""


def enter_home(archive: Path, folder: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    extract_tar(archive, folder, (JOURNAL_FILE, NOTE_FILE, SNAPSHOT_FILE))
    monkeypatch.setenv("XDG_DATA_HOME", str(folder / "home"))
    return folder / "home" / "solvent"


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A journal that 0.7.0 wrote under `limit`."""
    (found,) = enter_home(DATA / "0.7.0" / "home.tar.xz", tmp_path, monkeypatch).glob(f"runs/*/{JOURNAL_FILE}")
    return found


def change(path: Path, **values: Any) -> None:
    path.write_text(json.dumps(json.loads(path.read_text()) | values))


@pytest.mark.parametrize("archive", HOMES, ids=lambda archive: archive.parent.name)
def test_the_records_of_a_release_open_unchanged_and_are_stored_again_without_loss(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = enter_home(archive, tmp_path, monkeypatch)
    stored = {file: file.read_bytes() for file in home.rglob("*.json")}
    runs, notes = list_runs(), dict(read_notes())
    assert len(runs) + len(notes) == len(stored) > 0
    assert {file: file.read_bytes() for file in stored} == stored, "reading writes nothing"

    for folder, journal in runs.items():
        assert (read_plan(journal), read_request(journal).mode) == (Single(), "exact")
        assert journal.result in notes
        journal.write(folder)
    for task_id, note in notes.items():
        write_note(task_id, note)
    assert (list_runs(), dict(read_notes())) == (runs, notes)
    assert all(json.loads(file.read_bytes())["format"] > 0 for file in stored)


def test_every_plan_that_a_release_named_by_its_path_has_a_short_name(path: Path) -> None:
    for old_path, name in migrations.PLAN_NAMES.items():
        change(path, plan=[old_path, {}])
        assert Journal.read(path.parent).plan.name == name
        assert pkgutil.resolve_name(BUILT_IN_PLANS[name]).__name__ == old_path.partition(":")[2]


def test_no_built_in_plan_is_stored_by_its_path() -> None:
    named = {pkgutil.resolve_name(class_path) for class_path in BUILT_IN_PLANS.values()}
    derived = {plan for base in (Plan, *named) for plan in base.__subclasses__()}
    assert {plan for plan in derived if plan.__module__.startswith("solvent.")} == named
    assert {f"{plan.__module__}:{plan.__name__}" for plan in named} == set(BUILT_IN_PLANS.values())
    assert describe_plan(Single()).name == "single"


def test_a_plan_of_the_user_keeps_its_path(path: Path) -> None:
    change(path, plan=describe_plan(OwnPlan()))
    journal = Journal.read(path.parent)
    assert (journal.plan.name, read_plan(journal)) == (f"{__name__}:OwnPlan", OwnPlan())


def test_a_cap_that_left_out_fees_still_caps_only_the_tasks(path: Path) -> None:
    (entry,) = json.loads(path.read_text())["entries"]
    change(path, limit=1000, fees=30, covers_fees=False, entries=[entry | {"paid": 400}])
    budget = Budget(Mock(), Journal.read(path.parent), Mock())
    budget.require(escrow=600, fees=70, what="the next task")
    with pytest.raises(BudgetExceeded, match="resume with a higher `budget`"):
        budget.require(escrow=601, fees=0, what="the next task")


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ({}, (True, None)),
        ({"sent_at": -1}, (True, None)),
        ({"sent_at": None}, (False, None)),
        ({"sent_at": 7}, (True, 7)),
    ],
)
def test_a_task_may_be_paid_unless_its_journal_says_that_it_was_not_sent(
    path: Path, stored: dict[str, Any], expected: tuple[bool, int | None]
) -> None:
    (entry,) = json.loads(path.read_text())["entries"]
    del entry["sent_at"]
    change(path, entries=[entry | stored])
    (migrated,) = Journal.read(path.parent).entries
    assert (migrated.may_be_paid, migrated.sent_at) == expected


def test_the_worker_snapshot_of_a_release_opens_and_is_stored_again(path: Path) -> None:
    snapshot = read_worker_snapshot(path.parent)
    assert snapshot is not None
    assert snapshot.entries
    assert snapshot.submitter == Journal.read(path.parent).account
    write_worker_snapshot(snapshot, path.parent)
    assert read_worker_snapshot(path.parent) == snapshot


def test_a_crash_while_a_migrated_journal_is_stored_leaves_the_old_one(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def crash(*_: object) -> None:
        raise KeyboardInterrupt

    stored, journal = path.read_bytes(), Journal.read(path.parent)
    monkeypatch.setattr(os, "fsync", crash)
    with pytest.raises(KeyboardInterrupt):
        journal.write(path.parent)
    assert (path.read_bytes(), Journal.read(path.parent)) == (stored, journal)


def test_a_newer_journal_is_refused_and_not_taken_for_a_missing_one(path: Path) -> None:
    change(path, format=99)
    stored = path.read_bytes()
    for read in (list_runs, lambda: Journal.read(path.parent)):
        with pytest.raises(NewerFormat, match=r"run\.json has format 99, .* upgrade Solvent"):
            read()
    assert path.read_bytes() == stored


def test_a_newer_note_is_refused_and_not_taken_for_a_missing_one(path: Path) -> None:
    (note,) = path.parents[2].glob(f"tasks/*/{NOTE_FILE}")
    change(note, format=99)
    for read in (lambda: list(read_notes()), lambda: read_note(bytes.fromhex(note.parent.name))):
        with pytest.raises(NewerFormat, match=r"note\.json has format 99"):
            read()


@pytest.mark.parametrize("text", ["", "[]", '{"format": "one"}', '{"format": -1}', '{"plan": 3}', "{}"])
def test_a_damaged_journal_says_so_and_hides_no_other(path: Path, text: str) -> None:
    path.write_text(text)
    with pytest.raises(JournalUnreadable, match="restore it"):
        Journal.read(path.parent)
    assert list_runs() == {}


def test_a_workload_of_shards_becomes_a_run_also_after_a_crash(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    first, second, sent, root = (bytes([number]) * 32 for number in range(1, 5))
    workload = {
        "seed": {"first": "7"},
        "fees": {"0": "60"},
        "0": {"0": first.hex(), "1": second.hex()},
        "ends-0": {"1": root.hex()},
        "settled": {second.hex(): "30"},
        "1": {"0": sent.hex()},
        "sent": {sent.hex(): "abcd"},
    }
    agreed = {"shards": 2, "rounds": 3, "steps": 24, "readers": [], "price_limit": 5, "most": 900}
    folder = tmp_path / "solvent" / "workloads" / "old"
    folder.mkdir(parents=True)
    (folder / "workload.json").write_text(json.dumps(workload))
    (folder / "agreed.json").write_text(json.dumps(agreed))
    client = Mock(url="node", genesis_hash=lambda: bytes(32))
    client.read.return_value = Mock(submitter=b"me", estimate=Mock(escrow=100))

    def migrate(account: bytes = b"me") -> Path | None:
        return migrations.migrate_workload(second, client, account, describe_request(Request()), str.upper)

    with pytest.raises(InvalidRequest, match="another account"):
        migrate(b"you")
    with monkeypatch.context() as patches:
        patches.setattr(Path, "rename", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            migrate()
    moved = migrate()

    ((listed, journal),) = list_runs().items()
    assert (listed, migrate()) == (moved, None)
    assert (journal.name, journal.seed, journal.limit, journal.fees, journal.paid) == ("SHARDS", 7, 900, 60, 30)
    assert (read_plan(journal), read_request(journal).price_limit) == (Shards(2, 3, "mean"), 5)
    assert [(finished.task, finished.root) for finished in journal.rounds[0].ranking] == [(second, root)]
    assert [(entry.task, entry.spec, entry.may_be_paid) for entry in journal.current_entries.values()] == [
        (sent, b"\xab\xcd", True)
    ]


@pytest.mark.parametrize(("release", "version"), {"0.4.0": 1, "0.5.0": 1, "0.6.0": 2, "0.6.1": 3, "0.7.0": 3}.items())
def test_a_stored_fingerprint_gets_the_version_of_its_compiler(release: str, version: int, tmp_path: Path) -> None:
    extract_tar(DATA / release / "home.tar.xz", tmp_path)
    (file,) = tmp_path.glob("home/solvent/tasks/*/fingerprint.json")
    fingerprint = migrations.FINGERPRINT.read(file)
    assert (fingerprint["version"], fingerprint["has_derived_seed"]) == (version, version == 3)
    assert fingerprint["compiled"] == json.loads(file.read_bytes())["compiled"]


def test_the_unnumbered_records_of_stops_keep_their_indices(tmp_path: Path) -> None:
    records = {"0": {"is_read": True}, "2": {"is_read": False}}
    (tmp_path / "stops.json").write_text(json.dumps(records))
    assert migrations.STOPS.read(tmp_path / "stops.json") == {"records": records}
