"""A submitter that hosts its task's data itself, uploads nothing, and may not take them away once somebody works."""

from __future__ import annotations

from dataclasses import replace
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest

from solvent.downloads.url_policy import Reach
from solvent.errors import BlobFailed, FetchFailed
from solvent.ml.workers.inputs.task_inputs import fetch_task_inputs
from solvent.runtime.codec import encode
from solvent.runtime.codec import replace as changed
from solvent.runtime.pallets import blobs, tasks
from solvent.runtime.pallets.tasks import compute_task_id
from tests.scenarios.holder_markets import submit_for
from tests.scenarios.market import SUBMITTER, Market
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.web import reply, serve_files, serving

TINY = tiny_task()
SPARSE = replace(TINY, spec=changed(TINY.spec, checkpoint_interval=2, audits=1))
"""Of six segments, one is drawn."""


def submit_hosted(market: Market, site: str) -> bytes:
    """Put the task on the market with URLs in place of blobs."""
    name, spec = compute_task_id(TINY.spec), TINY.spec
    programs = program_bytes(TINY.program), program_bytes(TINY.init_program)
    market.chain.chain.submit(SUBMITTER, tasks.Submit(encode(spec), *programs, ()))
    urls = (spec.data_blob, site + "data"), (spec.scalars_blob, site + "scalars")
    market.chain.chain.submit(SUBMITTER, tasks.Locate(name, tuple(tasks.Location(*one) for one in urls)))
    return name


def test_data_behind_a_url_are_trained_on_and_outlive_their_server(tmp_path: Path) -> None:
    files = {"/data": TINY.data_blob, "/scalars": TINY.scalars_blob}
    with serving(serve_files(files)) as site:
        market = Market(tmp_path, reach=Reach(allowed=(site.url,)))
        market.solver("//Solver1")
        market.verifier("//Verifier1")
        name = submit_hosted(market, site.url)
        market.run_until(name, "training")
        files.clear()
        assert market.run_until(name, "settled", "failed", "expired").status == "settled"
        assert [path for path, _ in site.seen] == ["/data", "/scalars"], "the verifier had the solver's copies"


@pytest.mark.extended
@pytest.mark.parametrize("is_private", [False, True])
def test_data_that_the_nodes_have_lost_are_restored_from_the_solver(
    is_private: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    market = Market(tmp_path)
    solver, verifier = market.solver("//Solver1"), market.verifier("//Verifier1")
    name = submit_for(market, TINY) if is_private else market.submit(TINY)
    spec = market.run_until(name, "proved").spec
    for root in (spec.data_blob, spec.scalars_blob):
        del market.chain.blobs[root]
    with pytest.raises(BlobFailed):
        fetch_task_inputs(verifier.session, name, spec)
    solver.turn()
    assert market.run_until(name, "settled", "failed", "expired").status == "settled"


def test_a_solver_follows_no_url_into_its_own_machine(tmp_path: Path) -> None:
    with serving(serve_files({"/data": TINY.data_blob})) as site:
        market = Market(tmp_path)
        solver = market.solver("//Solver1")
        market.verifier("//Verifier1")
        name = submit_hosted(market, site.url)
        while market.task(name).status != "assigned":
            market.chain.chain.skip(1)
        with pytest.raises(FetchFailed, match="not public"):
            solver.turn()
        assert site.seen == []


def test_a_solver_serves_its_checkpoints_itself_and_uploads_the_model_alone(tmp_path: Path) -> None:
    def serve_folder(request: BaseHTTPRequestHandler) -> None:
        reply(request, (tmp_path / "Solver1" / request.path[1:]).read_bytes())

    with serving(serve_folder) as site:
        market = Market(tmp_path, reach=Reach(allowed=(site.url,)))
        solver = market.solver("//Solver1")
        solver.states_url = site.url.rstrip("/")
        market.verifier("//Verifier1")
        name = market.submit(SPARSE)
        market.run_until(name, "proved")
        stored = len(market.chain.blobs)
        assert market.run_until(name, "settled", "failed", "expired").status == "settled"
        assert stored == 5, "samples, scalars, the losses, the manifest and the last state"
        assert len(site.seen) == 1, "the start of the audited segment"


@pytest.mark.extended
def test_a_solver_uploads_a_state_on_request(tmp_path: Path) -> None:
    market = Market(tmp_path)
    solver = market.solver("//Solver1")
    solver.uploader.at_once = 0
    verifier = market.verifier("//Verifier1")
    verifier.demander.grace = 60.0
    name = market.submit(SPARSE)
    market.run_until(name, "proved")
    stored = len(market.chain.blobs)
    assert stored == 5, "samples, scalars, the losses, the manifest and the last state"
    assert market.run_until(name, "settled", "failed", "expired").status == "settled"
    brought = solver.session.log.names().count("state_brought")
    model = market.chain.read(blobs.ITEMS, market.chain.read(tasks.KEPT_MODELS, name).placement)
    assert brought == len(market.chain.blobs) - stored - len(model) == 1, "the start of the segment that was drawn"
    assert "audit_drawn" in verifier.session.log.names()
    assert solver.turn() is False, "nothing else is wanted"


@pytest.mark.extended
def test_all_states_that_a_verifier_has_drawn_are_asked_for_at_once(tmp_path: Path) -> None:
    market = Market(tmp_path)
    solver = market.solver("//Solver1")
    solver.uploader.at_once = 0
    market.verifier("//Verifier1").demander.grace = 60.0
    name = market.submit(replace(SPARSE, spec=changed(SPARSE.spec, audits=3)))
    market.run(lambda: "state_brought" in solver.session.log.names())
    assert len(market.chain.missed) == 3
    assert market.run_until(name, "settled", "failed", "expired").status == "settled"


@pytest.mark.extended
def test_a_solver_knows_after_a_restart_what_it_keeps(tmp_path: Path) -> None:
    market = Market(tmp_path)
    market.solver("//Solver1").uploader.at_once = 0
    market.verifier("//Verifier1").demander.grace = 60.0
    name = market.submit(SPARSE)
    market.run_until(name, "proved")
    again = market.solver("//Solver1")
    assert market.run_until(name, "settled", "failed", "expired").status == "settled"
    assert "state_brought" in again.session.log.names()
