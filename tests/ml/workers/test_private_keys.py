"""What honest workers know of a private task serves no other task, and refusing costs them no stake."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from solvent.bench.market.harness import tasks as harness_tasks
from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VALIDATORS, Rules
from solvent.bench.market.harness.tasks import TaskTerms, build_task, key_of
from solvent.downloads.url_policy import Reach
from solvent.errors import RateLimited
from solvent.ml.adversaries.verifiers import verifier_strategy
from solvent.ml.privacy import encryption
from solvent.ml.privacy.keys import public_keys, seal_keys, tag_key
from solvent.ml.workers.inputs import private_tasks
from solvent.ml.workers.inputs.hosted_data import HostedBlobs
from solvent.ml.workers.inputs.private_tasks import SAMPLES_FILE, SUBMITTER_LABEL, ReusedTaskId, UntaggedKeys
from solvent.ml.workers.inputs.task_inputs import fetch_task_inputs
from solvent.ml.workers.migrations import migrate_folder
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workers.resources.task_folders import DOWNLOADS, KEY_FILE
from solvent.ml.workers.service.retention import Sweeper
from solvent.ml.workers.solving.lazy_upload import LocalFile, NotBrought
from solvent.runtime import codec
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import disputes, groups, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN
from tests.support.copied_tasks import copy_task

pytestmark = pytest.mark.extended

OWNER, OUTSIDER = "//Owner", "//Outsider"
WORKERS = SOLVER, VERIFIER, WATCHER = "//Solver", "//Verifier", "//Whistleblower"
TERMS = TaskTerms(segments=2, audits=2, fee=10 * TOKEN, readers=WORKERS)
SAMPLES = build_task(TERMS, {}).data_blob
OLD_KEY = bytes(range(32))


@pytest.fixture
def market() -> Iterator[PalletMarket]:
    """A market without holders, which would stop some of these tasks before a worker is drawn."""
    people = dict.fromkeys((OWNER, OUTSIDER, *WORKERS), 100_000 * TOKEN)
    parameters = {"market": {"forced_rarity": 2**31}, "blobs": {"receipts": 0}}
    with PalletMarket(Rules.of(system.RULES_VERSION), "mainnet", people, faster=20, parameters=parameters) as market:
        market.solver(SOLVER, price=1)
        market.verifier(VERIFIER, price=1)
        market.whistleblower(WATCHER, extra_segments=2, price=0)
        market.play(lambda: False, 4)
        yield market
        market.check()


def submit_untagged(market: PalletMarket, terms: TaskTerms = TERMS) -> bytes:
    with patch.object(harness_tasks, "key_of", return_value=OLD_KEY):
        return market.submit(OWNER, terms)


@contextmanager
def older_workers(market: PalletMarket) -> Iterator[None]:
    """Let the workers check no tags, and leave their key files as release 0.6.0 did."""
    with patch.object(private_tasks, "are_tagged_for", return_value=True):
        yield
    for file in market.folder.rglob(KEY_FILE):
        file.write_text(file.read_text().partition(SUBMITTER_LABEL)[0])


def folder_of(market: PalletMarket, name: str, task: bytes) -> Path:
    return market.workers[name].session.folder / task.hex()


def send(market: PalletMarket, name: str, *calls: codec.Record) -> None:
    sent = market.step([(name, call) for call in calls])
    assert [outcome.error for outcome in sent if outcome.who == name] == [None] * len(calls)


def placing(market: PalletMarket, task: bytes, spec: tasks.TaskSpec) -> tasks.PlaceData:
    """Return the call that has the validators keep a task's samples, without which no worker is drawn."""
    return tasks.PlaceData(task, len(market.hosts.blobs[spec.data_blob]))


def corrupt_validators(market: PalletMarket) -> None:
    """Let the validators sign for anything. Honest ones refuse a ciphertext as the samples of a public task."""
    for name in VALIDATORS:
        market.validator(name, "lie")


def rotation(task: bytes, keys: Sequence[bytes]) -> groups.ChangeKeys:
    return groups.ChangeKeys(task, seal_keys(keys, map(account, WORKERS)), public_keys(keys)[-1])


def require_declined(market: PalletMarket, name: str, task: bytes) -> None:
    market.run(lambda: "declined" in market.workers[name].session.log.names())
    assert not market.slashes(task)
    assert not workers.locked(market.state, account(name), task)
    assert not (folder_of(market, name, task) / SAMPLES_FILE).exists()


