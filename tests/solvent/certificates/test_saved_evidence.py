"""Evidence that was saved at settlement completes a certificate after pruning, but only if the chain vouches for it."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.certificates import InvalidCertificate, collecting
from solvent.certificates.collecting import collect_evidence, list_lineage_programs
from solvent.certificates.records import verify_evidence
from solvent.certificates.saved_evidence import evidence_folder, locate_program
from solvent.ml.submitter.engine.evidence import save_evidence
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import tasks
from tests.solvent.certificates.chains import (
    PLAN,
    Site,
    prune_settled,
    read_evidence,
    shorten_retention,
    start_development,
)
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    shorten_retention(monkeypatch)
    return start_development(tmp_path / "market")


@pytest.fixture
def task_id(site: Site) -> bytes:
    settled = site.settle()
    save_evidence(site.client, settled, site.client.read(tasks.TASKS, settled).spec)
    return settled


def test_after_pruning_a_certificate_lacks_only_the_pool(site: Site, task_id: bytes, tmp_path: Path) -> None:
    early = site.certify(task_id, tmp_path / "early", has_bundle=False)
    assert not read_evidence(early).archived
    before = verify_accepting(early, site.genesis).certified
    assert before.last.drawn is not None
    prune_settled(site)

    late = site.certify(task_id, tmp_path / "late", has_bundle=False)
    for client in (None, site.client):
        after = verify_accepting(late, site.genesis, client=client).certified
        assert after.programs == before.programs
        assert vars(after.last) == vars(before.last) | {"task": after.last.task, "drawn": None}

    site.certify(task_id, early, has_bundle=False)
    assert verify_accepting(early, site.genesis).certified.last.drawn == before.last.drawn


def test_forged_evidence_is_neither_collected_nor_verified(site: Site, task_id: bytes) -> None:
    prune_settled(site)
    honest = collect_evidence(site.client, task_id)
    (saved,) = honest.archived
    forgeries = [
        replace(saved, settlement=replace(saved.settlement, stake=saved.settlement.stake + 1)),
        replace(saved, settlement=replace(saved.settlement, replays=saved.settlement.replays * 2)),
        replace(saved, proof=replace(saved.proof, checkpoints=saved.proof.checkpoints[::-1])),
    ]
    for forged in forgeries:
        with pytest.raises(InvalidCertificate, match="does not match the hash that the chain keeps"):
            verify_evidence(replace(honest, archived=(forged,)))

    spec = site.client.read(tasks.TASKS, task_id).spec
    locate_program(spec.program).write_bytes(locate_program(spec.init_program).read_bytes())
    (path,) = evidence_folder().glob("settlements/*")
    for content in (*map(encode, forgeries), encode(saved)[:-1], b""):
        path.write_bytes(content)
        with pytest.warns(UserWarning, match="is ignored") as warnings:
            certified = verify_evidence(collect_evidence(site.client, task_id))
        assert len(warnings) == 2
        assert certified.list_lacking(certified.last) == ["stakes", "replays", "checkpoints", "programs"]


@pytest.mark.thorough
def test_a_certificate_without_room_lacks_the_oldest_step_programs(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    first = site.settle(PLAN._replace(rows=(1, 2)))
    second = site.settle(PLAN._replace(rows=(3, 4), base=first))
    whole = collect_evidence(site.client, second)
    assert set(list_lineage_programs(site.client, second)) == set(whole.programs)

    monkeypatch.setattr(collecting, "EVIDENCE_ROOM", len(encode(whole)) - 1)
    reduced = collect_evidence(site.client, second)

    assert len(encode(reduced)) < len(encode(whole))
    certified = verify_evidence(reduced)
    assert [certified.list_lacking(certified.lineage[name]) for name in (first, second)] == [["programs"], []]
    assert certified.lineage[first].spec.init_program in certified.programs
