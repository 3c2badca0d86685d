"""What a submitter calls its task, for everybody to see."""

from __future__ import annotations

from solvent.runtime.pallets import tasks
from tests.runtime.market.market import SPEC, SUBMITTER, Market, submission


def test_a_task_keeps_the_name_that_its_submitter_gave_it_last() -> None:
    market = Market(solvers=0)
    market.submit(SUBMITTER, submission(SPEC))
    name = tasks.compute_task_id(SPEC)
    for text in ("digits", "<b>digits</b> [red] 2", "x" * 48):
        market.submit(SUBMITTER, tasks.Name(name, text))
        assert tasks.NAMES.get(market.state, name) == text
    market.submit(SUBMITTER, tasks.Cancel(name))
    market.submit(SUBMITTER, tasks.Name(name, "given up"))
    assert tasks.NAMES.get(market.state, name) == "given up"


def test_a_name_that_would_not_display_the_same_everywhere_is_refused() -> None:
    market = Market(solvers=0)
    market.submit(SUBMITTER, submission(SPEC))
    name = tasks.compute_task_id(SPEC)
    market.reject("//Solver0", tasks.Name(name, "mine"), "NotTheSubmitter")
    market.reject(SUBMITTER, tasks.Name(bytes(32), "nothing"), "UnknownTask")
    for text in ("", " ", "digits ", "x" * 49, "two\nlines", "\x1b[31mred", "dígits", "\u202esdrawkcab"):
        market.reject(SUBMITTER, tasks.Name(name, text), "BadName")
