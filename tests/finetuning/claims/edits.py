"""What a publisher does to a certified folder: editing files, forging records, and removing evidence.

It rewrites every digest and plain claim that it can, so that only the chain's proofs give it away.
"""

from __future__ import annotations

import json
import re
import shutil
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
from safetensors import safe_open
from safetensors.torch import load_file, save_file

from solvent.bench.market.harness.accounts import account
from solvent.certificates.collecting import collect_evidence
from solvent.certificates.evidence import Entries, Evidence
from solvent.certificates.plans import decode_plan, encodes_plan, hash_entry
from solvent.certificates.records import verify_evidence
from solvent.certificates.statement import build_claims, split_statement
from solvent.certificates.verifying import hash_file
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.saved_models import input_files
from solvent.runtime import merkle
from solvent.runtime.block import header_hash
from solvent.runtime.codec import decode, encode, replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import groups, proofs, tasks
from solvent.runtime.pallets.proofs.settlements import SETTLEMENT_HASHES, SETTLEMENTS, SettlementHash, hash_record
from tests.finetuning.claims import scripts
from tests.finetuning.claims.cases import ADAPTER
from tests.finetuning.claims.worlds import World
from tests.solvent.certificates.chains import rewrite_digests, sign_entries
from tests.solvent.lying_node import client_of

CERTIFICATE, CARD = "certificate.json", "README.md"
ADDED_FILE = "special_tokens_map.json"
IMPOSTOR = account("//Charlie")
INVENTED_STAKE = 10**15
OWN_CARD = """---
model-index:
- name: mine
  results:
  - task:
      type: classification
    dataset:
      name: test
      type: test
    metrics:
    - type: accuracy
      value: 0.99
---
"""


def edit_folder(world: World, folder: Path, edit: str) -> None:
    """Change a file. An edit of a score is one of the first."""
    score = folder / world.scores[0].path if world.scores else folder
    match edit:
        case "weights":
            _scale_weights(scripts.find_weights(folder))
        case "configuration":
            family = world.kind.family
            name, key = ("adapter_config", "lora_alpha") if family == ADAPTER else ("config", "layer_norm_eps")
            _edit_json(
                folder / f"{name}.json", lambda settings: settings.update({key: 3 * scripts.SETTINGS[family][1]})
            )
        case "tokenizer":
            _edit_json(folder / "tokenizer.json", lambda document: _swap_words(document["model"]["vocab"]))
        case "added file":
            (folder / ADDED_FILE).write_text('{"pad_token": "w0"}')
        case "account":
            impostor = to_ss58(IMPOSTOR)
            _edit_json(folder / CERTIFICATE, lambda found: found["predicate"]["tasks"][0].update(submitter=impostor))
        case "results":
            _flatter_results(score)
        case "metrics":
            _edit_json(score, lambda document: document["predicate"]["score"]["metrics"].update(accuracy=0.99))
        case "card":
            card = (folder / CARD).read_text()
            (folder / CARD).write_text(re.sub(r"value: .*", "value: 0.99", card, count=1))
        case "own card":
            (folder / CARD).write_text(OWN_CARD)
        case _:
            _edit_inputs(world, folder, edit)
    rewrite_digests(folder)


def _edit_inputs(world: World, folder: Path, edit: str) -> None:
    """Publish other inputs than a task had, in well-formed files."""
    spec = world.specs[world.scores[0].task if edit == "scored label" else world.trainings[0]]
    match edit:
        case "training label" | "scored label":
            samples = {name: rows.copy() for name, rows in input_files.read_samples(folder, spec).items()}
            labels = next(rows for rows in samples.values() if rows.ndim == 1)
            labels[-1] = 1 - labels[-1]
            input_files.write_samples(folder, spec, samples)
        case "order of rows":
            samples = input_files.read_samples(folder, spec)
            input_files.write_samples(folder, spec, {name: rows[::-1] for name, rows in samples.items()})
        case "learning rates":
            table = np.frombuffer(input_files.read_scalars(folder, spec), "<f4")
            input_files.write_scalars(folder, spec, (table / 2).tobytes())
        case "first weight" | "first weight and its root":
            leaves = input_files.read_start_leaves(folder, spec)
            tensors = input_files.read_start_tensors(folder, spec, leaves)
            name = next(iter(tensors))
            tensors[name] = tensors[name] + 1
            if edit == "first weight and its root":
                leaves[name] = leaves[name]._replace(root=hash_tensors(tensors)[name])
            input_files.write_start(folder, spec, leaves, tensors)
        case _:
            raise ValueError(edit)


def _edit_json(path: Path, change: Callable[[Any], object]) -> None:
    document = json.loads(path.read_bytes())
    change(document)
    path.write_text(json.dumps(document))


def _scale_weights(path: Path) -> None:
    with safe_open(path, "pt") as file:
        metadata = file.metadata()
    save_file({name: 2 * tensor for name, tensor in load_file(path).items()}, path, metadata)


def _swap_words(vocabulary: dict[str, int]) -> None:
    vocabulary.update(w0=vocabulary["w1"], w1=vocabulary["w0"])


def _flatter_results(statement: Path) -> None:
    results = statement.with_suffix(".bin")
    labels, losses, _ = np.fromfile(results, "<f4").reshape(3, -1)
    np.stack([labels, losses / 2, labels]).tofile(results)

    def restate(document: dict[str, Any]) -> None:
        document["subject"][0]["digest"]["sha256"] = hash_file(results)
        metrics = document["predicate"]["score"]["metrics"]
        metrics.update(accuracy=1.0, f1=1.0, macro_f1=1.0, loss=metrics["loss"] / 2)

    _edit_json(statement, restate)