@pytest.mark.parametrize("is_tagged", [True, False], ids=["tagged", "untagged"])
@pytest.mark.parametrize(("mode", "first_drawn"), [(tasks.EXACT, SOLVER), (tasks.TOLERANT, VERIFIER)])
def test_nothing_is_decrypted_for_a_task_with_copied_boxes(
    market: PalletMarket, is_tagged: bool, mode: str, first_drawn: str
) -> None:
    with older_workers(market):
        private = market.submit(OWNER, TERMS) if is_tagged else submit_untagged(market)
        market.run_to_status(private, "settled")
    spec = build_task(TERMS._replace(mode=mode), {}).spec
    copy, call = copy_task(
        market.connection(OUTSIDER), private, mode=mode, precision=spec.precision, tau_max=spec.tau_max
    )
    with patch.object(encryption, "open_box", wraps=encryption.open_box) as decrypt:
        send(market, OUTSIDER, call, placing(market, copy, market.task(private).spec))
        require_declined(market, first_drawn, copy)
        for name in WORKERS:
            with pytest.raises(UntaggedKeys):
                private_tasks.find_keys(market.workers[name].session, copy)
    decrypt.assert_not_called()


@pytest.mark.parametrize("keys", ["none", "own", "copied by a rotation"])
def test_samples_that_a_solver_has_decrypted_serve_no_task_that_names_their_roots(
    market: PalletMarket, keys: str
) -> None:
    private = market.submit(OWNER, TERMS)
    market.run_to_status(private, "proved")
    downloads = market.workers[SOLVER].session.folder / BLOBS
    assert SAMPLES not in [file.read_bytes() for file in downloads.iterdir()]
    (downloads / market.task(private).spec.data_blob.hex()).write_bytes(SAMPLES)  # where release 0.6.0 kept them

    copy, call = copy_task(market.connection(OUTSIDER), private)
    own = rotation(copy, [key_of(OUTSIDER)])
    calls = {
        "none": [call.counted],
        "own": [codec.replace(call, keys=own.keys, public=own.public)],
        "copied by a rotation": [call, rotation(copy, [key_of(OWNER), tag_key(OLD_KEY, account(OWNER))])],
    }
    if keys == "none":
        corrupt_validators(market)
    send(market, OUTSIDER, *calls[keys], placing(market, copy, market.task(private).spec))
    require_declined(market, SOLVER, copy)
    assert not market.run_to_status(private, "settled").slashes


@pytest.mark.parametrize("boxes", ["copied", "damaged"])
def test_after_a_hostile_rotation_a_solver_delivers_with_the_keys_that_it_accepted(
    market: PalletMarket, boxes: str
) -> None:
    task = market.submit(OUTSIDER, TERMS)
    market.run(lambda: "audit_accepted" in market.workers[VERIFIER].session.log.names())
    call = rotation(task, [OLD_KEY, key_of(OWNER)])
    if boxes == "damaged":
        call = codec.replace(call, keys=tuple(codec.replace(key, box=bytes(len(key.box))) for key in call.keys))
    send(market, OUTSIDER, call, disputes.DemandState(task, 2, b""))
    session = market.workers[SOLVER].session
    assert private_tasks.find_keys(session, task) == (key_of(OUTSIDER),)
    assert not market.run_to_status(task, "settled").slashes
    assert "state_placed" in session.log.names()


@pytest.mark.parametrize("keys", ["none", "own", "copied", "damaged"])
def test_a_folder_serves_no_other_task_that_gets_its_id(market: PalletMarket, keys: str) -> None:
    with market.fork() as abandoned:
        task = abandoned.submit(OWNER, TERMS)
        spec = abandoned.run_to_status(task, "proved").spec
        _, call = copy_task(abandoned.connection(OUTSIDER), task, salt=spec.salt)
        shutil.copytree(folder_of(abandoned, SOLVER, task), folder_of(market, SOLVER, task))
    session = market.workers[SOLVER].session
    with pytest.raises(ReusedTaskId):  # or a running job would upload its checkpoints unencrypted
        private_tasks.blobs_of(session, task)

    own = rotation(task, [key_of(OUTSIDER)])
    calls = {
        "none": call.counted,
        "own": codec.replace(call, keys=own.keys, public=own.public),
        "copied": call,
        "damaged": codec.replace(call, keys=tuple(codec.replace(key, box=bytes(len(key.box))) for key in call.keys)),
    }
    market.publish(market.order(OWNER, TERMS))
    if keys == "none":
        corrupt_validators(market)
    send(market, OUTSIDER, calls[keys], placing(market, task, spec))
    market.run(lambda: "declined" in session.log.names())
    assert not market.slashes(task)
    with pytest.raises(ReusedTaskId):
        private_tasks.find_keys(session, task)


def test_neither_a_request_for_a_blob_nor_a_file_url_gets_a_decrypted_file(market: PalletMarket) -> None:
    private = market.submit(OWNER, TERMS)
    root = market.run_to_status(private, "proved").spec.data_blob
    solver = market.workers[SOLVER]
    old_file = solver.session.folder / BLOBS / root.hex()
    old_file.write_bytes(SAMPLES)
    unused_scalars = LocalFile(bytes(32), old_file, is_verbatim=True, is_input=True)
    with patch.object(solver.session.chain, "put_blob") as upload, pytest.raises(NotBrought):
        solver.uploader._hand_over({root: unused_scalars})
    upload.assert_not_called()

    neighbour = replace(market.workers[VERIFIER].session, reach=Reach(allowed=(f"{solver.session.folder.as_uri()}/",)))
    public_url = (folder_of(market, SOLVER, bytes(32)) / "state").as_uri()
    urls = [public_url, *(file.as_uri() for file in folder_of(market, SOLVER, private).iterdir())]
    assert HostedBlobs(neighbour, [tasks.Location(root, url) for url in urls]).urls(root) == [public_url]


