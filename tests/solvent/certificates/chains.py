"""Chains on which the shipped workers settle tiny tasks, and the certified folders of those tasks."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from solvent.bench.market.harness import tasks as harness
from solvent.bench.market.harness.accounts import secret_key_of
from solvent.bench.market.harness.in_process import SUBMITTER, InProcessMarket
from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.bench.market.harness.market import BALANCE, Market
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TaskTerms, TinyTask, build_order, build_task, key_of, trace_start
from solvent.certificates import renewal
from solvent.certificates.evidence import Entries, Evidence, Finalized
from solvent.certificates.records import verify_evidence
from solvent.certificates.statement import CERTIFICATE_FILE, SCALARS_FILE, build_claims, parse_statement
from solvent.certificates.verifying import hash_file
from solvent.chain.ledger import Ledger
from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.formats.model_format import ModelFormat, with_format
from solvent.ml.adversaries.strategies import HONEST
from solvent.ml.certificates.start_tensors import HashedState
from solvent.ml.privacy.blobs import SealedBlobs
from solvent.ml.training.bundle import Bundle, BundleRecord, ModelTensor, save_bundle
from solvent.ml.training.proof import fetch_hashed
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.saved_models.model_folder import write_model_folder
from solvent.ml.training.tensors import Tensors
from solvent.node.config import development_genesis
from solvent.node.keystore import development_signer
from solvent.runtime import merkle
from solvent.runtime.block import Seal, header_hash, seal_message
from solvent.runtime.codec import encode, replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import disputes, proofs, system, tasks
from solvent.runtime.releases.versions import draft_version, import_runtime
from solvent.runtime.vm.check import decode_program
from tests.solvent.lying_node import Node, client_of
from tests.support.chain import account

SOLVER, VERIFIER = "//Worker1", "//Worker2"
PEOPLE = (SUBMITTER, SOLVER, VERIFIER)
PLAN = TaskTerms(segments=4, interval=2, audits=2, price_limit=10)
RETENTION = 100


class Site:
    """A market with a solver and a verifier, and a client of one of its nodes. Mutable."""

    def __init__(self, market: Market, ledger: Ledger, genesis: dict[str, Any], false_step: int | None = None) -> None:
        self.market, self.ledger, self.genesis = market, ledger, ledger.genesis_hash
        self.client: Client = client_of(Node(ledger, genesis))
        self.client._transport.url = "http://node"  # type: ignore[misc]
        self.ends: dict[bytes, Tensors] = {}
        self.tasks: dict[bytes, tuple[TinyTask, Tensors]] = {}
        market.solver(SOLVER, "corrupt" if false_step else HONEST, step=false_step)
        market.verifier(VERIFIER, "accomplice" if false_step else HONEST, accomplice_of=SOLVER)

    def submit(self, plan: TaskTerms = PLAN, start: Tensors | None = None, origin: bytes = b"") -> bytes:
        """Submit a task that continues its plan's base, starts from the end of ``origin``, or uploads ``start``."""
        start = self.ends.get(plan.base or origin, start or {})
        tiny, session = build_task(plan, start), self.market.session(SUBMITTER, "submitter")
        order = build_order(
            Rules.of(system.RULES_VERSION), self.market.state, SUBMITTER, tiny, start, plan.readers, plan.options
        )
        for blob in order.blobs:
            self.market.connection(SUBMITTER).put_blob(blob, secret_key_of(SUBMITTER))
        for call in order.calls:
            session.call("tasks", call)
        if origin:
            session.call("proofs", trace_start(order.task, origin, start))
        self.tasks[order.task] = tiny, start
        return order.task

    def settle(self, plan: TaskTerms = PLAN, start: Tensors | None = None, origin: bytes = b"") -> bytes:
        return self.finish(self.submit(plan, start, origin), is_private=bool(plan.readers))

    def finish(self, name: bytes, is_private: bool = False) -> bytes:
        """Run the market until a task's settlement is final, and keep its last state."""
        root, line = self.market.run_to_status(name, "settled").final_root, self.market.connection(SUBMITTER)
        blobs = SealedBlobs(line, lambda: (key_of(SUBMITTER),)) if is_private else line

        def find_frozen(omitted: Any) -> Tensors:
            _, start = self.tasks[name]
            return {entry.name: start[entry.name] for entry in omitted}

        self.ends[name] = fetch_hashed(blobs, line.read(proofs.PROOFS, name).manifest, name, root, find_frozen)[0]
        settled = self.market.number
        self.market.run(lambda: self.ledger.finalized_number >= settled)
        return name

    def release_models(self) -> None:
        """Release the models that the network keeps, as a client does. The chain prunes no task before that."""
        for name in list(tasks.KEPT_MODELS.keys(self.market.state)):
            release = disputes.ReleaseModel(name, self.market.task(name).final_root)
            self.market.session(SUBMITTER, "submitter").call("disputes", release)

    def settle_with(self, model_format: ModelFormat, plan: TaskTerms) -> bytes:
        """Settle a task whose submitter states any format."""
        with mock.patch.object(harness, "START", decode_program(with_format(encode(harness.START), model_format))):
            return self.settle(plan)

    def compile(self, name: bytes, folder: Path) -> Bundle:
        """Write the compiled folder of a task."""
        tiny, start = self.tasks[name]
        spec, programs = tiny.spec, (encode(tiny.program.program), encode(tiny.init_program.program), b"")
        data = (spec.data.root, spec.data.sample_count, 0, spec.data.fields, spec.data.batch_size)
        record = BundleRecord(*programs, 1, *data, spec.steps, spec.scalar_names, (ModelTensor("w", "w"),))
        save_bundle(folder, record, tiny.inputs.fields, {}, tiny.scalars_blob, start)
        return Bundle.open(folder)

    def certify(self, name: bytes, folder: Path, has_bundle: bool = True) -> Path:
        bundle = self.compile(name, folder.with_name(f"{folder.name}-task")) if has_bundle else None
        write_model_folder(self.client, name, self.ends[name], bundle, folder)
        assert has_bundle or not (folder / SCALARS_FILE).exists()
        return folder