# -- Evidence ---------------------------------------------------------------------------------------------------------


def _change_evidence(statement: Path, change: Callable[[Evidence], Evidence]) -> None:
    """Put other evidence into a statement, with the plain claims that it gives."""
    evidence = change(split_statement(statement.read_bytes())[1])
    claims = build_claims(verify_evidence(evidence)) | {"evidence": b64encode(encode(evidence)).decode()}
    _edit_json(statement, lambda document: document["predicate"].update(claims))


def forge_record(statement: Path, record: str) -> None:
    """Prove a false record of a statement's task, in a block that the chain's author signs like a former validator."""

    def forge(evidence: Evidence) -> Evidence:
        values = {key: value for group in evidence.entries for key, value in group.values}
        _falsify(values, evidence.task, record)
        return sign_entries(evidence, values)

    _change_evidence(statement, forge)


def _falsify(values: dict[bytes, bytes], task: bytes, record: str) -> None:
    def read(stored: Any) -> Any:
        return stored.decode_value(values[stored.key(task)])

    def change(stored: Any, **fields: Any) -> None:
        values[stored.key(task)] = encode(replace(read(stored), **fields))

    checkpoints = read(proofs.PROOFS).checkpoints
    invented = {"verifier": IMPOSTOR, "segments": tuple(range(len(checkpoints)))}
    match record:
        case "audits" | "audits and hash":
            change(SETTLEMENTS, replays=(replace(read(SETTLEMENTS).replays[0], **invented, stake=INVENTED_STAKE),))
            if record == "audits and hash":
                permanent = SettlementHash(hash_record(read(SETTLEMENTS)), read(SETTLEMENT_HASHES).block)
                values[SETTLEMENT_HASHES.key(task)] = encode(permanent)
        case "board":  # without a settlement record, the audits are read from here
            change(proofs.AUDITS, audits=(replace(read(proofs.AUDITS).audits[0], **invented),))
            values[SETTLEMENTS.key(task)] = b""
        case "stake":
            change(SETTLEMENTS, stake=INVENTED_STAKE)
        case "checkpoints":
            change(proofs.PROOFS, checkpoints=(bytes(32), *checkpoints[1:]))
        case "submitter" | "solver":
            change(tasks.TASKS, **{record: IMPOSTOR})
        case "pool":
            change(proofs.POOLS, pool=replace(read(proofs.POOLS).pool, verifiers=50, all_verifiers=50))
        case "readers":
            values[groups.READERS.key(task)] = b""
        case _:
            raise ValueError(record)


def remove_evidence(world: World, folder: Path, removed: str) -> None:
    """Remove files, or a part of the evidence of every statement."""
    if removed == "evaluations":
        shutil.rmtree(folder / "evaluations")
    patterns = {"scalars": "scalars.bin", "tokenizer": "tokenizer.json", "results": "evaluations/*.bin"}
    patterns |= {"inputs": f"{input_files.FOLDER}/*", "rows": f"{input_files.FOLDER}/data-*"}
    patterns["environment"] = f"{input_files.FOLDER}/environment-*"
    for path in folder.glob(patterns[removed]) if removed in patterns else ():
        path.unlink()
    reductions: dict[str, Callable[[Evidence], Evidence]] = {
        "programs": lambda evidence: replace(evidence, programs=()),
        "plan": lambda evidence: _leave_out_plans(evidence, with_all_programs=True),
        "one program": lambda evidence: _leave_out_plans(evidence, with_all_programs=False),
        "pool": lambda evidence: _leave_out_pools(world, evidence),
        "audits": lambda evidence: _prove_after_pruning(world, evidence),
    }
    if removed in reductions:
        for statement in (folder / CERTIFICATE, *folder.glob("evaluations/*.json")):
            _change_evidence(statement, reductions[removed])
    rewrite_digests(folder)


def _leave_out_plans(evidence: Evidence, with_all_programs: bool) -> Evidence:
    """Leave out the last program of each plan, or the plans with all their programs."""
    plans = [entry for entry in evidence.programs if encodes_plan(entry)]
    if with_all_programs:
        hidden = {root for plan in plans for root in (hash_entry(plan), *decode_plan(plan).programs)}
    else:
        hidden = {decode_plan(plan).programs[-1] for plan in plans}
    return replace(evidence, programs=tuple(entry for entry in evidence.programs if hash_entry(entry) not in hidden))


def _leave_out_pools(world: World, evidence: Evidence) -> Evidence:
    pools = {proofs.POOLS.key(task) for task in world.specs}
    values = tuple(
        {key: value for group in evidence.entries for key, value in group.values if key not in pools}.items()
    )
    block = "0x" + header_hash(evidence.blocks[-1].header).hex()
    answer = world.node("recent").call("state_getReadProof", ["0x" + key.hex() for key, _ in values], block)
    proof = decode(bytes.fromhex(answer["proof"][0].removeprefix("0x")), merkle.Proof)
    return replace(evidence, entries=(Entries(values, proof),))


def _prove_after_pruning(world: World, evidence: Evidence) -> Evidence:
    reduced = collect_evidence(client_of(world.node("pruned")), evidence.task, evidence.programs)
    assert not reduced.archived
    return reduced