@pytest.mark.parametrize("has_folder", [True, False], ids=["same folder", "empty folder"])
def test_an_updated_solver_finishes_an_untagged_task_and_nobody_begins_to_check_it(
    market: PalletMarket, has_folder: bool
) -> None:
    with older_workers(market):
        task = submit_untagged(market)
        market.run_to_status(task, "training")
    if not has_folder:
        shutil.rmtree(folder_of(market, SOLVER, task))
    with market.fork() as updated:
        require_declined(updated, VERIFIER, task)
        updated.play(lambda: False, 100)
        assert "audit_accepted" not in updated.workers[VERIFIER].session.log.names()
        assert "recheck" not in updated.workers[WATCHER].session.log.names()
        send(updated, OWNER, rotation(task, [OLD_KEY, key_of(OWNER)]))
        assert not updated.run_to_status(task, "settled", blocks=3_000).slashes


@pytest.mark.parametrize("challenger", [VERIFIER, WATCHER])
def test_an_updated_worker_finishes_its_audit_or_dispute_of_an_untagged_task(
    market: PalletMarket, challenger: str
) -> None:
    market.set_conduct(SOLVER, false_segments=[2])
    with older_workers(market):
        task = submit_untagged(market)
        if challenger == VERIFIER:
            market.run(lambda: "audit_accepted" in market.workers[VERIFIER].session.log.names())
        else:
            market.set_conduct(VERIFIER, verifier=verifier_strategy("acquit"))
            market.run(lambda: any(disputes.COMMITMENTS.items(market.state)))
    with market.fork() as updated:
        if challenger == WATCHER:  # or it would try a move that it cannot make in every block of its week
            updated.set_conduct(VERIFIER, offline=True)
        updated.run(lambda: account(SOLVER) in updated.slashes(task))
        assert account(challenger) not in updated.slashes(task)


def test_a_drawn_worker_waits_for_the_rotation_that_rescues_a_task(market: PalletMarket) -> None:
    task = submit_untagged(market)
    market.run_to_status(task, "assigned")
    market.play(lambda: False, 3)
    assert market.task(task).status == "assigned"
    send(market, OWNER, rotation(task, [OLD_KEY, key_of(OWNER)]))
    market.run_to_status(task, "settled")
    assert market.payments(task)[account(VERIFIER), "verifier"] > 0


@pytest.mark.parametrize("need", ["computing", "uploading"])
def test_samples_that_an_older_release_decrypted_move_into_their_tasks_folder(market: PalletMarket, need: str) -> None:
    task = market.submit(OWNER, TERMS)
    with older_workers(market):
        spec = market.run_to_status(task, "proved").spec
    solver = market.workers[SOLVER]
    own_file = folder_of(market, SOLVER, task) / SAMPLES_FILE
    old_file = own_file.rename(solver.session.folder / BLOBS / spec.data_blob.hex())
    os.utime(old_file, (0, 0))
    own_file.with_name(DOWNLOADS).unlink()
    del market.hosts.blobs[spec.data_blob]

    Sweeper(solver.session).finish()
    if need == "computing":
        fetch_task_inputs(solver.session, task, spec, trains=True, is_taken=True)
    else:
        solver.uploader._read_manifest(solver.session.chain.read(proofs.PROOFS, task))
    assert own_file.read_bytes() == SAMPLES
    assert not old_file.exists()


def test_old_downloads_of_no_task_are_deleted_by_a_sweep_and_not_read_at_the_start(market: PalletMarket) -> None:
    spec = market.run_to_status(market.submit(OWNER, TERMS), "proved").spec
    session = market.workers[SOLVER].session
    roots = (bytes(32), spec.data_blob, tensor_root(b"recent"))
    stray, listed, recent = files = [session.folder / BLOBS / root.hex() for root in roots]
    for file in files:
        file.write_bytes(SAMPLES)
    for file in (stray, listed):
        os.utime(file, (0, 0))
    with patch.object(Path, "open", side_effect=AssertionError):
        migrate_folder(session)
    assert stray.exists()
    Sweeper(session).finish()
    assert (stray.exists(), listed.exists(), recent.exists()) == (False, True, True)


def test_a_rate_limit_on_asking_for_wanted_blobs_does_not_end_the_solvers_turn(market: PalletMarket) -> None:
    market.run_to_status(market.submit(OWNER, TERMS), "auditing")
    solver = market.workers[SOLVER]
    with patch.object(solver.session.chain, "wanted_blobs", side_effect=RateLimited.of_http("node")) as ask:
        solver.turn()
        solver.turn()
    ask.assert_called()
