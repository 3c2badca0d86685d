"""Where a submitter hosts a task's data: hints beside the task, which only its submitter gives."""

from __future__ import annotations

from solvent.runtime.pallets import tasks
from tests.runtime.market.market import SPEC, SUBMITTER, Market, submission

SAMPLES = tasks.Location(SPEC.data_blob, "https://example.org/data.safetensors")


def test_a_submitter_sets_urls_and_can_change_them_until_the_task_is_over() -> None:
    market = Market(solvers=0)
    market.submit(SUBMITTER, submission(SPEC))
    name = tasks.compute_task_id(SPEC)
    moved = tasks.Location(SPEC.scalars_blob, "ipfs://bafkqaaa/scalars.bin")
    for locations in ((SAMPLES,), (SAMPLES, moved)):
        market.submit(SUBMITTER, tasks.Locate(name, locations))
        assert tasks.LOCATIONS.get(market.state, name) == locations
    market.submit(SUBMITTER, tasks.Cancel(name))
    assert tasks.LOCATIONS.get(market.state, name) is None
    market.reject(SUBMITTER, tasks.Locate(name, (SAMPLES,)), "WrongStatus")


def test_an_invalid_data_url_is_refused() -> None:
    market = Market(solvers=0)
    market.submit(SUBMITTER, submission(SPEC))
    name = tasks.compute_task_id(SPEC)
    market.reject("//Solver0", tasks.Locate(name, (SAMPLES,)), "NotTheSubmitter")
    market.reject(SUBMITTER, tasks.Locate(bytes(32), (SAMPLES,)), "UnknownTask")
    market.reject(SUBMITTER, tasks.Locate(name, (SAMPLES,) * 9), "BadLocation")
    for nothing in (bytes(32), SPEC.start):
        market.reject(SUBMITTER, tasks.Locate(name, (tasks.Location(nothing, SAMPLES.url),)), "BadLocation")
    for url in ("", "https://example.org/a b", "https://example.org/\n", "https://exämple.org/", "x" * 1025):
        market.reject(SUBMITTER, tasks.Locate(name, (tasks.Location(SPEC.data_blob, url),)), "BadLocation")