def certify_with_inputs(site: Site, task_id: bytes, first: bytes, folder: Path) -> Path:
    site.certify(task_id, folder)
    tiny, start = site.tasks[first]
    input_files.write_samples(folder, tiny.spec, dict(tiny.inputs.fields))
    input_files.write_scalars(folder, tiny.spec, tiny.scalars_blob)
    if start:
        input_files.write_start(folder, tiny.spec, HashedState(start).leaves, start)
    return folder


def start_development(folder: Path, version: int = 0, false_step: int | None = None) -> Site:
    """Start a single-author chain that runs a runtime version, by default the draft. With a ``false_step``, the
    solver errs there and the verifier covers for it."""
    parameters, version = {"market": {"challenge_blocks": 4}}, version or draft_version()
    chain = LedgerConnection(dict.fromkeys(PEOPLE, BALANCE), parameters, version)
    genesis = development_genesis() | {"parameters": parameters}
    genesis["balances"] |= {to_ss58(account(name)): str(BALANCE) for name in PEOPLE}
    chain.skip(2)
    return Site(InProcessMarket(folder, chain), chain.ledger, genesis, false_step)


def shorten_retention(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the draft runtime keep the tasks that end from now on only for `RETENTION` blocks."""
    monkeypatch.setattr(import_runtime(draft_version(), "pallets.tasks.storage"), "RETENTION", RETENTION)


def prune_settled(site: Site) -> None:
    """Run a chain with a short retention until it has pruned its settled tasks, and its node every state with them."""
    site.release_models()
    site.market.chain.skip(RETENTION + 1)
    pruned = site.ledger.head_number
    site.ledger.store.window = 1
    site.market.run(lambda: site.ledger.oldest_state() > pruned, 2 * RETENTION)


@contextmanager
def without_old_blocks(site: Site) -> Iterator[None]:
    """Make a node as after a warp sync, long after a task: it has no old block, nor its hash or its state."""
    head = "0x" + site.client.finalized_hash().hex()

    def forget(method: str, params: tuple[Any, ...], result: Any) -> Any:
        is_old_state = method == "state_getReadProof" and params[1] != head
        if is_old_state or (method == "chain_getBlockHash" and params[0]):
            raise RpcFailed(4003, "the block is not stored on this node")
        return result

    with (
        mock.patch.object(site.client._transport, "lie", forget),
        mock.patch.object(renewal, "prove_block_hash", return_value=None),
    ):
        yield


def read_evidence(folder: Path) -> Evidence:
    return parse_statement((folder / CERTIFICATE_FILE).read_bytes()).evidence


def edit_statement(folder: Path, change: Callable[[dict[str, Any]], object]) -> None:
    document = json.loads((folder / CERTIFICATE_FILE).read_bytes())
    change(document)
    (folder / CERTIFICATE_FILE).write_text(json.dumps(document))


def write_evidence(folder: Path, evidence: Evidence) -> None:
    edit_statement(folder, lambda found: found["predicate"].update(evidence=b64encode(encode(evidence)).decode()))


def forge_certificate(folder: Path, evidence: Evidence) -> None:
    """Put other evidence into a certificate, with the claims that it proves."""
    write_evidence(folder, evidence)
    edit_statement(folder, lambda document: document["predicate"].update(build_claims(verify_evidence(evidence))))


def forge_block(folder: Path, changes: dict[bytes, bytes], number: int | None = None) -> None:
    """Give a development chain's certificate a proof block with other entries, which only its author has signed."""
    evidence = read_evidence(folder)
    values = {key: value for group in evidence.entries for key, value in group.values} | changes
    forge_certificate(folder, sign_entries(evidence, values, number))


def sign_entries(evidence: Evidence, values: dict[bytes, bytes], number: int | None = None) -> Evidence:
    """Return evidence whose proof block has only these entries, signed by a development chain's author."""
    tree = merkle.update(lambda path: None, {key: value for key, value in values.items() if value})
    header = evidence.blocks[-1].header
    header = replace(header, state_root=tree.root, number=number or header.number)
    seal = Seal(development_signer("Alice").sign(seal_message(header, header_hash(evidence.genesis))))
    block = Finalized(replace(header, digest=(*header.digest[:-1], seal)), b"")
    entries = Entries(tuple(values.items()), merkle.prove(tree.nodes.get, list(values)))
    return replace(evidence, blocks=(block,), entries=(entries,))


def rewrite_digests(folder: Path) -> None:
    """Make the subjects match the files, and drop those of missing files, as a forger would."""

    def rewrite(document: dict[str, Any]) -> None:
        document["subject"] = [subject for subject in document["subject"] if (folder / subject["name"]).is_file()]
        for subject in document["subject"]:
            subject["digest"]["sha256"] = hash_file(folder / subject["name"])

    edit_statement(folder, rewrite)
