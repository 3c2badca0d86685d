"""Adapters on a bfloat16 model, from submission to certificate, and where copies of its weights are kept."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from safetensors.torch import load_file

import solvent
from solvent.bench.market.shard_faults import REQUEST
from solvent.cli.cache import command as cache
from solvent.extrinsics.sending import send_and_wait
from solvent.machine.directories import data_path
from solvent.ml.capture.stages import passes as passes_stage
from solvent.ml.submitter import Request, Start, Submitter
from solvent.ml.submitter.engine.cache_limit import FROZEN_FILE
from solvent.ml.submitter.errors import PartFailed
from solvent.ml.submitter.plan import Parts, Single
from solvent.ml.submitter.pricing.offer import make_offer
from solvent.ml.submitter.tasks.results import Trained, fetch_final_state, forget_end, kept_folder
from solvent.ml.submitter.train_call import paid_training
from solvent.ml.submitter.train_call.reuse import fingerprint
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.training.weights import mapped_blobs
from solvent.ml.training.weights.weight_cache import cache_folder
from solvent.ml.workers.inputs.task_inputs import fetch_task_inputs
from solvent.ml.workers.service.session import claim_folder
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import disputes, tasks
from tests.scenarios.half_weights_task import SOURCE, STORED, client_of, compile_source, start_market, submit
from tests.scenarios.market import SUBMITTER, Market
from tests.solvent.certificates.chains import Site, rewrite_digests, start_development
from tests.solvent.certificates.verifying import verify
from tests.support.chain import account, secret_key_of

BASE = ((torch.arange(512 * 128) * 37 % 255 - 127).view(512, 128) / 2048).bfloat16()
pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("home")]


def run_source() -> dict[str, Any]:
    exec(SOURCE, names := dict[str, Any]())
    return names


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    return compile_source(tmp_path_factory.mktemp("half"))


@pytest.fixture
def market(tmp_path: Path) -> Market:
    market = start_market(tmp_path)
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    return market


def certify(site: Site, bundle: Bundle, folder: Path) -> Trained:
    trained = submit(site.market, bundle).result()
    settled = site.market.number
    site.market.run(lambda: site.ledger.finalized_number >= settled)
    trained.certify(folder, site.client)
    return trained


def count_large(*folders: Path) -> int:
    files = [path.stat() for folder in folders for path in folder.rglob("*") if path.is_file()]
    return len({one.st_ino for one in files if one.st_size >= BASE.nbytes})


def test_the_model_is_trained_returned_and_certified(bundle: Bundle, tmp_path: Path) -> None:
    site = start_development(tmp_path / "site")
    trained = certify(site, bundle, folder := tmp_path / "model")
    for model in (trained.model(), load_file(folder / "model.safetensors")):
        assert model["0.weight"].dtype == torch.bfloat16
        assert torch.equal(model["0.weight"].float(), BASE.float())
    module = trained.load_into(run_source()["build"]()[0])
    assert {one.dtype for one in module.parameters()} == {torch.bfloat16}
    assert torch.equal(module[0].weight, BASE)
    assert (trained.accuracy() or 0) > 0.5

    established = " ".join(verify(site, folder, "--task", bundle.folder, "--replay", "all")["established"])
    assert all(words in established for words in ("certified program", "base model", "bit for bit", "test targets"))


def test_a_certificate_tells_the_two_formats_apart(bundle: Bundle, tmp_path: Path) -> None:

    site = start_development(tmp_path / "site")
    certify(site, bundle, folder := tmp_path / "model")
    (file := folder / "model.safetensors").write_bytes(file.read_bytes().replace(b'"BF16"', b'"F16" ', 1))
    rewrite_digests(folder)
    assert "0.weight:bf16" in verify(site, folder)["error"]


@pytest.mark.parametrize("is_half", [True, False], ids=["bfloat16", "float32"])
def test_tasks_and_their_parts_keep_one_copy_of_the_base_on_each_machine(
    is_half: bool, bundle: Bundle, market: Market
) -> None:
    given = bundle if is_half else bundle.with_halves({})
    submit(market, given).result()
    submit(market, given, plan=Parts(4) if is_half else Single()).result()
    assert sum(len(blob) >= BASE.nbytes for blob in market.chain.blobs.values()) == 1
    assert count_large(data_path("")) == 1
    assert count_large(market.folder) == 2


def test_the_jobs_of_a_worker_share_one_mapping(
    bundle: Bundle, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mapped_blobs, "MIN_MAPPED_BYTES", 1)
    names, session = [submit(market, bundle).submit_round()[0] for _ in range(2)], market.session("//Whistle", "solver")
    first, second = (fetch_task_inputs(session, name, market.task(name).spec).start()[STORED] for name in names)
    assert first is second
    assert not first.flags.writeable
    assert not first.flags.owndata


@pytest.mark.parametrize("is_private", [False, True], ids=["public", "private"])
def test_a_cheat_is_refuted(is_private: bool, bundle: Bundle, tmp_path: Path) -> None:
    market, names = start_market(tmp_path), ("//Mallory", "//Solver1", "//Verifier1", "//Verifier2")
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    readers = tuple(to_ss58(account(name)) for name in names if is_private)
    run = submit(market, bundle, replace(REQUEST, audits=3, readers=readers))
    market.run_until(name := run.submit_round()[0], "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    assert torch.equal(run.result().model()["0.weight"], BASE)
    assert market.chain.read(disputes.VERDICTS, 0).reason == "wrong_result"
    assert market.slashes(name).keys() == {account("//Mallory")}


@pytest.mark.thorough
def test_a_task_continues_in_the_format_of_its_base_and_any_format_can_be_fine_tuned(
    bundle: Bundle, market: Market, tmp_path: Path
) -> None:
    half, wide = (
        submit(market, one, replace(REQUEST, start=Start(until=4))) for one in (bundle, bundle.with_halves({}))
    )
    for base in (half.result(), wide.result()):
        rest = submit(market, bundle, replace(REQUEST, start=Start(continues=base.name))).result()
        assert (market.task(rest.name).spec.first_step, rest.state.keys()) == (4, base.state.keys())
    thawed = compile_source(tmp_path, SOURCE.replace("6, True", "6, False").replace("0.05", "0.0"))
    for given, name in ((bundle, STORED), (thawed, "model.0.weight")):
        tuned = submit(market, given, replace(REQUEST, start=Start(fine_tunes=half.result().name))).result()
        assert name in tuned.state
        assert torch.equal(tuned.model()["0.weight"].float(), BASE.float())


def test_tolerant_mode_gets_float32_weights(bundle: Bundle, market: Market) -> None:
    assert not make_offer(client_of(market), bundle, Request(mode=tasks.TOLERANT)).bundle.halves


def test_a_call_of_train_finds_the_task_that_a_release_submitted_in_float32(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    def call(is_release: bool) -> torch.nn.Module:
        torch.manual_seed(0)
        model, loss, optimizer = (names := run_source())["build"]()
        with Submitter(SUBMITTER, client_of(market)) as me:
            given = model.float() if is_release else model  # which is what a release did to it
            return solvent.train(given, loss, optimizer, names["DATA"](), steps=6, batch_size=8, budget=50, account=me)

    def stop(run: solvent.Run, *_: object) -> None:
        raise KeyboardInterrupt(run.submit_round())

    with monkeypatch.context() as release:
        release.setattr(paid_training, "follow_round", stop)
        release.setattr(passes_stage, "choose_halves", lambda *_: {})
        release.setattr(fingerprint, "COMPILER", ())
        with pytest.raises(KeyboardInterrupt):
            call(is_release=True)
    assert {one.dtype for one in call(is_release=False).parameters()} == {torch.bfloat16}
    assert len(list(tasks.TASKS.items(market.state))) == 1


def test_a_model_on_the_meta_device_costs_what_the_real_one_does_and_is_not_submitted(
    bundle: Bundle, market: Market, tmp_path: Path
) -> None:
    source = SOURCE.replace(".bfloat16()", ".to('meta', torch.bfloat16)").replace("    model[0].load", "    # ")
    unknown = compile_source(tmp_path, source)
    ours, theirs = (make_offer(client_of(market), one, REQUEST).estimate.escrow for one in (unknown, bundle))
    assert ours == pytest.approx(theirs, rel=0.01)
    with pytest.raises(ArtifactError, match="meta device"):
        submit(market, unknown)
    assert not list(tasks.TASKS.items(market.state))


def ask_cache(*arguments: object) -> Any:
    return json.loads(CliRunner().invoke(cache, [*map(str, arguments), "--json"], catch_exceptions=False).stdout)


def test_the_cache_is_pruned_to_its_limit_except_for_what_a_run_needs(
    bundle: Bundle, market: Market, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = submit(market, bundle, plan=Parts(4))
    listed = ask_cache("list")["caches"][0]
    assert (listed["bytes"], listed["needed"], listed["limit"]) == (BASE.nbytes, BASE.nbytes, 20 << 30)
    assert ask_cache("prune") == {"freed": 0}
    run.result()
    assert ask_cache("prune", "--keep", "1MiB") == {"freed": 0}
    assert ask_cache("prune") == {"freed": 0}, "a kept model needs its frozen weights"
    (listing,) = kept_folder().glob(f"*/{FROZEN_FILE}")
    shutil.rmtree(listing.parent)

    monkeypatch.setenv("SOLVENT_CACHE_GIB", "0")
    other = compile_source(tmp_path, SOURCE.replace("2048", "4096"))
    submit(market, other)
    assert [path.name for path in cache_folder().iterdir()] == [other.start_roots[STORED].hex()]
    again = solvent.Run.open(run.folder, secret_key_of(SUBMITTER), client_of(market)).result()
    assert np.array_equal(again.state[STORED], bundle.start[STORED]), "from the node"
    shutil.rmtree(kept_folder())
    assert ask_cache("prune") == {"freed": BASE.nbytes}


def test_a_task_that_ends_without_a_model_keeps_no_frozen_weights(bundle: Bundle, tmp_path: Path) -> None:
    market = start_market(tmp_path)
    run = submit(market, bundle)
    assert ask_cache("prune") == {"freed": 0}
    send_and_wait(client_of(market), secret_key_of(SUBMITTER), "tasks", tasks.Cancel(run.journal.entries[0].task))
    with pytest.raises(PartFailed, match="cancelled"):
        run.result()
    assert ask_cache("prune") == {"freed": BASE.nbytes}


def test_a_continued_task_gets_frozen_weights_that_no_node_serves_from_its_base(market: Market) -> None:
    torch.manual_seed(0)
    model, loss, optimizer = (names := run_source())["build"]()
    with Submitter(SUBMITTER, client_of(market)) as me:
        for _ in range(2):
            terms = {"steps": 6, "batch_size": 8, "advance": True, "budget": 50, "account": me}
            solvent.train(model, loss, optimizer, names["DATA"](), **terms)
    (second,) = (task_id for task_id, task in tasks.TASKS.items(market.state) if task.spec.base)
    expected = fetch_final_state(client_of(market), second)

    forget_end(second)  # as if its submitter had been away
    del market.workers["//Solver1"]
    for root in [root for root, blob in market.chain.blobs.items() if len(blob) >= BASE.nbytes]:
        del market.chain.blobs[root]
    np.testing.assert_equal(fetch_final_state(client_of(market), second), expected)


@pytest.fixture
def work_dir(tmp_path: Path) -> Iterator[Path]:
    """A folder with a download of a running worker, and one of a stopped worker."""
    for role in ("solver", "verifier"):
        with claim_folder(folder := tmp_path / "workers" / role / "account"):
            (folder / "blobs").mkdir()
            (folder / "blobs" / bytes(32).hex()).write_bytes(b"12345")
    with claim_folder(folder):
        yield tmp_path / "workers"


def test_only_the_downloads_of_stopped_workers_are_pruned(work_dir: Path) -> None:
    assert [(one["bytes"], one["needed"]) for one in ask_cache("list", "--work-dir", work_dir)["caches"][1:]] == [
        (5, 0),
        (5, 5),
    ]
    assert ask_cache("prune", "--work-dir", work_dir) == {"freed": 0}
    assert ask_cache("prune", "--workers", "--work-dir", work_dir) == {"freed": 5}
    assert [path.parts[-4] for path in work_dir.glob("*/*/blobs/*")] == ["verifier"]
