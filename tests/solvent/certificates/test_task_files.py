"""``solvent verify --task`` with task files: trainings in shards, and weights of one element."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest

from solvent import Run, Shards
from solvent.certificates.records import SettledTask
from solvent.ml.certificates import shards
from solvent.ml.certificates.task_compilation import open_source
from solvent.ml.submitter.tasks import task_files
from solvent.ml.training import updates
from solvent.runtime import codec
from tests.solvent.certificates.verifying import capture_here, list_standings, verify
from tests.support.notebook import Notebook
from tests.support.submitting import submit_task
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
TASK = """
import torch

DATA = (torch.linspace(-1, 1, 64)[:, None], torch.linspace(0, 1, 64)[:, None])
STEPS = 5
BATCH_SIZE = 4
COMPARE = False

def build():
    model = torch.nn.Sequential(torch.nn.Linear(1, 4), torch.nn.Linear(4, 1))
    return model, torch.nn.MSELoss(), torch.optim.Adam(model.parameters(), lr=0.1)
"""


class Sharded(NamedTuple):
    """The certified folder of a training with one warm-up round and two rounds of two shards."""

    notebook: Notebook
    file: Path
    folder: Path


@pytest.fixture(scope="module")
def sharded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sharded]:
    root = tmp_path_factory.mktemp("shards")
    with pytest.MonkeyPatch.context() as patches, closing(Notebook(root, patches)) as notebook:
        patches.setattr(task_files, "run_capture", capture_here)
        file = root / "task.py"
        file.write_text(TASK)
        run = Run.create(notebook.me.seed, notebook.client, file, Shards(2, 2, "momentum"), notebook.terms["request"])
        run.start(50 * 10**9)
        run.result()
        run.certify(root / "model")
        run.certify(root / "with-data", include_data=True)
        yield Sharded(notebook, file, root / "model")


def test_the_task_file_confirms_every_shard_and_merge(sharded: Sharded) -> None:
    document = verify(sharded.notebook.site, sharded.folder, "--task", sharded.file, "--replay", "all")
    assert document["ok"], document["error"]


def test_shards_and_merges_replay_from_their_folder_alone(sharded: Sharded) -> None:
    document = verify(sharded.notebook.site, sharded.folder.with_name("with-data"), "--replay", "all")
    assert document["ok"], document["error"]
    assert list_standings(document)["computation"] == "checked"


def continue_another(task: SettledTask) -> SettledTask:
    return replace(task, task=codec.replace(task.task, spec=codec.replace(task.spec, base=bytes(32))))


def swap_origins(task: SettledTask) -> SettledTask:
    first, *between, last = task.origins
    swapped = (codec.replace(first, base=last.base), *between, codec.replace(last, base=first.base))
    return replace(task, origins=swapped)


@pytest.mark.thorough
@pytest.mark.parametrize(("origin_count", "change"), [(0, continue_another), (3, swap_origins)])
def test_a_shard_with_the_right_programs_and_another_start_is_not_confirmed(
    sharded: Sharded, tmp_path: Path, origin_count: int, change: Callable[[SettledTask], SettledTask]
) -> None:
    verified = verify_accepting(sharded.folder, sharded.notebook.site.genesis)
    certified = verified.certified
    bundle = open_source(verified, sharded.file, tmp_path)
    task = next(task for task in certified.lineage.values() if len(task.origins) == origin_count)
    changed = replace(certified, lineage={**certified.lineage, task.id: change(task)})
    assert shards.rebuild_bundles(changed, sharded.file, bundle) == {}


@pytest.mark.thorough
def test_shards_of_a_recording_are_confirmed_only_in_its_order(
    sharded: Sharded, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_recorded_order(task: SettledTask) -> SettledTask:
        data = codec.replace(task.spec.data, order_seed=updates.RECORDED_ORDER)
        return replace(task, task=codec.replace(task.task, spec=codec.replace(task.spec, data=data)))

    verified = verify_accepting(sharded.folder, sharded.notebook.site.genesis)
    shuffled = verified.certified
    ordered = replace(shuffled, lineage={name: with_recorded_order(task) for name, task in shuffled.lineage.items()})
    bundle = open_source(verified, sharded.file, tmp_path)
    monkeypatch.setattr(updates, "RECORDED", bundle.record.scalar_names[0])  # the scalar that marks a recording
    assert shards.rebuild_bundles(shuffled, sharded.file, bundle) == {}
    assert shards.rebuild_bundles(ordered, sharded.file, bundle).keys() == ordered.lineage.keys()


def test_the_bias_of_a_single_output_may_differ_only_if_the_file_draws_it(sharded: Sharded, tmp_path: Path) -> None:
    notebook = sharded.notebook
    folder = tmp_path / "model"
    bundle = task_files.capture(sharded.file, tmp_path / "task")
    submit_task(notebook.me, bundle, notebook.terms["request"]).result().certify(folder, notebook.client)
    document = verify(notebook.site, folder, "--task", sharded.file)
    assert document["ok"], document["error"]
    assert "of `model.1.bias` at random. The task file draws another each time, from -0.5 to 0.5" in " ".join(
        document["assumed"]
    )

    fixed = tmp_path / "fixed.py"
    fixed.write_text(change_task("torch.nn.init.constant_(model[1].bias, 0.25)"))
    assert not verify(notebook.site, folder, "--task", fixed)["ok"]


def change_task(statement: str) -> str:
    return TASK.replace("    return", f"    {statement}\n    return")


@pytest.mark.thorough(except_cases=["pass-0.51-failed"])
@pytest.mark.parametrize(
    ("shown", "bias", "verdict"),
    [
        ("pass", 0.51, "failed"),
        ("torch.nn.init.normal_(model[1].bias, std=0.1)", -0.3, "verified"),
        ("torch.nn.init.normal_(model[1].bias, std=0.1)", -0.6, "failed"),
        ("model[1].bias.requires_grad_(False)", 0.3, "unconfirmed"),
        ("model[1].bias.data = torch.rand(1).exp()", 0.2, "unconfirmed"),
    ],
)
def test_a_submitter_cannot_plant_a_bias_that_the_task_file_does_not_draw(
    sharded: Sharded, tmp_path: Path, shown: str, bias: float, verdict: str
) -> None:
    notebook = sharded.notebook
    innocent = tmp_path / "innocent.py"
    innocent.write_text(change_task(shown))
    planted = tmp_path / "planted.py"
    planted.write_text(change_task(f"{shown}; torch.nn.init.constant_(model[1].bias, {bias})"))
    bundle = task_files.capture(planted, tmp_path / "task")
    submit_task(notebook.me, bundle, notebook.terms["request"]).result().certify(tmp_path / "model", notebook.client)

    document = verify(notebook.site, tmp_path / "model", "--task", innocent, "--replay", "all")
    assert document["verdict"] == verdict
    assert f"initial value {bias} of `model.1.bias`" in (document.get("error") or " ".join(document["assumed"]))


def test_inputs_that_differ_in_rounding_are_no_forgery(sharded: Sharded, tmp_path: Path) -> None:
    notebook = sharded.notebook
    file = tmp_path / "task.py"
    folder = tmp_path / "model"
    weights = "torch.linspace(1, 2, 8192)[None]"
    script = change_task(f"model[1].bias.data.zero_(); model[1].weight.data = {weights}")
    script = script.replace("(1, 4)", "(1, 8192)").replace("(4, 1)", "(8192, 1)")
    file.write_text(script)
    bundle = task_files.capture(file, tmp_path / "task")
    submit_task(notebook.me, bundle, notebook.terms["request"]).result().certify(folder, notebook.client)

    for old, new, finding in (
        ("linspace(-1, 1,", "linspace(-1, 1.0000001,", "the data is not"),
        ("linspace(1, 2,", "linspace(1.0000001, 2,", "base model is not"),
        (weights, "torch.randn(1, 8192)", "Cannot confirm the initial weights"),
    ):
        file.write_text(script.replace(old, new))
        document = verify(notebook.site, folder, "--task", file)
        assert document["verdict"] == "unconfirmed"
        assert finding in document["error"]
