"""`solvent.submit` as a notebook uses it: a development node, a solver and a verifier are processes of their own."""

from __future__ import annotations

import re
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn

import solvent
from solvent.amounts import format_amount
from solvent.downloads.url_policy import Reach
from solvent.errors import FetchFailed, WaitTimedOut
from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter import Hosting, Request, Rule, Start, Submitter
from solvent.ml.submitter.engine.cache_limit import FROZEN_FILE
from solvent.ml.submitter.engine.submission import cancel_task
from solvent.ml.submitter.errors import (
    AlreadyCompiled,
    BudgetExceeded,
    CaptureFailed,
    ChainRefused,
    IncompatibleStart,
    InvalidRequest,
    NotMeasurable,
    PartFailed,
)
from solvent.ml.submitter.events import RoundFinished, RunFinished
from solvent.ml.submitter.plan import Parts
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import kept_folder
from solvent.ml.submitter.tasks.snapshots import find_tasks, take_snapshot
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import DATA_FILE, SCALARS_FILE, Bundle
from solvent.runtime.codec import replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from tests.support.chain import account
from tests.support.node import running_node
from tests.support.submitting import list_task_ids, price_task, submit_task
from tests.support.task_sources import NOTEBOOK_TASK
from tests.support.web import serve_files, serving

ROOT = Path(__file__).resolve().parents[3]
SAMPLES = torch.arange(240, dtype=torch.float32).reshape(40, 6)[::2] / 240


def build(classes: int = 2) -> nn.Module:
    return nn.Sequential(nn.Linear(6, 8), nn.BatchNorm1d(8), nn.ReLU(), nn.Linear(8, classes))


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("file") / "model.py"
    path.write_text(NOTEBOOK_TASK)
    return path


@pytest.fixture(scope="module")
def bundle(file: Path) -> Bundle:
    """The file, compiled once."""
    return capture(file, file.parent / "out")


@pytest.mark.extended
@pytest.mark.thorough
def test_trained_weights_are_loaded_into_the_original_module(
    me: Submitter, file: Path, bundle: Bundle, capfd: pytest.CaptureFixture[str]
) -> None:
    quote = Run.create(me.seed, me.client, file, request=Request(audits=2)).quote
    with pytest.raises(BudgetExceeded, match=r"more than `budget` 0\.000000001 SOLV"):
        submit_task(me, bundle, budget="0.000000001")
    assert list_task_ids(me) == []
    run = submit_task(me, bundle, Request(audits=2), format_amount(quote.total))
    assert list_task_ids(me) == run.submit_round()
    assert isinstance(list(run)[-1], RunFinished)
    trained = run.result()
    model = trained.load_into(build()).eval()
    right = model(SAMPLES).argmax(1) == (SAMPLES[:, 0] > 0.5)
    assert trained.accuracy() == pytest.approx(right.float().mean().item())
    assert right.float().mean() > 0.7
    assert model[1].num_batches_tracked == 60
    assert trained.model().keys() == build().state_dict().keys()
    with pytest.raises(IncompatibleStart, match=r"'3.bias' is of shape \[3\] in this Sequential, and of shape \[2\]"):
        trained.load_into(build(classes=3))
    assert capfd.readouterr() == ("", "")


@pytest.mark.story
@pytest.mark.thorough
def test_a_task_continues_from_another_one(me: Submitter, bundle: Bundle) -> None:
    first = submit_task(me, bundle, Request(start=Start(until=20))).result()
    begun = first.state
    rest = submit_task(me, bundle, Request(start=Start(continues=first.name))).result()
    assert rest.model()["1.num_batches_tracked"] == 60
    tuned = submit_task(me, bundle, Request(start=Start(fine_tunes=first.name, until=1))).result()
    assert me.client.read(tasks.TASKS, tuned.name).spec.base == first.name
    tuned_state = tuned.state
    assert np.abs(tuned_state["model.0.weight"] - begun["model.0.weight"]).max() < 0.06, "one step of Adam away"


@pytest.mark.story
@pytest.mark.thorough
def test_a_training_in_parts_lasts_as_long_as_its_submitter_wants_more(me: Submitter, bundle: Bundle) -> None:
    known = len(list_task_ids(me))
    plan = Parts(10, Rule(accuracy=0.8))
    run = solvent.submit(bundle, budget=50, plan=plan, account=me.seed, node=me.client)
    with closing(run.follow()) as events:
        (first,) = next(event for event in events if isinstance(event, RoundFinished)).round.ranking
    assert me.client.read(tasks.TASKS, first.task).spec.steps == 10
    assert len(list_task_ids(me)) == known + 1, "whoever leaves the loop pays for no more"

    resumed = Run.open(run.name, me.seed, me.client)
    resumed.result()
    parts = [done.ranking[0] for done in resumed.journal.rounds]
    assert parts[0] == first, "it is taken up where it was left, and not paid for again"
    assert [plan.rule.is_met(part.score) for part in parts].index(True) == len(parts) - 1
    assert len(list_task_ids(me)) == known + len(parts)
    assert resumed.journal.paid >= run.journal.paid > 0


@pytest.mark.story
def test_a_task_file_is_compiled_with_fewer_steps_and_trained(me: Submitter) -> None:
    run = Run.create(me.seed, me.client, ROOT / "examples/mnist.py", steps=300)
    run.start(run.quote.total)
    accuracy = run.result().accuracy()
    assert accuracy is not None
    assert accuracy > 0.8


