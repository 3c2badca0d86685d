"""A replay ends at the folder's files, whatever a publisher signs on a chain of its own."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import pytest

from solvent.bench.market.harness import tasks as harness
from solvent.certificates.records import TASK_MAPS
from solvent.certificates.statement import CERTIFICATE_FILE
from solvent.certificates.verifying import verify_unanchored
from solvent.ml.certificates.parts import keeps_seeds, list_parts
from solvent.ml.certificates.start_tensors import HashedState
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensor_files import write_tensors
from solvent.runtime.commitments import state_leaf
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs.lineage import Shared
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.solvent.certificates.chains import PLAN, SUBMITTER, Site
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.forging import NO_LIE, OTHER_HASH, WEIGHTS_LIES, Forgery, Publisher
from tests.solvent.certificates.verifying import list_standings, verify

pytestmark = pytest.mark.extended

SHORT = PLAN._replace(segments=2)
ADD = Program(
    1,
    (Input("state", "0/w", "f32", harness.SHAPE), Input("state", "1/w", "f32", harness.SHAPE)),
    (Node("add", (), (0, 1)),),
    (Named("w", 2),),
    (),
)
SHAPES = ("single", "continued", "merged")
"""One task; a task that continues another; and a task that starts from the sum of two others."""
SAMPLED = 211
"""The ordinary test tries one of so many forgeries."""


class Lineages(NamedTuple):
    site: Site
    folders: dict[str, Path]

    def open(self, shape: str, folder: Path, lie: str = NO_LIE) -> Publisher:
        shutil.rmtree(folder, ignore_errors=True)
        publisher = Publisher(shutil.copytree(self.folders[shape], folder))
        publisher.plant(lie)
        return publisher

    def replay(self, publisher: Publisher, limit: str = "all", *options: object) -> dict[str, Any]:
        return verify(self.site, publisher.folder, "--replay", limit, "--threads", 1, *options)

    def is_true(self, publisher: Publisher) -> bool:
        known = self.site.tasks.values()
        inputs = {tiny.spec.scalars_root + tiny.spec.data.root: tiny.inputs for tiny, _ in known}
        return publisher.is_training_true(inputs, [start for _, start in known])


def settle_merge(site: Site, bases: list[bytes]) -> bytes:
    start = {f"{number}/w": site.ends[base]["w"] for number, base in enumerate(bases)}
    leaves = HashedState(start).leaves
    with mock.patch.object(harness, "RESUME", ADD):
        task_id = site.submit(SHORT._replace(salt=4013), start)
    for number, base in enumerate(bases):
        sibling = f"{1 - number}/w"
        shared = Shared("w", *leaves[f"{number}/w"], number, (state_leaf(sibling, *leaves[sibling]),), 0, ())
        trace = proofs.TraceStart(task_id, base, f"{number}/", 2, 1, (shared,))
        site.market.session(SUBMITTER, "submitter").call("proofs", trace)
    return site.finish(task_id)


@pytest.fixture(scope="module")
def lineages(dev: Settled, tmp_path_factory: pytest.TempPathFactory) -> Lineages:
    site = dev.site
    first, second = (site.settle(SHORT._replace(salt=salt)) for salt in (4010, 4011))
    lasts = (first, site.settle(SHORT._replace(salt=4012, base=first)), settle_merge(site, [first, second]))
    folders = {}
    for shape, task_id in zip(SHAPES, lasts, strict=True):
        folders[shape] = site.certify(task_id, tmp_path_factory.mktemp(shape) / "model")
        tiny, _ = site.tasks[first]  # all tasks have the same inputs
        input_files.write_samples(folders[shape], tiny.spec, dict(tiny.inputs.fields))
        input_files.write_scalars(folders[shape], tiny.spec, tiny.scalars_blob)
    return Lineages(site, folders)


@pytest.fixture
def publish(lineages: Lineages, tmp_path: Path) -> Callable[..., Publisher]:
    return lambda shape, lie=NO_LIE: lineages.open(shape, tmp_path / "model", lie)


def claims_weights(document: dict[str, Any]) -> bool:
    """Return whether a report says, in any way, that a replay gave the folder's weights."""
    has_sentence = any("gave these weights" in sentence for sentence in document.get("established", ()))
    return document["ok"] or has_sentence or list_standings(document).get("computation") == "checked"


@pytest.mark.parametrize("shape", SHAPES)
def test_true_records_that_are_signed_again_still_replay(lineages: Lineages, publish: Any, shape: str) -> None:
    publisher = publish(shape)
    publisher.publish(
        Forgery(CERTIFICATE_FILE, len(publisher.certificate.ids) - 1, ("tasks", "spec", "salt"), OTHER_HASH)
    )
    document = lineages.replay(publisher)
    assert (document["verdict"], list_standings(document)["computation"]) == ("verified", "checked")
    assert lineages.is_true(publisher)


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("lie", WEIGHTS_LIES)
def test_planted_weights_fail(lineages: Lineages, publish: Any, shape: str, lie: str) -> None:
    publisher = publish(shape, lie)
    publisher.publish()
    document = lineages.replay(publisher)
    assert document["verdict"] == "failed"
    assert not claims_weights(document)
    assert not lineages.is_true(publisher)


