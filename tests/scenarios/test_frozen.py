"""Adapters on a frozen model: a state costs what is trained, and is audited, disputed and demanded as any other."""

from __future__ import annotations

import shutil
from collections import Counter
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import numpy as np
import pytest

from solvent.bench.market.shard_faults import FAULTS, HONEST, REQUEST, make_workload
from solvent.client import Client
from solvent.formats.state_files import PARTIAL_PREFIX
from solvent.machine.atomic_files import write_atomically
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.backend.inputs.kept_bundles import keep_bundle
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.privacy import packs
from solvent.ml.submitter.engine.submission import prepare, submit_bundle
from solvent.ml.submitter.tasks.key_rotation import change_keys
from solvent.ml.submitter.tasks.private_tasks import readable_blobs
from solvent.ml.submitter.tasks.results import fetch_final_state
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training import hashing
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.checkpoints import checkpoint_writer as saving
from solvent.ml.training.checkpoints import partial_checkpoints as lean
from solvent.ml.training.checkpoints.full_manifests import rebuild_full_manifest
from solvent.ml.training.checkpoints.loss_log import LOSS_FILE
from solvent.ml.training.checkpoints.store import Manifest, decode_manifest
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.proof import read_manifest, upload_manifest
from solvent.ml.training.tensor_files import decode_state, file_limit
from solvent.ml.training.tensors import ArtifactError, Tensors, layout_of
from solvent.ml.workers import solver as solving
from solvent.ml.workers.audit.withheld_checkpoints import StateMissing, fetch_start
from solvent.ml.workers.inputs.task_inputs import TaskInputs, fetch_task_inputs
from solvent.ml.workers.resources.limits import BLOBS as DOWNLOADS
from solvent.ml.workers.solving.training import initial_state
from solvent.runtime import codec
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import blobs, disputes, groups, proofs, tasks
from tests.scenarios.direct_stages import DirectStage
from tests.scenarios.frozen_task import FOR_ALL, FOR_SOME, SOURCE, submit
from tests.scenarios.holder_markets import NodeOperator, market_with_holders
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import account, secret_key_of

FROZEN, FROZEN_BYTES = "model.0.weight", 4 * 256 * 128
EITHER = pytest.mark.parametrize("readers", [FOR_ALL, FOR_SOME], ids=["for everybody", "for chosen workers"])


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("frozen")
    (folder / "model.py").write_text(SOURCE)
    return capture(folder / "model.py", folder / "out")


@pytest.fixture
def market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Market:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    return Market(tmp_path)


