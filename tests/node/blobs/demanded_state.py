"""A task on real nodes, brought to the point where one of its states is demanded."""

from __future__ import annotations

from solvent.client import Client
from solvent.ml.submitter.tasks.keepers import needs_placement
from solvent.runtime.codec import Record, encode
from solvent.runtime.commitments import state_tree, tensor_bytes, tensor_root
from solvent.runtime.crypto import derive_seed
from solvent.runtime.pallets import disputes, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN
from tests.node.blobs.stores import wait
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.chain import pallet_of

TINY = tiny_task()
TASK = tasks.compute_task_id(TINY.spec)
SUBMITTER, SOLVER, VERIFIER, STRANGER = map(derive_seed, ("//Submitter", "//Solver", "//Verifier", "//Whistleblower"))
STATE = sorted(TINY.program.state)
TENSORS = [bytes([place + 1]) * tensor_bytes(kind.dtype, kind.shape) for place, (_, _, kind) in enumerate(STATE)]
ROOTS = tuple(map(tensor_root, TENSORS))
SHORT = {"blobs": {"placement_blocks": 8, "challenge_blocks": 1000}, "consensus": {"beacon_outputs": 1}}


def send(client: Client, seed: bytes, args: Record) -> None:
    outcome = client.submit_and_wait(seed, pallet_of(args).name, args)
    assert outcome.ok, outcome.error


def demand(client: Client, serves: bool) -> bytes:
    """Bring a task to its proof, demand a state of it, and answer. Returns the placement."""
    for seed, role in ((SOLVER, workers.SOLVER), (VERIFIER, workers.VERIFIER)):
        send(client, seed, workers.Register(role, 1_000 * TOKEN, 1, 1))
    send(client, SOLVER, workers.Declare(workers.SOLVER, system.RULES_VERSION))
    programs = program_bytes(TINY.program), program_bytes(TINY.init_program)
    send(client, SUBMITTER, tasks.Submit(encode(TINY.spec), *programs, ()))
    if needs_placement(client, TASK):
        for blob in (TINY.data_blob, TINY.scalars_blob):
            client.put_blob(blob, SUBMITTER)
        send(client, SUBMITTER, tasks.PlaceData(TASK, len(TINY.data_blob)))
    wait(lambda: client.read(tasks.TASKS, TASK).status == "assigned")
    send(client, SOLVER, tasks.Accept(TASK))
    named = ((name, kind.dtype, kind.shape, root) for (name, _, kind), root in zip(STATE, ROOTS, strict=True))
    checkpoints = (state_tree(named).root,) * tasks.segment_count(TINY.spec)
    send(client, SOLVER, proofs.RegisterProof(TASK, checkpoints, (), bytes(32)))
    if client.read(tasks.KEPT_MODELS, TASK) is not None:
        send(client, SUBMITTER, disputes.ReleaseModel(TASK, checkpoints[-1]))
    send(client, STRANGER, disputes.DemandState(TASK, 1, b""))
    for tensor in TENSORS if serves else ():
        client.put_blob(tensor, SOLVER)
    send(client, SOLVER, disputes.PlaceState(TASK, 1, ROOTS))
    placement: bytes = client.read(disputes.DEMANDS, disputes.DemandKey(TASK, 1)).placement
    return placement
