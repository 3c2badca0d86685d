"""Every change to a certified folder is refused with its cause, also when the digests are rewritten to match."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import numpy as np
import pytest
from safetensors import safe_open
from safetensors.numpy import load_file

from solvent.certificates import InvalidCertificate
from solvent.certificates.evidence import Entries
from solvent.certificates.records import verify_evidence
from solvent.certificates.statement import CERTIFICATE_FILE, MODEL_FILE, SCALARS_FILE, build_claims
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.tensor_files import parse_tensors, write_tensors
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import encode, replace
from solvent.runtime.errors import SolventError
from solvent.runtime.finality import decode_justification
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.state import Map
from tests.solvent.certificates.chains import edit_statement, read_evidence, rewrite_digests, write_evidence
from tests.solvent.certificates.conftest import Settled
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
Change = Callable[[Path, Random], object]
SEEDS = range(3)


def flip(data: bytes, random: Random, start: int = 0) -> bytes:
    changed = bytearray(data)
    changed[random.randrange(start, len(data))] ^= 1 << random.randrange(8)
    return bytes(changed)


def flip_file(name: str, last_bytes: int) -> Change:
    def change(folder: Path, random: Random) -> None:
        data = (folder / name).read_bytes()
        (folder / name).write_bytes(flip(data, random, len(data) - last_bytes))

    return change


def change_model(edit: Callable[[Tensors, dict[str, str]], object]) -> Change:
    def change(folder: Path, random: Random) -> None:
        tensors = parse_tensors((folder / MODEL_FILE).read_bytes())
        with safe_open(folder / MODEL_FILE, "np") as file:
            metadata = file.metadata()
        edit(tensors, metadata)
        write_tensors(folder / MODEL_FILE, tensors, metadata)

    return change


def plant_weights(tensors: Tensors, metadata: dict[str, str]) -> None:
    tensors["w"] += 1
    metadata["solvent.state"] = json.dumps({"w": ["f32", tensors["w"].shape, hash_tensors(tensors)["w"].hex()]})


def change_statement(edit: Callable[[dict[str, Any]], object]) -> Change:
    return lambda folder, random: edit_statement(folder, edit)


def change_claim(edit: Callable[[dict[str, Any]], object]) -> Change:
    return lambda folder, random: edit_statement(folder, lambda found: edit(found["predicate"]["tasks"][0]))


def change_entry(stored: Map[bytes, Any], edit: Callable[[Any], Any]) -> Change:
    """Change a record in the evidence, or with None claim that the chain has none."""

    def change(folder: Path, random: Random) -> None:
        evidence = read_evidence(folder)
        values, key = dict(evidence.entries[1].values), stored.key(evidence.task)
        record = edit(stored.decode_value(values[key]))
        forged = Entries(tuple((values | {key: encode(record) if record else b""}).items()), evidence.entries[1].proof)
        write_evidence(folder, replace(evidence, entries=(evidence.entries[0], forged)))

    return change


def change_votes(edit: Callable[[tuple[Any, ...], Random], tuple[Any, ...]]) -> Change:
    def change(folder: Path, random: Random) -> None:
        evidence = read_evidence(folder)
        blocks, at = list(evidence.blocks), random.randrange(len(evidence.blocks))
        votes = decode_justification(blocks[at].justification)
        blocks[at] = replace(
            blocks[at], justification=encode(replace(votes, precommits=edit(votes.precommits, random)))
        )
        write_evidence(folder, replace(evidence, blocks=tuple(blocks)))

    return change


def forge_vote(votes: tuple[Any, ...], random: Random) -> tuple[Any, ...]:
    forged = random.choice(votes)
    return tuple(replace(one, signature=flip(one.signature, random)) if one is forged else one for one in votes)


def change_evidence(field: str, edit: Callable[[Any, Random], Any]) -> Change:
    def change(folder: Path, random: Random) -> None:
        evidence = read_evidence(folder)
        write_evidence(folder, replace(evidence, **{field: edit(getattr(evidence, field), random)}))

    return change


def audit_everything(board: proofs.Board) -> proofs.Board:
    return replace(board, audits=tuple(replace(audit, segments=(0, 1, 2, 3, 4)) for audit in board.audits))


def move_head(blocks: tuple[Any, ...], random: Random) -> tuple[Any, ...]:
    header = blocks[-1].header
    return (*blocks[:-1], replace(blocks[-1], header=replace(header, state_root=flip(header.state_root, random))))


FILES: dict[str, tuple[Change, str]] = {
    "a weight's bit": (flip_file(MODEL_FILE, 4096), "tensor `w` in model.safetensors differs"),
    "weights and their listed root": (change_model(plant_weights), "do not hash to the certified root"),
    "a shape": (change_model(lambda found, _: found.update(w=found["w"].reshape(16, 64))), "tensor `w` .* differs"),
    "a name": (change_model(lambda found, _: found.update(v=found.pop("w"))), "lacks the trained tensor `w`"),
    "an added tensor": (change_model(lambda found, _: found.update(b=np.ones(1, "f4"))), "`b` .* is not part of"),
    "the task's id": (change_model(lambda _, metadata: metadata.update({"solvent.task": "0x"})), "of another task"),
    "the format": (change_model(lambda _, metadata: metadata.update(format="tf")), "has other metadata"),
    "added metadata": (change_model(lambda _, metadata: metadata.update(audited="yes")), "has other metadata"),
    "a dtype": (change_model(lambda found, _: found.update(w=found["w"].view("i4"))), "tensor `w` .* differs"),
    "a learning rate": (flip_file(SCALARS_FILE, 32), "not the table of step scalars"),
}
UNKNOWN = "has an unknown claim"
PROOF = "storage proof does not match"
CERTIFICATE: dict[str, tuple[Change, str]] = {
    "the stated data": (change_claim(lambda task: task["spec"]["data"].update(root="0x00")), r"spec\.data\.root"),
    "the stated steps": (change_claim(lambda task: task["spec"].update(steps=80)), r"spec\.steps differs .* is 8"),
    "a stated audit": (change_claim(lambda task: task["replays"][0]["segments"].append(9)), r"replays\[0\]\.segments"),
    "a stated checkpoint": (change_claim(lambda task: task["checkpoints"].reverse()), r"checkpoints\[0\] differs"),
    "an invented claim": (change_claim(lambda task: task.update(accuracy=1)), r"tasks\[0\] differs"),
    "a claim beside the predicate": (change_statement(lambda document: document.update(audited=True)), UNKNOWN),
    "a claim in the predicate": (change_statement(lambda document: document["predicate"].update(a=1)), "predicate d"),
    "a claim in a subject": (change_statement(lambda document: document["subject"][0].update(uri="x")), UNKNOWN),
    "another digest": (change_statement(lambda document: document["subject"][0]["digest"].update(md5="0")), UNKNOWN),
    "the spec": (change_entry(tasks.TASKS, lambda task: replace(task, spec=replace(task.spec, steps=80))), PROOF),
    "the final root": (change_entry(tasks.TASKS, lambda task: replace(task, final_root=bytes(32))), PROOF),
    "an audit": (change_entry(proofs.AUDITS, audit_everything), PROOF),
    "a hidden audit": (change_entry(proofs.AUDITS, lambda board: None), PROOF),
    "a dropped storage proof": (change_evidence("entries", lambda groups, _: groups[:1]), "no proof of storage key"),
    "a program": (change_evidence("programs", lambda found, random: (flip(found[0], random),)), "a program in the"),
    "a vote": (change_votes(forge_vote), "finality proof is invalid .* signature of 0x.* is wrong"),
    "a quorum": (change_votes(lambda votes, _: votes[:1]), "finality proof is invalid .* the quorum is"),
    "a validator set change": (change_evidence("blocks", lambda blocks, _: blocks[1:]), "is for authority set"),
    "the proof block": (change_evidence("blocks", move_head), "finality proof is invalid .* is not for block"),
}


@pytest.mark.parametrize("part", FILES)
def test_a_changed_file_is_refused_with_or_without_matching_digests(dev: Settled, tmp_path: Path, part: str) -> None:
    change, cause = FILES[part]
    for seed in SEEDS:
        change(folder := dev.copy(tmp_path / str(seed)), Random(seed))
        with pytest.raises(InvalidCertificate, match="was changed: its SHA-256 digest differs"):
            verify_accepting(folder, dev.site.genesis)
        rewrite_digests(folder)
        with pytest.raises(InvalidCertificate, match=cause):
            verify_accepting(folder, dev.site.genesis)


@pytest.mark.parametrize("part", CERTIFICATE)
def test_a_changed_certificate_is_refused(network: Settled, tmp_path: Path, part: str) -> None:
    change, cause = CERTIFICATE[part]
    for seed in SEEDS:
        change(folder := network.copy(tmp_path / str(seed)), Random(seed))
        with pytest.raises(InvalidCertificate, match=cause):
            verify_accepting(folder, network.site.genesis)


def test_a_checkpoint_that_names_no_validators_vouches_for_no_later_block(network: Settled, tmp_path: Path) -> None:
    """A forger starts a chain, has its validators sign a real checkpoint, and then a proof block of its own."""
    folder, checkpoint = network.copy(tmp_path / "model"), network.site.ledger.hash_at(1)
    evidence = read_evidence(folder)
    trusted = replace(evidence.blocks[0], header=network.site.ledger.header(checkpoint))
    write_evidence(folder, replace(evidence, blocks=(trusted, *evidence.blocks)))
    with pytest.raises(InvalidCertificate, match="block 1 is neither the proof block nor a validator set change"):
        verify_accepting(folder, checkpoint=checkpoint)


def test_the_proof_of_another_chain_is_refused(dev: Settled, network: Settled, tmp_path: Path) -> None:
    assert dev.task == network.task, "the same task with the same weights"
    with pytest.raises(InvalidCertificate, match="from another chain"):
        verify_accepting(dev.original, network.site.genesis)
    folder, ours, theirs = (
        network.copy(tmp_path / "model"),
        read_evidence(network.original),
        read_evidence(dev.original),
    )
    for field, cause in {"entries": PROOF, "founders": PROOF, "blocks": "finality proof is invalid"}.items():
        write_evidence(folder, replace(ours, **{field: getattr(theirs, field)}))
        with pytest.raises(InvalidCertificate, match=cause):
            verify_accepting(folder, network.site.genesis)
    write_evidence(folder, theirs)
    edit_statement(folder, lambda found: found["predicate"].update(build_claims(verify_evidence(theirs))))
    with pytest.raises(InvalidCertificate, match="from another chain"):
        verify_accepting(folder, network.site.genesis)


def test_a_development_chain_needs_its_authors_seal(dev: Settled, tmp_path: Path) -> None:
    change_evidence("blocks", move_head)(folder := dev.copy(tmp_path / "model"), Random(0))
    with pytest.raises(InvalidCertificate, match=r"seal of block \d+ is not a signature"):
        verify_accepting(folder, dev.site.genesis)


def test_a_subject_cannot_name_any_other_file(dev: Settled, tmp_path: Path) -> None:
    folder = dev.copy(tmp_path / "model")
    edit_statement(folder, lambda found: found["subject"].append({"name": "../x", "digest": {"sha256": ""}}))
    with pytest.raises(InvalidCertificate, match="the subjects must be"):
        verify_accepting(folder, dev.site.genesis)


JUNK = (None, True, -1, 2**70, 1.5, "", "x", [], [[]], {}, {"name": []}, [None, None, None])


def mutate_json(value: Any, random: Random) -> Any:
    """Replace, or drop, one value somewhere in a document."""
    if not isinstance(value, dict | list) or not value or random.random() < 0.2:
        return random.choice(JUNK)
    key, copy = random.choice(list(value) if isinstance(value, dict) else range(len(value))), value.copy()
    copy[key] = mutate_json(value[key], random)
    if random.random() < 0.1:
        del copy[key]
    return copy


@pytest.mark.thorough(except_cases=["evidence"])
@pytest.mark.parametrize("target", ["text", "document", "evidence", "header", "header bytes"])
def test_a_fuzzed_folder_is_refused_cleanly_or_proves_the_same(network: Settled, tmp_path: Path, target: str) -> None:
    folder, random, genesis = network.copy(tmp_path / "model"), Random(target), network.site.genesis
    text, model = (folder / CERTIFICATE_FILE).read_bytes(), (folder / MODEL_FILE).read_bytes()
    expected, encoded, refused = verify_accepting(folder, genesis), encode(read_evidence(folder)), 0
    end = 8 + int.from_bytes(model[:8], "little")
    for _ in range(250):
        (folder / CERTIFICATE_FILE).write_bytes(text)
        if target == "text":
            (folder / CERTIFICATE_FILE).write_bytes(random.choice([flip(text, random), text[: random.randrange(999)]]))
        elif target == "document":
            (folder / CERTIFICATE_FILE).write_text(json.dumps(mutate_json(json.loads(text), random)))
        elif target == "evidence":
            forged = b64encode(flip(encoded, random)).decode()
            edit_statement(folder, lambda found, forged=forged: found["predicate"].update(evidence=forged))
        elif target == "header bytes":
            (folder / MODEL_FILE).write_bytes(flip(model[:end], random) + model[end:])
            rewrite_digests(folder)
        else:
            header = json.loads(model[8:end])
            if random.random() < 0.5:
                metadata = header["__metadata__"]
                metadata["solvent.state"] = json.dumps(mutate_json(json.loads(metadata["solvent.state"]), random))
            else:
                header = mutate_json(header, random)
            written = json.dumps(header).encode()
            (folder / MODEL_FILE).write_bytes(len(written).to_bytes(8, "little") + written + model[end:])
            rewrite_digests(folder)
        try:
            found = verify_accepting(folder, genesis)
        except SolventError:
            refused += 1
        else:
            assert (found.certified, found.weights) == (expected.certified, expected.weights)
            assert np.array_equal(load_file(folder / MODEL_FILE)["w"], network.site.ends[network.task]["w"])
    assert refused > 200