def test_the_replay_names_the_planted_tensor(lineages: Lineages, publish: Any) -> None:
    publisher = publish("single", WEIGHTS_LIES[0])
    publisher.publish()
    for limit in ("all", "3", "99"):
        document = lineages.replay(publisher, limit)
        assert document["error"] == "the replay ends in other weights than the folder's: they differ in `w`"
        assert list_standings(document)["computation"] == "false"


def test_a_partial_replay_claims_only_its_checkpoints(lineages: Lineages, publish: Any) -> None:
    publisher = publish("continued", WEIGHTS_LIES[1])
    publisher.publish()
    document = lineages.replay(publisher, "4")
    assert list_standings(document)["computation"] != "checked"
    assert (
        "A replay of the first 4 of 5 segments gave the certified checkpoints bit for bit." in document["established"]
    )


def test_a_partial_replay_without_checkpoints_claims_nothing(lineages: Lineages, publish: Any) -> None:
    publisher = publish("single", WEIGHTS_LIES[0])
    publisher.publish(Forgery(CERTIFICATE_FILE, 0, ("proofs", "checkpoints"), ()))
    document = lineages.replay(publisher, "2")
    assert not document["ok"]
    assert not any("replay of" in sentence for sentence in document.get("established", ()))


@pytest.mark.parametrize("shape", ["continued", "merged"])
def test_a_task_must_start_where_the_replay_of_its_base_ends(lineages: Lineages, publish: Any, shape: str) -> None:
    publisher = publish(shape)
    taken = ("tasks", "spec", "start") if shape == "continued" else ("origins", 0, "end")
    publisher.certificate.assign(1, ("tasks", "final_root"), OTHER_HASH)
    publisher.publish(Forgery(CERTIFICATE_FILE, 0, taken, OTHER_HASH))
    assert lineages.replay(publisher)["verdict"] == "failed"


def test_a_merge_of_other_weights_than_its_origins_fails(lineages: Lineages, publish: Any) -> None:
    publisher = publish("merged")
    publisher.publish(Forgery(CERTIFICATE_FILE, 0, ("tasks", "spec", "start"), OTHER_HASH))
    assert "merged other weights than the replay of the tasks before it gives" in lineages.replay(publisher)["error"]


def test_a_replay_from_the_readers_base_ends_at_the_folder_too(
    lineages: Lineages, publish: Any, tmp_path: Path
) -> None:
    publisher = publish("continued", WEIGHTS_LIES[0])
    write_tensors(tmp_path / "state.safetensors", lineages.site.ends[publisher.certificate.ids[1]])
    publisher.publish()
    assert lineages.replay(publisher, "all", "--base", tmp_path / "state.safetensors")["verdict"] == "failed"


def test_a_tensor_that_is_declared_as_converted_is_not_called_replayed(lineages: Lineages, publish: Any) -> None:
    publisher = publish("single")
    publisher.declare_conversion()
    publisher.publish()
    document = lineages.replay(publisher)
    assert not claims_weights(document)
    assert "you replayed all 3 segments, but they do not give 1 of the folder's" in document["claims"][-1]["how"]


@pytest.mark.parametrize(
    ("field", "value", "has_dropout", "is_kept"),
    [
        (("seed",), 4010, True, True),
        (("seed",), 1, True, False),
        (("seed",), 1, False, True),
        (("data", "order_seed"), OTHER_HASH, False, False),
    ],
)
def test_a_later_part_with_other_seeds_is_noticed(
    publish: Any, field: tuple[str, ...], value: object, has_dropout: bool, is_kept: bool
) -> None:
    publisher = publish("continued")
    publisher.publish(Forgery(CERTIFICATE_FILE, 0, ("tasks", "spec", *field), value))
    assert keeps_seeds(list_parts(verify_unanchored(publisher.folder).certified), has_dropout) == is_kept


def test_every_field_of_every_record_is_forged(publish: Any) -> None:
    names = {forgery.name for forgery in publish("merged").list_forgeries()}
    assert {f"tasks.spec.{name}" for name in tasks.TaskSpec.__struct_fields__ if name != "data"} <= names
    assert {f"proofs.{name}" for name in proofs.Proof.__struct_fields__ if name != "magnitudes"} <= names
    assert {"tasks.final_root", "tasks.spec.data.fields.0.shape.0", "origins.1.end", "proofs.checkpoints.2"} <= names
    assert len({stored.name for stored in TASK_MAPS}) == len(TASK_MAPS)


def list_untrue(lineages: Lineages, shape: str, lie: str, stride: int, folder: Path) -> list[str]:
    untrue = []
    for forgery in lineages.open(shape, folder, lie).list_forgeries()[::stride]:
        publisher = lineages.open(shape, folder, lie)
        publisher.publish(forgery)
        if claims_weights(lineages.replay(publisher)) and not lineages.is_true(publisher):
            untrue.append(str(forgery))
    return untrue


@pytest.mark.parametrize("lie", [NO_LIE, WEIGHTS_LIES[0]])
def test_some_forged_fields_get_nothing_untrue_checked(lineages: Lineages, lie: str, tmp_path: Path) -> None:
    assert list_untrue(lineages, "merged", lie, SAMPLED, tmp_path / "model") == []


@pytest.mark.slow
@pytest.mark.parametrize("lie", [NO_LIE, *WEIGHTS_LIES])
@pytest.mark.parametrize("shape", SHAPES)
def test_no_forged_field_gets_anything_untrue_checked(lineages: Lineages, shape: str, lie: str, tmp_path: Path) -> None:
    assert list_untrue(lineages, shape, lie, 1, tmp_path / "model") == []
