"""Base models by reference: who fetches what from the hub, what is still uploaded, and a hub that fails."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from huggingface_hub import constants
from safetensors.torch import save
from torch import nn

from solvent.bench.market.shard_faults import REQUEST, TurnTakingClient
from solvent.cli.node.serving import build_base_command
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.objects import from_objects
from solvent.ml.capture.model_folder.base_models import find_repository
from solvent.ml.submitter.inputs import base_models
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.pricing import costs
from solvent.ml.submitter.pricing.offer import make_offer
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import fetch_trained
from solvent.ml.submitter.tasks.task_files import Hosting
from solvent.ml.training.bundle import Bundle, save_repository
from solvent.ml.training.weights.base_files import Search
from solvent.ml.workers.resources.limits import BLOBS
from solvent.ml.workloads.shards import Shards
from solvent.node.config import development_genesis
from solvent.node.keystore import SeedSigner
from solvent.runtime import codec
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import blobs, system, tasks, workers
from solvent.runtime.releases.versions import newest_sealed
from tests.node.blobs.stores import wait
from tests.scenarios.frozen_task import FOR_SOME
from tests.scenarios.holder_markets import market_with_holders
from tests.scenarios.hub_tasks import FILE, INDEX, ask, list_uploaded, submit
from tests.scenarios.market import SUBMITTER, Market
from tests.solvent.certificates.chains import start_development
from tests.support.chain import account, secret_key_of
from tests.support.hub import COMMIT, REPOSITORY, Hub, running_hub
from tests.support.node import running_node
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
FIRST, SECOND = (torch.cos(torch.arange(32 * 32.0) * k).reshape(32, 32).bfloat16() / 8 for k in (1, 2))
PUBLISHED = {"encoder.first": FIRST, "encoder.second": SECOND, "old.head": FIRST[:3].clone(), "ids": torch.arange(4)}
OURS, HEAD = ("model.0.weight", "model.2.weight"), "model.3.weight"


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    """Two frozen layers of the hub's, renamed and cast to float32, and a new head."""
    layers = nn.Linear(32, 32, bias=False), nn.Tanh(), nn.Linear(32, 32, bias=False), nn.Linear(32, 2, bias=False)
    model = nn.Sequential(*layers).requires_grad_(False)
    model[0].weight.data, model[2].weight.data, model[3].weight.data = FIRST.float(), SECOND.float(), FIRST[:2].float()
    model[3].requires_grad_(True)
    model.name_or_path = REPOSITORY
    x = torch.sin(torch.arange(40 * 32.0)).reshape(40, 32)
    optimizer, data = torch.optim.SGD(model[3].parameters(), lr=0.1), {"x": x, "y": (x[:, 0] > 0).long()}
    config = from_objects(model, nn.CrossEntropyLoss(), optimizer, data, steps=8, batch_size=4, compare=False)
    return compile_task(config, tmp_path_factory.mktemp("base"))


@pytest.fixture
def hub(sealed_only: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hub]:
    monkeypatch.setattr(Market, "patience", 400)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HF_TOKEN", "the owner's")
    with running_hub(tmp_path / "hub", monkeypatch) as found:
        found.publish({FILE: save(PUBLISHED)})
        yield found


@pytest.fixture
def market(hub: Hub, tmp_path: Path) -> Market:
    found = Market(tmp_path, reach=hub.reach)
    found.solver("//Solver1").turn()  # the second turn declares its runtime version
    found.verifier("//Verifier1").turn()
    return found


def play(market: Market, name: bytes, *statuses: str, also: Any = tuple) -> tasks.Task:
    """Play on although workers raise errors, which they would log, until a task has one of these statuses."""
    for _ in range(400):
        if market.task(name).status in statuses:
            return market.task(name)
        for worker in market.workers.values():
            try:
                worker.turn()
            except SolventError as error:
                worker.session.log.warn("failed", error=str(error))
        list(also())
        market.chain.skip(1)
    raise AssertionError(market.log())