@pytest.mark.thorough
@pytest.mark.story
def test_private_samples_give_a_model_that_reads_plain_ones(me: Submitter, file: Path) -> None:
    """Each choice of the guide, and a tolerant task for chosen workers, at the same time."""
    chosen = Request(readers=tuple(to_ss58(account(who)) for who in ("//Solver", "//Verifier")))
    plain = NOTEBOOK_TASK.replace("nn.BatchNorm1d(8), ", "")
    submitted = []
    for number, (choice, request) in enumerate(
        (
            ("FEATURES = 2", Request()),
            ("FEATURES = 2", chosen),
            ("MAPPED = True", chosen),
            ("", Request(readers=chosen.readers, mode="tolerant", precision="fp32")),
        )
    ):
        source = file.with_name(f"private{number}.py")
        source.write_text(f"{plain}\n{choice}\n")
        submitted.append(submit_task(me, source, request))
    for task in submitted:
        trained = task.result()
        model = trained.load_into(nn.Sequential(nn.Linear(6, 8), nn.ReLU(), nn.Linear(8, 2)))
        right = model(SAMPLES).argmax(1) == (SAMPLES[:, 0] > 0.5)
        assert trained.accuracy() == pytest.approx(right.float().mean().item())
        assert right.float().mean() > 0.7


@pytest.mark.extended
def test_without_a_solver_a_task_waits_and_is_cancelled(home: None, bundle: Bundle, tmp_path: Path) -> None:
    with running_node(tmp_path) as (_, client), Submitter("//Alice", client) as me:
        run = submit_task(me, bundle)
        (task,) = run.submit_round()
        assert str(take_snapshot(client, task)) == "waiting for a solver with runtime version 8"
        with pytest.raises(WaitTimedOut, match="not finished after 0 seconds"):
            run.result(timeout=0)
        with pytest.raises(IncompatibleStart, match="is pooled; it can be continued once it is settled"):
            price_task(me, bundle, Request(start=Start(continues=task)))
        with pytest.raises(InvalidRequest, match="not from a file such as"):
            price_task(me, bundle, Request(start=Start(continues=tmp_path / "state")))
        write_atomically(frozen_weights := kept_folder() / task.hex() / FROZEN_FILE, b"")
        assert 0 < cancel_task(client, me.seed, task) < client.read(tasks.TASKS, task).estimate.escrow
        assert not frozen_weights.exists()
        with pytest.raises(ChainRefused, match=r"tasks\.WrongStatus"):
            cancel_task(client, me.seed, task)
        with pytest.raises(PartFailed, match="cancelled"):
            run.result()
        assert find_tasks(client, status="settled") == []
        later = [submit_task(me, bundle).submit_round()[0] for _ in range(2)]
        assert list_task_ids(me) == [later[1], later[0], task], "the latest first"
        with pytest.raises(InvalidRequest, match="`status` is 'setled'; it must be one of profiling, pooled, "):
            find_tasks(client, status="setled")
        with pytest.raises(AlreadyCompiled):
            Run.create(me.seed, client, bundle, steps=5)
        large_batches = Bundle(bundle.folder, replace(bundle.record, batch_size=30))
        with pytest.raises(NotMeasurable, match="`loss` needs a test set of at least one batch; this file has 20"):
            Run.create(me.seed, client, large_batches, Parts(until=Rule(loss=0.5)))
        with pytest.raises(CaptureFailed, match=r"none\.py"):
            submit_task(me, tmp_path / "none.py")


@pytest.mark.extended
def test_a_compiled_folder_behind_a_url_is_submitted_and_nothing_uploaded(
    home: None, bundle: Bundle, tmp_path: Path
) -> None:
    files = {f"/task/{path.name}": path.read_bytes() for path in bundle.folder.iterdir()}
    with serving(serve_files(files)) as site, running_node(tmp_path) as (node, client):
        with Submitter("//Alice", client) as me:
            with pytest.raises(FetchFailed, match="not public"):
                submit_task(me, f"{site.url}task/")
            hosting = Hosting(reach=Reach(allowed=(site.url,)))
            (task,) = submit_task(me, f"{site.url}task/", Request(hosting=hosting)).submit_round()
        located = client.read(tasks.LOCATIONS, task)
        assert [location.url for location in located] == [
            f"{site.url}task/{name}" for name in (DATA_FILE, SCALARS_FILE)
        ]
        assert [node.blobs.size(location.root) for location in located] == [None, None]


@pytest.mark.parametrize(
    ("kind", "arguments", "words"),
    [
        (Request, {"mode": "tolerent"}, "`mode` is 'tolerent'; it must be exact or tolerant"),
        (Request, {"precision": "bf16"}, "need `mode=tolerant`"),
        (Request, {"mode": "tolerant", "precision": "fp8"}, "one of fp32, tf32, bf16"),
        (Request, {"audits": 0}, "`audits` is 0; it must be 1 or more"),
        (Start, {"continues": bytes(32), "fine_tunes": bytes(32)}, "give one"),
        (Start, {"first_step": 3}, "`first_step` needs `continues`"),
    ],
)
def test_an_invalid_request_is_refused_when_it_is_created(kind: Any, arguments: dict[str, Any], words: str) -> None:
    with pytest.raises(InvalidRequest, match=re.escape(words)):
        kind(**arguments)
