"""Certificates, scores and light clients on a chain of many eras, through nodes that have pruned most of it."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch
from torch import nn

import solvent
from solvent.bench.market.harness.in_process import InProcessMarket
from solvent.bench.market.harness.market import BALANCE
from solvent.bench.network.old_chain import produce_old_chain
from solvent.bench.network.producer import Producer
from solvent.certificates import InvalidCertificate, NotChecked, finality_proofs
from solvent.certificates.collecting import collect_evidence
from solvent.certificates.records import verify_evidence
from solvent.certificates.trust import confirm_with_node
from solvent.chain.consensus.slots import is_primary
from solvent.chain.ledger import open_ledger
from solvent.chain.storage.db import Database
from solvent.cli.processes import ChildProcesses
from solvent.client import Client
from solvent.errors import BadAnswer
from solvent.finality.steps import is_skip
from solvent.light import LightClient
from solvent.ml.submitter.errors import InvalidRequest
from solvent.node.networks import CHAINS, KNOWN_VALIDATORS, development_session
from solvent.runtime.block import header_hash
from solvent.runtime.codec import replace
from solvent.runtime.crypto import to_ss58
from tests.solvent.certificates.chains import PEOPLE, Site, read_evidence, write_evidence
from tests.support.chain import account
from tests.support.evaluations import terms_of
from tests.support.notebook import Notebook
from tests.support.verdicts import verify_accepting
from tests.support.waiting import until

ROWS = torch.eye(4), torch.tensor([0, 1, 0, 1])
KEPT_STATES = 16
STRIDE = 30
"""Slots from one block to the next, which gives eras of six blocks."""
DOWNTIME_SLOTS = 10**6


class OldNetwork(NamedTuple):
    """A chain that was off for weeks, and the folder of a model that was then trained and scored."""

    notebook: Notebook
    model: nn.Module
    folder: Path
    now: float

    @property
    def site(self) -> Site:
        return self.notebook.site


def train(notebook: Notebook, folder: Path, steps: int) -> nn.Module:
    model = nn.Linear(4, 2)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    options = {"steps": steps, "batch_size": 2, "certify": folder, **notebook.terms}
    solvent.train(model, nn.CrossEntropyLoss(), optimizer, ROWS, **options)
    return model


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OldNetwork]:
    home = tmp_path_factory.mktemp("old")
    genesis = CHAINS["local"]()
    genesis["balances"] |= {to_ss58(account(name)): str(BALANCE) for name in PEOPLE}
    with pytest.MonkeyPatch.context() as monkeypatch, Database(home / "db") as database:
        monkeypatch.setattr(finality_proofs, "MAX_UNSKIPPED_BYTES", 1)
        ledger = open_ledger(database, genesis, KEPT_STATES, is_primary)
        producer = Producer(ledger, database, list(map(development_session, KNOWN_VALIDATORS)), stride=STRIDE)
        producer.skip(60)
        producer.slot += DOWNTIME_SLOTS
        producer.skip(120)
        producer.stride = 1
        site = Site(InProcessMarket(home / "market", producer), ledger, genesis)
        with closing(Notebook(home, monkeypatch, site=site)) as notebook:
            model = train(notebook, home / "model", steps=2)
            solvent.evaluate(model, ROWS, certify=home / "model", **terms_of(notebook))
            yield OldNetwork(notebook, model, home / "model", 2.0 * producer.slot)


@pytest.mark.extended
def test_a_model_and_its_score_skip_eras_and_verify_offline(old: OldNetwork) -> None:
    verified = verify_accepting(old.folder, old.site.genesis, now=old.now)
    (score,) = verified.scores
    for path in ("certificate.json", score.path):
        assert json.loads((old.folder / path).read_bytes())["predicateType"].endswith("-certificate:v3")
    assert [is_skip(block.justification) for block in read_evidence(old.folder).blocks] == [False, True, False]
    assert any("The proof starts 23." in objection.reason for objection in verified.findings.accepted)


@pytest.mark.extended
def test_only_a_listed_block_is_an_offline_checkpoint(old: OldNetwork) -> None:
    blocks = read_evidence(old.folder).blocks
    for block in blocks:
        assert verify_accepting(old.folder, old.site.genesis, header_hash(block.header), now=old.now).ok
    with pytest.raises(NotChecked, match="does not contain the checkpoint"):
        verify_accepting(old.folder, checkpoint=old.site.ledger.hash_at(blocks[0].header.number + 6))


@pytest.mark.extended
def test_a_skip_cannot_be_moved_to_another_block(old: OldNetwork, tmp_path: Path) -> None:
    folder = shutil.copytree(old.folder, tmp_path / "model")
    evidence = read_evidence(folder)
    first, skipped, head = evidence.blocks
    forged = replace(skipped, header=replace(skipped.header, state_root=bytes(32)))
    write_evidence(folder, replace(evidence, blocks=(first, forged, head)))
    with pytest.raises(InvalidCertificate, match="not shown to descend"):
        verify_accepting(folder, old.site.genesis)


@pytest.mark.extended
@pytest.mark.parametrize(("number", "is_old"), [(None, False), (2, True), (40, True), (179, False)])
def test_a_checkpoint_outlives_its_state(old: OldNetwork, number: int | None, is_old: bool) -> None:
    assert old.site.ledger.oldest_state() > 179
    checkpoint = old.site.ledger.hash_at(number) if number else None
    verified = verify_accepting(old.folder, checkpoint=checkpoint, client=old.site.client, now=old.now)
    assert len(verified.scores) == 1
    assert ("old-block" in verified.accepted) == is_old


@pytest.mark.extended
def test_a_node_cannot_choose_the_validators_of_a_checkpoint(old: OldNetwork, monkeypatch: pytest.MonkeyPatch) -> None:
    client = old.site.client
    first_change = read_evidence(old.folder).blocks[0].header
    checkpoint = old.site.ledger.hash_at(first_change.number + 8)
    earlier_set = client.call("chain_getHeader", "0x" + header_hash(first_change).hex())

    def lie(method: str, params: tuple[Any, ...], result: Any) -> Any:
        return earlier_set if method == "chain_getHeader" and params[0] != "0x" + checkpoint.hex() else result

    monkeypatch.setattr(client._transport, "lie", lie)
    with pytest.raises(BadAnswer, match="nor the blocks before it; use a more recent checkpoint"):
        LightClient(client, old.site.genesis, checkpoint).follow()


@pytest.mark.extended
def test_nothing_is_paid_if_no_certificate_would_fit(
    old: OldNetwork, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(finality_proofs, "FITTING_MEMBERS", 1)
    monkeypatch.setattr(finality_proofs, "MAX_PROOF_BYTES", 1)
    paid = old.notebook.tasks
    with pytest.raises(InvalidRequest, match=r"no certificate can be written.*Nothing was paid"):
        train(old.notebook, tmp_path / "model", steps=3)
    with pytest.raises(InvalidRequest, match=r"no certificate can be written.*Nothing was paid"):
        solvent.evaluate(old.model, (-ROWS[0], ROWS[1]), certify=old.folder, **terms_of(old.notebook))
    assert old.notebook.tasks == paid


@pytest.mark.story
@pytest.mark.thorough
def test_a_real_node_certifies_right_after_a_warp_sync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finality_proofs, "MAX_UNSKIPPED_BYTES", 1)
    chain = produce_old_chain(tmp_path / "full", 700, stride=10, tasks=1, guest_terms=1)
    common = ["--chain", str(chain.genesis_file), "--rpc-port", "0", "--no-prometheus"]
    common += ["--listen-addr", "/ip4/127.0.0.1/tcp/0"]
    with ChildProcesses(tmp_path) as children:
        full_url = children.start("full", "node", *common, "--base-path", str(chain.folder)).wait_for_url()
        with Client(full_url) as full:
            until(lambda: full.call("chain_getSpec")["bootnodes"])
            warp = ["--bootnodes", full.call("chain_getSpec")["bootnodes"][0], "--base-path", str(tmp_path / "warp")]
        warp += ["--sync", "warp", "--checkpoint", "0x" + chain.head.hex()]
        warp += ["--state-pruning", "256", "--blocks-pruning", "256"]
        for url in (full_url, children.start("warp", "node", *common, *warp).wait_for_url()):
            with Client(url) as client:
                until(lambda: client.finalized_hash() == chain.head)
                evidence = collect_evidence(client, chain.tasks[0])
                assert [is_skip(block.justification) for block in evidence.blocks] == [False, True, False]
                certified = verify_evidence(evidence)
                for checkpoint in (None, header_hash(evidence.blocks[0].header)):
                    assert confirm_with_node(certified, client, checkpoint, time.time()).certified == certified
