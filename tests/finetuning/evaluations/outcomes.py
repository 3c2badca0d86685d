"""How Solvent ends a random evaluation. ``python -m tests.finetuning.evaluations.outcomes 0 500`` prints a tally."""

from __future__ import annotations

import contextlib
import math
import re
import sys
import tempfile
import time
import warnings
from collections import Counter
from typing import Any, NamedTuple

from solvent.ml.capture.evaluation.config import split_trainer
from solvent.runtime.errors import SolventError
from tests.finetuning.evaluations.cases import Case, build_case
from tests.support.evaluations import evaluate_locally

ACCEPTED = ("same", "warned", "refused", "same once named", "warned once named")
"""The other kinds are ``silent`` and ``wrongly refused``."""


class Judgement(NamedTuple):
    kind: str
    detail: str = ""


def judge(case: Case, **names: Any) -> Judgement:
    """Evaluate a case. If that is called ambiguous, name the output and the target, as the message says."""
    model, data = (case.model, case.data) if case.trainer is None else split_trainer(case.trainer)[:2]
    try:
        with warnings.catch_warnings(record=True, action="always") as caught:
            metrics = evaluate_locally(model, data, batch_size=case.recipe.batch_size, **names).metrics
    except SolventError as error:
        return _judge_refusal(case, str(error), names)
    if ambiguity := next((str(warning.message) for warning in caught if "ambiguous" in str(warning.message)), None):
        return _judge_refusal(case, ambiguity, names)
    is_same = metrics.keys() == case.expected.keys() and all(
        math.isclose(metrics[name], value, rel_tol=1e-4, abs_tol=1e-5) for name, value in case.expected.items()
    )
    is_warned = any("own loss" in str(warning.message) for warning in caught)
    has_other_loss = case.recipe.loss in ("smoothed", "weighted") or case.recipe.task == "two heads"
    doubts_rows = any("own batches" in str(warning.message) for warning in caught)
    if doubts_rows or (is_warned and not has_other_loss):
        return Judgement("wrongly warned", str(caught[-1].message))
    if is_same:
        return Judgement("same")
    # The warning excuses another loss, and nothing else.
    others = case.expected.keys() - {"loss"}
    if (
        is_warned
        and others
        and all(math.isclose(metrics.get(name, -1), case.expected[name], rel_tol=1e-4) for name in others)
    ):
        return Judgement("warned")
    return Judgement("silent", f"{metrics} instead of {case.expected}")


def _judge_refusal(case: Case, message: str, names: dict[str, Any]) -> Judgement:
    if not case.refusal or not re.search(case.refusal, message):
        return Judgement("wrongly refused", message)
    advised = {}
    if "ambiguous" in message:
        advised = case.names
    elif 'pass scorer="classification"' in message and case.expected:
        advised = {"scorer": "classification"}
    if not advised:
        return Judgement("refused", message)
    if advised.keys() <= names.keys():
        return Judgement("wrongly refused", message)
    outcome = judge(case, **names, **advised)
    return Judgement(f"{outcome.kind} once named") if outcome.kind in ("same", "warned") else outcome


def main(first: int, last: int) -> None:
    tally = Counter[str]()
    for seed in range(first, last):
        case = build_case(seed)
        outcome = judge(case)
        tally[outcome.kind] += 1
        if outcome.kind not in ACCEPTED:
            sys.stdout.write(f"{seed} {outcome.kind}: {case.recipe}\n    {outcome.detail}\n")
    sys.stdout.write(f"{dict(tally)} in {time.process_time():.0f} CPU seconds\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder), warnings.catch_warnings(action="ignore"):
        main(*map(int, sys.argv[1:]))
