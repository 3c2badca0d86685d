"""Saving what the chain will prune of a settled task: the evidence for its certificate, and its losses.

A run can last longer than the chain keeps its first tasks. `solvent.certificates.saved_evidence` reads the evidence.
"""

from __future__ import annotations

import json
from pathlib import Path

from solvent.certificates.evidence import Archived
from solvent.certificates.plans import decode_plan, encodes_plan, hash_entry, read_entry
from solvent.certificates.saved_evidence import evidence_folder, locate_program, locate_settlement
from solvent.client import Client
from solvent.errors import RpcFailed
from solvent.following import fetch_losses
from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter.retry import is_transient
from solvent.runtime.codec import encode
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs.settlements import SETTLEMENTS, hash_record


def save_evidence(client: Client, task_id: bytes, spec: tasks.TaskSpec) -> None:
    """Save a task's settlement record, proof and programs, as far as the chain still has them."""
    settlement = client.read(SETTLEMENTS, task_id)
    proof = client.read(proofs.PROOFS, task_id)
    if settlement is not None and proof is not None:
        write_atomically(locate_settlement(hash_record(settlement)), encode(Archived(settlement, proof)))
    for root in filter(None, (spec.program, spec.init_program)):
        _save_program(client, root)


def _save_program(client: Client, root: bytes) -> None:
    """Save a program, or a step plan with its programs."""
    if locate_program(root).exists():  # the parts of a run share their programs
        return
    entry = read_entry(client.read, root)
    if entry is None or hash_entry(entry) != root:
        return
    if encodes_plan(entry):  # first, so that a plan's file shows that they are saved
        for program in decode_plan(entry).programs:
            _save_program(client, program)
    write_atomically(locate_program(root), entry)


def save_losses(client: Client, task_id: bytes, spec: tasks.TaskSpec) -> None:
    """Save a settled task's losses, if the network has that of every step."""
    try:
        losses = fetch_losses(client, task_id)
    except RpcFailed as error:
        if is_transient(error):
            raise
        return  # the node has neither the solver's losses nor an index
    if len(losses) == spec.steps:
        write_atomically(_locate_losses(task_id), json.dumps(losses).encode())


def read_saved_losses(task_id: bytes) -> dict[int, float]:
    """Return what `save_losses` saved, by step from 1; nothing if the file is missing or damaged."""
    try:
        saved = dict(json.loads(_locate_losses(task_id).read_bytes()))
        return {int(step): float(loss) for step, loss in saved.items()}
    except (OSError, TypeError, ValueError):
        return {}


def _locate_losses(task_id: bytes) -> Path:
    return evidence_folder() / "losses" / f"{task_id.hex()}.json"