@pytest.mark.thorough(except_cases=["True"])
@pytest.mark.parametrize("is_sharded", [False, True])
def test_only_the_head_is_uploaded_and_each_worker_fetches_the_base_once_for_all_tasks(
    is_sharded: bool, bundle: Bundle, hub: Hub, market: Market
) -> None:
    if is_sharded:
        shutil.rmtree(hub.cache)
        shards = {f"model-{at}.safetensors": name for at, name in enumerate(PUBLISHED)}
        index = json.dumps({"weight_map": {name: file for file, name in shards.items()}}).encode()
        hub.publish({INDEX: index} | {file: save({name: PUBLISHED[name]}) for file, name in shards.items()})
    note = make_offer(market.chain, bundle, ask(hub)).needs.base_model
    assert note.startswith(f"The base model is {REPOSITORY} at commit {COMMIT[:12]}: workers fetch")
    first = submit(market.chain, bundle, ask(hub, start=Start(until=4)))
    assert market.chain.read(tasks.OPTIONS, first).base_url == hub.url(INDEX if is_sharded else FILE)
    assert list_uploaded(market, bundle) == [HEAD]
    hub.site.seen.clear()
    market.run_until(first, "settled")
    for start in (Start(), Start(continues=first)):
        for name in OURS:
            market.chain.blobs.pop(bundle.start_roots[name])  # the solver has served them
        later = submit(market.chain, bundle, ask(hub, start=start))
        assert list_uploaded(market, bundle) == [HEAD]
        market.run_until(later, "settled")
    assert hub.count("model-1.safetensors" if is_sharded else FILE) == 2
    assert not any(name.lower() in ("authorization", "cookie") for _, headers in hub.site.seen for name in headers)
    assert not list(market.folder.glob(f"*/{BLOBS}/.*")), "the hub's files are not kept"
    assert torch.equal(fetch_trained(market.chain, later, None).model()["0.weight"], FIRST.float())


def test_a_task_names_the_commit_that_was_loaded_although_main_has_moved(
    bundle: Bundle, hub: Hub, market: Market
) -> None:
    hub.publish({FILE: save(PUBLISHED | {"encoder.second": -SECOND})}, "00" * 20)
    assert make_offer(market.chain, bundle, ask(hub)).options.base_url == hub.url(FILE, COMMIT)


def test_a_verifier_falls_back_on_the_solver(bundle: Bundle, hub: Hub, market: Market) -> None:
    name = submit(market.chain, bundle, ask(hub))
    market.run_until(name, "training")
    hub.status = 500
    assert not market.run_until(name, "settled").slashes
    assert {"base_not_fetched", "audit_accepted"} <= set(market.workers["//Verifier1"].session.log.names())


@pytest.mark.thorough(except_cases=["0"])
@pytest.mark.parametrize("answer", [None, b"junk", save({"encoder.first": -FIRST}), bytes(4 * 2**20)], ids=range(4))
def test_a_hub_that_fails_costs_the_solver_nothing(
    answer: bytes | None, bundle: Bundle, hub: Hub, market: Market
) -> None:
    name = submit(market.chain, bundle, ask(hub))
    bond = market.chain.read(workers.WORKERS, (account("//Solver1"), "solver")).bond
    hub.files.update(dict.fromkeys(hub.files, answer)) if answer else hub.files.clear()
    market.run_until(name, "assigned")
    market.chain.skip(market.task(name).deadline - market.number - 8)
    assert not play(market, name, "pooled", "failed").slashes
    assert "declined" in market.workers["//Solver1"].session.log.names()
    assert market.chain.read(workers.WORKERS, (account("//Solver1"), "solver")).bond == bond


class PlacedWithValidators:
    """A view of a chain without holders, on which every task's data has its receipts."""

    def __init__(self, chain: Any) -> None:
        self._chain = chain

    def __getattr__(self, name: str) -> Any:
        return getattr(self._chain, name)

    def read(self, storage: Any, *key: Any) -> Any:
        return SimpleNamespace(status=blobs.PLACED) if storage is blobs.PLACEMENTS else self._chain.read(storage, *key)


@pytest.mark.parametrize("is_placed", [False, True])
def test_a_submitter_uploads_the_base_for_a_solver_that_may_not_reach_the_hub(
    is_placed: bool, bundle: Bundle, hub: Hub, tmp_path: Path
) -> None:
    market = Market(tmp_path)
    market.solver("//Solver1")
    market.verifier("//Verifier1")
    client: Any = PlacedWithValidators(market.chain) if is_placed else market.chain
    name, delivery, messages = (
        submit(market.chain, bundle, ask(hub)),
        Delivery(client, secret_key_of(SUBMITTER)),
        [],
    )
    hub.site.seen.clear()
    play(market, name, "training", also=lambda: [messages.extend(delivery.secure(name))])
    assert [notice.reason.partition(" from ")[2] for notice in messages] == ["its hub, so it was uploaded."]
    assert market.run_until(name, "settled").attempt == 1
    assert hub.site.seen == [], "workers follow no URL into their own machine"


