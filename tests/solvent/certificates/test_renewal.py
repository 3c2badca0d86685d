"""A check against a node confirms only what the node's chain has, whatever a former validator has signed."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace as replace_field
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from solvent.bench.market.growth import pruning_after
from solvent.certificates import InvalidCertificate, renewal
from solvent.certificates.evidence import NotChecked
from solvent.certificates.records import Certified, verify_evidence
from solvent.certificates.trust import confirm_with_node
from solvent.errors import ClientError
from solvent.runtime.block import header_hash
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import groups, proofs, system, tasks, timestamp
from solvent.runtime.pallets.proofs.settlements import (
    SETTLEMENT_HASHES,
    SETTLEMENTS,
    Settlement,
    SettlementHash,
    hash_record,
)
from solvent.runtime.pallets.proofs.storage import REPLACED
from tests.solvent.certificates.chains import forge_block, read_evidence, start_development, without_old_blocks
from tests.solvent.certificates.conftest import Settled, settle
from tests.support.chain import account
from tests.support.first_runtimes import omit_later_calls
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
Read = Callable[[Any], Any]
STRANGER = account("//Bob")


def settle_and_prune(folder: Path, version: int) -> Settled:
    """Return a folder that was written before the chain pruned its task."""
    site = start_development(folder, version if version < system.RULES_VERSION else 0)
    with pruning_after(version, 10):
        settled = settle(site, folder)
        site.release_models()
        site.market.play(lambda: False, 15)
    assert proofs.PROOFS.get(site.market.state, settled.task) is None
    return settled


@pytest.fixture(scope="module")
def pruned(tmp_path_factory: pytest.TempPathFactory) -> Settled:
    return settle_and_prune(tmp_path_factory.mktemp("pruned"), system.RULES_VERSION)


@pytest.fixture(scope="module")
def unhashed(tmp_path_factory: pytest.TempPathFactory) -> Settled:
    """Runtime version 2 keeps no hash of what it prunes."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        omit_later_calls(monkeypatch)
        return settle_and_prune(tmp_path_factory.mktemp("unhashed"), 2)


def invent_board(read: Read, **changes: Any) -> Any:
    board = read(proofs.AUDITS)
    return replace(board, audits=(*board.audits, replace(board.audits[0], verifier=STRANGER, **changes)))


def invent_proof(read: Read) -> Any:
    return replace(read(proofs.PROOFS), checkpoints=read(proofs.PROOFS).checkpoints[::-1])


def invent_record(read: Read) -> dict[Any, Any]:
    record = Settlement(read(proofs.PROOFS).task, hash_record(read(proofs.PROOFS)), 10**15, ())
    permanent = read(SETTLEMENT_HASHES)
    return {SETTLEMENTS: record, SETTLEMENT_HASHES: permanent and SettlementHash(hash_record(record), permanent.block)}


def invent_pool(read: Read) -> dict[Any, Any]:
    drawn = read(proofs.POOLS)
    return {proofs.POOLS: drawn and replace(drawn, pool=replace(drawn.pool, verifiers=99, all_verifiers=99))}


LIES: dict[str, Callable[[Read], dict[Any, Any]]] = {
    "stake": lambda read: {SETTLEMENTS: invent_record(read)[SETTLEMENTS]},
    "stake with its hash": invent_record,
    "audits": lambda read: {SETTLEMENTS: None, proofs.AUDITS: invent_board(read)},
    "checkpoints": lambda read: {proofs.PROOFS: invent_proof(read)},
    "checkpoints alone": lambda read: {
        proofs.PROOFS: invent_proof(read),
        SETTLEMENTS: None,
        proofs.AUDITS: None,
        proofs.RESULTS: proofs.Result(bytes(32), True),
    },
    "replaced verifiers": lambda read: {proofs.AUDITS: invent_board(read, status=REPLACED)},
    "result": lambda read: {proofs.RESULTS: proofs.Result(bytes(32), False)},
    "pool": invent_pool,
    "solver": lambda read: {tasks.TASKS: replace(read(tasks.TASKS), solver=STRANGER)},
    "submitter": lambda read: {tasks.TASKS: replace(read(tasks.TASKS), submitter=STRANGER)},
    "readers": lambda read: {groups.READERS: groups.Readers(STRANGER, "", (), (), ())},
    "options": lambda read: {tasks.OPTIONS: tasks.Options(base_url="https://example.org/model")},
    "time": lambda read: {timestamp.NOW: 10**12},
    "chain id": lambda read: {system.CHAIN_ID: "mainnet"},
}


def forge(settled: Settled, folder: Path, lie: str, number: int | None = None) -> None:
    values = {key: value for group in read_evidence(folder).entries for key, value in group.values}

    def key_of(stored: Any) -> bytes:
        return bytes(stored.key(settled.task) if callable(stored.key) else stored.key)

    changes = LIES[lie](lambda stored: stored.decode_value(values[key_of(stored)]) if values[key_of(stored)] else None)
    forge_block(folder, {key_of(stored): encode(new) if new else b"" for stored, new in changes.items()}, number)


def assert_true(confirmed: Certified, settled: Settled) -> None:
    """Assert that each fact is the real one, or absent."""
    real = verify_evidence(read_evidence(settled.original))
    for name in ("replays", "checkpoints", "stake", "drawn", "record"):
        assert getattr(confirmed.last, name) in (None, getattr(real.last, name))
    for name in ("spec", "is_private", "is_audited", "origins", "base_url", "replaced"):
        assert getattr(confirmed.last, name) == getattr(real.last, name)
    chain, client = confirmed.chain, settled.site.client
    assert (chain.id, chain.block) == (real.chain.id, client.block_hash(chain.number))
    assert chain.time == client.read(timestamp.NOW, at=chain.block) // 1000


