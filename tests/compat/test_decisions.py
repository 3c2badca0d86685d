"""Today's code finds the same paid task as release 0.6.1, says the same and stores the same. An error pays twice."""

from __future__ import annotations

import json
import runpy
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from solvent.ml.submitter.accounting.task_names import read_notes
from solvent.ml.submitter.train_call import open_run, stages
from solvent.ml.submitter.train_call.reuse.stored_tasks import decode_spec
from tests.compat.decisions import FINGERPRINT_FILE, Answer, Code, Machines, load_released, load_today
from tests.compat.surface import DATA
from tests.support.archives import extract_tar
from tests.support.node import running_node
from tests.support.releases import change_compiler

pytestmark = [pytest.mark.extended, pytest.mark.thorough]
SEEDS = range(3_000)
Compare = Callable[[range], Iterator[tuple[int, Any, Any]]]


@pytest.fixture
def versions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Code, Code]:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    return load_released(tmp_path / "release", monkeypatch), load_today(monkeypatch)


@pytest.fixture
def compare(versions: tuple[Code, Code], tmp_path: Path) -> Compare:
    """Yields each seed with what the release and today's code do: their answers, and the tasks that they replay."""
    extract_tar(DATA / "0.6.1" / "home.tar.xz", tmp_path)
    ((_, note),) = read_notes()
    machines = Machines(decode_spec(note), *versions)

    def observe(code: Code, call: dict[str, Any]) -> tuple[Answer, list[Any]]:
        machines.replays.clear()
        return code.answer(**call), list(machines.replays)

    def run(seeds: range) -> Iterator[tuple[int, Any, Any]]:
        for seed in seeds:
            call = machines.generate(seed)
            yield seed, *(observe(code, call) for code in versions)

    return run


def test_generated_calls_are_decided_as_in_the_release(compare: Compare) -> None:
    said = []
    for seed, released, today in compare(SEEDS):
        assert today == released, f"seed {seed}"
        answer, _ = released
        said += [answer.refusal, *answer.messages]
    for kind in ("may or may not be", "belongs to another", "pass name=", "sets no seed", "Warning: ", "random seed"):
        assert any(kind in sentence for sentence in said), f"no generated call leads to {kind!r}"


@pytest.mark.parametrize(
    "wrong",
    [{"LOST": ("failed", "cancelled")}, {"NOTHING_DRAWN": "never"}, {"is_in_series": lambda *_: True}],
    ids=lambda wrong: next(iter(wrong)),
)
def test_the_comparison_notices_a_wrong_rule(
    wrong: dict[str, Any], versions: tuple[Code, Code], compare: Compare
) -> None:
    versions[1].patch(**wrong)
    assert any(today != released for _, released, today in compare(SEEDS))


@pytest.mark.parametrize("is_changed", [False, True], ids=["today", "with another compiler"])
@pytest.mark.parametrize("script", sorted(DATA.glob("*/notebook.py")), ids=lambda script: script.parent.name)
def test_a_recorded_notebook_and_its_variants_are_decided_as_in_the_release(
    script: Path, is_changed: bool, versions: tuple[Code, Code], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, today = versions
    paid = []

    def compare_and_open(call: Any, requested: Any) -> Any:
        for variant in list_variants(requested, today, tmp_path):
            answer = released.answer(**variant)
            assert today.answer(**variant) == answer, variant
            paid.append(answer.is_paid)
        return open_run.open_run(call, requested)

    for archive in ("home.tar.xz", "dev.tar.xz"):
        extract_tar(script.with_name(archive), tmp_path)
    if is_changed:
        change_compiler(monkeypatch)
    monkeypatch.setattr(stages, "open_run", compare_and_open)
    with running_node(tmp_path / "dev") as (_, client):
        monkeypatch.setenv("SOLVENT_URL", client.url)
        runpy.run_path(str(script))
    assert paid[0]
    assert not all(paid)


def list_variants(requested: Any, today: Code, folder: Path) -> Iterator[dict[str, Any]]:
    """Yield a real call for `Code.answer`, and then the same with other names, seeds, weights, programs and terms."""
    identity = requested.identity
    today.write_fingerprint(folder, identity.fingerprint)
    ours = json.loads((folder / FINGERPRINT_FILE).read_bytes())
    earlier = requested.earlier_task
    names = [None, earlier.note.name, f"0x{earlier.task_id.hex()}", "new"]
    changes = [{}, {"seed": 77}, {"seed": None}, {"weights": "x", "draws": "x"}, {"compiled": "x", "operations": ""}]
    for name, change, verifiers in product(names, changes, [identity.request.verifiers, 3]):
        yield {
            "fingerprint": ours | change,
            "identity": (identity.account, replace(identity.request, verifiers=verifiers), identity.bundle),
            "client": requested.client,
            "objects": requested.objects,
            "request": requested.request,
            "name": name or requested.name,
            "is_named": name is not None,
            "held_results": requested.held_results,
        }