@pytest.mark.parametrize(
    "reason",
    ["HTTP status 401", "not public", "HF_HUB_OFFLINE", "local folder", "HF_HUB_CACHE", "none of its", "solvers that"],
)
def test_a_base_that_workers_could_not_fetch_is_uploaded_and_the_estimate_says_why(
    reason: str, bundle: Bundle, hub: Hub, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    bundle = Bundle.open(shutil.copytree(bundle.folder, market.folder / "copy"))
    {
        "HTTP status 401": lambda: setattr(hub, "status", 401),
        "HF_HUB_OFFLINE": lambda: monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True),
        "local folder": lambda: save_repository(bundle.folder, ""),
        "HF_HUB_CACHE": lambda: shutil.rmtree(hub.cache),
        "none of its": lambda: hub.publish({FILE: save({"encoder.first": -FIRST})}),
        "solvers that": lambda: market.chain.chain.submit("//Solver1", workers.Declare("solver", 2)),
    }.get(reason, tuple)()
    request = ask(hub, hosting=Hosting()) if reason == "not public" else ask(hub)
    needs = make_offer(market.chain, bundle, request).needs
    assert " is uploaded: " in needs.base_model
    assert reason in needs.base_model
    assert (needs.options, needs.rules) == (tasks.NO_OPTIONS, 2)
    submit(market.chain, bundle, request)
    assert list_uploaded(market, bundle) == [*OURS, HEAD]


def test_the_estimate_warns_that_uploading_a_gated_base_publishes_it(bundle: Bundle, hub: Hub, market: Market) -> None:
    hub.status = 403
    assert "The upload makes its weights public" in make_offer(market.chain, bundle, ask(hub)).needs.base_model