@pytest.mark.parametrize("lie", LIES)
@pytest.mark.parametrize("chain", ["dev", "pruned", "unhashed"])
def test_no_forged_record_is_confirmed(
    chain: str, lie: str, request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The forged option needs a start state, which this task lacks. It would be refused before the node is asked.
    monkeypatch.setattr("solvent.certificates.validation.validate_options", lambda *_: None)
    settled: Settled = request.getfixturevalue(chain)
    folder, client = settled.copy(tmp_path / "model"), settled.site.client
    forge(settled, folder, lie)
    with pytest.raises(InvalidCertificate, match=r"shows another|is not on the node's chain"):
        verify_accepting(folder, client=client, now=0)

    try:
        with without_old_blocks(settled.site):
            confirmed = verify_accepting(folder, client=client, now=0).certified
    except InvalidCertificate:
        return
    assert lie == "time" or chain != "dev", "nothing is pruned there, so the node contradicts it"
    assert_true(confirmed, settled)


@pytest.mark.parametrize(
    ("chain", "lost"), [("dev", []), ("pruned", ["drawn"]), ("unhashed", ["replays", "checkpoints"])]
)
def test_an_honest_certificate_loses_only_what_a_node_cannot_confirm(
    chain: str, lost: list[str], request: pytest.FixtureRequest
) -> None:
    settled: Settled = request.getfixturevalue(chain)
    certified = verify_evidence(read_evidence(settled.original))
    whole = confirm_with_node(certified, settled.site.client, None, 0)
    assert (whole.certified, whole.reduced, whole.warnings) == (certified, [], [])

    with without_old_blocks(settled.site):
        partial = confirm_with_node(certified, settled.site.client, None, 0)
    expected = replace_field(certified.last, task=partial.certified.last.task, **dict.fromkeys(lost))  # type: ignore[arg-type]
    assert partial.certified.last == expected
    assert partial.reduced == ([settled.task] if lost else [])
    assert bool(partial.warnings) == bool(lost)


def test_the_unproven_word_of_an_untrusted_node_refutes_nothing(dev: Settled) -> None:
    certified, client = verify_evidence(read_evidence(dev.original)), dev.site.client
    checkpoint = client.finalized_hash()
    with (
        mock.patch.object(renewal, "prove_block_hash", return_value=None),
        mock.patch.object(client, "block_hash", return_value=bytes(32)),
    ):
        assert confirm_with_node(certified, client, checkpoint, 0).certified.last.spec == certified.last.spec


BAD_ANSWERS = {
    "other value": (
        "state_queryStorageAt",
        lambda result: [{"changes": [[key, "0xab"] for key, _ in result[0]["changes"]]}],
    ),
    "no values": ("state_queryStorageAt", lambda _: []),
    "cut proof": ("state_getReadProof", lambda result: {"proof": [result["proof"][0][:-8]]}),
    "no proof": ("state_getReadProof", lambda _: {"proof": []}),
}


@pytest.mark.parametrize("fault", BAD_ANSWERS)
def test_a_nodes_bad_proof_refutes_nothing(dev: Settled, fault: str) -> None:
    client = dev.site.client
    spoiled_method, spoil = BAD_ANSWERS[fault]

    def answer(method, _, result):
        return spoil(result) if method == spoiled_method else result

    with mock.patch.object(client._transport, "lie", answer), pytest.raises((ClientError, NotChecked)):
        verify_accepting(dev.original, client=client, now=0)


def test_a_node_that_is_behind_checks_nothing_but_still_refutes(dev: Settled, tmp_path: Path) -> None:
    for lie, is_refuted in (("time", False), ("solver", True)):
        forge(dev, folder := dev.copy(tmp_path / lie), lie, number=10**6)
        with pytest.raises(InvalidCertificate) as refusal:
            verify_accepting(folder, client=dev.site.client, now=0)
        assert isinstance(refusal.value, NotChecked) != is_refuted


def test_the_validators_of_a_real_block_must_be_the_chains(network: Settled) -> None:
    site, certified = network.site, verify_evidence(read_evidence(network.original))
    chain, now = certified.chain, network.site.market.now
    assert confirm_with_node(certified, site.client, None, now).certified == certified
    for last_change, cause in (
        ((chain.last_change[0], bytes(32)), "is not on the node's chain"),
        ((0, chain.genesis), "leaves out the validator set change"),
    ):
        forged = replace_field(certified, chain=replace_field(chain, validators=1000, last_change=last_change))
        with pytest.raises(InvalidCertificate, match=cause):
            confirm_with_node(forged, site.client, None, now)

    # With a checkpoint, the node's word that no later set exists counts for nothing.
    forged = replace_field(certified, chain=replace_field(chain, validators=1000))
    checkpoint = header_hash(read_evidence(network.original).blocks[0].header)
    assert confirm_with_node(forged, site.client, checkpoint, now).certified.chain.validators == 3


@pytest.mark.parametrize("form", ["0x{}", "{}", "0X{}\n", '"0x{}"\r'])
def test_a_hash_may_be_given_as_text(dev: Settled, form: str) -> None:
    text = form.format(dev.site.genesis.hex())
    assert verify_accepting(dev.original, text).ok
    assert verify_accepting(dev.original, checkpoint=text).ok
    with pytest.raises(NotChecked, match=r"`genesis` is .* it must be a hash"):
        verify_accepting(dev.original, text[:-3])
