"""What a certificate proves: under each runtime, after pruning, through a lineage, and from which trusted block."""

from __future__ import annotations

import dataclasses
import json
from contextlib import nullcontext
from pathlib import Path
from unittest import mock

import numpy as np
import pytest

from solvent.bench.market.growth import pruning_after
from solvent.certificates import InvalidCertificate, finality, weights
from solvent.certificates.collecting import collect_evidence
from solvent.certificates.evidence import verify_entries
from solvent.certificates.records import NotSettled
from solvent.certificates.standings import continues_training
from solvent.certificates.statement import CARD_FILE, CERTIFICATE_FILE, MODEL_FILE, SCALARS_FILE
from solvent.errors import BadAnswer, RpcFailed, WaitTimedOut
from solvent.finality import known_keys
from solvent.ml.training import bundle
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.tensor_files import parse_tensors
from solvent.ml.training.tensors import ArtifactError
from solvent.node.networks import KNOWN_VALIDATORS, local_genesis
from solvent.runtime.block import header_hash
from solvent.runtime.codec import encode, replace
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import proofs, session, system
from solvent.runtime.pallets.proofs.settlements import SETTLEMENTS
from tests.solvent.certificates.chains import PLAN, SOLVER, VERIFIER, read_evidence, start_development, write_evidence
from tests.solvent.certificates.conftest import Settled
from tests.support.chain import account
from tests.support.first_runtimes import omit_later_calls
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended


def read_tasks(folder: Path) -> list[dict[str, object]]:
    return json.loads((folder / CERTIFICATE_FILE).read_bytes())["predicate"]["tasks"]


def test_a_certificate_shows_who_replayed_which_segments_with_what_stake(dev: Settled) -> None:
    verified, state = verify_accepting(dev.original, dev.site.genesis), dev.site.market.state
    last, [audit] = verified.certified.last, proofs.AUDITS.get(state, dev.task).audits
    assert last.replays == ((account(VERIFIER), audit.segments, last.task.estimate.verifier_lock),)
    assert (last.task.solver, last.stake) == (account(SOLVER), last.task.estimate.solver_lock)
    assert last.checkpoints == proofs.PROOFS.get(state, dev.task).checkpoints
    assert read_tasks(dev.original)[0]["lacks"] == []
    assert np.array_equal(parse_tensors((dev.original / MODEL_FILE).read_bytes())["w"], dev.site.ends[dev.task]["w"])
    [objection], card = verified.findings.accepted, (dev.original / CARD_FILE).read_text()
    assert (objection.name, verified.findings.warnings) == ("development", [])
    assert all(
        line in card for line in (objection.reason, "3 of 5 segments", "the 2 segments that no verifier replayed")
    )


@pytest.mark.extended
def test_a_tolerant_task_is_certified_with_its_assumption(dev: Settled, tmp_path: Path) -> None:
    name = dev.site.settle(PLAN._replace(salt=20, mode="tolerant"))
    findings = verify_accepting(dev.site.certify(name, tmp_path / "model"), dev.site.genesis).findings
    assert any("in tolerant mode, replays do not compare bits" in line for line in findings.assumed)


def test_a_lineage_leads_through_continued_tasks_and_merges(dev: Settled, tmp_path: Path) -> None:
    second = dev.site.settle(PLAN._replace(salt=1, base=dev.task))
    third = dev.site.settle(PLAN._replace(salt=2), origin=second)
    verified = verify_accepting(dev.site.certify(third, tmp_path / "model"), dev.site.genesis)
    assert list(verified.certified.lineage) == [third, second, dev.task]
    assert "3 tasks, all settled: 1 continued another task, and 1 started" in " ".join(verified.findings.established)
    assert not verified.findings.warnings
    evidence = read_evidence(tmp_path / "model")
    write_evidence(tmp_path / "model", replace(evidence, entries=evidence.entries[:-1]))
    with pytest.raises(InvalidCertificate, match="no proof of storage key"):
        verify_accepting(tmp_path / "model", dev.site.genesis)


def test_a_later_part_that_draws_from_fewer_samples_is_another_training(dev: Settled, tmp_path: Path) -> None:
    folder = dev.site.certify(dev.site.settle(PLAN._replace(salt=2011, base=dev.task)), tmp_path / "model")
    certified = verify_accepting(folder, dev.site.genesis).certified
    part = certified.last
    assert continues_training(certified, part)
    spec = replace(part.spec, data=replace(part.spec.data, sample_count=part.spec.data.sample_count - 1))
    assert not continues_training(certified, dataclasses.replace(part, task=replace(part.task, spec=spec)))