def count_moved(market: Market, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """How often something as large as the frozen weights is sent to a node that lacks it, fetched, and hashed by others
    than the node."""
    moved, chain = Counter[str](), market.chain
    put, get = chain.put_blob, chain.get_blob

    def put_blob(data: Any, secret_key: bytes, root: bytes | None = None) -> bytes:
        had = set(chain.blobs)
        root = put(data, secret_key, root)
        moved["sent"] += root not in had and len(chain.blobs[root]) >= FROZEN_BYTES
        return root

    def get_blob(root: bytes, max_bytes: int = 2**40) -> bytes:
        data = get(root, max_bytes)
        moved["fetched"] += len(data) >= FROZEN_BYTES
        return data

    def hash_tensor(content: Any) -> bytes:
        moved["hashed"] += len(content) >= FROZEN_BYTES and any(content[:64])  # prices are asked with zeros
        return tensor_root(content)

    monkeypatch.setattr(chain, "put_blob", put_blob)
    monkeypatch.setattr(chain, "get_blob", get_blob)
    for module in (hashing, saving):
        monkeypatch.setattr(module, "tensor_root", hash_tensor)
    monkeypatch.setattr(lean, "_hash_in_pieces", hash_tensor)
    return moved


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["for everybody"])
@EITHER
def test_frozen_weights_go_to_the_node_once_and_to_each_worker_once_in_a_whole_workload(
    readers: tuple[str, ...], bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = DirectStage(market.folder / "people")
    for name in HONEST:
        stage.enter(name, SolverStrategy(), 4)
    chain, moved = stage.market.chain, count_moved(stage.market, monkeypatch)
    workload = make_workload(
        chain, secret_key_of(SUBMITTER), bundle, FAULTS["a cheat in a merge"], replace(REQUEST, readers=readers)
    )
    workload.client.turn = stage.turn
    state, merged = workload.result().state, workload.result().name

    workers = [path for path in (market.folder / "people").iterdir() if (path / DOWNLOADS).exists()]
    opened = len(workers) if readers else 0  # what comes in the open is checked as a blob
    assert moved == {"sent": 1, "fetched": len(workers), "hashed": 1 + opened}
    assert max(path.stat().st_size for path in market.folder.rglob("step-*")) < FROZEN_BYTES / 8
    assert sum(path.stat().st_size for path in (workload.folder / "ends").iterdir()) < 1.5 * FROZEN_BYTES
    assert (
        compute_state_root({name: array.copy() for name, array in state.items()})
        == stage.market.task(merged).final_root
    )
    assert np.array_equal(state[FROZEN], bundle.start[FROZEN])
    assert (NodeOperator(stage.market).finds_weights({FROZEN: state[FROZEN]}) == []) == bool(readers)


@pytest.mark.extended
@EITHER
def test_a_cheat_is_refuted_and_the_model_is_fetched_with_or_without_the_uploaded_weights(
    readers: tuple[str, ...], bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    name, client = submit(market, bundle, readers), cast(Client, market.chain)
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    task = market.run_until(name, "settled")
    assert market.chain.read(disputes.VERDICTS, 0).reason == "wrong_result"
    assert market.slashes(name).keys() == {account("//Mallory")}

    moved = count_moved(market, monkeypatch)
    elsewhere = fetch_final_state(client, name)
    keep_bundle(bundle, name)
    at_home = fetch_final_state(client, name)
    assert moved["fetched"] == 1
    for state in (elsewhere, at_home):
        assert compute_state_root({name: array.copy() for name, array in state.items()}) == task.final_root


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["for chosen workers"])
@EITHER
def test_a_demanded_state_is_placed_whole_by_a_solver_whose_download_was_damaged(
    readers: tuple[str, ...], bundle: Bundle, market: Market
) -> None:
    market = market_with_holders(market)
    solver = market.solver("//Solver1")
    name = submit(market, bundle, readers)
    market.run_until(name, "proved")
    del market.chain.blobs[market.chain.read(proofs.PROOFS, name).manifest]
    download = max((solver.session.folder / DOWNLOADS).iterdir(), key=lambda path: path.stat().st_size)
    write_atomically(download, download.read_bytes()[:-1] + b"?")

    assert not market.run_until(name, "settled").slashes
    assert "state_placed" in solver.session.log.names()


@pytest.mark.extended
def test_encrypted_states_stay_with_their_solver_until_they_are_needed_also_when_the_keys_change(
    bundle: Bundle, market: Market
) -> None:
    solver, client = market.solver("//Solver1"), cast(Client, market.chain)
    solver.uploader.at_once = 0
    market.verifier("//Verifier1").demander.grace = 60.0
    name = submit(market, bundle, FOR_SOME, audits=1)
    market.run_until(name, "proved")
    listed = decode_manifest(readable_blobs(client, name).get_blob(market.chain.read(proofs.PROOFS, name).manifest))
    assert [one.blob in market.chain.blobs for one in listed.states] == [False, False, False, True]
    change_keys(client, secret_key_of(SUBMITTER), name, [account("//Mallory")])

    task = market.run_until(name, "settled")

    assert sum(one.blob in market.chain.blobs for one in listed.states) == 2, "the model, and where the audit began"
    store = solver.inputs_of(name, task).store
    stranger = NodeOperator(market)
    assert len(store.roots()) == len(listed.states)
    for step, root in store.roots().items():
        weights = {name: array for name, array in store.load(step, root).items() if name.endswith("weight")}
        assert stranger.finds_weights({name: array for name, array in weights.items() if array.any()}) == []


@pytest.mark.extended
def test_a_solver_with_ordinary_kernels_leaves_frozen_weights_out_too(bundle: Bundle, market: Market) -> None:
    for who in ("//Verifier1", "//Verifier2"):
        market.verifier(who)
    solver, client = market.solver("//Solver1"), cast(Client, market.chain)
    offer, _, state = prepare(client, bundle, replace(REQUEST, mode=tasks.TOLERANT, precision="fp32", seed=1))
    name = submit_bundle(client, secret_key_of(SUBMITTER), offer.bundle, offer.spec, (), state)
    task = market.run_until(name, "settled", "failed")
    assert (task.status, task.slashes) == ("settled", ())
    assert max(path.stat().st_size for path in solver.session.folder.rglob("step-*")) < FROZEN_BYTES / 8


@pytest.mark.extended
def test_a_solver_resumes_from_full_checkpoints(bundle: Bundle, market: Market) -> None:
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    name = submit(market, bundle)
    task = market.run_until(name, "training")
    materials = solver.inputs_of(name, task)
    assert [one.name for one in materials.left_out] == [FROZEN]
    first = materials.store.save(0, initial_state(materials))

    assert not market.run_until(name, "settled").slashes

    whole, *others = (materials.store.read(*one) for one in materials.store.roots().items())
    assert decode_state(whole, materials.layout, first)
    assert max(map(len, others)) < FROZEN_BYTES / 8


@pytest.mark.extended
@pytest.mark.parametrize("has_two_levels", [False, True], ids=["registered today", "registered by 0.7.0"])
def test_a_restarted_solver_publishes_just_the_manifests_that_the_chain_names(
    has_two_levels: bool, bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    solver, client = market.solver("//Solver1"), cast(Client, market.chain)
    solver.uploader.at_once = 0
    market.verifier("//Verifier1").demander.grace = 60.0
    publish = solver._publish

    def publish_two_levels(task_id: bytes, task_inputs: TaskInputs, *rest: Any) -> tuple[Manifest, bytes]:
        manifest, _ = publish(task_id, task_inputs, *rest)
        full_manifest = rebuild_full_manifest(manifest, task_inputs.folder, task_inputs.find)
        return manifest, upload_manifest(client, secret_key_of("//Solver1"), full_manifest)

    if has_two_levels:
        monkeypatch.setattr(solver, "_publish", publish_two_levels)
    name = submit(market, bundle)
    market.run_until(name, "training")
    inputs = dict(market.chain.blobs)
    task = market.run_until(name, "proved")
    named = read_manifest(client, client.read(proofs.PROOFS, name).manifest)
    assert named.url.startswith(PARTIAL_PREFIX) == has_two_levels
    published = set(market.chain.blobs)
    losses = tensor_root((solver.session.folder / name.hex() / LOSS_FILE).read_bytes())  # no proof depends on them

    for root in published - inputs.keys() - {losses}:
        del market.chain.blobs[root]
    solver = market.solver("//Solver1")
    solver.uploader.at_once = 0
    solver._republish(name, task)
    model = client.read(blobs.ITEMS, client.read(tasks.KEPT_MODELS, name).placement)  # it was delivered meanwhile
    assert set(market.chain.blobs) == published | {item.root for item in model}

    task = market.run_until(name, "settled")
    assert (task.slashes, compute_state_root(fetch_final_state(client, name))) == ((), task.final_root)


@pytest.mark.extended
@pytest.mark.parametrize("is_private", [False, True])
def test_a_replaced_solver_restores_the_same_partial_files(bundle: Bundle, market: Market, is_private: bool) -> None:
    solver = market.solver("//Solver1")
    solver.uploader.at_once = 0
    market.verifier("//Verifier1")
    name = submit(market, bundle, FOR_SOME if is_private else ())
    market.run_until(name, "proved", "auditing")
    files = {path: path.read_bytes() for path in solver.session.folder.glob("*/step-*")}
    shutil.rmtree(solver.session.folder)
    replacement = market.solver("//Solver1")
    while replacement.turn():
        pass
    assert "state_recomputed" in replacement.session.log.names()
    assert {path: path.read_bytes() for path in files} == files
    assert not market.run_until(name, "settled").slashes


@pytest.mark.extended
def test_a_continued_task_leaves_no_whole_file_on_the_node(bundle: Bundle, market: Market) -> None:
    solver, client = market.solver("//Solver1"), cast(Client, market.chain)
    market.verifier("//Verifier1").demander.grace = 60.0
    market.run_until(first := submit(market, bundle), "settled")
    solver.uploader.at_once = 0
    offer, _, state = prepare(client, bundle, replace(REQUEST, start=Start(continues=first)))
    market.run_until(submit_bundle(client, secret_key_of(SUBMITTER), offer.bundle, offer.spec, (), state), "proved")
    assert sum(len(blob) >= FROZEN_BYTES for blob in market.chain.blobs.values()) == 1


@pytest.mark.extended
def test_a_worker_fetches_nothing_for_a_file_but_what_the_task_starts_from(bundle: Bundle, market: Market) -> None:
    solver = market.solver("//Solver1")
    market.verifier("//Verifier1")
    closed, other = submit(market, bundle, FOR_SOME), market.chain.put_blob(bytes(FROZEN_BYTES), b"")
    materials = solver.inputs_of(closed, market.run_until(closed, "training"))
    (frozen,) = materials.left_out
    with pytest.raises(ArtifactError, match="not in the task's start state"):
        materials.find([codec.replace(frozen, root=other, blob=other, key=b"")])
    assert frozen.blob in {one.root for one in market.chain.read(groups.READERS, closed).start}, "holders keep it"
    plain = bundle.start[FROZEN].tobytes()[:64]
    downloads = (solver.session.folder / DOWNLOADS).iterdir()
    assert not any(plain in path.read_bytes() for path in downloads), "an open task could name its root otherwise"


@pytest.mark.extended
def test_a_solver_declines_a_start_that_lists_a_tensor_twice(
    bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It could train with the one and name the other in its checkpoints, for which it would be slashed."""
    store = packs._store_pack

    def store_twice(shared: Any, secret: bytes, tensors: Tensors) -> list[lean.Elsewhere]:
        false = store(shared, secret, {name: -array for name, array in tensors.items()})
        return [*false, *store(shared, secret, tensors), *false]

    monkeypatch.setattr(packs, "_store_pack", store_twice)
    solver = market.solver("//Solver1")
    market.verifier("//Verifier1")
    name = submit(market, bundle, FOR_SOME)
    with pytest.raises(ArtifactError, match="twice"):
        fetch_task_inputs(solver.session, name, market.task(name).spec, trains=True)


@pytest.mark.extended
def test_a_solver_serves_the_pack_that_it_has_read_where_a_start_names_two(bundle: Bundle, market: Market) -> None:
    solver = market.solver("//Solver1")
    market.verifier("//Verifier1")
    name = submit(market, bundle, FOR_SOME)
    materials = solver.inputs_of(name, market.run_until(name, "training"))
    (frozen,) = materials.left_out
    assert materials.start_state is not None
    del market.chain.blobs[frozen.blob]
    materials.start_state.share([codec.replace(frozen, name="alike", blob=bytes(32))])
    assert frozen.blob in market.chain.blobs


@pytest.mark.extended
def test_a_submitter_looks_for_frozen_weights_in_the_packs_of_its_task_only(bundle: Bundle, market: Market) -> None:
    solver, client = market.solver("//Solver1"), cast(Client, market.chain)
    market.verifier("//Verifier1")
    name, other = submit(market, bundle, FOR_SOME), b"o" * 32
    materials = solver.inputs_of(name, market.run_until(name, "assigned", "training"))
    vars(materials)["left_out"] = [codec.replace(one, blob=other, size=2**40) for one in materials.left_out]
    market.run_until(name, "settled")
    with pytest.raises(ArtifactError, match="does not belong to the task"):
        fetch_final_state(client, name)
    assert other not in market.chain.missed


@pytest.mark.extended
def test_a_solver_cannot_delay_the_demand_for_a_state_by_calling_it_large(
    bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A verifier waits the longer for a state the larger it is."""
    upload = solving.upload_manifest

    def boast(shared: Any, secret: bytes, manifest: Manifest) -> bytes:
        states = tuple(codec.replace(one, blob=bytes(32), size=2**62) for one in manifest.states)
        return upload(shared, secret, codec.replace(manifest, states=states, url=""))

    monkeypatch.setattr(solving, "upload_manifest", boast)
    solver = market.solver("//Solver1")
    market.verifier("//Verifier1")
    name = submit(market, bundle)
    materials = solver.inputs_of(name, market.run_until(name, "proved"))
    with pytest.raises(StateMissing) as missing:
        fetch_start(solver.session, materials, market.chain.read(proofs.PROOFS, name), 2)
    assert missing.value.size == file_limit(materials.layout)


@pytest.mark.parametrize("length", [1, 128])
def test_a_partial_checkpoint_can_be_read_with_as_many_and_as_long_names_as_a_program_may_have(length: int) -> None:
    state = {f"{number:0128}": np.zeros((1,) * 7 + (length,), np.float32) for number in range(4096)}
    layout, root = layout_of(state), tensor_root(bytes(4 * length))
    tensors = [(name, value, None) for value, name in enumerate(state)]
    places = [lean.Elsewhere(name, *layout[name], root, root, 2**40, 2**40, bytes(32)) for name in state]
    program, start = SimpleNamespace(state=tensors, start_state=tensors), SimpleNamespace(locations=places)
    given: Any = SimpleNamespace(
        start_state=start, may_be_partial=True, layout=layout, program=program, init_program=None
    )
    picture = saving.FileImage(layout, state, TaskInputs.left_out.func(given))
    picture.take(state)
    data = bytes(picture.content)
    assert len(data) <= file_limit(layout)
    assert lean.read_state(data, compute_state_root(state), lambda _: state, layout).keys() == state.keys()
