"""A certificate states who could be drawn to audit each task, and no edit removes the warning of a narrow pool."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from click.testing import CliRunner

from solvent.bench.market.growth import pruning_after
from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.in_process import SUBMITTER
from solvent.bench.market.harness.market import BOND
from solvent.certificates import InvalidCertificate, collecting
from solvent.certificates.evidence import EvidenceWithPast, PastEntries
from solvent.certificates.records import TASK_MAPS
from solvent.certificates.statement import CERTIFICATE_FILE, POOL_PREDICATE_TYPE, PREDICATE_TYPE
from solvent.cli.verify import command
from solvent.errors import RpcFailed
from solvent.ml.submitter.outputs.task_verify import verify_task
from solvent.runtime.codec import replace
from solvent.runtime.pallets import balances, proofs, system, workers
from solvent.runtime.pallets.proofs.settlements import SETTLEMENT_HASHES
from solvent.runtime.releases.versions import draft_version
from tests.solvent.certificates.chains import PLAN, edit_statement, read_evidence, start_development, write_evidence
from tests.solvent.certificates.conftest import Settled
from tests.support.verdicts import verify_accepting

RICH = "//Rich"
DECLINER = "//Decliner"
NARROW = "Under half of all verifier stake could audit task"
UNKNOWN = "The pool of verifiers is unknown for"

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def narrow(tmp_path_factory: pytest.TempPathFactory) -> Settled:
    """A task with a wide pool, which continues one whose price limit left out three quarters of the stake."""
    folder = tmp_path_factory.mktemp("narrow")
    site = start_development(folder)
    site.market.connection(SUBMITTER).submit(
        secret_key_of(SUBMITTER), "balances", balances.Transfer(account(RICH), 4 * BOND)
    )
    site.market.verifier(RICH, price=PLAN.limit + 1, bond=3 * BOND)
    base = site.settle(PLAN)
    name = site.settle(PLAN._replace(base=base, price_limit=PLAN.limit + 1))
    return Settled(site, name, site.certify(name, folder / "model"))


def read_statement(folder: Path) -> Any:
    return json.loads((folder / CERTIFICATE_FILE).read_bytes())


def test_a_wide_pool_is_stated_without_a_warning(dev: Settled) -> None:
    findings = verify_accepting(dev.original, dev.site.genesis).findings
    assert "1 of 1 verifier, with 100% of all verifier stake, could be drawn." in findings.established
    assert not [warning for warning in findings.warnings if "pool" in warning or NARROW in warning]
    assert read_statement(dev.original)["predicateType"] == POOL_PREDICATE_TYPE


def test_a_narrow_pool_of_an_ancestor_is_not_confirmed_and_its_terms_are_shown(narrow: Settled) -> None:
    arguments = [str(narrow.original), "--genesis", "0x" + narrow.site.genesis.hex(), "--json"]
    arguments += ["--accept", "development"]
    result = CliRunner().invoke(command, arguments)
    document = json.loads(result.stdout)
    base = read_statement(narrow.original)["predicate"]["tasks"][1]
    assert (result.exit_code, document["verdict"]) == (3, "unconfirmed")
    assert document["pools"][base["id"]] == base["pool"]
    assert base["pool"]["exclusions"] == [{"reason": "price", "verifiers": 1, "stake": str(3 * BOND)}]
    [warning] = document["unconfirmed"]
    assert warning.startswith(NARROW)
    assert base["id"][:18] in warning
    assert "1 of 2 verifiers, with 25% of all verifier stake" in warning
    assert "asking more than the price limit of 10 nano-SOLV per gas" in warning


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_certificate_that_misstates_its_pool_fails(narrow: Settled, tmp_path: Path, is_removed: bool) -> None:
    def change(document: Any) -> None:
        task = document["predicate"]["tasks"][1]
        task["pool"]["stake"] = task["pool"]["all_stake"]
        if is_removed:
            del task["pool"]

    folder = narrow.copy(tmp_path / "model")
    edit_statement(folder, change)
    with pytest.raises(InvalidCertificate, match=r"tasks\[1\].* differs from what the chain recorded"):
        verify_accepting(folder, narrow.site.genesis)


def test_leaving_out_the_proof_of_the_pool_still_warns(narrow: Settled, tmp_path: Path) -> None:
    """Release 0.4.0 writes such certificates, too."""
    site = narrow.site
    with mock.patch.object(collecting, "TASK_MAPS", [stored for stored in TASK_MAPS if stored is not proofs.POOLS]):
        folder = site.certify(narrow.task, tmp_path / "model")
    offline = verify_accepting(folder, site.genesis)
    assert offline.ok
    assert f"{UNKNOWN} all 2 tasks, and may have had under half" in " ".join(offline.findings.warnings)
    assert "unaudited" in verify_accepting(folder, client=site.client).accepted


def test_a_certificate_of_version_4_says_that_its_pool_is_unknown(tmp_path: Path) -> None:
    site = start_development(tmp_path, version=4)
    folder = site.certify(site.settle(PLAN), tmp_path / "model")
    verified = verify_accepting(folder, site.genesis)
    statement = read_statement(folder)
    assert verified.ok
    assert f"{UNKNOWN} the task" in " ".join(verified.findings.warnings)
    assert "after 300,000 blocks only archive nodes" in " ".join(verified.findings.warnings)
    assert (statement["predicateType"], "pool" in statement["predicate"]["tasks"][0]) == (PREDICATE_TYPE, False)


def test_a_pruned_pool_is_proved_by_an_archive_node_and_unknown_elsewhere(tmp_path: Path) -> None:
    site = start_development(tmp_path)
    with pruning_after(system.RULES_VERSION, 40):
        first = site.settle()
        name = site.settle(PLAN._replace(base=first))
        fresh = site.certify(name, tmp_path / "fresh")
        site.release_models()
        site.market.play(lambda: False, 45)
    state = site.market.state
    assert not list(proofs.POOLS.keys(state))
    assert len(proofs.MILESTONES.get(state)) == 1, "one block has the pools of both tasks"

    folder = site.certify(name, tmp_path / "archive")
    assert read_statement(folder)["predicate"]["tasks"] == read_statement(fresh)["predicate"]["tasks"]
    assert "pool" not in " ".join(verify_accepting(folder, client=site.client, now=0).findings.warnings)

    evidence = read_evidence(folder)
    assert isinstance(evidence, EvidenceWithPast)
    settled = SETTLEMENT_HASHES.get(state, name)
    assert settled is not None
    too_early = site.client.header(site.client.block_hash(settled.block - 1))
    entries = collecting._prove(site.client, too_early, [proofs.POOLS.key(name)])
    for forged, message in (
        (PastEntries(too_early, entries), "not from the block that the chain keeps"),
        (PastEntries(evidence.past[0].header, entries), "does not match the state root"),
    ):
        write_evidence(folder, replace(evidence, past=(forged,)))
        with pytest.raises(InvalidCertificate, match=message):
            verify_accepting(folder, site.genesis)

    [(_, milestone)] = proofs.MILESTONES.get(state)

    def prune(method: str, params: tuple[object, ...], result: object) -> object:
        if method == "state_getReadProof" and params[1] == "0x" + milestone.hex():
            raise RpcFailed(4003, "the state was pruned")
        return result

    site.client._transport.lie = prune  # type: ignore[attr-defined]
    assert verify_accepting(fresh, client=site.client, now=0).certified.last.drawn, "its proof block is on the chain"
    reduced = verify_accepting(site.certify(name, tmp_path / "pruned"), site.genesis)
    assert f"{UNKNOWN} all 2 tasks" in " ".join(reduced.findings.warnings)


@pytest.mark.parametrize("version", [4, system.RULES_VERSION])
def test_a_verifier_that_declined_is_warned_of_although_the_pool_was_wide(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: int
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    site = start_development(tmp_path, version if version == 4 else draft_version())
    market = site.market
    connection: Any = market.connection(SUBMITTER)
    connection.submit(secret_key_of(SUBMITTER), "balances", balances.Transfer(account(DECLINER), 2 * BOND))
    assert connection.submit(secret_key_of(DECLINER), "workers", workers.Register("verifier", BOND * 9 // 10, 1, 8)).ok

    def is_drawn(task: bytes) -> bool:
        return workers.locked(market.state, account(DECLINER), task) > 0

    for salt in range(20):
        name = site.submit(PLAN._replace(salt=salt))
        market.run(lambda name=name: is_drawn(name) or market.task(name).status == "settled")  # type: ignore[misc]
        if is_drawn(name):
            break
    assert connection.submit(secret_key_of(DECLINER), "proofs", proofs.Decline(name)).ok
    with pruning_after(version, 10), mock.patch.object(site, "submit", return_value=name):
        site.settle()
        notices: list[str] = []
        verify_task(connection, secret_key_of(SUBMITTER), name, say=notices.append)
        assert "Warning: 1 verifier that was drawn declined" in " ".join(notices)
        folders = [site.certify(name, tmp_path / "fresh")]
        site.release_models()
        market.play(lambda: False, 15)
    if version > 4:
        folders.append(site.certify(name, tmp_path / "archive"))
        assert read_statement(folders[-1])["predicate"]["tasks"][0]["pool"]["replaced"] == 1
    for folder in folders:
        warnings = " ".join(verify_accepting(folder, site.genesis).findings.warnings)
        assert f"For task 0x{name[:8].hex()}, 1 verifier that was drawn declined" in warnings
        assert NARROW not in warnings