def test_a_task_gets_no_certificate_before_its_settlement_is_final(dev: Settled) -> None:
    name = dev.site.submit(PLAN._replace(salt=3))
    with pytest.raises(NotSettled, match="needs it and its whole lineage settled"):
        collect_evidence(dev.site.client, name)
    node, old = dev.site.client._transport, "0x" + dev.site.ledger.finalized.hex()
    dev.site.market.run_to_status(name, "settled")
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(node, "lie", lambda method, _, result: old if method == "chain_getFinalizedHead" else result)
        with pytest.raises(WaitTimedOut, match="is not final yet"):
            collect_evidence(dev.site.client, name, timeout=0)


def test_a_private_tasks_certificate_holds_only_what_the_chain_shows(dev: Settled, tmp_path: Path) -> None:
    name = dev.site.settle(PLAN._replace(salt=4, readers=(SOLVER, VERIFIER)))
    folder = dev.site.certify(name, tmp_path / "model")
    assert "private task" in " ".join(verify_accepting(folder, dev.site.genesis).findings.assumed)
    assert not (folder / SCALARS_FILE).exists()
    evidence = read_evidence(folder)
    assert evidence == collect_evidence(dev.site.client, name), "anybody can collect it, without keys"
    root = hash_tensors(dev.site.ends[name])["w"]
    assert root not in encode(evidence)
    assert all(root.hex() not in (folder / file).read_text() for file in (CERTIFICATE_FILE, CARD_FILE))