@pytest.mark.extended
def test_a_rate_limit_of_the_hub_is_waited_out_instead_of_uploading_the_base(
    bundle: Bundle, hub: Hub, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    sleep = asyncio.sleep
    monkeypatch.setattr(asyncio, "sleep", lambda seconds: sleep(0))
    hub.reset_seconds = int(base_models.PROBE_SECONDS) + 1
    hub.rate_limited = 2
    assert make_offer(market.chain, bundle, ask(hub)).options.base_url == hub.url(FILE)


def test_a_private_task_does_not_contact_the_hub(bundle: Bundle, hub: Hub, market: Market) -> None:
    offer = make_offer(market.chain, bundle, ask(hub, readers=FOR_SOME))
    assert "uploaded: a private task" in offer.needs.base_model
    assert (offer.options.base_url, hub.site.seen) == ("", [])


def test_workers_of_earlier_releases_are_not_drawn(bundle: Bundle, hub: Hub, market: Market) -> None:
    market.verifier("//Verifier2")
    market.solver("//Solver2", price=1)
    for who, role in (("//Solver2", "solver"), ("//Verifier2", "verifier")):
        del market.workers[who]
        market.chain.chain.submit(who, workers.Declare(role, 2))
    name = submit(market.chain, bundle, ask(hub))
    assert market.chain.read(tasks.NEEDS, name) == 4
    task = market.run_until(name, "settled")
    assert (task.solver, task.slashes) == (account("//Solver1"), ())


def test_a_submitter_uploads_the_base_for_holders_that_follow_no_urls(bundle: Bundle, hub: Hub, market: Market) -> None:
    market = market_with_holders(market)
    market.solver("//Solver1")
    name, delivery = submit(market.chain, bundle, ask(hub)), Delivery(market.chain, secret_key_of(SUBMITTER))
    assert list_uploaded(market, bundle) == [HEAD]
    assert not play(market, name, "settled", also=lambda: delivery.secure(name)).slashes


@pytest.mark.thorough(except_cases=[""])
@pytest.mark.parametrize("fault", ["", "not public", "wrong tensor"])
def test_a_holders_node_fetches_the_base_from_the_hub_and_signs_only_for_the_right_one(
    fault: str, bundle: Bundle, hub: Hub, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    genesis = development_genesis() | {"parameters": {"blobs": {"receipts": 1, "placement_blocks": 1000}}}
    command = build_base_command(() if fault == "not public" else hub.reach.allowed)
    holding = {
        "genesis": genesis,
        "holder": SeedSigner(secret_key_of("//Bob")),
        "base_command": command,
        "seal_seconds": 0.05,
    }
    caplog.set_level("INFO", "solvent.holder")
    with running_node(tmp_path / "node", **holding) as (node, client):
        wait(
            lambda: (
                client.read(blobs.HOLDERS, account("//Bob")) is not None and client.read(system.RUNTIME_VERSION) >= 4
            )
        )
        assert "workers and holders fetch" in make_offer(client, bundle, ask(hub)).needs.base_model
        hub.site.seen.clear()
        if fault == "wrong tensor":
            hub.files.update(dict.fromkeys(hub.files, save(PUBLISHED | {"encoder.second": -SECOND})))
        name, roots = submit(client, bundle, ask(hub)), [bundle.start_roots[one] for one in OURS]
        if fault:
            wait(lambda: bool(client.wanted_blobs(roots)))
            assert client.read(blobs.PLACEMENTS, name).status == "placing"
            assert node.blobs.size(roots[1]) is None
            assert ("is not public" in caplog.text) == (fault == "not public")
            assert "so it was uploaded" in str(*Delivery(client, secret_key_of(SUBMITTER)).secure(name))
        wait(lambda: client.read(blobs.PLACEMENTS, name).status == blobs.PLACED)
        assert fault or all(map(node.blobs.is_cached, roots)), "nobody has uploaded them"
    assert hub.count(FILE) == (fault != "not public")
    assert not any(name.lower() == "authorization" for _, headers in hub.site.seen for name in headers)


def test_a_hubs_file_takes_no_disk_while_it_is_searched(
    bundle: Bundle, hub: Hub, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    hub.publish({FILE: save(PUBLISHED | {"unused": torch.zeros(2**17)})})
    sizes, take = [], Search.take

    def measure(*given: Any) -> None:
        take(*given)
        sizes.append(market.workers["//Solver1"].session.reservations.used_disk())

    monkeypatch.setattr(Search, "take", measure)
    market.run_until(submit(market.chain, bundle, ask(hub)), "training")
    assert 0 < max(sizes) < 2**15


def test_shards_refer_to_the_base_within_their_quote(bundle: Bundle, hub: Hub, market: Market) -> None:
    def copy(folder: Path, *_: object) -> Bundle:
        return Bundle.open(shutil.copytree(bundle.folder, folder))

    run = Run.create(
        secret_key_of(SUBMITTER),
        TurnTakingClient(market.chain, market.pass_block),
        copy,
        Shards(2, 2, "mean"),
        ask(hub),
    )
    run.start(run.quote.total)
    assert [market.chain.read(tasks.OPTIONS, name).base_url for name in run.submit_round()] == [hub.url(FILE)] * 2
    assert list_uploaded(market, bundle) == [HEAD]


def test_the_certificate_names_the_base(bundle: Bundle, hub: Hub, tmp_path: Path) -> None:
    site = start_development(tmp_path, newest_sealed())  # its workers may not reach the hub
    name = submit(site.market.chain, bundle, ask(hub))
    site.market.chain.blobs |= {bundle.start_roots[key]: array.tobytes() for key, array in bundle.start.items()}
    site.market.run_to_status(name, "settled")
    fetch_trained(site.market.chain, name, bundle).certify(folder := tmp_path / "model", site.client)
    assert verify_accepting(folder, site.genesis).certified.last.base_url == hub.url(FILE)
    assert json.loads((folder / "certificate.json").read_text())["predicate"]["tasks"][0]["base_model"] == hub.url(FILE)
    assert hub.url(FILE) in (folder / "README.md").read_text()


@pytest.mark.parametrize(
    "url", ["http://a/b c", "http://a/\u00e9", "http://a/" + "b" * 512, "http://a/b"], ids=range(4)
)
def test_the_chain_refuses_a_malformed_url_and_one_without_a_start(url: str, bundle: Bundle, market: Market) -> None:
    spec = make_offer(market.chain, bundle, replace(REQUEST, readers=FOR_SOME)).spec
    spec = codec.replace(spec, start=EMPTY_STATE_ROOT) if url == "http://a/b" else spec
    given = tasks.Submit(codec.encode(spec), bundle.record.train, bundle.record.init, (*bundle.start_roots.values(),))
    call = tasks.SubmitWithOptions(tasks.SubmitCounted(given, tasks.most_distinct(given)), tasks.Options(base_url=url))
    assert "base_url" in market.chain.submit(secret_key_of(SUBMITTER), "tasks", call).error.message
    assert market.chain.read(tasks.TASKS, tasks.compute_task_id(spec)) is None


def test_the_largest_pretrained_submodule_is_the_base_and_a_folder_is_not_named(tmp_path: Path) -> None:
    model = nn.Sequential(nn.Linear(2, 2), nn.Linear(4, 4))
    assert find_repository([model, None]) is None
    model[0].name_or_path, model[1].name_or_path = "small/one", "large/one"
    assert find_repository([model]) == "large/one"
    model[1].name_or_path = str(tmp_path)
    assert find_repository([model]) == ""


def test_the_hubs_files_are_not_hashed_offline(
    bundle: Bundle, hub: Hub, market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    monkeypatch.setattr("solvent.ml.submitter.inputs.base_models.find_best", lambda *_: pytest.fail("they are hashed"))
    assert "HF_HUB_OFFLINE" in make_offer(market.chain, bundle, ask(hub)).needs.base_model


def test_an_offer_prices_an_unchanged_task_once(bundle: Bundle, hub: Hub, market: Market) -> None:
    costs._price_once.cache_clear()
    make_offer(market.chain, bundle, ask(hub, price_limit=100))
    assert costs._price_once.cache_info().hits > 0