@pytest.mark.parametrize("version", [1, 2])
def test_a_sealed_runtime_gives_a_reduced_certificate_that_names_what_it_lacks(
    tmp_path: Path, version: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    omit_later_calls(monkeypatch)
    site = start_development(tmp_path, version)
    with pruning_after(version, 10) if version > 1 else nullcontext():  # version 1 never prunes
        name = site.settle()
        verified = verify_accepting(site.certify(name, tmp_path / "fresh"), site.genesis)
        assert read_tasks(tmp_path / "fresh")[0]["lacks"] == ["record", "stakes"]
        assert len(verified.certified.last.replayed) == 3
        assert "Reduced certificate. For the task it lacks: a permanent" in verified.findings.warnings[-1]
        site.market.play(lambda: False, 15)
    if version == 2:
        late = site.certify(name, tmp_path / "late", has_bundle=False)
        verified = verify_accepting(late, site.genesis, accept_unconfirmed=True)
        assert "lacks the init program" in verified.findings.unconfirmed[0]
        assert read_tasks(tmp_path / "late")[0]["lacks"] == ["record", "stakes", "replays", "checkpoints", "programs"]
        assert "At least one verifier passed its audit." in verified.findings.established


def test_a_pruned_record_comes_from_the_settling_block_and_must_match_its_hash(tmp_path: Path) -> None:
    site = start_development(tmp_path)
    with pruning_after(system.RULES_VERSION, 10):
        name = site.settle()
        site.certify(name, tmp_path / "fresh")
        site.release_models()
        site.market.play(lambda: False, 15)
    assert SETTLEMENTS.get(site.market.state, name) is None
    folder = site.certify(name, tmp_path / "archive", has_bundle=False)
    assert read_tasks(folder) == read_tasks(tmp_path / "fresh")
    assert not verify_accepting(tmp_path / "fresh", client=site.client, now=0).findings.warnings
    evidence = read_evidence(folder)
    [copy] = evidence.archived
    for forged in (
        replace(copy, settlement=replace(copy.settlement, stake=10**18)),
        replace(copy, proof=replace(copy.proof, checkpoints=copy.proof.checkpoints[::-1])),
    ):
        write_evidence(folder, replace(evidence, archived=(forged,)))
        with pytest.raises(InvalidCertificate, match="does not match the hash that the chain keeps"):
            verify_accepting(folder, site.genesis)

    def prune(method: str, params: tuple[object, ...], result: object) -> object:
        if method == "state_getStorage" and params[1] is not None:
            raise RpcFailed(4003, "the state was pruned")
        return result

    site.client._transport.lie = prune  # type: ignore[attr-defined]
    site.certify(name, tmp_path / "pruned", has_bundle=False)
    assert read_tasks(tmp_path / "pruned")[0]["lacks"] == ["stakes", "replays", "checkpoints", "programs"]


def test_a_network_with_a_publicly_known_validator_key_counts_as_a_development_chain(network: Settled) -> None:
    def list_accepted() -> list[str]:
        return verify_accepting(network.original, network.site.genesis).accepted

    assert "development" not in list_accepted()
    founders = verify_entries((evidence := read_evidence(network.original)).genesis, [evidence.founders])
    with mock.patch.object(known_keys, "public_key", return_value=session.MEMBERS.get(founders)[0].key):
        assert "development" in list_accepted()
    assert known_keys.KNOWN_VALIDATORS == KNOWN_VALIDATORS
    assert known_keys.has_known_keys(build_genesis(local_genesis()))


def test_a_proof_leads_from_a_trusted_block_through_every_validator_set(network: Settled) -> None:
    folder, genesis, blocks = network.original, network.site.genesis, read_evidence(network.original).blocks
    chain = verify_accepting(folder, genesis).certified.chain
    assert len(blocks) >= 2
    assert (chain.validators, chain.is_development) == (3, False)

    def is_old(age: float, **trusted: bytes) -> bool:
        return "old-block" in verify_accepting(folder, now=chain.time + age, **trusted).accepted

    change = header_hash(blocks[0].header)
    assert not is_old(0, checkpoint=change)
    assert (
        "former validators could forge that"
        in verify_accepting(folder, None, change, now=chain.time).findings.assumed[1]
    )
    assert is_old(chain.slashable + 1, checkpoint=change)
    assert is_old(chain.slashable + 1, genesis=genesis)
    assert not is_old(chain.slashable + 1, checkpoint=chain.block)
    with pytest.raises(InvalidCertificate, match="does not contain the checkpoint"):
        verify_accepting(folder, checkpoint=bytes(32))
    with pytest.raises(InvalidCertificate, match="anybody can start a chain"):
        verify_accepting(folder)


def test_a_trusted_block_is_assumed_to_end_its_era(network: Settled) -> None:
    chain, state = finality.verify_chain(read_evidence(network.original))
    parameters = system.parameters(state)
    consensus = parameters.consensus
    era_seconds = consensus.epoch_slots * consensus.era_sessions * parameters.block.slot_milliseconds / 1000
    assert chain.slashable == (consensus.unbonding_eras - 2) * era_seconds


def test_a_node_renews_a_proof_from_any_checkpoint(network: Settled, dev: Settled) -> None:
    site, proven = network.site, read_evidence(network.original).blocks[-1].header.number
    site.market.run(lambda: site.ledger.finalized_number > proven + 2)
    now, checkpoint = site.market.now, site.ledger.hash_at(proven + 1)
    findings = verify_accepting(network.original, checkpoint=checkpoint, client=site.client, now=now).findings
    assert f"Finalized block {site.ledger.finalized_number}, from" in findings.established[-1]
    with pytest.raises(BadAnswer, match="another network"):
        verify_accepting(dev.original, client=site.client, now=now)


def test_a_folder_with_a_readme_of_its_own_is_not_overwritten(dev: Settled, tmp_path: Path) -> None:
    (folder := tmp_path / "project").mkdir()
    (folder / CARD_FILE).write_text("mine")
    with pytest.raises(ArtifactError, match="choose a new or empty folder"):
        dev.site.certify(dev.task, folder)
    assert [(path.name, path.read_text()) for path in folder.iterdir()] == [(CARD_FILE, "mine")]


def test_only_local_preprocessing_allows_uncertified_tensors() -> None:
    assert {weights.MAPPED_FIELD, weights.FEATURES_FIELD} == bundle.LOCAL_LAYERS.keys()
    old, new = (weights.Leaf("f32", (1,), bytes([root]) * 32) for root in (0, 1))
    state = {"model.a": old, "model.b": old, "mean.a": old}
    added = weights._match_tensors({"a": old, "b": old, "c": new}, state, {weights.FEATURES_FIELD})
    assert added == ({"a": "model.a", "b": "model.b"}, ["c"])
    assert weights._match_tensors({"a": new, "b": old}, state, {weights.MAPPED_FIELD}) == ({"b": "model.b"}, ["a"])
    for found, field in (({"a": new, "b": old}, weights.FEATURES_FIELD), ({"a": new, "b": new}, weights.MAPPED_FIELD)):
        with pytest.raises(InvalidCertificate, match="differs from the certified one"):
            weights._match_tensors(found, state, {field})
